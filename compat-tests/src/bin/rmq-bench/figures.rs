//! Reads the CPU time and memory of a process from `/proc`.

use std::fs;

/// CPU time and memory of a process at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// User and system time in seconds.
    pub cpu: f64,
    /// Anonymous memory in KiB: what the process allocated, without mapped files.
    pub anonymous: f64,
    /// Resident memory in KiB, mapped files included.
    pub resident: f64,
}

impl Usage {
    /// Reads the values; zeros if the process has ended.
    pub fn of(pid: u32) -> Usage {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let kib = |name: &str| {
            let line = status.lines().find(|line| line.starts_with(name));
            line.and_then(|line| line.split_whitespace().nth(1)).and_then(|n| n.parse().ok()).unwrap_or_default()
        };
        Usage { cpu: cpu_seconds(&stat), anonymous: kib("RssAnon:"), resident: kib("VmRSS:") }
    }
}

/// Returns the CPU time of a JVM's JIT compiler in seconds. Other processes have no such threads.
pub(crate) fn compiler_cpu_seconds(pid: u32) -> f64 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    // Linux truncates thread names such as `C2 CompilerThread0` to 15 bytes.
    stats.filter(|stat| stat.contains(" CompilerThre)")).map(|stat| cpu_seconds(&stat)).sum()
}

/// Returns the user and system time in the `stat` file of a process or a thread.
fn cpu_seconds(stat: &str) -> f64 {
    // The command name may contain blanks, so the fields are counted from its closing parenthesis.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |at: usize| fields.get(at).and_then(|text| text.parse::<f64>().ok()).unwrap_or_default();
    (ticks(11) + ticks(12)) / rustix::param::clock_ticks_per_second() as f64
}

/// Returns the median; 0 for an empty list.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => 0.0,
        n if n % 2 == 1 => values[n / 2],
        n => (values[n / 2 - 1] + values[n / 2]) / 2.0,
    }
}
