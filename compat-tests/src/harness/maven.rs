//! Files that Maven builds or downloads: the scenario programs with their clients, the Java servers, and the proxy.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use rustix::fs::{FlockOperation, flock};

use super::binaries::{target, workspace};
use super::java::ClassPath;

/// Builds `java-clients` for one version of the client if a source is newer than its jar.
///
/// # Panics
/// Maven is missing or fails.
pub fn scenarios(version: &str) -> ClassPath {
    let project = workspace().join("java-clients");
    let output = project.join("target").join(version);
    let jar = output.join("scenarios.jar");
    let _lock = lock("java-clients");
    let built = fs::metadata(&jar).and_then(|jar| jar.modified()).unwrap_or(SystemTime::UNIX_EPOCH);
    if newest(&project.join("src")).max(modified(&project.join("pom.xml"))) > built {
        let mut command = maven();
        command.args(["-q", "-B", "-f"]).arg(project.join("pom.xml")).arg("package");
        if version != "5.5.0" {
            command.arg(format!("-Pclient-{version}"));
        }
        run(command);
    }
    ClassPath { path: format!("{}:{}/lib/*", jar.display(), output.display()), built: jar }
}

/// Downloads the jars of the Java servers (5.5.0) once.
///
/// # Panics
/// Maven is missing or fails.
pub fn reference() -> ClassPath {
    download("java-reference-5.5.0", include_str!("reference-pom.xml"))
}

/// Downloads the jars of the Java proxy (5.5.0) once.
///
/// # Panics
/// Maven is missing or fails.
pub fn proxy() -> ClassPath {
    download("java-proxy-5.5.0", include_str!("proxy-pom.xml"))
}

/// Downloads the jars of the Kafka broker once.
///
/// # Panics
/// Maven is missing or fails.
pub fn kafka() -> ClassPath {
    download("kafka", include_str!("kafka-pom.xml"))
}

/// Downloads the newest Java gRPC SDK once.
///
/// # Panics
/// Maven is missing or fails.
pub fn grpc_client() -> ClassPath {
    download("java-grpc-client", include_str!("../../../examples/java/pom.xml"))
}

/// Downloads the Java gRPC SDK 5.0.3 once.
pub(super) fn old_grpc_client() -> ClassPath {
    download("java-grpc-client-5.0.3", include_str!("old-grpc-client-pom.xml"))
}

/// Downloads the Java remoting client 4.2.0 once.
///
/// # Panics
/// Maven is missing or fails.
pub fn oldest_client() -> ClassPath {
    download("java-client-4.2.0", include_str!("oldest-client-pom.xml"))
}

/// Compiles a program of `java-clients/grpc` against `api` if it has changed, and returns it with `libraries`.
///
/// # Panics
/// `javac` is missing or fails.
pub fn grpc_program(name: &str, api: &ClassPath, libraries: &ClassPath) -> ClassPath {
    let source = workspace().join(format!("java-clients/grpc/{name}.java"));
    let directory = target().join("java-grpc-programs");
    let built = directory.join(format!("{name}.class"));
    let _lock = lock("java-grpc-programs");
    if !built.exists() || modified(&source).max(modified(&api.built)) > modified(&built) {
        let mut command = Command::new("javac");
        command.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", &api.path, "-d"]).arg(&directory).arg(source);
        run(command);
    }
    ClassPath { path: format!("{}:{}", directory.display(), libraries.path), built }
}

/// Downloads the dependencies of a pom into a directory of the target directory.
fn download(name: &str, pom: &str) -> ClassPath {
    let directory = target().join(name);
    let complete = directory.join(".complete");
    let _lock = lock("java-reference");
    let file = directory.join("pom.xml");
    if !complete.exists() || fs::read_to_string(&file).ok().as_deref() != Some(pom) {
        // The jars of other versions must go.
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(&directory).expect("a directory for the jars");
        fs::write(&file, pom).expect("a pom");
        let mut command = maven();
        command.args(["-q", "-B", "-f"]).arg(&file).arg("dependency:copy-dependencies");
        command.arg(format!("-DoutputDirectory={}", directory.display()));
        run(command);
        fs::write(&complete, "").expect("a mark");
    }
    ClassPath { path: format!("{}/*", directory.display()), built: complete }
}

/// A run of a few seconds needs half the CPU time without the optimizing compiler.
fn maven() -> Command {
    let mut command = Command::new("mvn");
    command.env("MAVEN_OPTS", format!("-XX:TieredStopAtLevel=1 {}", std::env::var("MAVEN_OPTS").unwrap_or_default()));
    command
}

fn run(mut command: Command) {
    match command.status() {
        Ok(status) => assert!(status.success(), "{command:?}: {status}"),
        Err(error) => panic!("{command:?}: {error}. The compatibility tests need a JDK (11 or newer) and Maven."),
    }
}

/// Takes a lock that is held until the file is dropped, so that only one test process builds at a time.
pub(super) fn lock(name: &str) -> File {
    let file = File::create(target().join(format!("{name}.lock"))).expect("a lock file");
    flock(&file, FlockOperation::LockExclusive).expect("a lock");
    file
}

pub(super) fn modified(path: &Path) -> SystemTime {
    fs::metadata(path).and_then(|file| file.modified()).expect("a source file")
}

pub(super) fn newest(directory: &Path) -> SystemTime {
    let entries = fs::read_dir(directory).expect("the sources of the scenarios");
    let paths: Vec<PathBuf> = entries.map(|entry| entry.expect("a source").path()).collect();
    let times = paths.iter().map(|path| if path.is_dir() { newest(path) } else { modified(path) });
    times.max().unwrap_or(SystemTime::UNIX_EPOCH)
}
