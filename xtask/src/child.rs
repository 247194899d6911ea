//! Runs each step in a child process, whose CPU time is measured.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::cargo::{program, target};
use crate::level::Level;
use crate::results::{self, Outcome};
use crate::steps::STEPS;
use crate::{cpu_time, skips};

/// The task in which this program measures [`RUN_TASK`].
pub(crate) const MEASURE_TASK: &str = "measure-step";
/// The task in which this program runs one step.
pub(crate) const RUN_TASK: &str = "run-step";

/// Further environment variables of a step.
pub(crate) type Variables = [(&'static str, String)];

/// How a step shares the machine and the terminal.
#[derive(Clone, Copy)]
pub(crate) enum Priority {
    /// Its output goes to the terminal.
    Foreground,
    /// It uses the CPU time for which the tests wait. Its output is printed in one piece when it has ended.
    Background,
}

/// The result and the cost of a step.
pub(crate) struct Usage {
    pub(crate) result: Result<(), String>,
    pub(crate) wall_time: Duration,
    /// Of all its processes.
    pub(crate) cpu_time: Duration,
}

/// Runs a step in a child process.
pub(crate) fn run_step(
    step: &str,
    level: Level,
    priority: Priority,
    arguments: &[String],
    variables: &Variables,
) -> Usage {
    let start = Instant::now();
    let _ = fs::remove_file(cpu_time_file(step));
    let result = spawn(step, level, priority, arguments, variables).unwrap_or_else(|error| Err(error.to_string()));
    let millis = fs::read_to_string(cpu_time_file(step)).ok().and_then(|text| text.parse().ok());
    Usage { result, wall_time: start.elapsed(), cpu_time: Duration::from_millis(millis.unwrap_or_default()) }
}

fn spawn(
    step: &str,
    level: Level,
    priority: Priority,
    arguments: &[String],
    variables: &Variables,
) -> io::Result<Result<(), String>> {
    let mut command = program("nice".as_ref());
    command.args(["-n", if matches!(priority, Priority::Background) { "19" } else { "0" }]);
    command.arg(own_path()?).args([MEASURE_TASK, step]).args(arguments).envs(level.variable()).envs(skips::variable());
    command.envs(variables.iter().cloned());
    let (status, hint) = match priority {
        Priority::Foreground => (command.status()?, "see its output above".to_owned()),
        Priority::Background => {
            let path = target().join(format!("{step}-output"));
            let output = File::create(&path)?;
            let status = command.stdout(output.try_clone()?).stderr(output).status()?;
            let title = format!("\n=== {step} has ended in the background\n");
            io::stdout().write_all(&[title.into_bytes(), fs::read(&path)?].concat())?;
            (status, format!("see {}", path.display()))
        }
    };
    Ok(if status.success() { Ok(()) } else { Err(hint) })
}

/// The child's side of [`MEASURE_TASK`].
pub(crate) fn measure(arguments: &[String]) -> Result<bool, String> {
    let step = arguments.first().ok_or("expected the name of a step")?;
    let measure = || {
        let measured = cpu_time::run(Command::new(own_path()?).arg(RUN_TASK).args(arguments))?;
        fs::write(cpu_time_file(step), measured.cpu_time.as_millis().to_string())?;
        Ok(measured.result.is_ok())
    };
    measure().map_err(|error: io::Error| format!("{step}: {error}"))
}

/// The child's side of [`RUN_TASK`].
pub(crate) fn run_here(arguments: &[String]) -> Result<bool, String> {
    let (name, arguments) = arguments.split_first().ok_or("expected the name of a step")?;
    let step = STEPS.iter().find(|step| step.name == name).ok_or(format!("no step is called {name}"))?;
    let result = match (step.install)() {
        Ok(()) => (step.run)(arguments),
        Err(reason) => skips::missing_tool(&format!("the step {name}"), &reason),
    };
    results::record(&format!("step {name}"), Outcome::of(result.is_ok()));
    result.map(|()| true)
}

/// Returns the arguments of `cargo test` with which it starts each test program through a task of this program.
pub(crate) fn as_runner(task: &str) -> Result<[String; 2], String> {
    let own = own_path().map_err(|error| format!("the path of xtask: {error}"))?;
    Ok(["--config".to_owned(), format!("target.'cfg(all())'.runner = ['{}', '{task}']", own.display())])
}

/// Returns the path by which this program was started. `current_exe` names a deleted file once a step has rebuilt it.
fn own_path() -> io::Result<PathBuf> {
    std::path::absolute(std::env::args_os().next().unwrap_or_default())
}

fn cpu_time_file(step: &str) -> PathBuf {
    target().join(format!("{step}-cpu-time"))
}
