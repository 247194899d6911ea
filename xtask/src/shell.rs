//! Runs ShellCheck on every shell script of the repository.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::cargo::{output, program, root, run};
use crate::packages::{Tools, not_on_path};

pub(crate) const TOOLS: Tools = Tools {
    need: "The check of the shell scripts needs ShellCheck",
    advice: "Install it and put `shellcheck` on the PATH.",
    missing: || not_on_path(&["shellcheck"]),
    apt: &[&["shellcheck"]],
    dnf: &[&["ShellCheck"]],
    apk: &[&["shellcheck"]],
    brew: &[&["shellcheck"]],
};

pub(crate) fn check(_: &[String]) -> Result<(), String> {
    let skipped = ["(", "-name", "target", "-o", "-name", ".git", "-o", "-name", "node_modules", ")", "-prune", "-o"];
    let files = output(program("find".as_ref()).arg(".").args(skipped).args(["-type", "f", "-print"]))?;
    let scripts = files.lines().filter(|file| file.ends_with(".sh") || has_shell_shebang(&root().join(file)));
    run(program("shellcheck".as_ref()).args(scripts))
}

fn has_shell_shebang(file: &Path) -> bool {
    let mut start = Vec::new();
    File::open(file).and_then(|file| file.take(32).read_to_end(&mut start)).is_ok()
        && ["#!/bin/sh", "#!/bin/bash", "#!/usr/bin/env sh", "#!/usr/bin/env bash"]
            .iter()
            .any(|shebang| start.starts_with(shebang.as_bytes()))
}
