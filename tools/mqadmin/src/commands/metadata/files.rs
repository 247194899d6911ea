//! Reads the metadata files that a command line names, directly or through their directories.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use admin::metadata::MetadataFile;
use walkdir::{DirEntry, WalkDir};

use crate::Failure;

const MAX_FILE_BYTES: u64 = 256 << 20;
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// Returns the entries of all files as one. A file that several paths lead to counts once.
pub(super) fn read_all<'a>(paths: impl Iterator<Item = &'a str>) -> Result<MetadataFile, Failure> {
    let mut merged = MetadataFile::default();
    let mut seen = BTreeSet::new();
    for given in paths.map(Path::new) {
        for path in if given.is_dir() { files_below(given)? } else { vec![given.to_owned()] } {
            if seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())) {
                let file = MetadataFile::parse(&path, &read_file(&path)?)
                    .map_err(|error| Failure::new(format!("{}:{}: {}", path.display(), error.line, error.cause)))?;
                merged.merge(file)?;
            }
        }
    }
    Ok(merged)
}

/// Hidden names belong to git, editors and Kubernetes.
fn files_below(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let is_hidden = |path: &Path| {
        path != directory && path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
    };
    let is_visible = |entry: &DirEntry| !is_hidden(entry.path());
    let is_known = |extension: &OsStr| EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known));
    let mut files = Vec::new();
    for entry in WalkDir::new(directory).follow_links(true).sort_by_file_name().into_iter().filter_entry(is_visible) {
        let entry = match entry {
            // The filter does not see a link that leads nowhere, such as an editor's lock.
            Err(error) if error.path().is_some_and(is_hidden) => continue,
            entry => entry.map_err(Failure::new)?,
        };
        if !entry.file_type().is_dir() && entry.path().extension().is_some_and(is_known) {
            files.push(entry.into_path());
        }
    }
    if files.is_empty() {
        return Err(Failure::file(directory, "the directory has no file whose name ends in .yaml, .yml or .json"));
    }
    Ok(files)
}

pub(in crate::commands) fn read_file(path: impl AsRef<Path>) -> Result<Vec<u8>, Failure> {
    let path = path.as_ref();
    let mut content = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut content));
    if read.map_err(|error| Failure::file(path, error))? as u64 > MAX_FILE_BYTES {
        return Err(Failure::file(path, "the file is larger than 256 MiB"));
    }
    Ok(content)
}
