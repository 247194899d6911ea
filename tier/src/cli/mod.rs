//! The program `ferromq tier`: inspects a broker's tiered storage, resolves its conflicts with the local log, and
//! exports it for Java.

mod download;
mod export;
mod inspect;
mod pending;
mod remedies;

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use config::BrokerSetup;
use structopt::StructOpt;

use self::export::Scope;
use crate::alignment::Marker;
use crate::error::{Error, Result};
use crate::java::JavaTier;
use crate::read::{Cache, Catalog};
use crate::{commits, connect};

/// Inspects and repairs the tiered storage of a broker. Exit status: 0 on success, 1 if verify finds errors, 2 on any
/// other failure.
#[derive(Debug, StructOpt)]
#[structopt(name = "ferromq tier")]
enum Command {
    /// Shows what the tier holds
    Status(Target),
    /// Downloads every object, and verifies its checksums
    Verify(Target),
    /// Appends the messages that only the tier has to the commit log of a stopped broker
    RollForward {
        #[structopt(flatten)]
        target: Target,
        /// Replaces the commit log with its last file. Older messages are then read from the tier
        #[structopt(long)]
        last_file: bool,
    },
    /// Deletes the messages from the tier that the commit log of a stopped broker does not have
    Truncate(Loss),
    /// Lets the tier continue where the commit log of a stopped broker begins
    AcceptGap(Loss),
    /// Copies the messages of a stopped broker's tier into Java's layout, before a rollback
    Export {
        #[structopt(flatten)]
        target: Target,
        /// The Java broker's tieredStoreFilePath. By default the tier's own directory
        #[structopt(long, value_name = "DIR")]
        to: Option<PathBuf>,
        /// Does not download the commit log files that Java needs for scheduled messages, open transactions, lite topics
        /// and batches. Java then lacks those messages
        #[structopt(long)]
        partial: bool,
    },
}

#[derive(Debug, StructOpt)]
struct Target {
    /// The broker's configuration file
    #[structopt(short = "c", long = "config", value_name = "FILE")]
    config: PathBuf,
}

#[derive(Debug, StructOpt)]
struct Loss {
    #[structopt(flatten)]
    target: Target,
    /// Gives up the messages. Without it the command only shows which
    #[structopt(long)]
    yes: bool,
}

/// Whether a command that loses messages is carried out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Preview,
    Apply,
}

impl Loss {
    fn mode(&self) -> Mode {
        if self.yes { Mode::Apply } else { Mode::Preview }
    }
}

/// Runs the program. The first argument is its name.
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    let command = match Command::from_iter_safe(arguments) {
        Ok(command) => command,
        Err(error) if error.use_stderr() => return fail(&error.message),
        Err(help) => help.exit(),
    };
    run(&command, &mut std::io::stdout()).unwrap_or_else(|error| fail(&format!("error: {error}")))
}

fn fail(message: &str) -> ExitCode {
    let _ = writeln!(std::io::stderr(), "{message}");
    ExitCode::from(2)
}

fn run(command: &Command, out: &mut dyn Write) -> Result<ExitCode> {
    let (Command::Status(target)
    | Command::Verify(target)
    | Command::RollForward { target, .. }
    | Command::Export { target, .. }
    | Command::Truncate(Loss { target, .. })
    | Command::AcceptGap(Loss { target, .. })) = command;
    let (mut setup, _) = BrokerSetup::read(Some(&target.config)).map_err(Error::local)?;
    setup.complete().map_err(Error::local)?;
    let is_off = || Error::Local(format!("{} does not turn tiered storage on", target.config.display()));
    let config = setup.tier().ok_or_else(is_off)?;
    let (bucket, runtime) = (Arc::new(connect::open(&config, &setup.broker)?), crate::runtime()?);
    runtime.block_on(async {
        let manifest = commits::latest(&bucket, None).await?;
        let marker = Marker::load(&setup.store.root_dir())?;
        if let Some(conflict) = marker.and_then(|marker| marker.check(manifest.as_deref(), &bucket.location)) {
            return Err(Error::local(conflict));
        }
        if let Command::Status(_) | Command::Verify(_) = command {
            inspect::java_tier(&JavaTier::of_broker(&config, &setup.broker, &setup.store.root_dir())?, out)?;
        }
        let manifest =
            manifest.ok_or_else(|| Error::Local(format!("no broker has uploaded to {} yet", bucket.location)))?;
        let catalog =
            Catalog { cache: Cache::new(bucket, crate::cache_bytes(&config), runtime.handle().clone()), manifest };
        match command {
            Command::Status(_) => inspect::status(&catalog, out).await?,
            Command::Verify(_) => return inspect::verify(&catalog, out).await,
            Command::RollForward { last_file: true, .. } => remedies::restore_last_file(&catalog, &setup, out).await?,
            Command::RollForward { .. } => remedies::roll_forward(&catalog, &setup, out).await?,
            Command::Truncate(loss) => remedies::truncate(&catalog, &setup, loss.mode(), out).await?,
            Command::AcceptGap(loss) => remedies::accept_gap(&catalog, &setup, loss.mode(), out).await?,
            Command::Export { to: None, .. } if config.is_s3() => {
                return Err(Error::local("Java needs a directory: add --to DIR"));
            }
            Command::Export { to, partial, .. } => {
                let scope = if *partial { Scope::Partial } else { Scope::Whole };
                export::export(&catalog, &setup, to.as_deref().unwrap_or(config.path.as_ref()), scope, out).await?;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn say(out: &mut dyn Write, line: impl std::fmt::Display) -> Result<()> {
    writeln!(out, "{line}").map_err(Error::local)
}

fn time_text(millis: i64) -> String {
    let time = chrono::DateTime::from_timestamp_millis(millis).unwrap_or_default();
    time.format("%Y-%m-%d %H:%M:%S UTC").to_string()
}
