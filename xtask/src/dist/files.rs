//! File operations whose errors name the path.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::process::Command;

use crate::cargo::output;

/// Returns a function that adds the path to an error.
pub(super) fn failed(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Makes `directory` an empty directory.
pub(super) fn recreate(directory: &Path) -> Result<(), String> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(directory)(error)),
        _ => fs::create_dir_all(directory).map_err(failed(directory)),
    }
}

/// Returns the sorted names in a directory.
pub(super) fn names(directory: &Path) -> Result<Vec<String>, String> {
    let entries = fs::read_dir(directory).map_err(failed(directory))?;
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>().map_err(failed(directory))?;
    names.sort();
    Ok(names)
}

pub(super) fn read(file: &Path) -> Result<String, String> {
    Ok(String::from_utf8_lossy(&fs::read(file).map_err(failed(file))?).into_owned())
}

/// Writes a file, and creates its directory if need be. So do [`copy`] and [`link`].
pub(super) fn write(file: &Path, content: impl AsRef<[u8]>) -> Result<(), String> {
    create_parent(file)?;
    fs::write(file, content).map_err(failed(file))
}

/// Copies a file, or the contents of a directory, to the path `to`. Symbolic links stay links.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), String> {
    create_parent(to)?;
    output(Command::new("cp").arg("-RPT").arg(from).arg(to)).map(drop)
}

/// Creates the symbolic link `link`.
pub(super) fn link(target: &str, link: &Path) -> Result<(), String> {
    create_parent(link)?;
    std::os::unix::fs::symlink(target, link).map_err(failed(link))
}

/// Makes the modes and times in a tree independent of the umask and the clock.
pub(super) fn normalize(tree: &Path, epoch: u64) -> Result<(), String> {
    output(Command::new("chmod").args(["-R", "u=rwX,go=rX,ug-s"]).arg(tree))?;
    let time = format!("@{epoch}");
    output(Command::new("find").arg(tree).args(["-exec", "touch", "-h", "-d", &time, "{}", "+"])).map(drop)
}

/// Packs the contents of a directory into a tar file. The same contents give the same bytes.
pub(super) fn archive(directory: &Path, file: &Path, epoch: u64) -> Result<(), String> {
    normalize(directory, epoch)?;
    output(tar(file).args(names(directory)?).current_dir(directory)).map(drop)
}

/// The command creates `file`. The same tree gives the same bytes.
pub(super) fn tar(file: &Path) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--format=ustar", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--file"]);
    tar.arg(file).env_remove("TAR_OPTIONS");
    tar
}

fn create_parent(path: &Path) -> Result<(), String> {
    path.parent().map_or(Ok(()), |parent| fs::create_dir_all(parent).map_err(failed(parent)))
}
