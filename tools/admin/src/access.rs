//! Users and their access control lists. Each broker has its own, and a slave copies those of its master.

mod acls;
mod permissions;
mod plain_acl;
mod users;

pub(crate) use acls::Policy;
pub use acls::{Acl, PolicyEntry, PolicyKind, check_resource};
pub use auth::Password;
pub use permissions::{Operation, Permissions};
pub use users::User;
