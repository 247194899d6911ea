//! The tools for tests in network namespaces.

use std::process::Command;

use crate::cargo::output;
use crate::packages::Tools;

pub(crate) const TOOLS: Tools = Tools {
    need: "The test of fail-over needs nft, ip, unshare, strace and mkfs.ext4",
    advice: "Install them to run it.",
    missing,
    apt: &[&["nftables", "iproute2", "util-linux", "strace", "e2fsprogs"]],
    dnf: &[&["nftables", "iproute", "util-linux", "strace", "e2fsprogs"]],
    apk: &[&["nftables", "iproute2", "util-linux", "strace", "e2fsprogs"]],
    brew: &[],
};

fn missing() -> Vec<&'static str> {
    ["nft", "ip", "unshare", "strace", "mkfs.ext4"]
        .into_iter()
        .filter(|tool| output(Command::new(tool).arg("-V")).is_err())
        .collect()
}
