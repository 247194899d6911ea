//! Starts the workers, and keeps the inputs that made them fail.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::targets::Target;

/// The argument with which the program starts itself as the worker of a target.
pub(crate) const WORKER: &str = "--worker";

/// Number of failures after which a target is stopped.
const MOST_FAILURES: usize = 5;

/// Divides `time` among the targets, as many in parallel as there are processors. Returns false if an input
/// failed.
pub(crate) fn run(targets: &[&Target], time: Duration) -> Result<bool, String> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from).min(targets.len());
    let shares: u32 = targets.iter().map(|target| target.share).sum();
    let share = time.mul_f64(processors as f64 / f64::from(shares));
    let directory = tempfile::tempdir().map_err(|error| format!("a temporary directory: {error}"))?;
    let waiting = Mutex::new(targets.iter());
    let failures = std::thread::scope(|scope| {
        let work = |number| {
            let (waiting, current) = (&waiting, directory.path().join(format!("{number}")));
            move || {
                let mut failures = 0;
                loop {
                    let next = waiting.lock().ok().and_then(|mut waiting| waiting.next());
                    let Some(target) = next else { return failures };
                    failures += try_out(target, share * target.share, &current);
                }
            }
        };
        let threads: Vec<_> = (0..processors).map(|number| scope.spawn(work(number))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap_or(1)).sum::<usize>()
    });
    Ok(failures == 0)
}

/// Runs a target; returns the number of failed inputs.
fn try_out(target: &Target, time: Duration, current: &Path) -> usize {
    let start = Instant::now();
    let mut failures = 0;
    loop {
        let rest = time.saturating_sub(start.elapsed());
        let output = std::env::current_exe().and_then(|program| {
            let mut worker = Command::new(program);
            worker.args([WORKER, target.name, &rest.as_millis().to_string()]).arg(current);
            // Temporary files of a failed worker are removed with this directory.
            worker.env("TMPDIR", current.parent().unwrap_or(Path::new(".")));
            worker.stdin(Stdio::null()).env("RUST_BACKTRACE", "0").output()
        });
        let (said, complaint) = match output {
            Ok(output) if output.status.success() => {
                println!("{:<16} {}", target.name, String::from_utf8_lossy(&output.stdout).trim_end());
                return failures;
            }
            Ok(output) => (output.status.to_string(), String::from_utf8_lossy(&output.stderr).into_owned()),
            Err(error) => (error.to_string(), String::new()),
        };
        failures += 1;
        let complaint: String = complaint.lines().take(8).map(|line| format!("    {line:.300}\n")).collect();
        let repeated = match keep(target, current) {
            Ok(file) => format!("repeat with: cargo xtask fuzz {} {}", target.name, file.display()),
            Err(error) => format!("the input could not be kept: {error}"),
        };
        println!("{:<16} FAILED, {said}\n{complaint}    {repeated}", target.name);
        if failures == MOST_FAILURES || start.elapsed() >= time {
            return failures;
        }
    }
}

/// Copies the input to `target/fuzz/`.
fn keep(target: &Target, current: &Path) -> std::io::Result<PathBuf> {
    let input = fs::read(current)?;
    let program = std::env::current_exe()?;
    // The program is `target/PROFILE/fuzz`.
    let directory = program.ancestors().nth(2).unwrap_or(Path::new(".")).join("fuzz");
    fs::create_dir_all(&directory)?;
    let file = directory.join(format!("{}-{:08x}", target.name, crc32fast::hash(&input)));
    fs::write(&file, input)?;
    Ok(file)
}
