//! A child process with its log.

use std::fs::File;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::java::{Java, NewArchive};
use super::jvms;

/// A running program. Dropping it kills the process, and fails the test if the program has logged a panic. A failed
/// test prints the log.
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    archive: Option<NewArchive>,
    expects_panic: bool,
}

impl Process {
    /// Starts `command`; both of its outputs are appended to `log`.
    ///
    /// # Panics
    /// The program does not start.
    pub fn start(name: &str, mut command: Command, log: &Path) -> Self {
        command.stdin(Stdio::null());
        Self::spawn(name, command, None, log)
    }

    fn spawn(name: &str, mut command: Command, output: Option<Stdio>, log: &Path) -> Self {
        if command.get_program() == "java" {
            jvms::count(name);
        }
        let file = File::options().create(true).append(true).open(log).expect("a log file");
        let errors = file.try_clone().expect("a second handle of the log");
        let child = command
            .stdout(output.unwrap_or_else(|| file.into()))
            .stderr(errors)
            .spawn()
            .unwrap_or_else(|error| panic!("{name} ({:?}) does not start: {error}", command.get_program()));
        Self { name: name.to_owned(), child, log: log.to_owned(), archive: None, expects_panic: false }
    }

    /// Like [`Process::start`], for a Java program.
    ///
    /// # Panics
    /// The program does not start.
    pub fn start_java(name: &str, java: Java, log: &Path) -> Self {
        let mut process = Self::start(name, java.command, log);
        process.archive = java.archive;
        process
    }

    /// Starts a Java program that reads its standard input, and returns both.
    ///
    /// # Panics
    /// The program does not start.
    pub(super) fn start_java_with_input(name: &str, mut java: Java, log: &Path) -> (Self, ChildStdin) {
        java.command.stdin(Stdio::piped());
        let mut process = Self::spawn(name, java.command, None, log);
        let input = process.child.stdin.take().expect("a pipe");
        (process, input)
    }

    /// Starts a program with pipes for its input and output; its error output is appended to `log`.
    pub(super) fn start_piped(name: &str, mut command: Command, log: &Path) -> (Self, ChildStdin, ChildStdout) {
        command.stdin(Stdio::piped());
        let mut process = Self::spawn(name, command, Some(Stdio::piped()), log);
        let (input, output) = process.child.stdin.take().zip(process.child.stdout.take()).expect("pipes");
        (process, input, output)
    }

    /// Keeps a panic in the program's log from failing the test.
    pub fn expect_panic(&mut self) {
        self.expects_panic = true;
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status if the process has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().expect("the state of a child");
        if status.is_some_and(|status| status.signal().is_none()) {
            self.archive.take().into_iter().for_each(NewArchive::publish);
        }
        status
    }

    /// Returns the output so far, without the start-up messages of the Java servers' logging library.
    pub fn log(&self) -> String {
        let text = String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned();
        let lines = text.lines().filter(|line| !line.contains(" |-INFO in "));
        lines.map(|line| format!("{line}\n")).collect()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id() as i32).expect("a process id");
        // The process may have ended already; the following wait reports this.
        let _ = kill_process(pid, signal);
    }

    /// Sends SIGTERM and waits for the end.
    ///
    /// # Panics
    /// The process still runs after `limit`.
    #[track_caller]
    pub fn terminate(&mut self, limit: Duration) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait(limit)
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        let status = self.child.wait().expect("a killed child ends");
        assert_eq!(status.signal(), Some(9), "{} ended before it was killed: {status}\n{}", self.name, self.log());
    }

    /// Waits for the end.
    ///
    /// # Panics
    /// The process still runs after `limit`.
    #[track_caller]
    pub fn wait(&mut self, limit: Duration) -> ExitStatus {
        let end = Instant::now() + limit;
        loop {
            if let Some(status) = self.ended() {
                return status;
            }
            assert!(Instant::now() < end, "{} still runs after {limit:?}\n{}", self.name, self.log());
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            print_end(&self.name, &self.log());
        } else if !self.expects_panic {
            test_support::assert_no_panic(&self.name, &self.log());
        }
    }
}

/// Prints the last lines of a log, for a test that fails.
pub(super) fn print_end(name: &str, log: &str) {
    let lines: Vec<&str> = log.lines().collect();
    eprintln!("---- the last lines of {name} ----");
    for line in &lines[lines.len().saturating_sub(80)..] {
        eprintln!("{line}");
    }
}
