//! Tests that this machine cannot run.

use std::fmt::Display;
use std::fs::File;
use std::io::Write;

/// Reports that the calling test ends without its checks. `cargo xtask test` lists such tests at its end.
pub fn skip(reason: impl Display) {
    let test = std::thread::current();
    let line = format!("{}: {}\n", test.name().unwrap_or_default(), reason.to_string().trim().replace('\n', " "));
    eprint!("skipped {line}");
    if let Some(list) = std::env::var_os("FERROMQ_SKIP_LIST") {
        File::options().create(true).append(true).open(list).unwrap().write_all(line.as_bytes()).unwrap();
    }
}
