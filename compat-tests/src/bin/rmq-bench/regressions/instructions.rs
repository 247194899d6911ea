//! Counts the instructions per message that a broker executes outside its scrub and its usage counter, with callgrind.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use compat_tests::harness::binaries;
use nix::libc;
use seccompiler::{BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition};
use seccompiler::{SeccompFilter, SeccompRule};

use super::broker::{Broker, HotPath};
use super::{Cost, Error, optional};

const BACKLOG_MESSAGES_PER_QUEUE: u32 = 10_000;
/// Also of the warm-up: under callgrind the first gRPC session alone takes a second.
const LOAD_DURATION: Duration = Duration::from_secs(3);

/// Returns the instructions per message of each path.
pub(super) fn measure(baseline: &Path, current: &Path, paths: &[&HotPath]) -> Result<Vec<Cost>, Error> {
    let counts = paths.iter().zip(count("baseline", baseline, paths)?).zip(count("current", current, paths)?);
    counts
        .map(|((path, baseline), current)| Ok(Cost { baseline: optional(path, baseline), current: current? }))
        .collect()
}

/// Returns a result for each path.
fn count(side: &str, program: &Path, paths: &[&HotPath]) -> Result<Vec<Result<f64, Error>>, Error> {
    eprintln!("counting the instructions of the {side} broker, {}", program.display());
    let callgrind = Callgrind::new(side)?;
    let broker = Broker::start(side, callgrind.command(program), paths, BACKLOG_MESSAGES_PER_QUEUE)?;
    let count = |path: &&HotPath| {
        broker.warm_up(path, LOAD_DURATION)?;
        let (messages, instructions) = callgrind.count(broker.pid(), path.name, || broker.run(path, LOAD_DURATION))?;
        Ok(instructions as f64 / messages)
    };
    Ok(paths.iter().map(count).collect())
}

/// One broker's directory in `target/callgrind/`. It keeps the last profile of each load, for `callgrind_annotate`.
struct Callgrind(PathBuf);

impl Callgrind {
    fn new(side: &str) -> Result<Callgrind, Error> {
        hide_auxiliary_vector()?;
        let directory = binaries::target().join("callgrind").join(side);
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(&directory)?;
        Ok(Callgrind(directory))
    }

    /// Returns the command that runs a program under callgrind.
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("valgrind");
        command.args(["--tool=callgrind", "--fair-sched=yes", "--quiet", &self.pipe_option()]);
        // The clock decides when these jobs run, so they would add the work for earlier loads to a random one.
        command.args(["--toggle-collect=*::run_scrub", "--toggle-collect=*::UsageCounter>::work"]);
        command.arg("--collect-atstart=yes");
        command.arg(format!("--callgrind-out-file={}", self.0.join("dump").display())).arg(program);
        command
    }

    /// Returns the result of `load`, and the instructions of the process meanwhile.
    fn count<R>(&self, pid: u32, name: &str, load: impl FnOnce() -> Result<R, Error>) -> Result<(R, u64), Error> {
        self.monitor(pid, "zero")?;
        let result = load()?;
        self.monitor(pid, "dump")?;
        // Dumps are numbered, and the earlier ones have been renamed.
        let mut files = fs::read_dir(&self.0)?.filter_map(|entry| Some(entry.ok()?.path()));
        let dump = files.find(|file| file.file_stem().is_some_and(|stem| stem == "dump") && file.extension().is_some());
        let profile = self.0.join(name.replace(' ', "-").replace(',', ""));
        fs::rename(dump.ok_or("callgrind has written no profile")?, &profile)?;
        let text = fs::read_to_string(profile)?;
        let total = text.lines().rev().find_map(|line| line.strip_prefix("totals: "));
        Ok((result, total.ok_or("a profile without totals")?.trim().parse()?))
    }

    fn monitor(&self, pid: u32, command: &str) -> Result<(), Error> {
        let output = Command::new("vgdb").args([&format!("--pid={pid}"), &self.pipe_option(), command]).output()?;
        match output.status.success() {
            true => Ok(()),
            false => Err(format!("vgdb {command}: {}", String::from_utf8_lossy(&output.stderr)).into()),
        }
    }

    /// A killed Valgrind leaves its pipes behind, by default in `/tmp`.
    fn pipe_option(&self) -> String {
        format!("--vgdb-prefix={}", self.0.join("pipe").display())
    }
}

/// Makes `prctl(PR_GET_AUXV)` fail for this thread and its children. Under Valgrind it names a vDSO that is not mapped,
/// and rustix crashes on that. Without it rustix reads `/proc/self/auxv`, which Valgrind corrects.
fn hide_auxiliary_vector() -> Result<(), Error> {
    const PR_GET_AUXV: u64 = 0x4155_5856;
    let rule =
        SeccompRule::new(vec![SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, PR_GET_AUXV)?])?;
    let fail = SeccompAction::Errno(libc::EINVAL.unsigned_abs());
    let architecture = std::env::consts::ARCH.try_into()?;
    let filter = SeccompFilter::new([(libc::SYS_prctl, vec![rule])].into(), SeccompAction::Allow, fail, architecture)?;
    Ok(seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?)
}
