//! Records the public Rust API of the programs' crates, and compares it with that of each release.
//!
//! The input is rustdoc's JSON. `cargo xtask test api` and `cargo xtask record-api` create it and run this program.
#![warn(unreachable_pub)]

mod check;
mod rustdoc;
mod snapshot;

use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use check::Release;
use snapshot::Snapshot;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["record", json_dir, file] => fs::write(file, rustdoc::read(Path::new(json_dir))?.to_string())?,
        ["check", json_dir, released_dir] => {
            let releases = read_releases(Path::new(released_dir))?;
            let current = rustdoc::read(Path::new(json_dir))?;
            let violations = check::violations(&current, &releases);
            if !violations.is_empty() {
                violations.iter().for_each(|violation| println!("{violation}\n"));
                println!("CONTRIBUTING.md, \"The Rust API\", says what to write instead.");
                return Ok(ExitCode::FAILURE);
            }
            println!("the API is compatible with {} releases", releases.len());
        }
        _ => return Err("usage: api-snapshot record JSON_DIR FILE | check JSON_DIR RELEASED_DIR".into()),
    }
    Ok(ExitCode::SUCCESS)
}

/// Reads the `api.txt` of each release that has one.
fn read_releases(dir: &Path) -> Result<Vec<Release>> {
    let mut releases = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let file = entry.path().join("api.txt");
        if file.exists() {
            let name = entry.file_name().to_string_lossy().into_owned();
            releases.push(Release { name, api: Snapshot::parse(&fs::read_to_string(file)?) });
        }
    }
    if releases.is_empty() {
        return Err(format!("{} has no api.txt", dir.display()).into());
    }
    releases.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(releases)
}

#[cfg(test)]
mod tests;
