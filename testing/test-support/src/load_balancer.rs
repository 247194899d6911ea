//! Debian's nginx and HAProxy in front of gRPC servers. `cargo xtask test load-balancers` provides them.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::{FreePort, Process, free_port, target, wait_for};

/// A running load balancer. Dropping it kills the process.
pub struct LoadBalancer {
    _process: Process,
    _dir: TempDir,
    port: FreePort,
}

impl LoadBalancer {
    /// nginx with `grpc_pass`. As by default, each call has a connection of its own.
    pub fn nginx(servers: &[SocketAddr]) -> LoadBalancer {
        let servers: String = servers.iter().map(|server| format!("server {server} max_fails=0; ")).collect();
        let temporary =
            ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path tmp;")).concat();
        let config = |address| {
            format!(
                "daemon off; master_process off; pid nginx.pid; events {{ worker_connections 4096; }}
                http {{
                    access_log off; {temporary}
                    upstream servers {{ {servers} }}
                    server {{ listen {address} http2; client_max_body_size 0; location / {{ grpc_pass grpc://servers; }} }}
                }}"
            )
        };
        LoadBalancer::start(LoadBalancer::program("nginx"), &["-p", ".", "-e", "error.log", "-c"], config)
    }

    /// HAProxy in HTTP mode, which balances single calls.
    pub fn haproxy(servers: &[SocketAddr]) -> LoadBalancer {
        LoadBalancer::haproxy_with("mode http", "proto h2", servers)
    }

    /// HAProxy in TCP mode, which balances connections and tries the next server if one is down.
    pub fn haproxy_tcp(servers: &[SocketAddr]) -> LoadBalancer {
        LoadBalancer::haproxy_with("mode tcp\noption redispatch 1", "", servers)
    }

    /// `protocol` applies to the clients and to the servers.
    fn haproxy_with(settings: &str, protocol: &str, servers: &[SocketAddr]) -> LoadBalancer {
        let servers: String = (0..).zip(servers).map(|(id, it)| format!("server s{id} {it} {protocol}\n")).collect();
        let timeouts = "timeout connect 5s\ntimeout client 10m\ntimeout server 10m";
        let config = |address| format!("listen grpc\n{settings}\n{timeouts}\nbind {address} {protocol}\n{servers}");
        LoadBalancer::start(LoadBalancer::program("haproxy"), &["-db", "-n", "1000", "-f"], config)
    }

    /// The address for clients.
    pub fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port.number()).into()
    }

    fn start(mut command: Command, flags: &[&str], config: impl FnOnce(SocketAddr) -> String) -> LoadBalancer {
        let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
        let (file, address) = (dir.path().join("config"), (Ipv4Addr::LOCALHOST, port.number()).into());
        fs::write(&file, config(address)).expect("a file");
        let command = command.args(flags).arg(file).current_dir(dir.path()).stdout(Stdio::null());
        let process = Process(command.spawn().expect("the load balancer"));
        wait_for("the load balancer's port", || TcpStream::connect(address).is_ok());
        LoadBalancer { _process: process, _dir: dir, port }
    }

    /// The unpacked program with its libraries, or else the one on the PATH.
    pub fn program(name: &str) -> Command {
        let unpacked = target().join(name).join("usr");
        if !unpacked.exists() {
            return Command::new(name);
        }
        let libraries = fs::read_dir(unpacked.join("lib")).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut command = Command::new(unpacked.join("sbin").join(name));
        command.env("LD_LIBRARY_PATH", std::env::join_paths(libraries).expect("paths without a colon"));
        command
    }
}
