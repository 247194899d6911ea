//! Measures the CPU time of a command with all processes that it starts.

use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::sys::wait::{WaitPidFlag, WaitStatus, wait, waitpid};

/// The timeout for processes that outlive the command, such as the servers that its tests share.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(5);

/// How a command ended.
pub(crate) struct Measured {
    pub(crate) result: Result<(), String>,
    pub(crate) cpu_time: Duration,
}

/// Runs a command. This process must have no other children: it reaps all of them.
pub(crate) fn run(command: &mut Command) -> std::io::Result<Measured> {
    // Otherwise the time of an orphan is added to that of init.
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_child_subreaper(true)?;
    let child = command.spawn()?.id();
    let result = loop {
        let status = wait()?;
        match status {
            _ if status.pid().map(|pid| pid.as_raw().unsigned_abs()) != Some(child) => {}
            WaitStatus::Exited(_, 0) => break Ok(()),
            WaitStatus::Exited(_, code) => break Err(format!("exit code {code}")),
            WaitStatus::Signaled(_, signal, _) => break Err(signal.to_string()),
            _ => {}
        }
    };
    reap_orphans();
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let micros = (usage.user_time() + usage.system_time()).num_microseconds();
    Ok(Measured { result, cpu_time: Duration::from_micros(micros.unsigned_abs()) })
}

fn reap_orphans() {
    let deadline = Instant::now() + ORPHAN_TIMEOUT;
    while Instant::now() < deadline {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) => std::thread::sleep(Duration::from_millis(20)),
            Ok(_) => {}
            Err(_) => return,
        }
    }
}
