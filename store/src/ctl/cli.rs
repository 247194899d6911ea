//! `store-ctl`: prints, checks and compares store directories, and converts tables of RocksDB.

use std::ffi::OsString;
use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use structopt::StructOpt;

use crate::ctl::{self, CtlError, DumpFilter, FromDledger, StoreDir, What};

/// Inspects, checks and converts the stores of FerroMQ and Java brokers. Only import-rocksdb and from-dledger write.
#[derive(Debug, StructOpt)]
#[structopt(name = "store-ctl")]
struct Options {
    /// The broker's configuration file, for the file sizes [default: broker.conf in or beside the store]
    #[structopt(long, global = true, parse(from_os_str))]
    conf: Option<PathBuf>,
    #[structopt(subcommand)]
    command: Command,
}

#[derive(Debug, StructOpt)]
enum Command {
    /// Prints the contents of a store, one record or entry per line
    Dump {
        /// The store's directory (the one with `commitlog` in it)
        #[structopt(parse(from_os_str))]
        dir: PathBuf,
        /// commitlog, consumequeue, index, checkpoint or config [default: all]
        #[structopt(long)]
        what: Option<What>,
        /// Only records and consume queue entries of this topic
        #[structopt(long)]
        topic: Option<String>,
        /// Only records and consume queue entries of this queue id
        #[structopt(long)]
        queue: Option<i32>,
    },
    /// Checks that commit log, consume queues and index are consistent; exit code 1 if they are not
    Check {
        /// The store's directory
        #[structopt(parse(from_os_str))]
        dir: PathBuf,
    },
    /// Converts a stopped Java broker's topics, groups and offsets from RocksDB (storeType=defaultRocksDB or
    /// configManagerVersion=v2) to JSON files, which Java also reads. Newer JSON files are kept
    ImportRocksdb {
        /// The store's directory
        #[structopt(parse(from_os_str))]
        dir: PathBuf,
    },
    /// Converts the store of a DLedger member (enableDLegerCommitLog=true) to a plain store. The first run may
    /// take place while the member is running; later runs copy what was added since
    FromDledger {
        /// The member's store (the directory with `dledger-ID` in it)
        #[structopt(parse(from_os_str))]
        from: PathBuf,
        /// The new store, an empty directory at first [default: only prints the member's last entry]
        #[structopt(parse(from_os_str))]
        to: Option<PathBuf>,
        /// The store of another member. If that one has a later entry, nothing is copied
        #[structopt(long = "other", number_of_values = 1, parse(from_os_str))]
        others: Vec<PathBuf>,
    },
    /// Compares two stores; exit code 1 when they differ
    Diff {
        /// The first store
        #[structopt(parse(from_os_str))]
        a: PathBuf,
        /// The second store
        #[structopt(parse(from_os_str))]
        b: PathBuf,
    },
}

/// Runs `store-ctl`. The first argument is the name of the program.
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    let options = Options::from_iter(arguments);
    // A store has more files than a shell usually allows. Opening them says when the limit is still too low.
    let _ = config::open_files::raise_limit();
    let mut out = BufWriter::new(io::stdout().lock());
    match run(&options, &mut out).and_then(|same| Ok(out.flush().map(|()| same)?)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        // `store-ctl dump | head` is no failure.
        Err(CtlError::Output(error)) if error.kind() == ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            let _ = out.flush();
            eprintln!("store-ctl: {error}");
            ExitCode::from(2)
        }
    }
}

/// False when something does not fit or differs.
fn run(options: &Options, out: &mut dyn Write) -> Result<bool, CtlError> {
    let open = |dir: &PathBuf| StoreDir::open(dir, options.conf.as_deref());
    match &options.command {
        Command::Dump { dir, what, topic, queue } => {
            let filter = DumpFilter { topic: topic.clone(), queue: *queue };
            ctl::dump(&open(dir)?, *what, &filter, out).map(|()| true)
        }
        Command::Check { dir } => ctl::check(&open(dir)?, out).map(|found| found.errors == 0),
        Command::ImportRocksdb { dir } => ctl::import_rocksdb(&open(dir)?, out).map(|()| true),
        Command::FromDledger { from, to: None, .. } => {
            match ctl::last_entry(from, options.conf.as_deref())? {
                Some(last) => writeln!(out, "last entry: {last}")?,
                None => writeln!(out, "no entries")?,
            }
            Ok(true)
        }
        Command::FromDledger { from, to: Some(to), others } => {
            let run = FromDledger { from, to, others, conf: options.conf.as_deref() };
            ctl::from_dledger(&run, &mut progress(), out).map(|()| true)
        }
        Command::Diff { a, b } => ctl::diff(&open(a)?, &open(b)?, out).map(|differences| differences == 0),
    }
}

/// Shows on a terminal how much of a copy is done.
fn progress() -> impl FnMut(u64, u64) {
    let (is_shown, mut last) = (io::stderr().is_terminal(), None);
    move |done, all| {
        let percent = done * 100 / all.max(1);
        if is_shown && last.replace(percent) != Some(percent) {
            eprint!("\r{percent} % of {} MiB", all >> 20);
            if done >= all {
                eprintln!();
            }
        }
    }
}
