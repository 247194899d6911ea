//! HAProxy with the shipped configuration, before the brokers of a replica group.

use std::fs;

use test_support::LoadBalancer;

use super::binaries::workspace;
use super::process::Process;
use super::{Connection, Scratch, until};

const EXAMPLE: &str = "packaging/conf/controller/haproxy.cfg";

/// A running load balancer. Dropping it kills the process.
pub struct HaProxy {
    _process: Process,
    _scratch: Scratch,
}

impl HaProxy {
    /// Starts it on `address`. Each of the three brokers is given by its address and its metrics port.
    ///
    /// # Panics
    /// It does not start; `cargo xtask test load-balancers` provides it.
    pub fn start(address: &str, brokers: &[(String, u16)]) -> Self {
        let example = fs::read_to_string(workspace().join(EXAMPLE)).expect("the example");
        let mut config = example.replace("10.0.0.10:10911", address);
        for (host, (address, metrics_port)) in (1..).zip(brokers) {
            let server = format!("10.0.0.{host}:10911 check port 5557");
            config = config.replace(&server, &format!("{address} check port {metrics_port}"));
        }
        assert!(!config.contains("10.0.0."), "an address of the example is left:\n{config}");
        let scratch = Scratch::new();
        fs::write(scratch.join("haproxy.cfg"), config).expect("a file");
        let mut command = LoadBalancer::program("haproxy");
        // Without a limit, it sizes its tables by that of the open files.
        command.args(["-db", "-n", "1000", "-f"]).arg(scratch.join("haproxy.cfg"));
        let process = Process::start("haproxy", command, &scratch.join("haproxy.log"));
        until("HAProxy", || Connection::try_open(address).is_ok());
        Self { _process: process, _scratch: scratch }
    }
}
