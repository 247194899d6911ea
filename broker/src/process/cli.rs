//! `mqbroker`: the broker as a process, with Java's flags.

use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use config::network_policy::Reach;
use config::{BrokerSetup, LoadError, ProxySetup};
use program::{Lines, Program, Signals};
use structopt::StructOpt;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use web_console::Console;

use crate::cluster::namesrv_link::FirstRegistration;
use crate::process::args::{Args, expand_proxy_flag};
use crate::process::check;
use crate::process::reach;
use crate::process::warnings;

// The description in `--help` is that of `Args`.
#[derive(StructOpt)]
#[structopt(name = "mqbroker")]
struct Flags {
    /// Validate the configuration and the store without changing anything, list differences from the Java broker, and
    /// exit. Fails if startup would fail. Safe while a broker is running
    #[structopt(long)]
    check: bool,
    /// Configuration file of the proxy (rmq-proxy.json); also -pc
    #[structopt(long = "proxyConfigPath", value_name = "FILE", requires = "enable-proxy")]
    proxy_file: Option<PathBuf>,
    #[structopt(flatten)]
    args: Args,
}

/// Runs `mqbroker`. The first argument is the name of the program.
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    let arguments = expand_proxy_flag(arguments);
    // The exit codes are Java's; its -1 is 255 for a shell.
    Program { log: "warn,audit=info,broker=info,store=info", wrong_flags: 1, failed: 255 }.run(arguments, run)
}

/// Runs a broker with the embedded proxy, as `mqproxy -pm local` does. `broker_file` and `name_servers` are the flags
/// `-bc` and `-n`; with `check` it only validates.
///
/// # Errors
/// The broker does not start, or would not.
pub fn run_with_proxy(
    broker_file: Option<PathBuf>,
    proxy_file: Option<PathBuf>,
    name_servers: Option<String>,
    check: bool,
    output: &Lines,
) -> Result<(), Box<dyn Error>> {
    let args = Args {
        config_file: broker_file.into_iter().collect(),
        namesrv_addr: name_servers,
        print_config_item: false,
        print_important_config: false,
        enable_proxy: true,
        without_flag: Vec::new(),
    };
    run(Flags { check, proxy_file, args }, output)
}

fn run(flags: Flags, output: &Lines) -> Result<(), Box<dyn Error>> {
    let args = &flags.args;
    if flags.check {
        return program::check::run(output, async |report| {
            if let Some((setup, proxy)) = report.step(read(&flags)) {
                let setup = with_flags(setup, proxy.as_ref(), args);
                check::check(setup.clone(), proxy.as_ref(), report);
                if let Some(console) = report.step(console_settings(&setup)).flatten() {
                    console.check_port(report);
                }
            }
        });
    }
    let (mut setup, proxy) = read(&flags)?;
    if args.print_config_item || args.print_important_config {
        // Both lists show the name that startup would choose.
        check::keep_broker_name(&mut setup);
    }
    if args.print_config_item {
        output.print(setup.print(false));
        let setup = with_flags(setup, proxy.as_ref(), args);
        console_settings(&setup)?;
        return Ok(check::configuration(setup, proxy.as_ref())?);
    }
    if args.print_important_config {
        output.print(setup.print(true));
        return Ok(());
    }
    workers::serve_until_exit(program::runtime()?, serve(with_flags(setup, proxy.as_ref(), args), proxy, output))
}

/// Reads the configuration files and logs the warnings.
fn read(Flags { args, proxy_file, .. }: &Flags) -> Result<(BrokerSetup, Option<ProxySetup>), LoadError> {
    let (proxy, of_proxy) = args.enable_proxy.then(|| ProxySetup::read(proxy_file.as_deref())).transpose()?.unzip();
    let file = args.config_file.first().cloned().or_else(|| broker_file_of(proxy.as_ref()?));
    let (setup, of_file) = BrokerSetup::read(file.as_deref())?;
    let of_files = of_proxy.iter().flatten().chain(&of_file).map(ToString::to_string).chain(setup.warnings());
    let of_files = of_files.chain(warnings::unsafe_failover(&setup));
    for warning in of_files.chain(args.warnings()).chain(warnings::before_start(&setup.store)) {
        tracing::warn!("{warning}");
    }
    Ok((setup, proxy))
}

/// The broker's file that Java's proxy reads without `-bc`.
fn broker_file_of(proxy: &ProxySetup) -> Option<PathBuf> {
    let default = || Some(ProxySetup::home().join("conf/broker.conf")).filter(|path| path.symlink_metadata().is_ok());
    proxy.proxy.broker_config_path.as_ref().filter(|path| !path.is_empty()).map(PathBuf::from).or_else(default)
}

/// As in Java, the proxy's name servers override those of the broker's file.
fn with_flags(mut setup: BrokerSetup, proxy: Option<&ProxySetup>, args: &Args) -> BrokerSetup {
    let of_proxy = || proxy?.proxy.namesrv_addr.as_ref().filter(|addresses| !addresses.trim().is_empty());
    if let Some(addresses) = args.namesrv_addr.as_ref().or_else(of_proxy) {
        setup.broker.namesrv_addr = Some(addresses.clone());
    }
    setup.reach = reach::of_settings_and_store(&setup, proxy);
    setup
}

/// Returns `None` unless `consolePort` is set.
fn console_settings(setup: &BrokerSetup) -> Result<Option<web_console::Settings>, Box<dyn Error>> {
    let config = &setup.console;
    Ok(config.console_port.map(|port| web_console::Settings::embedded(port, config, setup)).transpose()?)
}

async fn serve(setup: BrokerSetup, proxy: Option<ProxySetup>, output: &Lines) -> Result<(), Box<dyn Error>> {
    let mut signals = Signals::listen()?;
    // It is not a part of the broker, so it stays up while that restarts inside this process.
    let console = console_settings(&setup)?.map(Console::start).transpose()?;
    let is_local = setup.reach == Reach::OwnMachine;
    let running = super::lifecycle::start_with_proxy(setup, proxy).await?;
    let mut lines = vec![boot_line(running.parts())];
    lines.extend(running.proxy_addresses().map(|_| proxy_startup_line()));
    lines.extend(is_local.then(|| format!("{}\n", reach::OWN_MACHINE_NOTE)));
    let registration = running.parts().link.first_registration();
    let announce = async {
        await_acceptance(registration, output).await;
        for line in &lines {
            program::announce(output, line);
        }
        if let Some(console) = &console {
            output.print(console.announcement());
        }
        std::future::pending().await
    };
    let (running, ()) = running
        .run_until(async {
            tokio::select! { biased; () = announce => {}, () = signals.next() => {} }
        })
        .await?;
    // The broker would wait for the console's connections, as for any client's.
    drop(console);
    tracing::info!("stopping");
    let hurry = CancellationToken::new();
    signals.finish(running.stop_or_hurry(hurry.clone()), &hurry).await;
    Ok(())
}

/// Clients cannot find a broker that the name servers reject, so its start is no success until one of them accepts it.
/// An unreachable name server delays nothing, as in Java.
async fn await_acceptance(mut registration: watch::Receiver<FirstRegistration>, output: &Lines) {
    let FirstRegistration::Rejected { name_server, remark } = registration.borrow().clone() else { return };
    let remark = remark.replace(char::is_control, " ");
    program::announce(
        output,
        &format!("The broker keeps trying to register. The name server {name_server} rejects it: {remark}\n"),
    );
    // The wait also ends when the broker restarts inside this process.
    _ = registration.wait_for(|state| *state == FirstRegistration::Accepted).await;
}

/// The line that scripts of Java's proxy wait for.
pub fn proxy_startup_line() -> String {
    let now = config::time_zone::now();
    let zone = config::time_zone::offset_label(now.timestamp_millis());
    format!("{} {zone} {} rocketmq-proxy startup successfully\n", now.format("%a %b %d %H:%M:%S"), now.format("%Y"))
}

/// The line that scripts wait for.
pub fn boot_line(parts: &crate::wiring::parts::Parts) -> String {
    let who = &parts.tables.identity;
    let serialize = who.serialize.name();
    let mut line = format!("The broker[{}, {}] boot success. serializeType={serialize}", who.name, who.addr);
    if let Some(namesrv) = &parts.tables.config.load().namesrv_addr {
        line = format!("{line} and name server is {namesrv}");
    }
    line + "\n"
}
