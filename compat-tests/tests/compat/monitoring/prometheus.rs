//! A real Prometheus with the configuration and the rules of `monitoring/`.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use compat_tests::harness::binaries::{target, workspace};
use compat_tests::harness::process::Process;
use compat_tests::harness::{Scratch, ports, until};
use serde_json::Value;
use test_support::HttpClient;

/// Returns the path of a file in `monitoring/`.
pub(super) fn shipped(name: &str) -> PathBuf {
    workspace().join("monitoring").join(name)
}

/// Returns the program that `cargo xtask test prometheus` has unpacked, or else the one on the PATH.
pub(super) fn program(name: &str) -> Command {
    let unpacked = target().join("prometheus/usr/bin").join(name);
    Command::new(if unpacked.exists() { unpacked } else { name.into() })
}

/// One result of a query.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) labels: BTreeMap<String, String>,
    pub(super) value: f64,
}

pub(super) struct Prometheus {
    port: u16,
    _process: Process,
    _scratch: Scratch,
}

impl Prometheus {
    /// Starts it with short intervals, and with alerts that fire at once. `targets` are instance labels and ports.
    pub(super) fn start(targets: impl Iterator<Item = (&'static str, u16)>) -> Prometheus {
        let (scratch, port) = (Scratch::new(), ports::broker_port());
        let sample = fs::read_to_string(shipped("prometheus.yml")).unwrap();
        // The interval is also the timeout of a scrape, which takes an unoptimized broker a second on a busy machine.
        let sample = sample.replace("scrape_interval: 15s", "scrape_interval: 4s").replace("15s", "500ms");
        let mut config = sample.split_inclusive("static_configs:\n").next().unwrap().to_owned();
        for (instance, port) in targets {
            config += &format!("      - {{targets: ['127.0.0.1:{port}'], labels: {{instance: {instance}}}}}\n");
        }
        fs::write(scratch.join("prometheus.yml"), config).unwrap();
        let rules = fs::read_to_string(shipped("alerts.yml")).unwrap();
        let rules: String = rules.split_inclusive('\n').filter(|line| !line.trim().starts_with("for:")).collect();
        fs::write(scratch.join("alerts.yml"), rules).unwrap();

        let mut command = program("prometheus");
        command.current_dir(scratch.path()).args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
        let process = Process::start("prometheus", command, &scratch.join("prometheus.log"));
        until("the startup of Prometheus", || is_ok(port, "/-/ready"));
        Prometheus { port, _process: process, _scratch: scratch }
    }

    /// Evaluates an instant query.
    pub(super) fn query(&self, query: &str) -> Vec<Sample> {
        let sample = |result: &Value| Sample {
            labels: serde_json::from_value(result["metric"].clone()).unwrap(),
            value: result["value"][1].as_str().unwrap().parse().unwrap(),
        };
        self.api("query", "query", query)["result"].as_array().unwrap().iter().map(sample).collect()
    }

    /// Returns the values of a label, as Grafana's `label_values` does.
    pub(super) fn label_values(&self, selector: &str, label: &str) -> Vec<String> {
        serde_json::from_value(self.api(&format!("label/{label}/values"), "match[]", selector)).unwrap()
    }

    /// Returns all alert rules with their states.
    pub(super) fn rules(&self) -> Vec<Value> {
        let data = self.api("rules", "type", "alert");
        data["groups"].as_array().unwrap().iter().flat_map(|group| group["rules"].as_array().unwrap().clone()).collect()
    }

    fn api(&self, path: &str, parameter: &str, value: &str) -> Value {
        let encoded: String = value.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let path = format!("/api/v1/{path}?{parameter}={encoded}");
        let (status, body) = HttpClient::local(self.port).get_blocking(&path).expect(value);
        assert_eq!(status, 200, "{value}: {body}");
        serde_json::from_str::<Value>(&body).unwrap()["data"].take()
    }
}

/// Whether a local server responds with status 200.
pub(super) fn is_ok(port: u16, path: &str) -> bool {
    matches!(HttpClient::local(port).get_blocking(path), Ok((200, _)))
}
