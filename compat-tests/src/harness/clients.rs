//! Runs the scenarios of `java-clients`, and reads the verdicts of the Java and Go programs.

use std::time::{Duration, Instant};

use test_support::by_level;

use super::driver::{Driver, Run};
use super::maven::NEWEST_CLIENT_VERSION;
use super::process::Process;
use super::scratch::Scratch;

/// A version of the official Java client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientVersion {
    /// The newest 4.9 client.
    V4_9_8,
    /// The newest 5.3 client.
    V5_3_3,
    /// The newest client.
    V5_5_1,
}

impl ClientVersion {
    /// Returns the newest client, and with `--full` also `older`.
    pub fn newest_and(older: &[Self]) -> Vec<Self> {
        [&[Self::V5_5_1][..], by_level(&[][..], older)].concat()
    }

    /// Returns the version of the Maven artifact.
    pub fn number(self) -> &'static str {
        match self {
            Self::V4_9_8 => "4.9.8",
            Self::V5_3_3 => "5.3.3",
            Self::V5_5_1 => NEWEST_CLIENT_VERSION,
        }
    }
}

/// The result of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The scenario.
    pub name: String,
    /// Whether it passed.
    pub passed: bool,
    /// Its message.
    pub details: String,
}

/// Options of a run. All runs without options of the JVM share one process for each version of the client.
#[derive(Clone, Debug)]
pub struct Scenarios {
    version: ClientVersion,
    jvm: Vec<String>,
    arguments: Vec<String>,
    limit: Duration,
}

impl Scenarios {
    /// Creates options for the newest client and these name servers (`host:port`, separated by `;`).
    pub fn new(namesrv: &str) -> Self {
        Self {
            version: ClientVersion::V5_5_1,
            jvm: Vec::new(),
            arguments: vec!["--namesrv".to_owned(), namesrv.to_owned()],
            limit: Duration::from_secs(900),
        }
    }

    /// Selects another client version.
    pub fn version(mut self, version: ClientVersion) -> Self {
        self.version = version;
        self
    }

    /// Adds an option of the JVM (`-Dkey=value`). The run then has its own process.
    pub fn jvm(mut self, option: &str) -> Self {
        self.jvm.push(option.to_owned());
        self
    }

    /// Adds an option of the scenario.
    pub fn option(mut self, key: &str, value: impl ToString) -> Self {
        self.arguments.push(format!("--{key}"));
        self.arguments.push(value.to_string());
        self
    }

    /// Sets the time limit for all scenarios together; the default is 900 s.
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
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
        let version = self.version.number();
        let driver =
            if self.jvm.is_empty() { Driver::shared(version, version) } else { Driver::start(version, &self.jvm) };
        let arguments = [&[names.to_owned()], &*self.arguments].concat();
        let run = driver.run("Scenario", &arguments, &scratch.join("scenario.log"));
        Running::new(Execution::Shared(run), names, version, self.limit, scratch)
    }
}

/// What executes scenarios.
pub(super) enum Execution {
    /// A process of their own.
    Process(Process),
    /// A shared Java process.
    Shared(Run),
}

impl Execution {
    fn log(&self) -> String {
        match self {
            Self::Process(process) => process.log(),
            Self::Shared(run) => run.log(),
        }
    }

    #[track_caller]
    fn wait(&mut self, limit: Duration) -> Option<i32> {
        match self {
            Self::Process(process) => process.wait(limit).code(),
            Self::Shared(run) => Some(run.wait(limit)),
        }
    }
}

/// Running scenarios.
pub struct Running {
    execution: Execution,
    count: Option<usize>,
    limit: Duration,
    begin: Instant,
    client: &'static str,
    _scratch: Scratch,
}

impl Running {
    /// Wraps the execution of the scenarios `names`, which has to end within `limit` from now.
    pub(super) fn new(
        execution: Execution,
        names: &str,
        client: &'static str,
        limit: Duration,
        scratch: Scratch,
    ) -> Self {
        let count = if names == "core" { None } else { Some(names.split(',').count()) };
        Self { execution, count, limit, begin: Instant::now(), client, _scratch: scratch }
    }

    /// Returns its output so far.
    pub fn log(&self) -> String {
        self.execution.log()
    }

    /// Waits for the end and returns the verdicts.
    ///
    /// # Panics
    /// A scenario fails, a verdict is missing, or the time limit passes.
    #[track_caller]
    pub fn finish(mut self) -> Vec<Verdict> {
        let left = self.limit.saturating_sub(self.begin.elapsed());
        let code = self.execution.wait(left);
        let log = self.execution.log();
        let verdicts = verdicts(&log);
        for verdict in &verdicts {
            let word = if verdict.passed { "PASS" } else { "FAIL" };
            println!("VERDICT [{}] {} {word} {}", self.client, verdict.name, verdict.details);
        }
        let failed: Vec<&Verdict> = verdicts.iter().filter(|verdict| !verdict.passed).collect();
        assert!(failed.is_empty(), "{failed:#?}");
        assert_eq!(code, Some(0), "the scenarios' exit code\n{log}");
        assert!(
            !verdicts.is_empty() && self.count.is_none_or(|count| count == verdicts.len()),
            "a verdict is missing\n{log}"
        );
        verdicts
    }
}

fn verdicts(log: &str) -> Vec<Verdict> {
    let lines = log.lines().filter_map(|line| line.strip_prefix("VERDICT "));
    lines
        .filter_map(|line| {
            let (name, rest) = line.split_once(' ')?;
            let (word, details) = rest.split_once(' ')?;
            Some(Verdict { name: name.to_owned(), passed: word == "PASS", details: details.to_owned() })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_are_found_among_other_lines() {
        let found = verdicts("noise\nVERDICT a PASS 3 messages (5 ms)\n\tat x\nVERDICT b FAIL lost 1\n");
        assert_eq!(found.len(), 2);
        assert!(found[0].passed && !found[1].passed);
        assert_eq!((found[1].name.as_str(), found[1].details.as_str()), ("b", "lost 1"));
    }
}
