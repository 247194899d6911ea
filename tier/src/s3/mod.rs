//! What S3 servers need beyond `object_store`: their dialects, and credentials that rotate.

mod credentials;
mod dialect;
mod signature;
#[cfg(test)]
mod tests;
mod transport;

pub(crate) use credentials::provider;
pub(crate) use dialect::{Condition, Dialect};
pub(crate) use transport::{Signer, Transport};
