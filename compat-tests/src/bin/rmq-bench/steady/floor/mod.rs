//! The floor: a server that only frames, syncs and responds. It shows what the kernel, the disk and the client cost.
//!
//! The master is its own name server, and serves the unmodified remoting client. It has no index, no consume queues, no
//! consumer offsets and no recovery.

mod grpc;
mod log;
mod master;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Command;

use compat_tests::harness::ports;
use compat_tests::harness::process::Process;
use structopt::StructOpt;

use self::log::RingLog;
use super::Error;
use super::loads::{Durability, Load, Protocol};

const READY_LINE: &str = "the floor is listening";

#[derive(StructOpt)]
pub(crate) struct Options {
    /// The port on the loopback interface
    port: u16,
    /// The log file, which must not exist
    file: PathBuf,
    /// Sync before each response
    #[structopt(long)]
    sync: bool,
    /// Serve a master instead of clients
    #[structopt(long)]
    replica: bool,
    /// The port of a replica that each response waits for
    #[structopt(long)]
    replicate_to: Vec<u16>,
    /// Serve gRPC clients with TLS, from memory
    #[structopt(long)]
    grpc: bool,
}

/// Serves until the process is killed.
pub(crate) fn run(options: &Options) -> Result<(), Error> {
    if options.grpc {
        return grpc::serve(options.port);
    }
    let log = RingLog::create(options)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, options.port))?;
    println!("{READY_LINE}");
    if options.replica { Ok(log.follow(&listener.accept()?.0)?) } else { master::serve(&listener, log) }
}

pub(crate) struct FloorNode {
    pub(super) process: Process,
    pub(super) address: SocketAddr,
}

impl FloorNode {
    /// Starts a node in each directory. The first is the master. The floor for gRPC has only that node.
    pub(super) fn start_group(load: &Load, homes: &[PathBuf]) -> Result<Vec<FloorNode>, Error> {
        let is_grpc = load.protocol == Protocol::Grpc;
        let homes = if is_grpc { &homes[..1] } else { homes };
        let mut nodes: Vec<FloorNode> = Vec::new();
        for (number, home) in homes.iter().enumerate().rev() {
            let port = ports::broker_port();
            let mut command = Command::new(std::env::current_exe()?);
            command.args(["floor", &port.to_string()]).arg(home.join("ring"));
            command.args((load.durability != Durability::AsyncFlush).then_some("--sync"));
            command.args(is_grpc.then_some("--grpc"));
            match number {
                0 => command.args(nodes.iter().map(|node| format!("--replicate-to={}", node.address.port()))),
                _ => command.arg("--replica"),
            };
            let mut process = Process::start("the floor", command, &home.join("server.log"));
            process.wait_for_output(READY_LINE);
            nodes.insert(0, FloorNode { process, address: (Ipv4Addr::LOCALHOST, port).into() });
        }
        Ok(nodes)
    }
}
