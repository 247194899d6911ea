//! A store with its tier, on an object store in memory.
#![allow(missing_docs)]

mod faults;
mod java;
mod latency;
mod model;
mod rig;
mod writers;
