//! `ferromq`: a name server and a broker in one process, for a trial or for a site with a single server. It also
//! contains every other program; see [`programs`].

mod banner;
mod child;
mod cluster;
mod external;
mod init;
mod options;
mod programs;
mod shadow;
mod topics;
mod web;

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;

use program::{Lines, Program, Signals};
use tokio_util::sync::CancellationToken;

use banner::Banner;
use options::{Options, Setups, reachable};
use topics::StartupTopic;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    if let Some((program, arguments)) = programs::select(&arguments) {
        child::exit_with_supervisor();
        return (program.main)(arguments);
    }
    let arguments = broker::args::expand_proxy_flag(arguments);
    // Only warnings are logged by default, so that the operator sees the banner.
    Program { log: "warn,openraft=off,audit=info", wrong_flags: 2, failed: 1 }.run(arguments, run)
}

fn run(options: Options, output: &Lines) -> Result<(), Box<dyn Error>> {
    if options.check {
        return program::check::run(output, async |report| {
            if let Some(setups) = report.step(options.setups()) {
                setups.check(report).await;
            }
        });
    }
    start(options.setups()?, &options.topics, output)
}

fn start(setups: Setups, topics: &[StartupTopic], output: &Lines) -> Result<(), Box<dyn Error>> {
    setups.log_warnings();
    // These checks come before the name server uses the store's directory.
    setups.broker.check_supported()?;
    store::check::directories(&setups.broker.store).map_err(broker::StartError::from)?;
    workers::serve_until_exit(program::runtime()?, serve(setups, topics, output))
}

async fn serve(mut setups: Setups, topics: &[StartupTopic], output: &Lines) -> Result<(), Box<dyn Error>> {
    // Signals are caught from here on, so that one during recovery is not lost.
    let mut signals = Signals::listen()?;
    let namesrv = namesrv::start(setups.namesrv.clone()).await?;
    setups.link(namesrv.addr());
    let listeners = external::describe(&setups.broker, &setups.namesrv);
    let source = setups.broker.shadow().and_then(|shadow| shadow.shadow_of);
    let name_servers = setups.broker.broker.namesrv_addr.clone().unwrap_or_default();
    let store = setups.broker.store.root_dir();
    let console = setups.console.map(|plan| plan.settings(&setups.broker).map(|settings| (plan, settings)));
    let console = match console.transpose() {
        Ok(console) => console,
        Err(error) => {
            namesrv.stop().await;
            return Err(error.into());
        }
    };
    let broker = match broker::start_with_proxy(setups.broker, setups.proxy).await {
        Ok(broker) => broker,
        Err(error) => {
            namesrv.stop().await;
            return Err(error.into());
        }
    };

    let finish_startup = async {
        topics::create(broker.parts(), topics).await?;
        Ok::<_, Box<dyn Error>>(console.map(|(plan, settings)| plan.start(settings)).transpose()?)
    };
    let console = match finish_startup.await {
        Ok(console) => console,
        Err(error) => {
            broker.stop().await;
            namesrv.stop().await;
            return Err(error);
        }
    };

    let identity = &broker.parts().tables.identity;
    let debug_program = std::env::args_os().next().filter(|_| cfg!(debug_assertions));
    let banner = Banner {
        namesrv: name_servers.split(';').next().unwrap_or_default(),
        broker: &identity.addr,
        listeners: &listeners,
        source: source.as_deref(),
        proxy: broker.proxy_addresses().map(|bound| [bound.grpc, bound.remoting].map(reachable)),
        console: console.as_ref().map(web_console::Console::url),
        name: &identity.name,
        cluster: &identity.cluster,
        store: &absolute(&store),
        reach: setups.namesrv.reach,
        debug_program: debug_program.as_deref().map(Path::new),
    };
    // Scripts and Testcontainers wait for these lines, so both come when everything is ready.
    program::announce(output, &namesrv::cli::boot_line(&namesrv, &setups.namesrv.netty_server.bind_address));
    program::announce(output, &broker::cli::boot_line(broker.parts()));
    if banner.proxy.is_some() {
        output.print(broker::cli::proxy_startup_line());
    }
    output.print(banner.to_string());
    let (broker, ()) = match broker.run_until(signals.next()).await {
        Ok(stopped) => stopped,
        Err(error) => {
            namesrv.stop().await;
            return Err(error.into());
        }
    };

    // The broker would wait for the console's connections, as for any client's.
    drop(console);
    output.print("Stopping. Press Ctrl-C again to stop without waiting for clients.\n");
    let hurry = CancellationToken::new();
    // The broker stops first, because it unregisters at the name server.
    let stop = async {
        broker.stop_or_hurry(hurry.clone()).await;
        if !hurry.is_cancelled() {
            namesrv.stop().await;
        }
    };
    signals.finish(stop, &hurry).await;
    Ok(())
}

fn absolute(path: &Path) -> std::path::PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
