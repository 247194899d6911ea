//! `cargo xtask bench`.

use crate::packages::{Tools, not_on_path};
use crate::{dist, task};

const VALGRIND: Tools = Tools {
    need: "Counting instructions needs Valgrind",
    advice: "Install it and put `valgrind` and `vgdb` on the PATH, or pass --cpu-time.",
    missing: || not_on_path(&["valgrind", "vgdb"]),
    apt: &[&["valgrind"]],
    dnf: &[&["valgrind", "valgrind-gdb"], &["valgrind"]],
    apk: &[&["valgrind"]],
    brew: &[],
};

pub(crate) fn run(arguments: &[String]) -> Result<bool, String> {
    let has = |name: &str| arguments.iter().any(|argument| argument.starts_with(name));
    if has("regressions") && !has("--cpu-time") && !has("--help") {
        VALGRIND.provide()?;
    }
    let mut arguments = arguments.to_vec();
    if has("report") && !has("--packaged") && !has("--help") {
        arguments.extend(["--packaged".to_owned(), dist::compile_with_pgo()?.to_string_lossy().into_owned()]);
    }
    Ok(task::program("rmq-bench", &arguments))
}
