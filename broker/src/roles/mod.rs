//! Work that spans several services: elections, role changes, a replica's copy of the tables, and deletions.
//!
//! This layer may use `consume` and all below it.

pub(crate) mod arrivals;
pub mod controller_link;
pub(crate) mod deletion;
pub mod failover;
pub(crate) mod member_expiry;
pub(crate) mod purge;
pub(crate) mod topic_move;
