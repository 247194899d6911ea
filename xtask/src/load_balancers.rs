//! Provides HAProxy and nginx.

use std::process::Command;

use crate::cargo::{output, target};
use crate::debian::{Unpacker, has_apt};
use crate::packages::Tools;

const PROGRAMS: [&str; 2] = ["haproxy", "nginx"];

/// For the package managers that start no service.
pub(crate) const TOOLS: Tools = Tools {
    need: "The tests with load balancers need HAProxy and nginx",
    advice: "Install them, and put `haproxy` and `nginx` on the PATH.",
    missing,
    apt: &[],
    dnf: &[&PROGRAMS],
    apk: &[&PROGRAMS],
    brew: &[&PROGRAMS],
};

/// Provides those that are missing.
pub(crate) fn provide(_: &[String]) -> Result<(), String> {
    if missing().is_empty() || !has_apt() {
        return TOOLS.provide();
    }
    let unpacked = missing().into_iter().try_for_each(|name| Unpacker::new(name)?.unpack_with_libraries(name));
    unpacked.map_err(|why| format!("{}: {why}.\n{}", TOOLS.need, TOOLS.advice))
}

fn missing() -> Vec<&'static str> {
    let is_there = |name: &str| {
        target().join(name).join("usr/sbin").join(name).exists() || output(Command::new(name).arg("-v")).is_ok()
    };
    PROGRAMS.into_iter().filter(|name| !is_there(name)).collect()
}
