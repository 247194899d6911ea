//! Which metadata files belong in a backup, and whether a broker could load them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use config::store_layout::{self, Kind};
use config::text::decode_json;

use super::manifest::{CHUNK_LEN, StoredFile};
use super::repository::Repository;
use super::source_file::SourceFile;
use crate::ctl::{CtlError, read_error};
use crate::error::StoreError;
use crate::json_file::{JsonFile, Loaded, file_of_journal};

pub(super) const UNUSABLE: &str = "neither this metadata file nor its .bak is usable";

/// The state of a table's file and its `.bak`.
pub(super) enum Table {
    Text(String),
    Missing,
    Unusable,
}

/// Whether a file describes the state of another one on this disk, and would be wrong for a restored one.
pub(super) fn is_sidecar(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "copy") && file_of_journal(path).is_none()
        || path.ends_with("SYNCED")
}

/// The tables that some files of a store, or their `.bak` files, belong to.
pub(super) fn tables<'a>(paths: impl IntoIterator<Item = &'a str>) -> BTreeSet<&'a str> {
    let is_listed = |name: &str| store_layout::ALL.iter().any(|file| file.kind != Kind::Marker && file.name() == name);
    // Java has further JSON files.
    let is_table = |name: &str| !name.contains('/') && (name.ends_with(".json") || is_listed(name));
    let paths = paths.into_iter().map(|path| path.strip_suffix(".bak").unwrap_or(path));
    paths.filter(|path| path.strip_prefix("config/").is_some_and(is_table)).collect()
}

/// Loads a table as startup does.
pub(super) fn load(path: &Path) -> Result<Table, CtlError> {
    let is_empty = || fs::metadata(path).is_ok_and(|found| found.len() == 0);
    match JsonFile::new(path).load() {
        Ok(Loaded::Text { text, .. }) => Ok(Table::Text(text)),
        Ok(Loaded::Missing) if is_required(path) && config::replace::beside(path, ".bak").exists() => {
            Ok(Table::Unusable)
        }
        Ok(Loaded::Missing) => Ok(Table::Missing),
        Ok(Loaded::Damaged) if !is_required(path) && is_empty() => Ok(Table::Missing),
        Ok(Loaded::Damaged) | Err(StoreError::Corrupt { .. }) => Ok(Table::Unusable),
        Err(error) => Err(error.into()),
    }
}

/// Whether a file has the text that was loaded for it.
pub(super) fn is_source_of(file: &SourceFile, text: &str) -> Result<bool, CtlError> {
    let mut bytes = Vec::new();
    file.read(0, file.len() as usize, &mut bytes)?;
    Ok(decode_json(&bytes).is_ok_and(|decoded| decoded.text == text))
}

/// Stores a text in the place of a file.
pub(super) fn store_text(
    file: &SourceFile,
    name: &str,
    text: &str,
    repository: &mut Repository,
) -> Result<StoredFile, CtlError> {
    let chunks = text.as_bytes().chunks(CHUNK_LEN).map(|part| repository.add(part)).collect::<Result<_, _>>()?;
    Ok(StoredFile { len: text.len() as u64, ..file.stored_as(name, chunks) })
}

/// The tables of a backup that a broker could not load. The chunks must be intact.
pub(super) fn unusable<'a>(files: &'a [StoredFile], repository: &Repository) -> Result<Vec<&'a str>, CtlError> {
    let mut unusable = Vec::new();
    for table in tables(files.iter().map(|file| &*file.path)) {
        let versions = files.iter().filter(|file| matches!(file.path.strip_prefix(table), Some("" | ".bak")));
        let mut is_usable = !is_required(table.as_ref()) && versions.clone().all(|file| file.len == 0);
        for file in versions {
            is_usable = is_usable || has_text(file, repository)?;
        }
        if !is_usable {
            unusable.push(table);
        }
    }
    Ok(unusable)
}

fn is_required(path: &Path) -> bool {
    store_layout::ALL.iter().any(|file| file.kind == Kind::RequiredTable && path.ends_with(file.name()))
}

/// The loader needs a path. Only a file of several chunks needs a temporary one.
fn has_text(file: &StoredFile, repository: &Repository) -> Result<bool, CtlError> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let loads = |path: &Path| load(path).map(|table| matches!(table, Table::Text(_)));
    let chunks = match &file.chunks[..] {
        [] => return Ok(false),
        [chunk] => return loads(&repository.chunk_path(*chunk)),
        chunks => chunks,
    };
    let name = format!("store-ctl-{}-{}.json", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let (path, mut buffer) = (std::env::temp_dir().join(name), Vec::new());
    let error = |source| read_error(&path, source);
    let mut joined = File::options().write(true).create_new(true).mode(0o600).open(&path).map_err(error)?;
    let written = chunks.iter().try_for_each(|chunk| {
        repository.read(*chunk, &mut buffer)?;
        joined.write_all(&buffer).map_err(error)
    });
    let loaded = written.and_then(|()| loads(&path));
    fs::remove_file(&path).map_err(error).and(loaded)
}
