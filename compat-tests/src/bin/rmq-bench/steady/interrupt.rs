//! A signal runs no destructor, so this module cleans up after an interrupted run.

use std::path::PathBuf;
use std::{fs, io, process, thread};

use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use crate::figures::read_thread_files;

/// A shell reports this exit code for a command that Ctrl-C has ended.
const INTERRUPTED_EXIT_CODE: i32 = 130;

/// After this call, SIGINT and SIGTERM kill the child processes, delete the contents of `directory`, and end this
/// process. The kernel frees the space of a mounted image when the last child has exited.
pub(crate) fn clean_up_on_signal(directory: PathBuf) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
    thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });
        // The main thread reports the killed servers before it starts new ones, so this lock holds it back.
        let _stderr = io::stderr().lock();
        for children in read_thread_files(process::id(), "children") {
            let pids = children.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().ok()?));
            pids.for_each(|pid| _ = kill_process(pid, Signal::KILL));
        }
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            _ = fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path()));
        }
        eprintln!("the run was interrupted; --render shows the finished measurements");
        process::exit(INTERRUPTED_EXIT_CODE);
    });
    Ok(())
}
