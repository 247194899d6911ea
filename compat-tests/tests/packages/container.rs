//! Runs the built image under bubblewrap, as a container engine would.
//!
//! A container has its own copy of the root file system, its own PID namespace with the entry point as PID 1, and a real
//! uid, so file permissions apply. It shares the network of the test, and starts with a copy of its `/etc/hosts`. Use it
//! in [`isolated`](crate::host::isolated).

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use compat_tests::harness::mqadmin::Finished;
use compat_tests::harness::process::Process;
use compat_tests::harness::{Scratch, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::host::{artifact, output};

/// The uid and gid of the image's user.
pub const ROCKETMQ: u32 = 3000;
const EXIT_TIMEOUT: Duration = Duration::from_secs(300);

/// An unpacked image.
pub struct Image {
    /// The OCI image configuration: `User`, `Env`, `Entrypoint` and so on.
    pub config: Value,
    scratch: Scratch,
}

impl Image {
    /// Unpacks the image that `cargo xtask dist` has built.
    pub fn unpack() -> Self {
        Self::from_archive(&artifact("-image-"))
    }

    /// Unpacks an OCI archive with one image.
    pub fn from_archive(archive: &Path) -> Self {
        let scratch = Scratch::new();
        output(Command::new("tar").arg("-xf").arg(archive).current_dir(scratch.path()));
        let json = |path: PathBuf| serde_json::from_slice::<Value>(&fs::read(path).unwrap()).unwrap();
        let blob = |descriptor: &Value| scratch.join("blobs").join(text(&descriptor["digest"]).replace(':', "/"));
        let manifest = json(blob(&json(scratch.join("index.json"))["manifests"][0]));
        let root = scratch.join("root");
        fs::create_dir(&root).unwrap();
        for layer in manifest["layers"].as_array().unwrap() {
            output(Command::new("tar").args(["--numeric-owner", "-xpf"]).arg(blob(layer)).current_dir(&root));
        }
        Self { config: json(blob(&manifest["config"]))["config"].take(), scratch }
    }

    /// Returns the directory with the image's files.
    pub fn root(&self) -> PathBuf {
        self.scratch.join("root")
    }

    /// Like `docker create IMAGE COMMAND`. An empty command is the image's own.
    pub fn container(&self, command: &[impl AsRef<str>]) -> Spec {
        let list = |key: &str| self.config[key].as_array().into_iter().flatten().map(text).collect::<Vec<_>>();
        let user = text(&self.config["User"]);
        let (uid, gid) = user.split_once(':').expect("a numeric user and group");
        let variable = |entry: &String| entry.split_once('=').map(|(name, value)| (name.into(), value.into()));
        Spec {
            image: self.root(),
            entrypoint: list("Entrypoint"),
            command: if command.is_empty() { list("Cmd") } else { owned(command) },
            environment: list("Env").iter().filter_map(variable).collect(),
            workdir: text(&self.config["WorkingDir"]),
            uid: uid.parse().unwrap(),
            gid: gid.parse().unwrap(),
            root_option: "--bind",
            mounts: Vec::new(),
            hostname: None,
            network: None,
        }
    }
}

/// Creates a directory for a volume, with an owner.
pub fn volume(directory: PathBuf, owner: u32) -> PathBuf {
    fs::create_dir_all(&directory).unwrap();
    chown(&directory, Some(owner), Some(owner)).unwrap();
    directory
}

#[derive(Clone)]
struct Mount {
    /// The option of bubblewrap.
    option: &'static str,
    source: PathBuf,
    target: String,
}

/// The settings of a container. Each start makes a new container from them, with the same volumes.
#[derive(Clone)]
pub struct Spec {
    image: PathBuf,
    entrypoint: Vec<String>,
    command: Vec<String>,
    environment: BTreeMap<String, String>,
    workdir: String,
    uid: u32,
    gid: u32,
    root_option: &'static str,
    mounts: Vec<Mount>,
    hostname: Option<String>,
    network: Option<PathBuf>,
}

impl Spec {
    /// Replaces the entry point, as `command` does in Kubernetes.
    pub fn entrypoint(self, entrypoint: &[impl AsRef<str>]) -> Self {
        Self { entrypoint: owned(entrypoint), ..self }
    }

    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.environment.insert(name.to_owned(), value.to_owned());
        self
    }

    pub fn user(self, uid: u32, gid: u32) -> Self {
        Self { uid, gid, ..self }
    }

    /// Makes the root file system read-only, including `/tmp`.
    pub fn read_only(self) -> Self {
        Self { root_option: "--ro-bind", ..self }
    }

    /// Mounts a file or directory. The container's user must be able to reach `source`.
    pub fn mount(mut self, source: &Path, target: &str) -> Self {
        self.mounts.push(Mount { option: "--bind", source: source.to_owned(), target: target.to_owned() });
        self
    }

    pub fn mount_read_only(mut self, source: &Path, target: &str) -> Self {
        self.mounts.push(Mount { option: "--ro-bind", source: source.to_owned(), target: target.to_owned() });
        self
    }

    pub fn hostname(self, name: &str) -> Self {
        Self { hostname: Some(name.to_owned()), ..self }
    }

    /// Joins a network namespace, given by a file such as `/run/netns/NAME` or `/proc/PID/ns/net`.
    pub fn network(self, namespace: &Path) -> Self {
        Self { network: Some(namespace.to_owned()), ..self }
    }

    /// Starts a container.
    pub fn start(&self) -> Container {
        let scratch = Scratch::new();
        let root = scratch.join("root");
        fs::set_permissions(scratch.path(), Permissions::from_mode(0o755)).unwrap();
        // With hard links, so a test must not write into a file of the image.
        output(Command::new("cp").arg("-al").arg(&self.image).arg(&root));
        fs::copy("/etc/hosts", root.join("etc/hosts")).unwrap();
        let mut command = self.nsenter();
        command.args(["bwrap", "--die-with-parent", "--unshare-pid", "--as-pid-1", "--unshare-uts"]);
        command.args(self.hostname.iter().flat_map(|name| ["--hostname", name]));
        command.arg(self.root_option).arg(&root).arg("/");
        for directory in ["/proc", "/dev"] {
            fs::create_dir_all(below(&root, directory)).unwrap();
            command.args([directory.replace('/', "--"), directory.to_owned()]);
        }
        for Mount { option, source, target } in &self.mounts {
            // An engine creates missing mount points, as root.
            let point = below(&root, target);
            fs::create_dir_all(if source.is_dir() { &point } else { point.parent().unwrap() }).unwrap();
            if !point.exists() {
                fs::write(&point, "").unwrap();
            }
            command.arg(option).arg(source).arg(target);
        }
        command.args(["--chdir", &self.workdir, "--"]).args(&self.entrypoint).args(&self.command);
        let name = [&self.entrypoint[..], &self.command[..]].concat().join(" ");
        Container { process: Process::start(&name, command, &scratch.join("output")), spec: self.clone(), scratch }
    }

    /// Starts a container, and waits until its output contains `text`.
    #[track_caller]
    pub fn start_until(&self, text: &str) -> Container {
        let mut container = self.start();
        container.await_output(text);
        container
    }

    /// Runs a container to its end, and returns its exit code and output.
    #[track_caller]
    pub fn run(&self) -> (i32, String) {
        let mut container = self.start();
        (container.wait(), container.output())
    }

    /// Returns the start of a command that has the container's user, network and environment.
    fn nsenter(&self) -> Command {
        let network = self.network.as_deref().unwrap_or(Path::new("/proc/self/ns/net"));
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", network.display())).env_clear().envs(&self.environment);
        command.args([format!("--setuid={}", self.uid), format!("--setgid={}", self.gid)]);
        command
    }
}

/// A started container. Dropping it kills it.
pub struct Container {
    process: Process,
    spec: Spec,
    scratch: Scratch,
}

impl Container {
    /// Returns both outputs so far, like `docker logs`.
    pub fn output(&self) -> String {
        self.process.log()
    }

    #[track_caller]
    pub fn await_output(&mut self, text: &str) {
        until(text, || {
            let ended = self.process.ended();
            let found = self.output().contains(text);
            assert!(found || ended.is_none(), "the container ended without `{text}`: {ended:?}");
            found
        });
    }

    /// Like `docker exec`.
    pub fn exec(&self, command: &[impl AsRef<str>]) -> Finished {
        self.command(command).output().expect("nsenter").into()
    }

    /// Returns a command that runs in the container.
    pub fn command(&self, command: &[impl AsRef<str>]) -> Command {
        let mut exec = self.spec.nsenter();
        exec.arg(format!("--target={}", self.init().as_raw_nonzero()));
        exec.args(["--mount", "--pid", "--uts", "--root", "--wd", "--"]).args(owned(command));
        exec.stdin(Stdio::null());
        exec
    }

    /// Executes a shell command that must succeed, and returns its standard output.
    #[track_caller]
    pub fn sh(&self, line: &str) -> String {
        let finished = self.exec(&["/bin/sh", "-c", line]);
        assert_eq!(finished.code, Some(0), "{line}: {finished:?}");
        finished.stdout
    }

    /// Makes a host name resolve in this container.
    pub fn add_host(&self, address: &str, name: &str) {
        let file = self.scratch.join("root/etc/hosts");
        fs::write(&file, format!("{}{address} {name}\n", fs::read_to_string(&file).unwrap())).unwrap();
    }

    /// Sends a signal to PID 1.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.init(), signal).unwrap();
    }

    /// Like `docker stop` with a long timeout. Returns the exit code.
    #[track_caller]
    pub fn stop(&mut self) -> i32 {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Like `docker kill`.
    #[track_caller]
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        assert_eq!(self.wait(), 137);
    }

    /// Returns the exit code if the container has ended.
    pub fn exit_code(&mut self) -> Option<i32> {
        self.process.ended().map(|status| status.code().expect("the exit code of bubblewrap"))
    }

    /// Waits for the end, and returns the exit code.
    #[track_caller]
    pub fn wait(&mut self) -> i32 {
        self.process.wait(EXIT_TIMEOUT).code().expect("the exit code of bubblewrap")
    }

    /// Returns PID 1 as the test sees it, once bubblewrap has executed the entry point.
    fn init(&self) -> Pid {
        let read = |path: String| fs::read_to_string(path).unwrap_or_default();
        let (bwrap, mut init) = (self.process.pid(), None);
        until("the container's first process", || {
            let state = read(format!("/proc/{bwrap}/stat"));
            assert!(!state.is_empty() && !state.contains(") Z "), "the container has ended");
            init = read(format!("/proc/{bwrap}/task/{bwrap}/children")).trim().parse().ok();
            init.is_some_and(|init: i32| read(format!("/proc/{init}/comm")) != "bwrap\n")
        });
        init.and_then(Pid::from_raw).unwrap()
    }
}

fn below(root: &Path, path: &str) -> PathBuf {
    root.join(path.trim_start_matches('/'))
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

fn owned(words: &[impl AsRef<str>]) -> Vec<String> {
    words.iter().map(|word| word.as_ref().to_owned()).collect()
}
