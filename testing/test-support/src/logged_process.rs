//! A child process with its log.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::java::{Java, NewArchive};
use crate::{Process, poll};

/// A running program. Dropping it kills the process, and fails the test if the program has logged a panic. A failed
/// test prints the log.
pub struct LoggedProcess {
    name: String,
    child: Process,
    /// The file stays open, because its directory may be removed before the process is dropped.
    log: File,
    archive: Option<NewArchive>,
    expects_panic: bool,
}

impl LoggedProcess {
    /// The timeout of a startup or a shutdown, long enough for a JVM on a busy machine.
    pub const TIMEOUT: Duration = Duration::from_secs(300);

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
            count_jvm(name);
        }
        let log = File::options().create(true).append(true).read(true).open(log).expect("a log file");
        let handle = || log.try_clone().expect("another handle of the log");
        let child = command
            .stdout(output.unwrap_or_else(|| handle().into()))
            .stderr(handle())
            .spawn()
            .unwrap_or_else(|error| panic!("{name} ({:?}) does not start: {error}", command.get_program()));
        Self { name: name.to_owned(), child: Process(child), log, archive: None, expects_panic: false }
    }

    /// Like [`LoggedProcess::start`], for a Java program.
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
    pub fn start_java_with_input(name: &str, mut java: Java, log: &Path) -> (Self, ChildStdin) {
        java.command.stdin(Stdio::piped());
        let mut process = Self::spawn(name, java.command, None, log);
        process.archive = java.archive;
        let input = process.child.0.stdin.take().expect("a pipe");
        (process, input)
    }

    /// Starts a program with pipes for its input and output; its error output is appended to `log`.
    pub fn start_piped(name: &str, mut command: Command, log: &Path) -> (Self, ChildStdin, ChildStdout) {
        command.stdin(Stdio::piped());
        let mut process = Self::spawn(name, command, Some(Stdio::piped()), log);
        let (input, output) = process.child.0.stdin.take().zip(process.child.0.stdout.take()).expect("pipes");
        (process, input, output)
    }

    /// Keeps a panic in the program's log from failing the test.
    pub fn expect_panic(&mut self) {
        self.expects_panic = true;
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.0.id()
    }

    /// Returns the exit status if the process has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.0.try_wait().expect("the state of a child");
        if status.is_some_and(|status| status.signal().is_none()) {
            self.archive.take().into_iter().for_each(NewArchive::publish);
        }
        status
    }

    /// Returns the output so far, without the start-up messages of the Java servers' logging library.
    pub fn log(&self) -> String {
        let mut bytes = vec![0; self.log.metadata().expect("the log's size").len() as usize];
        self.log.read_exact_at(&mut bytes, 0).expect("the log");
        let text = String::from_utf8_lossy(&bytes);
        let lines = text.lines().filter(|line| !line.contains(" |-INFO in "));
        lines.map(|line| format!("{line}\n")).collect()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        // The process may have ended already; the following wait reports this.
        let _ = kill_process(Pid::from_child(&self.child.0), signal);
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
        let status = self.child.0.wait().expect("a killed child ends");
        assert_eq!(status.signal(), Some(9), "{} ended before it was killed: {status}\n{}", self.name, self.log());
    }

    /// Waits for the end.
    ///
    /// # Panics
    /// The process still runs after `limit`.
    #[track_caller]
    pub fn wait(&mut self, limit: Duration) -> ExitStatus {
        let Some(status) = poll(limit, || self.ended()) else { panic!("{} still runs after {limit:?}", self.name) };
        status
    }

    /// Waits until `is_ready` holds for the starting program.
    ///
    /// # Panics
    /// The program exits, or the timeout passes.
    #[track_caller]
    pub fn wait_until_ready(&mut self, timeout: Duration, mut is_ready: impl FnMut(&Self) -> bool) {
        let outcome = poll(timeout, || (is_ready(self) || self.ended().is_some()).then_some(()));
        assert!(outcome.is_some(), "{} is not ready after {timeout:?}", self.name);
        assert_eq!(self.ended(), None, "{} exited during its startup", self.name);
    }

    /// Waits until the starting program has printed `text`.
    #[track_caller]
    pub fn wait_for_output(&mut self, text: &str) {
        self.wait_until_ready(Self::TIMEOUT, |process| process.log().contains(text));
    }

    /// Kills the process unless it has exited.
    pub fn kill_if_running(&mut self) {
        let _ = self.child.0.kill();
        let _ = self.child.0.wait();
    }
}

impl Drop for LoggedProcess {
    fn drop(&mut self) {
        self.kill_if_running();
        let log = self.log();
        if std::thread::panicking() {
            print_log_end(&self.name, &log);
        } else if !self.expects_panic {
            // Both Rust's default hook and that of the servers write these words.
            let report: Vec<_> = log.lines().skip_while(|line| !line.contains(" panicked at ")).take(40).collect();
            assert!(report.is_empty(), "{} has logged a panic:\n{}", self.name, report.join("\n"));
        }
    }
}

/// Prints the last lines of a log, for a test that fails.
pub fn print_log_end(name: &str, log: &str) {
    let lines: Vec<&str> = log.lines().collect();
    eprintln!("---- the last lines of {name} ----");
    for line in &lines[lines.len().saturating_sub(150)..] {
        eprintln!("{line}");
    }
}

/// Appends a line for a started JVM to the file in `COMPAT_JVMS`.
fn count_jvm(name: &str) {
    let file =
        std::env::var_os("COMPAT_JVMS").and_then(|path| File::options().create(true).append(true).open(path).ok());
    if let Some(mut file) = file {
        // The count is optional, so an error does not fail the test.
        let _ = file.write_all(format!("{name}\n").as_bytes());
    }
}
