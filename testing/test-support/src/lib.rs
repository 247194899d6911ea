//! What the tests of several crates need: waits with a timeout, free ports, programs and their processes, test levels.
//!
//! The crate `test-cluster` has the client and the cluster builder.

mod http;
mod level;
mod load_balancer;
mod panics;
mod permits;
mod ports;
mod process;
mod programs;
mod s3_server;
mod small_disk;
mod tree;
mod wait;

pub use http::http_get;
pub use level::{Level, by_level};
pub use load_balancer::LoadBalancer;
pub use panics::assert_no_panic;
pub use permits::{Permits, Semaphore};
pub use ports::{FreePort, free_broker_port, free_port};
pub use process::Process;
pub use programs::{binary, target, workspace};
pub use s3_server::S3Server;
pub use small_disk::SmallDisk;
pub use tree::Tree;
pub use wait::{LIMIT, eventually, until, wait_for};
