//! `mqnamesrv`: the name server as a process, with Java's flags.

use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use config::NamesrvSetup;
use program::{Lines, Program, Signals};
use structopt::StructOpt;
use tokio_util::sync::CancellationToken;

/// The name server.
#[derive(StructOpt)]
#[structopt(name = "mqnamesrv")]
struct Flags {
    /// Name server config properties file
    #[structopt(short = "c", long = "configFile")]
    config_file: Option<PathBuf>,
    /// Name server address list, eg: '192.168.0.1:9876;192.168.0.2:9876'
    #[structopt(short = "n", long = "namesrvAddr")]
    _namesrv_addr: Option<String>,
    /// Print all config items
    #[structopt(short = "p", long = "printConfigItem")]
    print_config_item: bool,
}

/// Runs `mqnamesrv`. The first argument is the name of the program.
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    // The exit codes are Java's; its -1 is 255 for a shell.
    Program { log: "warn,openraft=off,audit=info,namesrv=info,controller=info", wrong_flags: 1, failed: 255 }
        .run_with(arguments, run)
}

fn run(flags: Flags, output: &Lines) -> Result<(), Box<dyn Error>> {
    let (setup, warnings) = NamesrvSetup::read(flags.config_file.as_deref())?;
    if let Some(file) = &setup.file {
        output.print(format!("load config properties file OK, {}\n", file.display()));
    }
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    if flags.print_config_item {
        output.print(setup.print());
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(serve(setup, output))
}

async fn serve(setup: NamesrvSetup, output: &Lines) -> Result<(), Box<dyn Error>> {
    let mut signals = Signals::listen()?;
    let bind = setup.netty_server.bind_address.clone();
    let running = crate::start(setup).await?;
    let (port, serialize) = (running.addr().port(), running.serialize().name());
    // Scripts wait for this line.
    output.print(format!("The Name Server boot success. serializeType={serialize}, address {bind}:{port}\n"));
    if running.controller().is_some() {
        output.print(format!("The ControllerManager boot success. serializeType={serialize}\n"));
    }
    signals.next().await;
    tracing::info!("stopping");
    let hurry = CancellationToken::new();
    let stop = async {
        tokio::select! {
            () = running.stop() => {}
            () = hurry.cancelled() => {}
        }
    };
    signals.finish(stop, &hurry).await;
    Ok(())
}
