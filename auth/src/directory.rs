//! The users and policies of a broker: in memory for checks, and in Java's files.

use std::fmt;
use std::net::IpAddr;
use std::ops::Deref;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::codes::ResourceKind;
use crate::files::{Change, Files, FilesError};
use crate::ownership::{self, TopicOwner};
use crate::policy::Policies;
use crate::refusal::Refusal;
use crate::rights::Need;
use crate::snapshot::{Account, Snapshot};
use crate::user::User;

type TopicOwners = Box<dyn Fn(&str) -> Option<TopicOwner> + Send + Sync>;
type Listener = Box<dyn Fn(&Snapshot, &Snapshot) + Send>;

/// The users and policies of a broker. All methods may be called from any thread. Those that change something wait
/// for the disk.
pub struct Directory {
    current: ArcSwap<Snapshot>,
    /// `None` after [`Directory::close`].
    files: Mutex<Option<Files>>,
    topic_owners: OnceLock<TopicOwners>,
    listeners: Mutex<Vec<Listener>>,
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Directory").field("current", &self.current).field("files", &self.files).finish_non_exhaustive()
    }
}

impl Directory {
    /// Opens the databases `users` and `acls` in the directory `config` of a store, or creates them.
    ///
    /// # Errors
    /// Another process has the databases open, the disk fails, or a file is damaged.
    pub fn open(config: &Path) -> Result<Directory, FilesError> {
        let (files, snapshot) = Files::open(config)?;
        Ok(Directory {
            current: ArcSwap::from_pointee(snapshot),
            files: Mutex::new(Some(files)),
            topic_owners: OnceLock::new(),
            listeners: Mutex::default(),
        })
    }

    /// Closes the databases, so that they can be opened again while this is still in use. Later changes fail.
    pub fn close(&self) {
        *self.files.lock() = None;
        self.listeners.lock().clear();
    }

    /// The present users and policies. Keep the result for one request only.
    pub fn current(&self) -> impl Deref<Target = Arc<Snapshot>> + use<> {
        self.current.load()
    }

    /// As [`Account::authorize`], but a topic that holds messages of others needs the permissions of their owners.
    ///
    /// # Errors
    /// The first need that is not allowed.
    pub fn authorize<'a>(
        &self,
        account: &Account,
        address: IpAddr,
        needs: impl IntoIterator<Item = Need<'a>>,
    ) -> Result<(), Refusal> {
        if account.is_super() {
            return Ok(());
        }
        needs.into_iter().try_for_each(|need| match need.kind {
            ResourceKind::Topic => {
                let owner = need.name.zip(self.topic_owners.get()).and_then(|(name, owner_of)| owner_of(name));
                ownership::authorize_topic(account, address, need, owner)
            }
            _ => account.authorize(address, [need]),
        })
    }

    /// Sets how [`Directory::authorize`] finds the owner of a topic. Later calls are ignored.
    pub fn set_topic_owners(&self, owner_of: impl Fn(&str) -> Option<TopicOwner> + Send + Sync + 'static) {
        self.topic_owners.get_or_init(|| Box::new(owner_of));
    }

    /// Calls `listener` with the old and the new state after each change, before the next one can begin. It must not
    /// change the directory.
    pub fn on_change(&self, listener: impl Fn(&Snapshot, &Snapshot) + Send + 'static) {
        self.listeners.lock().push(Box::new(listener));
    }

    /// Adds a user with policies, unless there is a user of that name. Returns whether it was added.
    ///
    /// This adds the users in the configuration and in `plain_acl.yml`. Later changes there have no effect.
    ///
    /// # Errors
    /// The disk.
    pub fn add(&self, user: User, policies: Policies) -> Result<bool, FilesError> {
        self.change(|current| {
            if current.user(&user.username).is_some() {
                return Ok((Vec::new(), false));
            }
            let name = user.username.clone();
            let policies = (!policies.is_empty()).then_some(policies);
            // Policies that a deleted user left behind must not count for this one.
            let change = Change::Policies(name.clone(), policies);
            Ok((vec![change, Change::User(name, Some(user))], true))
        })
    }

    /// Applies the changes that `decide` returns for the present state, in their order. When the disk fails, the
    /// changes before the error stay.
    pub(crate) fn change<T, E: From<FilesError>>(
        &self,
        decide: impl FnOnce(&Snapshot) -> Result<(Vec<Change>, T), E>,
    ) -> Result<T, E> {
        let mut files = self.files.lock();
        let files = files.as_mut().ok_or(FilesError::Closed)?;
        let mut next = Snapshot::clone(&self.current.load());
        let (changes, result) = decide(&next)?;
        let (mut written, mut is_changed) = (Ok(()), false);
        for change in changes {
            // A change without effect is not written, because tools repeat their settings and the files keep every
            // change.
            let is_known = match &change {
                Change::User(name, user) => next.user(name) == user.as_ref(),
                Change::Policies(name, policies) => next.policies_of(name) == policies.as_ref(),
            };
            if is_known {
                continue;
            }
            written = files.write(&change);
            if written.is_err() {
                break;
            }
            is_changed = true;
            match change {
                Change::User(name, user) => next.set_user(&name, user),
                Change::Policies(name, policies) => next.set_policies(&name, policies),
            }
        }
        if is_changed {
            let after = Arc::new(next);
            let before = self.current.swap(after.clone());
            self.listeners.lock().iter().for_each(|listener| listener(&before, &after));
        }
        written?;
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codes::UserType;
    use crate::user::Password;

    #[test]
    fn a_closed_directory_can_be_opened_again_while_it_is_in_use() {
        let path = tempfile::tempdir().unwrap();
        let add = |directory: &Directory, name: &str| {
            directory.add(User::new(name, Password::new("secret"), UserType::Normal), Vec::new())
        };
        let old = Directory::open(path.path()).unwrap();
        assert!(add(&old, "one").unwrap());
        old.close();
        let new = Directory::open(path.path()).unwrap();
        assert!(old.current().user("one").is_some() && new.current().user("one").is_some());
        assert!(matches!(add(&old, "two"), Err(FilesError::Closed)));
        assert!(add(&new, "two").unwrap());
    }
}
