//! Turns a pod into a container: its command, environment, user and volumes.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use compat_tests::harness::Scratch;
use serde_json::Value;

use super::api;
use crate::container::{Image, Spec};
use crate::json::{items, named, number, text};

/// Runs every pod from the built image, whatever image it names.
pub struct Runtime {
    image: Image,
    volumes: Scratch,
}

impl Runtime {
    pub fn new() -> Self {
        let runtime = Self { image: Image::unpack(), volumes: Scratch::new() };
        fs::set_permissions(runtime.volumes.path(), Permissions::from_mode(0o755)).unwrap();
        create(&runtime.claims(), 0);
        runtime
    }

    /// Returns the directory with the persistent volumes.
    pub fn claims(&self) -> PathBuf {
        self.volumes.join("claims")
    }

    /// Prepares a new pod, with the present content of its ConfigMaps and Secrets.
    pub fn prepare(&self, pod: &Value) -> Spec {
        let (container, security) = (&pod["spec"]["containers"][0], &pod["spec"]["securityContext"]);
        let command: Vec<_> = items(&container["command"]).map(text).collect();
        let mut spec = self.image.container(&command[1..]).entrypoint(&command[..1]);
        spec = spec.hostname(text(&pod["metadata"]["name"]));
        spec = spec.user(number(&security["runAsUser"]), number(&security["runAsGroup"]));
        assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);
        spec = spec.read_only();
        for (variable, value) in environment(pod) {
            spec = spec.env(variable, &value);
        }
        for mount in items(&container["volumeMounts"]) {
            let volume = named(&pod["spec"]["volumes"], &mount["name"]).expect("the volume");
            let add = if mount["readOnly"] == true { Spec::mount_read_only } else { Spec::mount };
            spec = add(spec, &self.provide(pod, volume), text(&mount["mountPath"]));
        }
        spec
    }

    /// Returns the directory of a volume. Only a claim keeps the files of an earlier pod.
    fn provide(&self, pod: &Value, volume: &Value) -> PathBuf {
        let group = number(&pod["spec"]["securityContext"]["fsGroup"]);
        if let Some(claim) = volume.get("persistentVolumeClaim") {
            let directory = self.claims().join(text(&claim["claimName"]));
            create(&directory, group);
            create(&directory.join("lost+found"), group);
            return directory;
        }
        let directory = self.volumes.join(&format!("{}-{}", text(&pod["metadata"]["uid"]), text(&volume["name"])));
        create(&directory, group);
        for (file, content) in files(pod, volume) {
            fs::write(directory.join(file), content).unwrap();
        }
        directory
    }
}

fn environment(pod: &Value) -> Vec<(&str, String)> {
    let mut variables: Vec<(&str, String)> = Vec::new();
    for variable in items(&pod["spec"]["containers"][0]["env"]) {
        let source = &variable["valueFrom"];
        let value = if let Some(reference) = source.get("secretKeyRef") {
            decode(&data("secrets", &reference["name"])[text(&reference["key"])])
        } else if let Some(reference) = source.get("fieldRef") {
            field(pod, reference)
        } else {
            let expand = |text: String, (name, value): &(&str, String)| text.replace(&format!("$({name})"), value);
            variables.iter().fold(variable["value"].as_str().unwrap_or_default().to_owned(), expand)
        };
        variables.push((text(&variable["name"]), value));
    }
    variables
}

/// Returns the names and contents of a volume's files.
fn files(pod: &Value, volume: &Value) -> Vec<(String, String)> {
    let entries = |data: Value, read: fn(&Value) -> String| {
        data.as_object().expect("data").iter().map(|(name, content)| (name.clone(), read(content))).collect()
    };
    if let Some(source) = volume.get("configMap") {
        entries(data("configmaps", &source["name"]), |content| text(content).to_owned())
    } else if let Some(source) = volume.get("secret") {
        entries(data("secrets", &source["secretName"]), decode)
    } else if let Some(source) = volume.get("downwardAPI") {
        items(&source["items"]).map(|item| (text(&item["path"]).to_owned(), field(pod, &item["fieldRef"]))).collect()
    } else {
        assert!(volume.get("emptyDir").is_some(), "an unknown kind of volume: {volume}");
        Vec::new()
    }
}

/// Resolves a reference of the downward API.
fn field(pod: &Value, reference: &Value) -> String {
    let path = text(&reference["fieldPath"]);
    match path.strip_prefix("metadata.annotations['").and_then(|rest| rest.strip_suffix("']")) {
        Some(annotation) => text(&pod["metadata"]["annotations"][annotation]).to_owned(),
        None => text(pod.pointer(&format!("/{}", path.replace('.', "/"))).expect(path)).to_owned(),
    }
}

fn data(resource: &str, name: &Value) -> Value {
    let resource = format!("{resource}/{}", text(name));
    api::get(&resource).unwrap_or_else(|| panic!("a pod needs {resource}"))["data"].take()
}

fn decode(value: &Value) -> String {
    String::from_utf8(STANDARD.decode(text(value)).unwrap()).unwrap()
}

/// A volume belongs to root, and is writable through `fsGroup`.
fn create(directory: &Path, group: u32) {
    fs::create_dir_all(directory).unwrap();
    chown(directory, Some(0), Some(group)).unwrap();
    fs::set_permissions(directory, Permissions::from_mode(0o2775)).unwrap();
}
