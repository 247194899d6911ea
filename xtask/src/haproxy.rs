//! Provides HAProxy, for the tests of `replicaGroupAddress`.

use std::process::Command;

use crate::cargo::{output, target};
use crate::debian::{Unpacker, has_apt};
use crate::packages::Tools;

/// For the package managers that start no service.
const TOOLS: Tools = Tools {
    need: "The tests of replicaGroupAddress need HAProxy",
    advice: "Install it and put `haproxy` on the PATH.",
    missing,
    apt: &[],
    dnf: &[&["haproxy"]],
    apk: &[&["haproxy"]],
    brew: &[&["haproxy"]],
};

/// Provides it if it is missing.
pub(crate) fn provide(_: &[String]) -> Result<(), String> {
    if missing().is_empty() || !has_apt() {
        return TOOLS.provide();
    }
    let unpacked = Unpacker::new("haproxy").and_then(|unpacker| unpacker.unpack_with_libraries("haproxy"));
    unpacked.map_err(|why| format!("{}: {why}.\n{}", TOOLS.need, TOOLS.advice))
}

fn missing() -> Vec<&'static str> {
    let is_there =
        target().join("haproxy/usr/sbin/haproxy").exists() || output(Command::new("haproxy").arg("-v")).is_ok();
    if is_there { Vec::new() } else { vec!["haproxy"] }
}
