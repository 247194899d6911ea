//! The broker under test. Unlike that of the harness it returns failures, so that the run can go on.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant, SystemTime};

use compat_tests::harness::binaries::binary;
use compat_tests::harness::process::Process;
use compat_tests::harness::{Connection, ports};
use rustix::process::Signal;

use crate::disk;
use crate::flows::DELAY_LEVELS;
use crate::memory_limit::MemoryLimit;

pub const NAME: &str = "broker-soak";
const CONFIGURATION: &str = "broker.conf";
const LOG_FILE_SIZE: u64 = 4 << 20;
/// For startup and shutdown.
const TIMEOUT: Duration = Duration::from_mins(3);

/// Files are small, so that all kinds roll over and expire often. Forced retention is off, because it deletes
/// unconsumed messages by design.
const SETTINGS: &str = "\
brokerIP1=127.0.0.1
bindAddress=127.0.0.1
metricsExporterType=PROM
metricsPromExporterHost=127.0.0.1
autoCreateTopicEnable=false
enablePropertyFilter=true
enableLmq=true
enableMultiDispatch=true
minLiteTTl=60000
transactionCheckInterval=10000
maxMessageSize=2097152
mappedFileSizeConsumeQueue=40000
mappedFileSizeTimerLog=262144
maxHashSlotNum=20000
maxIndexNum=100000
fileReservedTime=1
cleanFileForciblyEnable=false
";

pub struct Broker {
    process: Option<Process>,
    limit: MemoryLimit,
    home: PathBuf,
    store: PathBuf,
    pub addresses: Addresses,
}

/// All are on the loopback interface.
#[derive(Clone, Copy)]
pub struct Addresses {
    pub broker: SocketAddr,
    pub metrics: SocketAddr,
    pub name_server: SocketAddr,
}

impl Broker {
    /// Writes the configuration into `home`, which also gets the log. `overrides` are further lines for it.
    pub fn new(
        home: &Path,
        store: &Path,
        name_server: SocketAddr,
        limit: MemoryLimit,
        overrides: &[String],
    ) -> io::Result<Broker> {
        let [port, metrics_port] = [(); 2].map(|()| ports::broker_port());
        let hours: Vec<String> = (0..24).map(|hour| format!("{hour:02}")).collect();
        let settings = format!(
            "{SETTINGS}brokerName={NAME}\nlistenPort={port}\nnamesrvAddr={name_server}\nstorePathRootDir={}\n\
             mappedFileSizeCommitLog={LOG_FILE_SIZE}\nmessageDelayLevel={DELAY_LEVELS}\ndeleteWhen={}\n\
             metricsPromExporterPort={metrics_port}\n{}\n",
            store.display(),
            hours.join(";"),
            overrides.join("\n"),
        );
        fs::write(home.join(CONFIGURATION), settings)?;
        let [broker, metrics] = [port, metrics_port].map(|port| (Ipv4Addr::LOCALHOST, port).into());
        let addresses = Addresses { broker, metrics, name_server };
        Ok(Broker { process: None, limit, home: home.to_owned(), store: store.to_owned(), addresses })
    }

    /// Starts it and waits until it accepts connections.
    pub fn start(&mut self) -> io::Result<()> {
        let mut command = self.limit.command(&binary("mqbroker"));
        command.arg("-c").arg(self.configuration()).env("ROCKETMQ_HOME", &self.home).current_dir(&self.home);
        // The run reports panics at its end.
        self.process.insert(Process::start("mqbroker", command, &self.log())).expect_panic();
        let start = Instant::now();
        while Connection::try_open(&self.addresses.broker.to_string()).is_err() {
            if let Some(status) = self.exit_status() {
                return Err(io::Error::other(format!("the broker exited during startup: {status}")));
            }
            if start.elapsed() > TIMEOUT {
                self.kill();
                return Err(io::Error::other("the broker's startup timed out"));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn stop(&mut self) -> io::Result<ExitStatus> {
        let mut process = self.process.take().ok_or_else(|| io::Error::other("the broker does not run"))?;
        process.signal(Signal::TERM);
        let start = Instant::now();
        while start.elapsed() < TIMEOUT {
            if let Some(status) = process.ended() {
                return Ok(status);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Err(io::Error::other("the broker's shutdown timed out"))
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::pid)
    }

    /// Returns the status, once, if it has exited by itself.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.ended()?;
        self.process = None;
        Some(status)
    }

    /// Backdates the commit log files that were complete at `time`, so that retention deletes them: its shortest
    /// setting is an hour. Returns the number of files that it has deleted so far.
    pub fn expire_files(&self, time: SystemTime) -> io::Result<u64> {
        let files = fs::read_dir(self.store.join("commitlog"))?.filter_map(|entry| {
            let entry = entry.ok()?;
            let offset: u64 = entry.file_name().to_str()?.parse().ok()?;
            Some((offset, entry.path(), entry.metadata().ok()?.modified().ok()?))
        });
        let mut files: Vec<_> = files.collect();
        files.sort();
        // Writes through a mapping update the time late, and a file is created before its predecessor is full.
        for window in files.windows(3).take_while(|window| window[2].2 < time) {
            // Retention may have deleted it meanwhile.
            if let Ok(file) = File::open(&window[0].1) {
                file.set_modified(time - Duration::from_hours(2))?;
            }
        }
        Ok(files.first().map_or(0, |(offset, ..)| offset / LOG_FILE_SIZE))
    }

    /// The lines of its log that report a panic.
    pub fn panics(&self) -> io::Result<Vec<String>> {
        let lines = BufReader::new(File::open(self.log())?).lines().map_while(Result::ok);
        Ok(lines.filter(|line| line.contains("panicked")).collect())
    }

    /// Verifies the files of the stopped broker.
    pub fn check_store(&self) -> io::Result<()> {
        disk::run(
            Command::new(binary("store-ctl")).args(["check", "--conf"]).arg(self.configuration()).arg(&self.store),
        )
    }

    fn configuration(&self) -> PathBuf {
        self.home.join(CONFIGURATION)
    }

    fn log(&self) -> PathBuf {
        self.home.join("broker.log")
    }
}
