//! Runs steps and the other tasks.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use crate::cargo::{self, cargo, run, target};
use crate::steps::{self, BACKGROUND, Step};
use crate::{background, times};

/// The result of a step.
enum End {
    Passed(Duration),
    Failed(Duration, String),
    Skipped(&'static str),
}

impl End {
    fn time(&self) -> Option<Duration> {
        match self {
            Self::Passed(time) | Self::Failed(time, _) => Some(*time),
            Self::Skipped(_) => None,
        }
    }
}

/// Runs all steps, even after a failure, and prints a table and the slowest parts at the end. Returns true if all
/// passed. Together with others, the steps of [`BACKGROUND`] run beside them.
pub(crate) fn run_all(steps: &[&Step], arguments: &[String]) -> bool {
    let start = Instant::now();
    let ends: Vec<OnceLock<End>> = steps.iter().map(|_| OnceLock::new()).collect();
    let position = |name: &&str| steps.iter().position(|step| step.name == *name);
    let run_step = |index: usize, action: &dyn Fn() -> Result<(), String>| {
        let step = steps[index];
        let has_failed = |need: &&&str| position(need).is_some_and(|need| !matches!(ends[need].wait(), End::Passed(_)));
        ends[index].get_or_init(|| match step.needs.iter().find(has_failed) {
            Some(need) => End::Skipped(need),
            None => timed(step, action),
        });
    };
    let mut beside: Vec<usize> = BACKGROUND.iter().filter_map(position).collect();
    if beside.len() == steps.len() {
        beside.clear();
    }
    std::thread::scope(|scope| {
        scope.spawn(|| beside.iter().for_each(|&index| run_step(index, &|| background::run(steps[index].name))));
        for index in (0..steps.len()).filter(|index| !beside.contains(index)) {
            run_step(index, &|| (steps[index].run)(arguments));
        }
    });
    let ends: Vec<_> = steps.iter().zip(ends).filter_map(|(step, end)| Some((step.name, end.into_inner()?))).collect();
    print!("\n{}", table(&ends, start.elapsed()));
    let times: Vec<(&str, Duration)> = ends.iter().filter_map(|(name, end)| Some((*name, end.time()?))).collect();
    print!("\nThe slowest parts:\n{}", times::slowest(&times, 10));
    ends.iter().all(|(_, end)| matches!(end, End::Passed(_)))
}

fn timed(step: &Step, action: &dyn Fn() -> Result<(), String>) -> End {
    println!("\n=== {}: {}", step.name, step.about);
    let start = Instant::now();
    match action() {
        Ok(()) => End::Passed(start.elapsed()),
        Err(message) => {
            println!("{message}");
            End::Failed(start.elapsed(), message)
        }
    }
}

fn table(ends: &[(&'static str, End)], total: Duration) -> String {
    let mut out = String::new();
    for (name, end) in ends {
        let (time, verdict) = match end {
            End::Passed(time) => (seconds(*time), "passed".to_owned()),
            End::Failed(time, why) => (seconds(*time), format!("FAILED  {}", why.lines().next().unwrap_or_default())),
            End::Skipped(need) => (String::new(), format!("skipped, {need} did not pass")),
        };
        out.push_str(&format!("{name:<10} {time:>9}  {verdict}\n"));
    }
    out.push_str(&format!("{:<10} {:>9}\n", "total", seconds(total)));
    out
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

/// Applies clippy's suggestions and formats the code. Returns true if both worked.
pub(crate) fn fix() -> bool {
    // Clippy runs first, because its suggestions are not formatted.
    let clippy =
        report(cargo().args(["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"]));
    report(cargo().args(["fmt", "--all"])) && clippy
}

/// Builds the binaries, and runs a program of the package `compat-tests`. Returns true if it succeeded.
pub(crate) fn program(name: &str, arguments: &[String]) -> bool {
    let programs = target().join("release");
    report(cargo().args(["build", "--release", "--workspace", "--exclude", "fuzz", "--exclude", "simulation"]))
        && report(cargo::program(programs.join(name).as_os_str()).args(arguments).env("FERROMQ_BIN_DIR", &programs))
}

/// Generates the protobuf messages of the crate `grpc`. Returns true if that worked.
pub(crate) fn protos() -> bool {
    let mut command = cargo();
    command.args(["run", "--locked", "--manifest-path", "grpc/codegen/Cargo.toml", "--target-dir"]);
    report(command.arg(target().join("codegen")))
}

/// Builds the fuzzer and runs it. Returns true if no input failed.
pub(crate) fn fuzz(arguments: &[String]) -> bool {
    report(cargo().args(["run", "--release", "--package", "fuzz", "--"]).args(arguments))
}

/// Builds the simulations and runs them. Returns true if no seed failed.
pub(crate) fn simulate(arguments: &[String]) -> bool {
    let done = steps::binaries(&[]).and_then(|()| steps::simulation(arguments));
    done.inspect_err(|message| eprintln!("{message}")).is_ok()
}

fn report(command: &mut std::process::Command) -> bool {
    run(command).inspect_err(|message| eprintln!("{message}")).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: Step = Step { name: "good", about: "", needs: &[], run: |_| Ok(()) };
    const BAD: Step = Step { name: "bad", about: "", needs: &[], run: |_| Err("it broke\nin detail".into()) };
    const NEEDY: Step = Step { name: "needy", about: "", needs: &["bad"], run: |_| Ok(()) };

    #[test]
    fn one_failure_fails_the_run() {
        assert!(run_all(&[&GOOD], &[]));
        assert!(!run_all(&[&GOOD, &BAD, &GOOD], &[]));
        assert!(!run_all(&[&BAD, &NEEDY], &[]));
    }

    #[test]
    fn the_table_lists_passed_failed_and_skipped_steps() {
        let ends = [
            ("good", End::Passed(Duration::from_millis(1250))),
            ("bad", End::Failed(Duration::from_secs(60), "it broke\nin detail".into())),
            ("needy", End::Skipped("bad")),
        ];
        assert_eq!(
            table(&ends, Duration::from_secs(62)),
            "\
good           1.2 s  passed
bad           60.0 s  FAILED  it broke
needy                 skipped, bad did not pass
total         62.0 s
"
        );
    }

    #[test]
    fn a_step_gets_the_arguments() {
        let step = Step {
            name: "picky",
            about: "",
            needs: &[],
            run: |arguments| if arguments == ["x"] { Ok(()) } else { Err("no x".into()) },
        };
        assert!(run_all(&[&step], &["x".to_owned()]));
        assert!(!run_all(&[&step], &[]));
    }
}
