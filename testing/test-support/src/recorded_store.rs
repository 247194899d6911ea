//! Unpacks recorded stores.

use std::path::Path;
use std::process::Command;

/// Unpacks a `.tar.gz` archive with a store into a directory.
///
/// The commit log files get the current time. With their recorded times they expire, and a broker deletes them in the
/// hour of `deleteWhen`. The other files keep their times, because recovery compares them.
///
/// # Panics
/// The archive cannot be unpacked.
pub fn unpack_store(archive: &Path, directory: &Path) {
    let run = |command: &mut Command| assert!(command.status().is_ok_and(|status| status.success()), "{command:?}");
    run(Command::new("tar").arg("-C").arg(directory).arg("-xzf").arg(archive));
    let commit_log_files = ["(", "-path", "*/commitlog/*", "-o", "-path", "*/dledger-*/data/*", ")", "-type", "f"];
    run(Command::new("find").arg(directory).args(commit_log_files).args(["-exec", "touch", "{}", "+"]));
}
