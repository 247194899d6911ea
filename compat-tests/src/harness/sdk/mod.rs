//! The official gRPC SDKs, driven from Rust.

mod agent;
mod client;

use std::path::{Path, PathBuf};
use std::process::Command;

pub use client::{Client, Kind, Message, Outcome};

use super::binaries::{target, workspace};
use super::java::Java;
use super::{go, maven};

/// An official SDK.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sdk {
    /// `rocketmq-client-java` in the version of `examples/java/pom.xml`, without TLS.
    Java,
    /// `rocketmq-client-java` 5.0.3, which always uses TLS.
    OldJava,
    /// `rocketmq-python-client`.
    Python,
    /// `rocketmq-client-nodejs`.
    Node,
    /// `github.com/apache/rocketmq-clients/golang/v5`, without TLS.
    Go,
}

impl Sdk {
    /// All SDKs.
    pub const ALL: [Self; 5] = [Self::Java, Self::OldJava, Self::Python, Self::Node, Self::Go];

    /// Returns the command of its agent. The SDKs write their logs below `home`.
    fn agent(self, home: &Path) -> Command {
        let java = |sdk| {
            let home = format!("-Duser.home={}", home.display());
            let jvm = ["-Xmx1g", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", &home].map(str::to_owned);
            Java::long(&maven::grpc_program("Agent", &maven::grpc_client(), &sdk), "Agent", &jvm).into_command()
        };
        let mut command = match self {
            Self::Java => java(maven::grpc_client()),
            Self::OldJava => java(maven::old_grpc_client()),
            Self::Python => {
                let venv = venv();
                let mut command = Command::new(venv.join("bin/python"));
                command.arg(workspace().join("testing/python-clients/agent.py")).env("PYTHONPATH", venv.join("site"));
                command
            }
            Self::Node => {
                let mut command = Command::new("node");
                command.arg(node_project().join("agent.mjs"));
                command
            }
            Self::Go => Command::new(go::sdk_agent()),
        };
        command.env("HOME", home);
        command
    }
}

/// Returns the Python virtual environment with the SDK, which is installed on first use.
pub fn venv() -> PathBuf {
    install("python-clients")
}

/// Returns the directory with the Node.js SDK in `node_modules`, which is installed on first use.
pub fn node_project() -> PathBuf {
    install("node-clients")
}

fn install(name: &str) -> PathBuf {
    let directory = target().join(name);
    let _lock = maven::lock(name);
    let mut command = Command::new("sh");
    command.arg(workspace().join("testing").join(name).join("install.sh")).arg(&directory);
    assert!(command.status().is_ok_and(|status| status.success()), "{command:?} failed");
    directory
}
