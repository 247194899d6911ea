//! Describes the machine of a measurement.

use std::fs;

use crate::servers::scratch;

type Error = Box<dyn std::error::Error>;

pub(crate) fn hardware() -> Result<String, Error> {
    let field = |file: &str, name: &str| -> Result<String, Error> {
        let text = fs::read_to_string(file)?;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.split_once(':'));
        Ok(value.map_or("unknown", |(_, value)| value.trim()).to_owned())
    };
    let (cores, cpu) = (std::thread::available_parallelism()?, field("/proc/cpuinfo", "model name")?);
    let memory_gib = field("/proc/meminfo", "MemTotal")?.trim_end_matches(" kB").parse::<f64>()? / f64::from(1 << 20);
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let kernel = release.split('-').next().unwrap_or_default();
    let mut df = std::process::Command::new("df");
    let file_system = String::from_utf8(df.arg("--output=fstype").arg(scratch()).output()?.stdout)?;
    let file_system = file_system.lines().last().unwrap_or("unknown");
    Ok(format!(
        "{cores} cores ({cpu}) shared with the load generator, {memory_gib:.0} GiB of memory, Linux {kernel}, {file_system}"
    ))
}
