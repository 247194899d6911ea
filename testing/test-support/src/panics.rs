//! Finds panics in the log of a program. A panic in a task or a background thread does not end a server.

/// Fails the test if a log reports a panic, in the format of Rust's default hook or of the servers' own.
pub fn assert_no_panic(program: &str, log: &str) {
    let report: Vec<_> = log.lines().skip_while(|line| !line.contains(" panicked at ")).take(40).collect();
    assert!(report.is_empty(), "{program} has logged a panic:\n{}", report.join("\n"));
}
