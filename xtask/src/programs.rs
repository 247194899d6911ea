//! Runs the test programs of all packages, two at a time, because many tests wait.
//!
//! `cargo test` runs one program after the other. So it runs twice at the same time, and gives its programs to
//! [`run_one`], which runs those that the other has not begun.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use crate::cargo::{run, target};
use crate::steps::COMPAT;
use crate::{child, cpu_time, panics, slow, times};

/// The task in which cargo starts this program for each test program.
pub(crate) const TASK: &str = "run-test-program";
const RUNS: usize = 2;
/// The environment variables for [`TASK`]: the file with the times, and the directory with the outputs.
const TIMES: &str = "XTASK_TIMES";
const OUTPUTS: &str = "XTASK_OUTPUTS";

/// Runs the test programs of a step. `command` returns a `cargo test` whose programs are built.
pub(crate) fn run_all(step: &str, command: impl Fn() -> Command + Sync) -> Result<(), String> {
    let runner = child::as_runner(TASK)?;
    let outputs = target().join(format!("{step}-outputs"));
    let _ = fs::remove_dir_all(&outputs);
    fs::create_dir_all(&outputs).map_err(|error| format!("{}: {error}", outputs.display()))?;
    let run = || {
        let mut command = command();
        command.arg("--quiet").args(&runner);
        run(command.env(TIMES, times::file(step)).env(OUTPUTS, &outputs))
    };
    std::thread::scope(|scope| {
        let runs: Vec<_> = (0..RUNS).map(|_| scope.spawn(run)).collect();
        let ends: Vec<_> = runs.into_iter().map(|run| run.join().expect("a run of cargo test")).collect();
        ends.into_iter().collect()
    })
}

/// Runs a test program and returns whether it succeeded; true if it has been begun before. The compatibility tests have
/// their own step.
pub(crate) fn run_one(arguments: &[String]) -> Result<bool, String> {
    let (program, arguments) = arguments.split_first().ok_or("a test program is missing")?;
    let variable = |name| std::env::var_os(name).map(PathBuf::from).ok_or(format!("{name} is not set"));
    let (times, outputs) = (variable(TIMES)?, variable(OUTPUTS)?);
    if name(program) == COMPAT {
        return Ok(true);
    }
    let failed = |error: std::io::Error| format!("{program}: {error}");
    let path = outputs.join(Path::new(program).file_name().unwrap_or_default());
    let output = match File::create_new(&path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(true),
        created => created.map_err(failed)?,
    };
    // Cargo is quiet, the tests are not.
    let arguments: Vec<_> = arguments.iter().filter(|argument| *argument != "--quiet").cloned().collect();
    let (mut command, start) = (slow::command(program, &arguments)?, Instant::now());
    let measured = cpu_time::run(command.stdout(output.try_clone().map_err(failed)?).stderr(output)).map_err(failed)?;
    let title = format!("{} {}", std::env::var("CARGO_PKG_NAME").unwrap_or_default(), name(program));
    times::add(&times, start.elapsed(), &format!("{title}, {:.1} s of CPU", measured.cpu_time.as_secs_f64()));
    // The lock keeps the outputs of two programs apart.
    let lock = File::create(outputs.join("lock")).map_err(failed)?;
    lock.lock().map_err(failed)?;
    let mut shown = format!("\n{title}\n").into_bytes();
    shown.extend(fs::read(&path).map_err(failed)?);
    if let Err(status) = &measured.result {
        panics::note(&shown);
        // Cargo reports only the exit code of this program.
        shown.extend(format!("{program}: {status}\n").into_bytes());
    }
    std::io::stdout().write_all(&shown).map_err(failed)?;
    Ok(measured.result.is_ok())
}

/// Returns the name in `target/debug/deps/NAME-HASH`.
fn name(program: &str) -> &str {
    let file = Path::new(program).file_name().and_then(|name| name.to_str()).unwrap_or(program);
    file.rsplit_once('-').map_or(file, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_programs_are_named_without_their_hash() {
        assert_eq!(name("/w/target/debug/deps/power_loss-0f3e"), "power_loss");
        assert_eq!(name("it"), "it");
    }
}
