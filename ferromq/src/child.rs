//! A server that runs as a child process of `ferromq cluster` or `ferromq shadow`.

use std::os::unix::process::CommandExt;
use std::process::{self, Command, ExitStatus, Stdio};
use std::time::Duration;

pub(crate) use nix::sys::signal::Signal;
use nix::unistd::Pid;

/// Set in the environment of a server to the pid of its supervisor.
const SUPERVISOR_VARIABLE: &str = "FERROMQ_CLUSTER_PID";
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The process of a server, while it runs. Dropping it kills the process.
#[derive(Default)]
pub(crate) struct Child(Option<process::Child>);

impl Child {
    /// Starts this program with the arguments that `configure` adds, and returns the pid.
    ///
    /// Call it on the main thread, whose end is what [`exit_with_supervisor`] notices.
    pub(crate) fn spawn(&mut self, configure: impl FnOnce(&mut Command) -> &mut Command) -> std::io::Result<u32> {
        let mut command = Command::new(std::env::current_exe()?);
        configure(command.arg0("ferromq")).env(SUPERVISOR_VARIABLE, process::id().to_string());
        // In its own process group, it gets no signals from the terminal.
        Ok(self.0.insert(command.process_group(0).stdin(Stdio::null()).spawn()?).id())
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.0.as_ref().map(process::Child::id)
    }

    /// The pid is not reused before [`Child::reap`], so the signal reaches no other process.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid()
            && let Err(error) = nix::sys::signal::kill(Pid::from_raw(pid.cast_signed()), signal)
        {
            tracing::warn!(%error, "cannot send {signal} to the process {pid}");
        }
    }

    /// Returns the exit status if the process has exited since the last call.
    pub(crate) fn reap(&mut self) -> Option<ExitStatus> {
        let status = self.0.as_mut()?.try_wait().ok()??;
        self.0 = None;
        Some(status)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        if let Some(process) = &mut self.0 {
            _ = process.kill().and_then(|()| process.wait());
        }
    }
}

/// Repeats SIGTERM until all servers have exited: a second one ends a broker's wait for clients.
pub(crate) async fn stop_all(mut children: Vec<&mut Child>) {
    while children.iter().any(|child| child.pid().is_some()) {
        for child in &children {
            child.signal(Signal::SIGCONT);
            child.signal(Signal::SIGTERM);
        }
        tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        children.iter_mut().for_each(|child| _ = child.reap());
    }
}

/// In a child: ends this process when its supervisor is killed.
pub(crate) fn exit_with_supervisor() {
    if let Ok(supervisor) = std::env::var(SUPERVISOR_VARIABLE) {
        platform::exit_with_parent();
        if supervisor != std::os::unix::process::parent_id().to_string() {
            process::exit(1);
        }
    }
}
