//! `store-ctl export`: puts what only FerroMQ reads into Java's files, for a rollback.

use std::io::Write;

use config::store_layout;
use serde_json::Value;

use super::{CtlError, StoreDir};
use crate::error::{StoreError, io_error};
use crate::json_file::{JsonFile, Loaded, journaled_files, remove_needless_guard};
use crate::lock::StoreLock;
use crate::queue::QueueTable;

/// Java maps each queue file, and Linux allows 65,530 mappings by default.
const MAX_JAVA_QUEUES: usize = 60_000;

/// Saves each table that has a journal whole, gives each lite topic its files, and lets Java start.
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
    if let (queues @ 1.., entries) = QueueTable::export_database(&store.queues)? {
        writeln!(out, "{queues} lite topics with {entries} entries have got their consume queue files")?;
        if queues > MAX_JAVA_QUEUES {
            writeln!(out, "the Java broker maps a file for each: raise vm.max_map_count")?;
        }
    }
    for group in groups_with_shared_queues(store)? {
        writeln!(
            out,
            "the group {group} has shared queues, and the Java broker would not deliver the messages that its members \
             held. Start FerroMQ, run `mqadmin alterSubGroup -c CLUSTER -g {group} --attributes=-consume.mode`, and wait a \
             minute"
        )?;
    }
    Ok(writeln!(out, "{}: Java's files are complete", store.root().display())?)
}

fn groups_with_shared_queues(store: &StoreDir) -> Result<Vec<String>, StoreError> {
    let Loaded::Text { text, .. } = JsonFile::new(store_layout::GROUPS.path(store.root())).load()? else {
        return Ok(Vec::new());
    };
    // Only FerroMQ sets the attribute, and it writes this table as standard JSON.
    let table: Value = serde_json::from_str(&text).unwrap_or_default();
    let groups = table["subscriptionGroupTable"].as_object().into_iter().flatten();
    Ok(groups
        .filter(|(_, group)| group["attributes"]["consume.mode"] == "SHARED")
        .map(|(name, _)| name.clone())
        .collect())
}
