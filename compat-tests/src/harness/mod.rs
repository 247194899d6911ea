//! Starts real name servers, brokers and clients on free ports with temporary directories, and stops them.
//!
//! The callers are tests, so everything here panics on an error and prints the output of the server.
//!
//! | variable | meaning |
//! |---|---|
//! | `FERROMQ_BIN_DIR` | directory with `mqnamesrv` and `mqbroker`; by default `cargo build --workspace` builds them |
//! | `FERROMQ_RELEASE_BIN_DIR` | directory with `mqbroker` and `mqcontroller` of an earlier release, for the rolling upgrade; by default the last release is built |
//! | `COMPAT_SERVER=java` | the same tests against the Java servers (5.5.0, downloaded from Maven Central) |
//! | `COMPAT_SDKS=all` | every gRPC SDK against every front end, instead of a selection |
//! | `COMPAT_KEEP=1` | keeps the temporary directories and prints their paths |
//! | `COMPAT_SCREENSHOTS=DIR` | saves every page that the browser tests visit |
//! | `COMPAT_TIMES=FILE` | appends the duration of each test to the file |
//! | `COMPAT_JVMS=FILE` | appends the name of each started JVM to the file |

pub mod admin;
pub mod binaries;
pub mod browser;
pub mod clients;
pub mod controllers;
pub mod disk;
mod driver;
mod duration;
pub mod frame;
pub mod go;
mod haproxy;
mod instance;
mod jvms;
pub mod load;
pub mod maven;
pub mod mqadmin;
pub mod namespaces;
pub mod ports;
pub mod process;
pub mod proxy;
pub mod scratch;
pub mod sdk;
pub mod servers;
pub mod wait;

pub use admin::{Admin, Output};
pub use browser::Browser;
pub use clients::{ClientVersion, Running, Scenarios, Verdict};
pub use controllers::Controller;
pub use frame::{Connection, Frame};
pub use go::GoScenarios;
pub use haproxy::HaProxy;
pub use jvms::java_servers;
pub use mqadmin::Mqadmin;
pub use proxy::{Proxy, ProxyOptions};
pub use scratch::Scratch;
pub use servers::{Broker, BrokerOptions, Namesrv, ServerKind, Servers};
pub use test_support::{java, revisions};
pub use wait::{until, until_some};
