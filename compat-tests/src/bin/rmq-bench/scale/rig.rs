//! A broker with a new store, a pipelining connection, and the figures of its process.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use compat_tests::harness::{Broker, BrokerOptions, Connection, Frame};
use remoting::RequestCode;

use super::Error;
use crate::figures::{Usage, read_thread_files};
use crate::servers::scratch;

/// Requests in flight.
const WINDOW: usize = 128;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The rows of a table for one size.
pub(super) type Rows = Vec<(&'static str, f64)>;

/// Prints the rows of a usual size beside those of a larger one.
pub(super) fn print_rows(load: &str, columns: &[Rows]) {
    for (row, (name, _)) in columns.first().into_iter().flatten().enumerate() {
        let text = |rows: &Rows| format!("{:.*}", if rows[row].1 < 100.0 { 1 } else { 0 }, rows[row].1);
        let values: Vec<_> = columns.iter().map(text).collect();
        println!("| {} | {name} | {} |", if row == 0 { load } else { "" }, values.join(" | "));
    }
}

pub(super) struct Rig {
    pub(super) broker: Broker,
    pub(super) connection: Connection,
}

impl Rig {
    /// `files` are put into the store's `config/`.
    pub(super) fn start(options: BrokerOptions, files: &[(&str, String)]) -> Result<Rig, Error> {
        let store = scratch().join("scale");
        let _ = fs::remove_dir_all(&store);
        fs::create_dir_all(store.join("config"))?;
        for (name, text) in files {
            fs::write(store.join("config").join(name), text)?;
        }
        let broker = Broker::start(&options.store(&store).set("diskMaxUsedSpaceRatio", "95"), &[]);
        Ok(Rig { connection: Connection::open(&broker.address()), broker })
    }

    pub(super) fn start_again(&mut self) {
        self.broker.start_again(&[]);
        self.connection = Connection::open(&self.broker.address());
    }

    /// Each request must succeed.
    pub(super) fn pipeline(&mut self, requests: impl Iterator<Item = Frame>) -> Result<(), Error> {
        let mut requests = requests.peekable();
        while requests.peek().is_some() {
            let frames: Vec<_> = requests.by_ref().take(WINDOW).map(|request| request.encode()).collect();
            self.connection.write(&frames.concat());
            for _ in &frames {
                let response = self.connection.receive(RESPONSE_TIMEOUT).ok_or_else(|| self.broker.log())?;
                if response.code != 0 {
                    return Err(format!("code {}: {:?}", response.code, response.remark).into());
                }
            }
        }
        Ok(())
    }

    pub(super) fn call(&mut self, request: &Frame) -> Result<Frame, Error> {
        match self.connection.call(request) {
            response if response.code == 0 => Ok(response),
            response => Err(format!("code {}: {:?}", response.code, response.remark).into()),
        }
    }

    pub(super) fn usage(&self) -> Usage {
        Usage::of(self.broker.pid())
    }

    /// The CPU time of the broker in µs, more exact than [`Usage::cpu`] while no thread ends.
    pub(super) fn cpu_micros(&self) -> f64 {
        let stats = read_thread_files(self.broker.pid(), "schedstat");
        stats.filter_map(|stat| stat.split(' ').next()?.parse::<f64>().ok()).sum::<f64>() / 1000.0
    }

    /// A number of `/proc/PID/FILE`.
    pub(super) fn counter(&self, file: &str, name: &str) -> f64 {
        let text = fs::read_to_string(format!("/proc/{}/{file}", self.broker.pid())).unwrap_or_default();
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().nth(1)?.parse().ok());
        value.unwrap_or(f64::NAN)
    }

    /// The allocated bytes below a directory of the store.
    pub(super) fn disk_bytes(&self, dir: &str) -> f64 {
        let entries = walk(&self.broker.store().join(dir));
        entries.iter().filter_map(|path| path.metadata().ok()).map(|it| it.blocks() as f64 * 512.0).sum()
    }

    /// Removes the commit log of the stopped broker from the page cache.
    pub(super) fn evict_log(&self) -> Result<(), Error> {
        for path in walk(&self.broker.store().join("commitlog")) {
            #[cfg(target_os = "linux")]
            rustix::fs::fadvise(File::open(path)?, 0, None, rustix::fs::Advice::DontNeed)?;
            #[cfg(not(target_os = "linux"))]
            File::open(path)?;
        }
        Ok(())
    }

    pub(super) fn end(mut self) -> Result<(), Error> {
        self.broker.kill();
        Ok(fs::remove_dir_all(self.broker.store())?)
    }
}

fn walk(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| walk(&path).into_iter().chain([path])).collect()
}

pub(super) fn request(code: RequestCode) -> Frame {
    Frame::request(code.0)
}
