//! Runs cargo and other programs in the workspace.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Selects every target of every package. `--all-targets` would leave out the test programs with `test = false`.
/// `--benches` adds the unit tests.
pub(crate) const ALL_TARGETS: [&str; 6] = ["--workspace", "--lib", "--bins", "--benches", "--examples", "--test=*"];

/// Returns the root of the workspace.
pub(crate) fn root() -> &'static Path {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.parent().unwrap_or(own)
}

/// Returns cargo's target directory.
pub(crate) fn target() -> PathBuf {
    target_below(root(), std::env::var_os("CARGO_TARGET_DIR").map(PathBuf::from))
}

fn target_below(root: &Path, chosen: Option<PathBuf>) -> PathBuf {
    // A relative CARGO_TARGET_DIR is relative to the root, where cargo runs.
    chosen.map_or_else(|| root.join("target"), |chosen| root.join(chosen))
}

/// Returns a command for the cargo that runs this program.
pub(crate) fn cargo() -> Command {
    let mut command = program(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()).as_ref());
    // `cargo run` has set these for xtask. The build script of ring watches them, so ring and all crates above it
    // would be compiled again at each change between a task and a plain cargo command.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    command
}

/// Returns the directory of the programs that the step `binaries` has built.
pub(crate) fn binaries_dir() -> PathBuf {
    target().join("debug")
}

/// Returns a command for one of these programs.
pub(crate) fn built(name: &str) -> Command {
    program(binaries_dir().join(name).as_os_str())
}

/// Returns a command that runs in the root of the workspace.
pub(crate) fn program(name: &std::ffi::OsStr) -> Command {
    let mut command = Command::new(name);
    command.current_dir(root());
    command
}

/// Runs a command with its output on the terminal. The error names the command that failed.
pub(crate) fn run(command: &mut Command) -> Result<(), String> {
    let shown = show(command);
    println!("$ {shown}");
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{shown}: {status}")),
        Err(error) => Err(format!("{shown}: {error}")),
    }
}

/// Runs a command and returns its output. The error contains its error output.
pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    let shown = show(command);
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("{shown}: {error}"))?;
    if !output.status.success() {
        let complaint = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{shown}: {}\n{}", output.status, complaint.trim_end()));
    }
    // `java -version` prints to the standard error.
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.push_str(&String::from_utf8_lossy(&output.stderr));
    Ok(text)
}

fn show(command: &Command) -> String {
    let name = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    std::iter::once(name).chain(command.get_args()).map(|part| part.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_program_is_named_with_its_complaint() {
        let error = output(Command::new("sh").args(["-c", "echo bad luck >&2; exit 3"])).unwrap_err();
        assert!(error.starts_with("sh -c") && error.contains("3") && error.ends_with("bad luck"), "{error}");
        assert!(run(Command::new("sh").args(["-c", "exit 1"])).is_err());
        assert!(run(&mut Command::new("/no/such/program")).is_err());
        assert_eq!(output(Command::new("sh").args(["-c", "echo out; echo err >&2"])).unwrap(), "out\nerr\n");
    }

    /// Returns the crates that the first `cargo tree` builds with other features than the second.
    fn with_other_features(first: &[&str], second: &[&str]) -> Vec<String> {
        let tree = |arguments: &[&str]| {
            let common = ["tree", "--quiet", "--locked", "--prefix=none", "--format={p} [{f}]"];
            output(cargo().args(common).args(arguments)).unwrap().replace(" (*)", "")
        };
        let (first, second) = (tree(first), tree(second));
        first.lines().filter(|line| !second.lines().any(|other| other == *line)).map(str::to_owned).collect()
    }

    #[test]
    fn the_benchmarks_measure_the_features_that_cargo_install_builds() {
        let benchmarks = ["--workspace", "--exclude=test-features", "--edges=no-dev"];
        assert_eq!(with_other_features(&["--package=ferromq", "--edges=no-dev"], &benchmarks), [""; 0]);
    }

    #[test]
    fn the_tests_reuse_the_build_of_cargo_run() {
        let different = with_other_features(&["--workspace", "--edges=no-dev"], &["--workspace"]);
        assert!(different.is_empty(), "testing/test-features lacks the dev-dependency that changes {different:#?}");
    }

    #[test]
    fn the_target_directory_is_absolute() {
        let root = Path::new("/w");
        assert_eq!(target_below(root, None), Path::new("/w/target"));
        assert_eq!(target_below(root, Some("t".into())), Path::new("/w/t"));
        assert_eq!(target_below(root, Some("/t".into())), Path::new("/t"));
        assert!(target().is_absolute() && super::root().join("xtask/Cargo.toml").exists());
    }
}
