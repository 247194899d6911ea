//! Installs Chromium and its driver, for the tests of the web console.

use std::process::Command;

use crate::cargo::output;
use crate::packages::Tools;

pub(crate) const TOOLS: Tools = Tools {
    need: "The tests of the web console need Chromium and its driver",
    advice: "Install them and put `chromium` and `chromedriver` on the PATH.",
    missing,
    apt: &[&["chromium", "chromium-driver"]],
    dnf: &[&["chromium", "chromedriver"]],
    apk: &[&["chromium", "chromium-chromedriver"]],
    brew: &[&["chromium", "chromedriver"]],
};

/// Installs what is missing.
pub(crate) fn provide(_: &[String]) -> Result<(), String> {
    TOOLS.provide()
}

fn missing() -> Vec<&'static str> {
    let runs = |program: &str| output(Command::new(program).arg("--version")).is_ok();
    let tools = [(runs("chromium") || runs("chromium-browser"), "Chromium"), (runs("chromedriver"), "chromedriver")];
    tools.iter().filter(|(found, _)| !found).map(|(_, name)| *name).collect()
}
