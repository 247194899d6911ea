//! A Kubernetes cluster with the release `mq`: a real control plane and Helm, and stand-ins for the node.
//!
//! The stand-ins act only while the test waits in a method of [`Cluster`]. Probes and forwarding always run.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use compat_tests::harness::Scratch;
use compat_tests::harness::mqadmin::Finished;
use compat_tests::harness::process::Process;
use serde_json::{Value, json};

use super::api;
use super::control_plane::ControlPlane;
use super::helm::packaged_chart;
use super::kubelet::{Kubelet, Pod};
use super::services::Services;
use crate::bridge::Bridge;
use crate::json::{items, number, text};

const TIMEOUT: Duration = Duration::from_secs(900);
const SYNC_INTERVAL: Duration = Duration::from_millis(500);

pub struct Cluster {
    /// The chart of the next call of Helm.
    pub chart: PathBuf,
    pub kubelet: Kubelet,
    pub services: Services,
    pub control_plane: ControlPlane,
    bridge: Bridge,
}

/// A running Helm.
pub struct Helm {
    process: Process,
    _scratch: Scratch,
}

impl Cluster {
    /// Starts a cluster without a release.
    pub fn start() -> Self {
        let (bridge, control_plane) = (Bridge::new(), ControlPlane::start());
        let (kubelet, services) = (Kubelet::register(), Services::default());
        Self { chart: packaged_chart(), kubelet, services, control_plane, bridge }
    }

    /// Installs or upgrades the release with these values, and waits for its pods.
    #[track_caller]
    pub fn deploy(&mut self, values: &Value) {
        self.helm_succeeds(&["--wait"], values);
        self.await_rollout();
    }

    /// Runs `helm upgrade --install`, which must succeed.
    #[track_caller]
    pub fn helm_succeeds(&mut self, options: &[&str], values: &Value) {
        let finished = self.helm(options, values);
        assert_eq!(finished.code, Some(0), "{}", finished.stderr);
    }

    /// Runs `helm upgrade --install`. All its output is in `stderr`.
    pub fn helm(&mut self, options: &[&str], values: &Value) -> Finished {
        let helm = self.start_helm(options, values);
        self.await_helm(helm)
    }

    pub fn start_helm(&self, options: &[&str], values: &Value) -> Helm {
        let scratch = Scratch::new();
        std::fs::write(scratch.join("values.json"), values.to_string()).unwrap();
        let mut command = self.control_plane.command("helm");
        command.args(["upgrade", "--install", "--timeout=15m", "mq"]).arg(&self.chart).args(options);
        command.arg("--values").arg(scratch.join("values.json"));
        Helm { process: Process::start("helm", command, &scratch.join("output")), _scratch: scratch }
    }

    pub fn await_helm(&mut self, mut helm: Helm) -> Finished {
        self.until("the end of Helm", |_| helm.process.ended().is_some());
        let code = helm.process.ended().and_then(|status| status.code());
        Finished { code, stdout: String::new(), stderr: helm.process.log() }
    }

    /// Runs `kubectl apply` on a file.
    pub fn kubectl_apply(&self, file: &Path) -> Finished {
        self.control_plane.command("kubectl").args(["apply", "--filename"]).arg(file).output().expect("kubectl").into()
    }

    pub fn pod(&self, name: &str) -> &Pod {
        &self.kubelet.pods[name]
    }

    /// Deletes a pod as `kubectl delete` does, and waits until it has stopped. Its successor stays pending.
    pub fn hold(&mut self, name: &str) {
        self.kubelet.held.insert(name.to_owned());
        api::delete(&format!("pods/{name}"), &Value::Null);
        self.until(&format!("the end of {name}"), |cluster| !cluster.kubelet.pods.contains_key(name));
    }

    /// Lets a pod that was held start.
    pub fn release(&mut self, name: &str) {
        self.kubelet.held.remove(name);
        self.until(&format!("the start of {name}"), |cluster| cluster.kubelet.pods.contains_key(name));
    }

    /// Waits until the pods of all StatefulSets are up to date, ready and reachable.
    #[track_caller]
    pub fn await_rollout(&mut self) {
        self.until("the rollout", |cluster| api::list("statefulsets").iter().all(|set| cluster.is_rolled_out(set)));
    }

    /// Runs the node until the condition holds.
    #[track_caller]
    pub fn until(&mut self, what: &str, mut condition: impl FnMut(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.sync();
            if condition(self) {
                return;
            }
            assert!(Instant::now() < deadline, "{what}: not within {TIMEOUT:?}");
            std::thread::sleep(SYNC_INTERVAL);
        }
    }

    /// Lets the node follow the control plane once.
    pub fn sync(&mut self) {
        self.kubelet.sync(&mut self.bridge);
        self.services.sync(&mut self.bridge);
    }

    fn is_rolled_out(&self, set: &Value) -> bool {
        let is_done = |ordinal: usize| {
            api::get(&format!("pods/{}-{ordinal}", text(&set["metadata"]["name"]))).is_some_and(|pod| {
                pod["metadata"]["labels"]["controller-revision-hash"] == set["status"]["updateRevision"]
                    && is_ready(&pod)
                    && self.services.lead_to(&pod)
            })
        };
        set["status"]["observedGeneration"] == set["metadata"]["generation"]
            && (0..number(&set["spec"]["replicas"])).all(is_done)
    }
}

/// Whether a pod of the API server is ready, and not terminating.
fn is_ready(pod: &Value) -> bool {
    pod["metadata"].get("deletionTimestamp").is_none()
        && items(&pod["status"]["conditions"]).any(|it| it["type"] == "Ready" && it["status"] == "True")
}

/// Creates or replaces a Secret.
pub fn put_secret(name: &str, entries: &[(&str, &str)]) {
    let data: serde_json::Map<_, _> = entries.iter().map(|(key, value)| ((*key).to_owned(), json!(value))).collect();
    api::delete(&format!("secrets/{name}"), &Value::Null);
    api::create("secrets", &json!({"metadata": {"name": name}, "stringData": data}));
}
