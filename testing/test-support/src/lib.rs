//! What the tests of several crates need: waits with a limit, free ports, processes that end with their test.

mod http;
mod ports;
mod process;
mod tree;
mod wait;

pub use http::http_get;
pub use ports::{FreePort, free_port};
pub use process::Process;
pub use tree::Tree;
pub use wait::{LIMIT, eventually, until, wait_for};
