//! `store-ctl export`: puts what only FerroMQ reads into Java's files, for a rollback after a crash.

use std::io::Write;

use super::{CtlError, StoreDir};
use crate::error::{StoreError, io_error};
use crate::json_file::{JsonFile, Loaded, journaled_files, remove_needless_guard};
use crate::lock::StoreLock;

/// Saves each table that has a journal whole, and lets Java start.
pub(super) fn export(store: &StoreDir, out: &mut dyn Write) -> Result<(), CtlError> {
    let (config, _lock) = (store.root().join("config"), StoreLock::take(store.root())?);
    for path in journaled_files(&config).map_err(|source| io_error(&config, source))? {
        let file = JsonFile::new(&path);
        let Loaded::Text { text, .. } = file.load()? else {
            let what = "the file has a journal, but is missing or corrupt".to_owned();
            return Err(StoreError::Corrupt { path, offset: 0, what }.into());
        };
        file.save(&text)?;
        writeln!(out, "{}: written with the changes of its journal", path.display())?;
    }
    remove_needless_guard(&config).map_err(|source| io_error(&config, source))?;
    Ok(writeln!(out, "{}: Java's files are complete", store.root().display())?)
}
