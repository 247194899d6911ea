//! The console inside `ferromq` and `mqbroker`.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use compat_tests::harness::process::Process;
use compat_tests::harness::{Scratch, Servers, binaries, ports, until};

use super::http::Client;
use super::{block_on, printed_url};

/// A running `ferromq` on free ports.
pub(super) struct Ferromq {
    process: Process,
    _home: Scratch,
}

impl Ferromq {
    /// Also returns the console's URL, if the banner has one.
    pub(super) fn start(conf: &str, flags: &[&str]) -> (Ferromq, Option<String>) {
        let home = Scratch::new();
        let mut process = Process::start("ferromq", ferromq(&home, conf, flags), &home.join("log"));
        process.wait_for_output("Ctrl-C stops it");
        let url = printed_url(&process.log());
        (Ferromq { process, _home: home }, url)
    }
}

fn ferromq(home: &Scratch, conf: &str, flags: &[&str]) -> Command {
    std::fs::write(home.join("broker.conf"), format!("mappedFileSizeCommitLog=8388608\n{conf}")).unwrap();
    let [namesrv, broker] = [(); 2].map(|()| ports::broker_port().to_string());
    let mut command = Command::new(binaries::binary("ferromq"));
    command.args(["-c", "broker.conf", "--bind", "127.0.0.1", "--namesrv-port", &namesrv, "--listen-port", &broker]);
    command.args(flags).current_dir(home.path());
    command
}

#[test]
fn ferromq_serves_the_console_unless_it_is_disabled() {
    let (mut server, url) = Ferromq::start("", &[]);
    let client = Client::new(&url.unwrap());
    assert!(client.server.ip().is_loopback() && client.server.port() != 8180, "only default ports go together");
    client.get("/").assert(200, "No topics yet");
    let _open_browser = block_on(client.connect()).unwrap();
    assert_eq!(server.process.terminate(Duration::from_secs(180)).code(), Some(0));

    let port = ports::broker_port().to_string();
    let moved = Ferromq::start("consolePort=1", &["--console-port", &port]).1;
    assert_eq!(moved, Some(format!("http://127.0.0.1:{port}")));
    assert_eq!(Ferromq::start(&format!("consolePort={port}"), &["--no-console"]).1, None);
}

#[test]
fn a_console_that_cannot_start_as_configured_stops_startup() {
    let (home, taken) = (Scratch::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let taken_port = format!("consolePort={}", taken.local_addr().unwrap().port());
    let exposed = format!("consolePort=0\nconsoleBindAddress=0.0.0.0\nnamesrvAddr={}", taken.local_addr().unwrap());
    let mqbroker = |flags: &[&str]| {
        let conf = format!("{exposed}\nlistenPort=0\nbindAddress=127.0.0.1\nstorePathRootDir=store");
        std::fs::write(home.join("exposed.conf"), conf).unwrap();
        let mut command = Command::new(binaries::binary("mqbroker"));
        command.args(["-c", "exposed.conf"]).args(flags).current_dir(home.path());
        command
    };
    let fails_with = |mut command: Command, error: &str| {
        let output = command.output().unwrap();
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(error), "{output:?}");
    };
    for flags in [&[][..], &["--check"]] {
        fails_with(mqbroker(flags), "consoleAllowUnauthenticated");
        let flags = [flags, &["--set", "consoleBindAddress=0.0.0.0"]].concat();
        fails_with(ferromq(&home, "", &flags), "consoleAllowUnauthenticated");
    }
    fails_with(ferromq(&home, &taken_port, &[]), "the web console cannot listen");
}

#[test]
fn mqbroker_serves_the_console_and_does_not_wait_for_it() {
    let port = ports::broker_port();
    let options = super::ferromq_broker().set("consolePort", &port.to_string());
    let servers = Servers::start(&options);
    until("the URL", || printed_url(&servers.broker.as_ref().unwrap().log()).is_some());
    let client = Client::new(&format!("http://127.0.0.1:{port}"));
    client.get("/brokers").assert(200, "Master");
    let keys = client.get(&format!("/broker?address={}&q=console", servers.broker()));
    assert!(!keys.assert(200, &format!("consolePort {port}")).text().contains("Ignored"));
    let _open_browser = block_on(client.connect()).unwrap();
    servers.stop();
    assert_eq!(client.get("/").status, 0);
}
