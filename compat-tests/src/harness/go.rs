//! Runs the scenario programs of `go-clients`, and builds the agent of `go-sdk`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};

use super::binaries::{target, workspace};
use super::clients::{Execution, Running, Verdict};
use super::maven::{lock, newest};
use super::process::Process;
use super::scratch::Scratch;
use super::servers::Servers;

/// Options of a run. All named scenarios run in one process.
#[derive(Clone, Debug)]
pub struct GoScenarios {
    arguments: Vec<String>,
    limit: Duration,
}

impl GoScenarios {
    /// Creates options for these servers.
    pub fn new(servers: &Servers) -> Self {
        let arguments = ["--namesrv".to_owned(), servers.namesrv(), "--broker".to_owned(), servers.broker()].into();
        Self { arguments, limit: Duration::from_secs(900) }
    }

    /// Adds an option of the scenario.
    pub fn option(mut self, key: &str, value: impl ToString) -> Self {
        self.arguments.push(format!("--{key}"));
        self.arguments.push(value.to_string());
        self
    }

    /// Runs scenarios (`a,b,c`, or `core` for all that need only the servers) and waits for their end.
    ///
    /// # Panics
    /// A scenario fails.
    #[track_caller]
    pub fn run(&self, names: &str) -> Vec<Verdict> {
        self.start(names).finish()
    }

    /// Starts scenarios without waiting for their end.
    pub fn start(&self, names: &str) -> Running {
        let scratch = Scratch::new();
        let mut command = Command::new(program());
        command.arg(names).args(&self.arguments).current_dir(scratch.path());
        // The client stores the offsets of broadcasting groups in the home directory.
        command.env("HOME", scratch.path());
        let process = Process::start(&format!("Go scenario {names}"), command, &scratch.join("scenario.log"));
        Running::new(Execution::Process(process), names, "go", self.limit, scratch)
    }
}

/// Builds `go-clients` if a source is newer than the program, and returns the program's path.
///
/// # Panics
/// Go is missing or fails.
pub fn program() -> PathBuf {
    build("go-clients", "scenarios")
}

/// As [`program`], for the agent of the gRPC SDK.
///
/// # Panics
/// Go is missing or fails.
pub fn sdk_agent() -> PathBuf {
    build("go-sdk", "agent")
}

fn build(module: &str, name: &str) -> PathBuf {
    let sources = workspace().join("testing").join(module);
    let program = target().join(module).join(name);
    let _lock = lock(module);
    let built = fs::metadata(&program).and_then(|file| file.modified()).unwrap_or(SystemTime::UNIX_EPOCH);
    if newest(&sources) > built {
        let mut command = Command::new("go");
        command.args(["build", "-buildvcs=false", "-trimpath", "-o"]).arg(&program).arg(".");
        command.current_dir(&sources).env("CGO_ENABLED", "0");
        test_support::before_build(&command);
        match command.status() {
            Ok(status) => assert!(status.success(), "{command:?}: {status}"),
            Err(error) => panic!("{command:?}: {error}. The compatibility tests need Go."),
        }
    }
    program
}
