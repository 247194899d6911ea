//! Java processes that run scenarios and mqadmin commands for many tests.
//!
//! The start of a JVM takes more CPU time than most scenarios. So the tests share one process for each version
//! of the client and one for mqadmin. In such a process every run has its own clients and its own log.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ChildStdin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::java::Java;
use super::maven;
use super::process::Process;
use super::scratch::Scratch;

/// The shared processes by name.
static SHARED: Mutex<BTreeMap<String, Arc<Driver>>> = Mutex::new(BTreeMap::new());

/// A process of the class `compat.Driver`. It ends when this value is dropped, or with the test program.
pub(super) struct Driver {
    running: Mutex<(Process, ChildStdin)>,
    _home: Scratch,
}

impl Driver {
    /// Starts a process with a version of the client and options of the JVM.
    pub(super) fn start(version: &str, jvm: &[String]) -> Arc<Self> {
        let home = Scratch::new();
        let own = [
            "-Xmx1g".to_owned(),
            "-XX:+UseSerialGC".to_owned(),
            "-XX:TieredStopAtLevel=1".to_owned(),
            // By default a client gives up a connection after three seconds, which a cold JVM may need.
            "-Dcom.rocketmq.remoting.client.connect.timeout=60000".to_owned(),
            format!("-Duser.home={}", home.path().display()),
            format!("-Drocketmq.home.dir={}", home.path().display()),
            format!("-Drocketmq.client.localOffsetStoreDir={}", home.join("offsets").display()),
        ];
        let java = Java::long(&maven::scenarios(version), "compat.Driver", &[&own, jvm].concat());
        let name = format!("the clients {version}");
        let running = Process::start_java_with_input(&name, java.directory(home.path()), &home.join("driver.log"));
        Arc::new(Self { running: Mutex::new(running), _home: home })
    }

    /// Returns the shared process `name`, which is started for the first run.
    pub(super) fn shared(name: &str, version: &str) -> Arc<Self> {
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(driver) = shared.get(name).filter(|driver| driver.end().is_none()) {
            return driver.clone();
        }
        let driver = Self::start(version, &[]);
        shared.insert(name.to_owned(), driver.clone());
        driver
    }

    /// Starts a run of the class `program`, with its output in `log`.
    pub(super) fn run(self: &Arc<Self>, program: &str, arguments: &[String], log: &Path) -> Run {
        let words: Vec<String> =
            [log.display().to_string(), program.to_owned()].into_iter().chain(arguments.iter().cloned()).collect();
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        // If the process has ended, the wait for the run reports it.
        let _ = writeln!(running.1, "{}", words.join("\t"));
        Run { driver: self.clone(), name: words[1..].join(" "), log: log.to_owned() }
    }

    /// Returns the output of the process if it has ended.
    fn end(&self) -> Option<String> {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.0.ended().map(|status| format!("{status}\n{}", running.0.log()))
    }
}

/// A run in a [`Driver`].
pub(super) struct Run {
    driver: Arc<Driver>,
    name: String,
    log: PathBuf,
}

impl Run {
    /// Returns its output so far.
    pub(super) fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Waits for the end and returns the exit code.
    ///
    /// # Panics
    /// The run has not ended after `limit`, or its process has ended.
    #[track_caller]
    pub(super) fn wait(&self, limit: Duration) -> i32 {
        let end = Instant::now() + limit;
        loop {
            let log = self.log();
            // Threads that the run has left behind may write lines after the exit code.
            let complete = log.rsplit_once('\n').map_or("", |(lines, _)| lines);
            if let Some(code) = complete.lines().rev().find_map(|line| line.strip_prefix("EXIT ")) {
                return code.parse().expect("an exit code");
            }
            if let Some(end) = self.driver.end() {
                panic!("the process of {} ended: {end}", self.name);
            }
            assert!(Instant::now() < end, "{} still runs after {limit:?}\n{log}", self.name);
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if std::thread::panicking() {
            test_support::print_log_end(&self.name, &self.log());
            // A failed run may go on and leave clients behind. Later runs get a new process; this one ends with its last
            // run.
            let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
            shared.retain(|_, driver| !Arc::ptr_eq(driver, &self.driver));
        }
    }
}
