//! One server of the local cluster, with its directory and its log.

use std::fs::File;
use std::path::PathBuf;

use config::{environment, time_zone};
use controller::groups::Group;

use crate::child::Child;

/// Variables that would make a server differ from its configuration file.
const REMOVED_VARIABLES: [&str; 4] = ["NAMESRV_ADDR", "FERROMQ_LOG_FILE", "JAVA_OPT", "JAVA_OPT_EXT"];
const LOG_FILE: &str = "server.log";
const LOG_TAIL_LINES: usize = 5;

/// A server. Dropping it kills its process.
pub(super) struct Server {
    pub(super) name: String,
    pub(super) addr: String,
    subcommand: &'static str,
    /// Its working directory.
    dir: PathBuf,
    pub(super) process: Child,
}

impl Server {
    pub(super) fn new(name: String, addr: String, subcommand: &'static str, dir: PathBuf) -> Server {
        Server { name, addr, subcommand, dir, process: Child::default() }
    }

    pub(super) fn config_file(&self) -> PathBuf {
        self.dir.join(format!("{}.conf", self.subcommand))
    }

    /// Starts the process, and returns a line that says so.
    pub(super) fn start(&mut self) -> Result<String, String> {
        self.process.reap();
        if self.process.pid().is_some() {
            return Err(format!("{} is still running", self.name));
        }
        let pid = self.spawn().map_err(|error| format!("cannot start {}: {error}", self.name))?;
        Ok(format!("{} is starting with pid {pid}\n", self.name))
    }

    fn spawn(&mut self) -> std::io::Result<u32> {
        let log = File::options().create(true).append(true).open(self.dir.join(LOG_FILE))?;
        let (output, file) = (log.try_clone()?, self.config_file());
        self.process.spawn(|command| {
            REMOVED_VARIABLES.into_iter().for_each(|variable| _ = command.env_remove(variable));
            // The time zone is the one system property that the servers share with their supervisor.
            if let Some(zone) = environment::java_property(time_zone::PROPERTY) {
                command.env("JAVA_OPT_EXT", format!("-D{}={zone}", time_zone::PROPERTY));
            }
            command.args([self.subcommand, "-c"]).arg(file).current_dir(&self.dir).stdout(output).stderr(log)
        })
    }

    /// Returns the newest id that the controller has for this address.
    pub(super) fn id_in(&self, group: &Group) -> Option<i64> {
        group.replicas.iter().rev().find(|(_, replica)| replica.address == self.addr).map(|(id, _)| *id)
    }

    pub(super) fn log_tail(&self) -> String {
        let path = self.dir.join(LOG_FILE);
        let log = std::fs::read_to_string(&path).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        format!("{} ends with:\n{}", path.display(), lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n"))
    }
}
