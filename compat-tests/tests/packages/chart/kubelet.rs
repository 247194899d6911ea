//! A stand-in for the scheduler and the kubelet of one node. The control plane decides which pods exist.
//!
//! Each pod has a network namespace and a new address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::api;
use super::probes::Status;
use super::runtime::Runtime;
use crate::bridge::{Bridge, Interface};
use crate::container::Container;
use crate::json::{seconds, text};

const NODE: &str = "node";

pub struct Kubelet {
    /// The running pods, by name.
    pub pods: BTreeMap<String, Pod>,
    /// The names of pods that stay pending, as on a node that is away.
    pub held: BTreeSet<String>,
    /// The output of each pod of a Job that has exited, in order.
    pub job_logs: Vec<String>,
    pub runtime: Runtime,
}

pub struct Pod {
    pub container: Container,
    pub status: Arc<Status>,
    /// The readiness that the API server has been told.
    reported: Option<bool>,
    /// The end of its grace period, once it terminates.
    deadline: Option<Instant>,
    interface: Interface,
}

impl Kubelet {
    pub fn register() -> Self {
        api::call("POST", "/api/v1/nodes", &json!({"metadata": {"name": NODE}}));
        Self { pods: BTreeMap::new(), held: BTreeSet::new(), job_logs: Vec::new(), runtime: Runtime::new() }
    }

    /// Starts new pods, stops deleted ones, and reports their states.
    pub fn sync(&mut self, bridge: &mut Bridge) {
        for object in api::list("pods") {
            let name = text(&object["metadata"]["name"]);
            let is_deleted = object["metadata"].get("deletionTimestamp").is_some();
            match self.pods.get_mut(name) {
                Some(pod) if is_deleted => {
                    let has_stopped = pod.stop(name);
                    if has_stopped {
                        self.remove(name);
                    }
                }
                Some(pod) if pod.status.is_job() => {
                    if let Some(code) = pod.container.exit_code() {
                        self.job_logs.push(pod.container.output());
                        self.pods.remove(name);
                        let phase = if code == 0 { "Succeeded" } else { "Failed" };
                        report(name, &json!({"phase": phase, "conditions": conditions(false)}));
                    }
                }
                Some(pod) => pod.report_readiness(name),
                None if is_deleted => self.remove(name),
                None if object["status"]["phase"] == "Pending" && !self.held.contains(name) => {
                    self.start(&object, bridge);
                }
                None => {}
            }
        }
    }

    /// Kills a pod with SIGKILL, and deletes it.
    pub fn kill(&mut self, name: &str) {
        let pod = self.pods.get_mut(name).expect("the pod");
        pod.container.kill();
        pod.status.terminate();
        self.remove(name);
    }

    fn start(&mut self, object: &Value, bridge: &mut Bridge) {
        let name = text(&object["metadata"]["name"]);
        let binding = json!({"metadata": {"name": name}, "target": {"kind": "Node", "name": NODE}});
        api::create(&format!("pods/{name}/binding"), &binding);
        let interface = bridge.add_interface();
        let container = interface.attach(self.runtime.prepare(object)).start();
        let status = Status::watch(interface.address, object.clone(), &container);
        let address = interface.address.to_string();
        report(name, &json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}));
        self.pods.insert(name.to_owned(), Pod { container, status, reported: None, deadline: None, interface });
    }

    fn remove(&mut self, name: &str) {
        self.pods.remove(name);
        api::delete(&format!("pods/{name}"), &json!({"gracePeriodSeconds": 0}));
    }
}

impl Pod {
    /// Fails the test where Kubernetes would restart the container.
    fn report_readiness(&mut self, name: &str) {
        assert_eq!(self.container.exit_code(), None, "{name} has exited");
        assert!(self.status.is_live(), "{name} fails its liveness probe");
        let is_ready = self.status.is_ready();
        if self.reported.replace(is_ready) != Some(is_ready) {
            report(name, &json!({"conditions": conditions(is_ready)}));
        }
    }

    /// Returns whether the pod has stopped. Fails the test where Kubernetes would kill the container.
    fn stop(&mut self, name: &str) -> bool {
        let deadline = *self.deadline.get_or_insert_with(|| {
            self.status.terminate();
            if self.container.exit_code().is_none() {
                self.container.signal(Signal::TERM);
            }
            Instant::now() + seconds(&self.status.pod["spec"]["terminationGracePeriodSeconds"])
        });
        if self.interface.has_processes() {
            assert!(Instant::now() < deadline, "{name} exceeds its grace period");
            return false;
        }
        let code = self.container.wait();
        assert!(code == 0 || self.status.is_job(), "{name} has exited with {code}");
        true
    }
}

fn conditions(is_ready: bool) -> Value {
    json!([{"type": "Ready", "status": if is_ready { "True" } else { "False" }}])
}

fn report(name: &str, status: &Value) {
    api::patch(&format!("pods/{name}/status"), &json!({"status": status}));
}
