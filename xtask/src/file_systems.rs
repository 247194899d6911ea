//! The tools for tests on loop devices.

use crate::packages::{Choices, Tools, is_root, not_on_path};

const PACKAGES: Choices = &[&["e2fsprogs", "btrfs-progs"]];

pub(crate) const TOOLS: Tools = Tools {
    need: "The tests of power loss and of failover need mkfs.ext4 and mkfs.btrfs",
    advice: "Install them to run those tests.",
    // Only root can mount a loop device, so these tests skip themselves for other users.
    missing: || if is_root() { not_on_path(&["mkfs.ext4", "mkfs.btrfs"]) } else { Vec::new() },
    apt: PACKAGES,
    dnf: PACKAGES,
    apk: PACKAGES,
    brew: &[],
};
