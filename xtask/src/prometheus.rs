//! Provides Prometheus and `promtool`, for the test of the dashboard and the alert rules.

use std::path::Path;
use std::process::Command;

use crate::cargo::{output, target};
use crate::debian::{Unpacker, has_apt};
use crate::packages::Tools;

/// For the package managers that start no service.
pub(crate) const TOOLS: Tools = Tools {
    need: "The test of monitoring/ needs Prometheus and promtool",
    advice: "Install them and put `prometheus` and `promtool` on the PATH.",
    missing,
    apt: &[],
    dnf: &[&["prometheus"], &["golang-github-prometheus"]],
    apk: &[&["prometheus"]],
    brew: &[&["prometheus"]],
};

/// Provides what is missing.
pub(crate) fn provide(_: &[String]) -> Result<(), String> {
    if missing().is_empty() || !has_apt() {
        return TOOLS.provide();
    }
    unpack().map_err(|why| format!("{}: {why}.\n{}", TOOLS.need, TOOLS.advice))
}

fn unpack() -> Result<(), String> {
    let unpacker = Unpacker::new("prometheus")?;
    for package in ["prometheus", "promtool"] {
        if missing().contains(&package) {
            // Older releases have both programs in one package.
            unpacker.unpack(package).or_else(|_| unpacker.unpack("prometheus"))?;
        }
    }
    match missing().as_slice() {
        [] => Ok(()),
        missing => Err(format!("{} still missing after unpacking", missing.join(" and "))),
    }
}

fn missing() -> Vec<&'static str> {
    let unpacked = target().join("prometheus/usr/bin");
    ["prometheus", "promtool"].into_iter().filter(|name| !runs(name.as_ref()) && !runs(&unpacked.join(name))).collect()
}

fn runs(program: &Path) -> bool {
    output(Command::new(program).arg("--version")).is_ok()
}
