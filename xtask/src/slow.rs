//! Adds the tests with `#[ignore = "slow"]` to a test program at the full level. Other ignored tests stay out.
//! The current selection applies at both levels.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, ExitStatus};
use std::sync::mpsc;
use std::time::Duration;

use crate::cargo::output;
use crate::level::Level;
use crate::selection::{Selection, Speed};
use crate::{panics, results};

/// The task in which cargo starts this program for a test program whose output goes to the terminal.
pub(crate) const TASK: &str = "run-with-slow-tests";
/// No test has this name.
pub(crate) const NO_TEST: &str = "no test";
/// A process that a test has left behind can keep the output open.
const PIPE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a test program with its arguments, and returns whether it succeeded.
pub(crate) fn run(arguments: &[String]) -> Result<bool, String> {
    let (program, arguments) = arguments.split_first().ok_or("a test program is missing")?;
    run_and_keep_output(command(program, arguments)?).map(|(status, _)| status.success())
}

/// Runs tests with their output on the terminal, and notes their panics if they fail.
pub(crate) fn run_and_keep_output(mut command: Command) -> Result<(ExitStatus, String), String> {
    let program = command.get_program().to_owned();
    let failed = |error: std::io::Error| format!("{}: {error}", program.display());
    let (stdout, writer) = std::io::pipe().map_err(failed)?;
    let mut child = command.stdout(writer.try_clone().map_err(failed)?).stderr(writer).spawn().map_err(failed)?;
    // The command holds the pipe open.
    drop(command);
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut output = Vec::new();
        for mut line in BufReader::new(stdout).split(b'\n').map_while(Result::ok) {
            // cargo-nextest indents the output of a failed test, which therefore reports nothing.
            if let Some((name, outcome)) = results::reported(&String::from_utf8_lossy(&line)) {
                results::record(&name, outcome);
            }
            line.push(b'\n');
            let _ = std::io::stdout().write_all(&line);
            output.extend(line);
        }
        let _ = sender.send(output);
    });
    let status = child.wait().map_err(failed)?;
    let output = receiver.recv_timeout(PIPE_TIMEOUT).unwrap_or_default();
    if !status.success() {
        panics::note(&output);
    }
    Ok((status, String::from_utf8_lossy(&output).into_owned()))
}

/// Returns the command that runs a test program at the current level.
fn command(program: &str, arguments: &[String]) -> Result<Command, String> {
    let mut command = Command::new(program);
    let selection = Selection::current();
    command.args(arguments).args(selection.filters().unwrap_or_default());
    if Level::current() == Level::Default || arguments.iter().any(|argument| argument.ends_with("-ignored")) {
        return Ok(command);
    }
    let list = output(Command::new(program).args(["--list", "--ignored"]))?;
    let ignored: Vec<_> = list.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    if !ignored.is_empty() {
        // This runs nothing, but prints the reasons.
        let report = output(Command::new(program).args(["--color=never", "--exact"]).args(&ignored))?;
        command.arg("--include-ignored").args(not_slow(&ignored, &report)?.iter().flat_map(|name| ["--skip", name]));
    }
    if selection.filters().is_none() {
        let all = output(Command::new(program).arg("--list"))?;
        let speed = |name: &str| if ignored.contains(&name) { Speed::Slow } else { Speed::Quick };
        let names = all.lines().filter_map(|line| line.strip_suffix(": test"));
        // Without any name, the program would run all tests.
        command
            .args(["--exact", NO_TEST])
            .args(names.filter(|name| selection.includes(&format!("compat {name}"), speed(name))));
    }
    Ok(command)
}

/// Returns the ignored tests with another reason.
fn not_slow<'a>(ignored: &[&'a str], report: &str) -> Result<Vec<&'a str>, String> {
    let is_slow = |name: &&str| report.lines().any(|line| line == format!("test {name} ... ignored, slow"));
    let (slow, others): (Vec<&str>, Vec<&str>) = ignored.iter().copied().partition(is_slow);
    // `--skip` matches parts of names.
    match slow.iter().find(|slow| others.iter().any(|other| slow.contains(other))) {
        Some(name) => Err(format!("rename the slow test {name}: it contains the name of an ignored test")),
        None => Ok(others),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_reason_slow_selects_a_test() {
        let report = "test a::b ... ignored, slow\ntest c ... ignored, slow and manual\ntest d ... ignored\n";
        assert_eq!(not_slow(&["a::b", "c", "d"], report), Ok(vec!["c", "d"]));
        assert!(not_slow(&["a::b", "b"], report).is_err());
    }
}
