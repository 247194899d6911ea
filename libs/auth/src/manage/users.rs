//! AUTH_CREATE_USER (3001) to AUTH_LIST_USER (3005).

use super::{Answer, Failure, INVALID_PARAMETER, SUCCESS, SYSTEM_ERROR, answer, is_super};
use crate::codes::{UserStatus, UserType};
use crate::directory::Directory;
use crate::files::Change;
use crate::snapshot::Snapshot;
use crate::user::User;
use crate::wire::{UserInfo, read_json};

impl Directory {
    /// Creates a user. Only an administrator creates administrators.
    pub fn create_user(&self, by: Option<&str>, name: &str, body: &[u8]) -> Answer {
        let info = match user_info(name, body) {
            Ok(info) => info,
            Err(answer) => return answer,
        };
        self.change_repeatably(name, |current| {
            let user_type = info.user_type().unwrap_or(UserType::Normal);
            if user_type == UserType::Super && !is_super(current, by) {
                let remark = "The super user can only be create by super user";
                return Err(Failure::Answer(Answer::new(SYSTEM_ERROR, remark)));
            }
            if name.trim().is_empty() {
                return Err(Failure::refused("username can not be blank"));
            }
            let status = info.status().unwrap_or(UserStatus::Enable);
            let password = info.password.clone().filter(|password| !password.is_blank());
            let password = password.ok_or_else(|| Failure::refused("password can not be blank"))?;
            if current.user(name).is_some() {
                return Err(Failure::refused("The user is existed"));
            }
            let user = User { user_status: status, ..User::new(name, password, user_type) };
            Ok(vec![Change::User(name.to_owned(), Some(user)), Change::Tombstone(name.to_owned(), false)])
        })
    }

    /// Changes what the body has of a user. Only an administrator changes administrators, or makes one.
    pub fn update_user(&self, by: Option<&str>, name: &str, body: &[u8]) -> Answer {
        const ONLY_SUPER: &str = "The super user can only be update by super user";
        let info = match user_info(name, body) {
            Ok(info) => info,
            Err(answer) => return answer,
        };
        let changed = answer(self.change(|current| {
            if info.user_type() == Some(UserType::Super) && !is_super(current, by) {
                return Err(Failure::Answer(Answer::new(SYSTEM_ERROR, ONLY_SUPER)));
            }
            let old = current.user(name).ok_or_else(|| Failure::refused("The user is not exist"))?;
            if old.user_type == UserType::Super && !is_super(current, by) {
                return Err(Failure::refused(ONLY_SUPER));
            }
            let user = updated(old, &info).map_err(|remark| Failure::Answer(Answer::new(INVALID_PARAMETER, remark)))?;
            self.check_replica_user(old, Some(&user)).map_err(Failure::refused)?;
            Ok((vec![Change::User(name.to_owned(), Some(user))], ()))
        }));
        // The body tells the sender that this broker knows rotations.
        let current = self.current();
        match current.user(name).filter(|_| info.rotation.is_some() && changed.code == SUCCESS) {
            Some(user) => Answer::with(&UserInfo::with_status(&current, user, false)),
            None => changed,
        }
    }

    /// Deletes a user with all policies. It is no error if there is none.
    pub fn delete_user(&self, by: Option<&str>, name: &str) -> Answer {
        answer(self.change(|current| {
            if name.trim().is_empty() {
                return Err(Failure::refused("username can not be blank"));
            }
            let Some(user) = current.user(name) else { return Ok((Vec::new(), ())) };
            if user.user_type == UserType::Super && !is_super(current, by) {
                return Err(Failure::refused("The super user can only be update by super user"));
            }
            self.check_replica_user(user, None).map_err(Failure::refused)?;
            let tombstone = self.needs_tombstone(name).then(|| Change::Tombstone(name.to_owned(), true));
            // The policies first: if only one change reaches the disk, a new user of that name does not get them.
            let policies = current.policies_of(name).map(|_| Change::Policies(name.to_owned(), None));
            Ok((tombstone.into_iter().chain(policies).chain([Change::User(name.to_owned(), None)]).collect(), ()))
        }))
    }

    /// Whether a request repeats the one with which the user `name` has just changed itself, and so has no effect.
    ///
    /// `update` is the body of AUTH_UPDATE_USER, or `None` for AUTH_DELETE_USER. `was_allowed` checks the request
    /// against the user as it was before the change.
    pub fn is_repeated_own_change(
        &self,
        name: &str,
        update: Option<&[u8]>,
        was_allowed: impl FnOnce(&Snapshot) -> bool,
    ) -> bool {
        let Some(before) = self.before_last_change(name).filter(|before| was_allowed(before)) else { return false };
        let (Some(old), current) = (before.user(name), self.current()) else { return false };
        let new = current.user(name).filter(|new| *new != old);
        match update {
            Some(body) => {
                user_info(name, body).is_ok_and(|info| updated(old, &info).is_ok_and(|user| new == Some(&user)))
            }
            None => current.user(name).is_none(),
        }
    }

    /// Answers with a user, or without a body if there is none. Only an administrator gets the password.
    pub fn get_user(&self, by: Option<&str>, name: &str) -> Answer {
        if name.trim().is_empty() {
            return Answer::new(INVALID_PARAMETER, "The username is blank");
        }
        let current = self.current();
        match current.user(name) {
            Some(user) => Answer::with(&UserInfo::with_status(&current, user, is_super(&current, by))),
            None => Answer::success(),
        }
    }

    /// Answers with the users whose names contain `filter`. Only an administrator gets the passwords.
    pub fn list_users(&self, by: Option<&str>, filter: &str) -> Answer {
        let current = self.current();
        let with_passwords = is_super(&current, by);
        let filter = if filter.trim().is_empty() { "" } else { filter };
        let found = current.users().filter(|user| user.username.contains(filter));
        let found: Vec<_> = found.map(|user| UserInfo::with_status(&current, user, with_passwords)).collect();
        if found.is_empty() { Answer::success() } else { Answer::with(&found) }
    }
}

/// A user with the changes of AUTH_UPDATE_USER. A password without a rotation also ends the old one.
fn updated(old: &User, info: &UserInfo) -> Result<User, &'static str> {
    let user = match (&info.rotation, info.password.as_ref().filter(|password| !password.is_blank())) {
        (Some(rotation), None) if !rotation.password.is_blank() => rotation.applied_to(old)?,
        (Some(_), _) => return Err("A rotation needs one new password."),
        (None, Some(password)) => User { password: password.clone(), old_password: None, ..old.clone() },
        (None, None) => old.clone(),
    };
    Ok(User {
        user_status: info.status().unwrap_or(old.user_status),
        user_type: info.user_type().unwrap_or(old.user_type),
        ..user
    })
}

/// Reads the user in a body. The name in it does not count.
fn user_info(name: &str, body: &[u8]) -> Result<UserInfo, Answer> {
    if name.is_empty() {
        return Err(Answer::new(INVALID_PARAMETER, "The username is blank"));
    }
    let info: UserInfo = read_json(body)
        .map_err(|what| Answer::new(SYSTEM_ERROR, format!("The body of user can not be read: {what}")))?;
    info.check_spelling().map_err(|remark| Answer::new(INVALID_PARAMETER, remark))?;
    let mut passwords = info.password.iter().chain(info.rotation.iter().map(|rotation| &rotation.password));
    let checked = passwords.try_for_each(|password| password.check_new());
    checked.map_err(|error| Answer::new(INVALID_PARAMETER, error.to_string()))?;
    Ok(info)
}
