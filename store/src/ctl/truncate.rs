//! `store-ctl truncate`: sets aside the messages that a former master has, and its promoted standby lacks. It also
//! accepts the loss of the newest commit log files, without which a broker does not start.

use std::io::Write;

use config::MessageStoreConfig;
use config::store_layout::LOG_SUPERSEDED;

use super::dump::describe_record;
use super::log::LogFile;
use super::{CtlError, StoreDir};
use crate::abort::AbortFile;
use crate::checkpoint::Checkpoint;
use crate::lock::StoreLock;
use crate::marker::Marker;

/// Whether the store is changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    DryRun,
    Apply,
}

/// Lists the messages from `offset` on, and moves them to `commitlog-cut`.
///
/// The promoted standby has later messages, so a marker keeps the controllers from preferring this log.
pub(super) fn truncate(store: &StoreDir, offset: u64, mode: Mode, out: &mut dyn Write) -> Result<(), CtlError> {
    let invalid = |what: String| CtlError::Bad { path: store.root.clone(), what };
    let files = store.log_files()?;
    let Some(first) = files.first().filter(|first| first.base < offset) else {
        return Err(invalid(format!("no message would remain before {offset}; move the store away instead")));
    };
    let mut messages = 0;
    for file in files.iter().filter(|file| file.end() > offset) {
        file.walk(|start, record| {
            if start < offset && offset < start + record.size() as u64 {
                return Err(invalid(format!("{offset} is inside a message, so it does not come from this log")));
            }
            if start >= offset {
                messages += 1;
                describe_record(start, record, out)?;
                writeln!(out, " content=\"{}\"", record.body().escape_ascii())?;
            }
            Ok(())
        })?;
    }
    if mode == Mode::Apply {
        let _lock = StoreLock::take(&store.root)?;
        let marker = Marker::new(&store.root, LOG_SUPERSEDED);
        marker.create().map_err(|error| invalid(format!("cannot create {}: {error}", marker.path().display())))?;
    }
    if messages == 0 {
        let files_end = files.iter().map(LogFile::end).max().unwrap_or(0);
        if offset > files_end || synced_end(store)? <= files_end {
            return Ok(writeln!(out, "The commit log has no message from offset {offset} on.")?);
        }
        if mode == Mode::DryRun {
            return Ok(writeln!(out, "Nothing was changed. With --yes, the missing files are given up.")?);
        }
        let end = crate::cut_log(&config_of(store, first), offset)?;
        return Ok(writeln!(out, "The missing files are given up. The commit log ends at offset {end}.")?);
    }
    if mode == Mode::DryRun {
        return Ok(writeln!(out, "Nothing was changed. With --yes, these {messages} messages are set aside.")?);
    }
    out.flush()?;
    crate::cut_log(&config_of(store, first), offset)?;
    Ok(writeln!(out, "These {messages} messages are set aside in commitlog-cut.")?)
}

fn synced_end(store: &StoreDir) -> Result<u64, CtlError> {
    let Some(checkpoint) = Checkpoint::open_read_only(&store.root.join("checkpoint"))? else { return Ok(0) };
    Ok(crate::check::synced_end(&checkpoint, AbortFile::new(&store.root).read()?.as_ref()))
}

fn config_of(store: &StoreDir, first: &LogFile) -> MessageStoreConfig {
    let dirs: Vec<_> = store.log_dirs.iter().map(|dir| dir.to_string_lossy()).collect();
    MessageStoreConfig {
        store_path_root_dir: store.root.to_string_lossy().into_owned(),
        store_path_commit_log: Some(dirs.join(",")),
        mapped_file_size_commit_log: i32::try_from(first.len).unwrap_or(i32::MAX),
        ..Default::default()
    }
}
