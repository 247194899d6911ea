//! A slave takes over the users of its master. Java's slaves do not; there `mqadmin` changes each broker.

use std::collections::{BTreeMap, HashSet};

use thiserror::Error;

use crate::directory::Directory;
use crate::files::{Change, FilesError};
use crate::policy::Policies;
use crate::snapshot::Snapshot;
use crate::user::User;
use crate::wire::{self, AclInfo, UserInfo, read_json, user_of};

/// Why a slave keeps the users that it has.
#[derive(Debug, Error)]
pub enum CopyError {
    /// An answer of the master cannot be read.
    #[error("the master's list of users or permissions cannot be read: {0}")]
    Answer(String),
    /// The master has no user at all, or does not tell the passwords.
    #[error("the master sent no users with passwords; innerClientAuthenticationCredentials needs a Super user there")]
    NoPasswords,
    /// The own files.
    #[error(transparent)]
    Files(#[from] FilesError),
}

impl Directory {
    /// Makes users and policies the same as those of the master. Takes the bodies of its answers to AUTH_LIST_USER
    /// and AUTH_LIST_ACL without filters. Returns the number of changed records.
    pub fn copy_from_master(&self, users: &[u8], policies: &[u8]) -> Result<usize, CopyError> {
        let users: Vec<UserInfo> = read_json(users).map_err(CopyError::Answer)?;
        let users: Option<BTreeMap<_, _>> = users.into_iter().map(user).collect();
        let users = users.filter(|users| !users.is_empty()).ok_or(CopyError::NoPasswords)?;
        let policies: Vec<AclInfo> = match policies {
            [] => Vec::new(),
            body => read_json(body).map_err(CopyError::Answer)?,
        };
        let policies: Result<BTreeMap<_, _>, _> = policies.into_iter().filter_map(policies_of_user).collect();
        let policies = policies.map_err(|what| CopyError::Answer(what.to_owned()))?;

        let changes = |current: &Snapshot| {
            let mut changes = Vec::new();
            let names: HashSet<_> =
                current.policies().map(|(name, _)| name).chain(policies.keys().map(|name| &**name)).collect();
            for name in names {
                if current.policies_of(name) != policies.get(name) {
                    changes.push(Change::Policies(name.to_owned(), policies.get(name).cloned()));
                }
            }
            let names: HashSet<_> =
                current.users().map(|user| &*user.username).chain(users.keys().map(|name| &**name)).collect();
            for name in names {
                if current.user(name) != users.get(name) {
                    changes.push(Change::User(name.to_owned(), users.get(name).cloned()));
                }
            }
            changes
        };
        Ok(self.change_from_master(|_| true, changes)?)
    }
}

fn user(info: UserInfo) -> Option<(String, User)> {
    info.into_user().map(|user| (user.username.clone(), user))
}

fn policies_of_user(info: AclInfo) -> Option<Result<(String, Policies), &'static str>> {
    let user = user_of(info.subject.as_deref()?)?.to_owned();
    Some(wire::policies(info.policies?).map(|policies| (user, policies)))
}
