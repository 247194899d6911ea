//! Reads: from the store's synchronous calls through the catalog and the cache to the bucket.

mod cache;
mod catalog;
mod failures;
mod fetches;
mod java;
mod keys;
mod overflow;
mod permits;
mod read_ahead;
mod remote_log;
mod streams;
#[cfg(test)]
mod tests;

pub(crate) use cache::Cache;
pub(crate) use catalog::{Catalog, Loaded, QueueId};
pub(crate) use remote_log::Reader;
