//! `mqbroker`: the broker as a process, with Java's flags.

use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use config::{BrokerSetup, LoadError};
use program::{Lines, Program, Signals};
use structopt::StructOpt;
use tokio_util::sync::CancellationToken;

use crate::args::{Args, NoProxy};
use crate::{check, warnings};

// The description in `--help` is that of `Args`.
#[derive(StructOpt)]
#[structopt(name = "mqbroker")]
struct Flags {
    /// Validate the configuration and the store without changing anything, list differences from the Java broker, and
    /// exit. Fails if startup would fail. Safe while a broker is running
    #[structopt(long)]
    check: bool,
    #[structopt(flatten)]
    args: Args,
}

/// Runs `mqbroker`. The first argument is the name of the program.
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    // The exit codes are Java's; its -1 is 255 for a shell.
    Program { log: "warn,audit=info,broker=info,store=info", wrong_flags: 1, failed: 255 }.run_with(arguments, run)
}

fn run(Flags { check, args }: Flags, output: &Lines) -> Result<(), Box<dyn Error>> {
    if args.enable_proxy {
        return Err(NoProxy.into());
    }
    if check {
        return program::check::run(output, async |report| {
            if let Some(setup) = report.step(read(&args)) {
                check::check(with_flags(setup, &args), report);
            }
        });
    }
    let setup = read(&args)?;
    if args.print_config_item {
        output.print(setup.print(false));
        return Ok(check::configuration(with_flags(setup, &args))?);
    }
    if args.print_important_config {
        output.print(setup.print(true));
        return Ok(());
    }
    program::runtime()?.block_on(serve(with_flags(setup, &args), output))
}

/// Reads the configuration file and logs the warnings.
fn read(args: &Args) -> Result<BrokerSetup, LoadError> {
    let (setup, of_file) = BrokerSetup::read(args.config_file.first().map(PathBuf::as_path))?;
    let of_file = of_file.iter().map(ToString::to_string).chain(setup.warnings());
    for warning in of_file.chain(args.warnings()).chain(warnings::before_start(&setup.store)) {
        tracing::warn!("{warning}");
    }
    Ok(setup)
}

fn with_flags(mut setup: BrokerSetup, args: &Args) -> BrokerSetup {
    if let Some(addresses) = &args.namesrv_addr {
        setup.broker.namesrv_addr = Some(addresses.clone());
    }
    setup
}

async fn serve(setup: BrokerSetup, output: &Lines) -> Result<(), Box<dyn Error>> {
    let mut signals = Signals::listen()?;
    let running = crate::start(setup).await?;
    output.print(boot_line(running.parts()));
    let (running, ()) = running.run_until(signals.next()).await?;
    tracing::info!("stopping");
    let hurry = CancellationToken::new();
    signals.finish(running.stop_or_hurry(hurry.clone()), &hurry).await;
    Ok(())
}

/// The line that scripts wait for.
fn boot_line(parts: &crate::parts::Parts) -> String {
    let who = &parts.identity;
    let serialize = who.serialize.name();
    let mut line = format!("The broker[{}, {}] boot success. serializeType={serialize}", who.name, who.addr);
    if let Some(namesrv) = &parts.config.load().namesrv_addr {
        line = format!("{line} and name server is {namesrv}");
    }
    line + "\n"
}
