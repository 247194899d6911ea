//! Users and rights: what Java's ACL 2.0 keeps, checks and answers. Without sockets and without an async runtime.
//!
//! [`Settings`] reads the configuration, [`Directory`] has the users and policies. For each request a server takes the
//! present [`Snapshot`], finds the sender with [`Snapshot::authenticate`], and asks [`Directory::authorize`] whether it
//! may do what the request needs. A [`Refusal`] is the answer.

mod codes;
mod date_time;
mod directory;
mod fetched;
mod files;
mod java_address;
mod manage;
mod old_password;
mod ownership;
mod placeholder;
mod plain_acl;
mod policy;
mod refusal;
mod replicated;
mod rights;
mod settings;
mod signature;
mod snapshot;
mod user;
mod wire;

pub use codes::{Action, Decision, ResourceKind, UserStatus, UserType};
pub use date_time::is_recent;
pub use directory::Directory;
pub use files::FilesError;
pub use manage::{Answer, CopyError, Page};
pub use old_password::{EpochMillis, OldPassword, OldPasswordStatus, PasswordRotation, PasswordUse};
pub use ownership::TopicOwner;
pub use plain_acl::monitoring_needs;
pub use plain_acl::{
    AllowlistScope, PlainAccount, PlainAcl, PlainAclDocument, PlainAclEdit, PlainAclError, PlainAclFiles,
    PlainAclVersion,
};
pub use policy::{Policies, Resource};
pub use refusal::Refusal;
pub use rights::Need;
pub use settings::{Checks, Level, Settings, SettingsError};
pub use signature::{ACCESS_KEY, FieldValue, Key, SIGNATURE, Signed, Signer};
pub use snapshot::{Account, Snapshot};
pub use user::{Password, User};
pub use wire::user_of;
