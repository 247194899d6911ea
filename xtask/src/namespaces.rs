//! The tools for tests in network namespaces.

use std::process::Command;

use crate::cargo::output;
use crate::packages::Tools;

pub(crate) const TOOLS: Tools = Tools {
    need: "The test of fail-over needs nft, ip, unshare and strace",
    advice: "Install them to run it.",
    missing,
    apt: &[&["nftables", "iproute2", "util-linux", "strace"]],
    dnf: &[&["nftables", "iproute", "util-linux", "strace"]],
    apk: &[&["nftables", "iproute2", "util-linux", "strace"]],
    brew: &[],
};

fn missing() -> Vec<&'static str> {
    ["nft", "ip", "unshare", "strace"]
        .into_iter()
        .filter(|tool| output(Command::new(tool).arg("-V")).is_err())
        .collect()
}
