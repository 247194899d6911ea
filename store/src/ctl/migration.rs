//! Finds data in the RocksDB databases of a Java broker that would be lost in a migration. The keys that enable the
//! databases may have been removed, so only the files count.

use std::io;
use std::path::Path;

use super::{CtlError, import};
use crate::error::{StoreError, io_error};
use crate::last_broker::LastBroker;
use crate::rocksdb_queues::{MESSAGE_DATABASE, read_message_family};
use crate::timer::{Marks, RocksDbTimers};

/// The only key of the column family `trans` that is not an open transaction.
const LAST_OFFSET: &[u8] = b"lastOffsetPy";

/// Checks that a broker would serve all data of a store that a Java broker has used last. Nothing is locked or changed.
/// Must run before the store is opened, which marks its checkpoint as FerroMQ's.
///
/// # Errors
/// RocksDB has open transactions, or tables that were not imported, or cannot be read.
pub fn check_migration(root: &Path) -> Result<(), StoreError> {
    if LastBroker::read(root)? == Some(LastBroker::FerroMq) {
        return Ok(());
    }
    check_databases(root).map_err(|error| match error {
        CtlError::Store(error) => error,
        CtlError::Bad { path, what } => io_error(&path, io::Error::other(what)),
        error => io_error(root, io::Error::other(error)),
    })
}

fn check_databases(root: &Path) -> Result<(), CtlError> {
    check_transactions(root)?;
    // The timer imports them at startup.
    RocksDbTimers::read(root)?;
    let Some(stale) = import::plan(root)?.into_iter().find(|conversion| conversion.is_needed) else { return Ok(()) };
    let what = format!(
        "the {} in this RocksDB database were not imported to {}. What to do: stop the Java broker and run `store-ctl \
         import-rocksdb {}`. If the Java broker no longer used the database, move its directory away instead",
        stale.what,
        stale.file.path().display(),
        root.display()
    );
    Err(CtlError::Bad { path: stale.database, what })
}

/// Rejects open transactions whose half messages only RocksDB tracks (`transWriteOriginTransHalfEnable=false`).
pub(super) fn check_transactions(root: &Path) -> Result<(), CtlError> {
    let open = read_message_family(root, "trans")?.into_keys().filter(|key| key != LAST_OFFSET).count();
    if open == 0 {
        return Ok(());
    }
    let what = format!(
        "open transactions in RocksDB would never be committed or rolled back ({open} found). What to do: run the Java \
         broker with transRocksDBEnable=true and transWriteOriginTransHalfEnable=true until their producers have ended \
         them, then stop it and remove both keys"
    );
    Err(CtlError::Bad { path: root.join(MESSAGE_DATABASE), what })
}

/// Rejects a store whose timer wheel alone would lose or repeat scheduled messages.
pub(super) fn check_timer_wheel(root: &Path) -> Result<(), CtlError> {
    let timers = RocksDbTimers::read(root)?;
    let wheel = std::fs::read(root.join("config/timercheck")).ok().and_then(|bytes| Marks::decode(&bytes));
    if timers.pending().is_empty() && timers.next_offset() <= wheel.map_or(0, |marks| marks.queue_offset) {
        return Ok(());
    }
    let what = "scheduled messages in RocksDB cannot be converted. What to do: run the Java brokers with \
                timerRocksDBEnable=true, switch them to the timer wheel (`mqadmin switchTimerEngine -e F`), and wait \
                until the messages that were scheduled before the switch have been delivered";
    Err(CtlError::Bad { path: root.join(MESSAGE_DATABASE), what: what.to_owned() })
}
