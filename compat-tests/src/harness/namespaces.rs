//! Runs a test in Linux namespaces of its own. That needs root.

use std::process::{Command, Stdio};

use super::binaries::workspace;

/// The address of the only interface besides loopback in [`isolated`]. Brokers advertise it by default.
pub const ADDRESS: &str = "192.0.2.1";
/// This variable is set in the test program that runs in the namespaces.
const INSIDE: &str = "FERROMQ_TEST_IS_ISOLATED";

/// Runs the body of the current test in new network, PID and mount namespaces, by starting the test program again.
///
/// Servers can use their default ports there, nothing outside can be reached or signalled, and all processes and mounts
/// end with the test. `/etc/hosts` is a private copy that the test may append to. `prepare` runs first and outside, so it
/// can download files. Its result lives until the body has ended.
pub fn isolated<T>(prepare: impl FnOnce() -> T, body: impl FnOnce()) {
    if is_inside() {
        return body();
    }
    let _prepared = prepare();
    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--mount-proc", "--kill-child", "sh"]);
    rerun_test_under(command.arg(workspace().join("compat-tests/src/harness/namespaces.sh")).arg(ADDRESS));
}

/// Whether [`rerun_test_under`] has started this process.
pub fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Runs the current test again, under a command that executes its last arguments. The test must pass.
pub fn rerun_test_under(command: &mut Command) {
    let thread = std::thread::current();
    let test = thread.name().expect("the name of the test");
    command.arg(std::env::current_exe().expect("the test program"));
    let printed = output(command.args(["--exact", test, "--include-ignored", "--nocapture"]).env(INSIDE, "1"));
    println!("{printed}");
    assert!(printed.contains("test result: ok. 1 passed"), "{test} did not run");
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub fn output(command: &mut Command) -> String {
    let ended = command.stdin(Stdio::null()).output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let (stdout, stderr) = (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
    assert!(ended.status.success(), "{command:?}: {}\n{stdout}{stderr}", ended.status);
    stdout.into_owned()
}
