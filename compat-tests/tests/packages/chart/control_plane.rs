//! etcd, the API server and the controller manager, on their default ports in [`isolated`](crate::host::isolated).

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use compat_tests::harness::process::Process;
use compat_tests::harness::{Scratch, until};
use serde_json::json;

use super::api::{self, PROXY_PORT};
use super::helm::NAMESPACE;
use crate::host::{ADDRESS, output};

const TOKEN: &str = "test";

pub struct ControlPlane {
    processes: Vec<Process>,
    scratch: Scratch,
}

impl ControlPlane {
    /// Starts the servers, and creates the release's namespace.
    pub fn start() -> Self {
        let mut plane = Self { processes: Vec::new(), scratch: Scratch::new() };
        plane.write_credentials();
        plane.run("etcd", "--data-dir=etcd --unsafe-no-fsync");
        plane.run(
            "kube-apiserver",
            &format!(
                "--etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address={ADDRESS}
                --cert-dir=pki --token-auth-file=tokens --service-cluster-ip-range=10.96.0.0/16
                --service-account-issuer=test --service-account-key-file=sa.key
                --service-account-signing-key-file=sa.key --disable-admission-plugins=ServiceAccount"
            ),
        );
        // The key is written after the certificate.
        plane.await_that("the API server's certificate", |plane| plane.scratch.join("pki/apiserver.key").exists());
        plane.run("kubectl", &format!("proxy --kubeconfig=config --port={PROXY_PORT}"));
        plane.await_that("the API server", |_| api::is_ready());
        plane.run(
            "kube-controller-manager",
            "--kubeconfig=config --leader-elect=false --secure-port=0
            --controllers=statefulset,disruption,endpointslice,job,garbagecollector",
        );
        api::call("POST", "/api/v1/namespaces", &json!({"metadata": {"name": NAMESPACE}}));
        plane
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.scratch.join("config")
    }

    /// Returns a command whose home directory is not the user's.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.scratch.path()).env("HOME", self.scratch.path()).env("KUBECONFIG", self.kubeconfig());
        command
    }

    fn write_credentials(&self) {
        output(self.command("openssl").args(["genrsa", "-out", "sa.key", "2048"]));
        fs::write(self.scratch.join("tokens"), format!("{TOKEN},admin,1,system:masters\n")).unwrap();
        let cluster = json!({"server": "https://127.0.0.1:6443", "certificate-authority": "pki/apiserver.crt"});
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
            "current-context": "test",
        });
        fs::write(self.kubeconfig(), config.to_string()).unwrap();
    }

    fn run(&mut self, program: &str, arguments: &str) {
        let mut command = self.command(program);
        command.args(arguments.split_whitespace());
        self.processes.push(Process::start(program, command, &self.scratch.join(&format!("{program}.log"))));
    }

    fn await_that(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        until(what, || {
            assert!(self.processes.iter_mut().all(|process| process.ended().is_none()), "a server has exited");
            condition(self)
        });
    }
}
