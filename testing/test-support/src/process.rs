//! A program under test.

use std::process::{Child, Command, ExitStatus};

use crate::wait_for;

/// A running program. It is killed when this is dropped.
pub struct Process(pub Child);

impl Process {
    /// Sends a signal, such as `TERM`.
    ///
    /// # Panics
    /// The process has ended.
    #[track_caller]
    pub fn signal(&self, name: &str) {
        let sent = Command::new("kill").arg(format!("-{name}")).arg(self.0.id().to_string()).status();
        assert!(sent.expect("the program kill").success(), "the process has ended before the signal {name}");
    }

    /// Waits until it has ended.
    ///
    /// # Panics
    /// It goes on for longer than [`LIMIT`](crate::LIMIT).
    #[track_caller]
    pub fn end(&mut self) -> ExitStatus {
        let mut status = None;
        wait_for("the end of the process", || {
            status = self.0.try_wait().expect("the state of the process");
            status.is_some()
        });
        status.expect("the wait has ended")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This fails if the process has already ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
