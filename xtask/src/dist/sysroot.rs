//! Links the packaged program against glibc 2.17, so that it starts on CentOS 7 and on every later distribution.
//!
//! conda-forge provides that version's headers and libraries. The compiler stays the machine's.

use std::env::consts::ARCH;
use std::process::Command;

use crate::conda;
use crate::packages::not_on_path;

const GLIBC: &str = "2.17";

/// Sets the flags of a cargo command with `--target`, including `rust_flags`.
pub(super) fn set_flags(cargo: &mut Command, target: &str, rust_flags: Option<String>) -> Result<(), String> {
    let mut flags = Vec::from_iter(rust_flags);
    let prefix = conda::prefix("sysroot");
    let root = prefix.join(format!("{ARCH}-conda-linux-gnu/sysroot"));
    let platform = [("x86_64-unknown-linux-gnu", "64"), ("aarch64-unknown-linux-gnu", "aarch64")]
        .into_iter()
        .find(|it| it.0 == target);
    if let Some((_, platform)) = platform.filter(|_| !root.exists() && not_on_path(&["micromamba"]).is_empty()) {
        conda::install(&format!("sysroot_linux-{platform}={GLIBC}"), &prefix)?;
    }
    if root.exists() {
        let root = root.display();
        // The machine's libgcc_s refers to a newer glibc, but the program loads that of the host on which it runs.
        let arguments =
            [format!("--sysroot={root}"), format!("-B{root}/usr/lib64"), "-Wl,--allow-shlib-undefined".into()];
        flags.extend(arguments.map(|argument| format!("-Clink-arg={argument}")));
        cargo
            .env(format!("CFLAGS_{}", target.replace('-', "_")), format!("'--sysroot={root}'"))
            .env("CC_SHELL_ESCAPED_FLAGS", "1");
    } else {
        println!("warning: the program will need this machine's glibc. A build for glibc {GLIBC} needs micromamba.");
    }
    if !flags.is_empty() {
        cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    }
    Ok(())
}
