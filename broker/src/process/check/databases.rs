//! Checks the store's RocksDB databases. Opening one takes its lock and may write, so a private copy is opened.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use config::{BrokerRole, BrokerSetup};
use rocksdb_files::Database;

use crate::access::users::Users;
use crate::consume::pop::{KV_STORE_MAX_BYTES, KvStoreError};
use crate::wiring::start_error::StartError;

/// Validates authentication and authorization: their keys, the stored users, and `plain_acl.yml`.
pub(super) fn users(setup: &BrokerSetup) -> Result<(), StartError> {
    with_copies(&setup.store.root_dir().join("config"), &["users", "acls", "deletedUsers", "plainAcl"], |copies| {
        let mut setup = setup.clone();
        setup.auth.auth_config_path = Some(copies.display().to_string());
        Users::open(&setup)?;
        Ok(())
    })
}

/// Validates `kvStore`, the pop state of a Java broker, if startup would import it.
pub(super) fn popped_messages(setup: &BrokerSetup) -> Result<(), StartError> {
    let (config, root) = (&setup.broker, setup.store.root_dir());
    let is_imported = (config.pop_consumer_kv_service_enable || config.pop_consumer_kv_service_init)
        && setup.store.broker_role != BrokerRole::Slave
        && root.join("kvStore/CURRENT").exists();
    if !is_imported {
        return Ok(());
    }
    with_copies(&root, &["kvStore"], |copies| {
        Database::open(&copies.join("kvStore"), KV_STORE_MAX_BYTES).map_err(KvStoreError::from)?;
        Ok(())
    })
}

/// Calls `check` with a temporary directory that has copies of the databases `names` in `dir`. Its error names the
/// originals.
fn with_copies(
    dir: &Path,
    names: &[&str],
    check: impl FnOnce(&Path) -> Result<(), StartError>,
) -> Result<(), StartError> {
    // The copies have passwords.
    let copies = match tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir() {
        Ok(copies) => copies,
        Err(error) => {
            let skipped = names.join(" and ");
            tracing::warn!("not checked: {skipped} and their settings. Set TMPDIR to a writable directory: {error}");
            return Ok(());
        }
    };
    for name in names {
        let from = dir.join(name);
        copy_files(&from, &copies.path().join(name)).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot copy {} to check it: {error}", from.display()))
        })?;
    }
    let (copy, original) = (copies.path().display().to_string(), dir.display().to_string());
    check(copies.path()).map_err(|error| io::Error::other(error.to_string().replace(&copy, &original)).into())
}

/// Copies the files of a directory, if it exists. A running broker may delete some meanwhile.
fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    if !from.exists() {
        return Ok(());
    }
    fs::create_dir(to)?;
    let mut entries = fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()?;
    // The fsynced lengths must not be newer than the files.
    entries.sort_by_key(|entry| entry.file_name() != "SYNCED");
    for entry in entries {
        // RocksDB's own log can be large, and nothing reads it.
        if entry.path().is_file() && !entry.file_name().as_encoded_bytes().starts_with(b"LOG") {
            match fs::copy(entry.path(), to.join(entry.file_name())) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
    }
    Ok(())
}
