//! Downloads jars with Maven, once. Each function panics if Maven is missing or fails.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use rustix::fs::{FlockOperation, flock};

use crate::java::ClassPath;
use crate::target;

/// Downloads a version of the Java name server and broker. From 5.0 on, these include the controller.
pub fn rocketmq_servers(version: &str) -> ClassPath {
    artifacts("java-reference", "org.apache.rocketmq", &["rocketmq-namesrv", "rocketmq-broker"], version)
}

/// Downloads a version of the Java proxy.
pub fn rocketmq_proxy(version: &str) -> ClassPath {
    artifacts("java-proxy", "org.apache.rocketmq", &["rocketmq-proxy"], version)
}

/// Downloads artifacts with their dependencies into `NAME-VERSION` in the target directory.
pub fn artifacts(name: &str, group: &str, ids: &[&str], version: &str) -> ClassPath {
    let coordinates =
        |id| format!("<groupId>{group}</groupId><artifactId>{id}</artifactId><version>{version}</version>");
    let dependencies: Vec<_> = ids.iter().map(|id| format!("<dependency>{}</dependency>", coordinates(id))).collect();
    let project = format!("{}<dependencies>{}</dependencies>", coordinates(&name), dependencies.concat());
    download(&format!("{name}-{version}"), &format!("<project><modelVersion>4.0.0</modelVersion>{project}</project>"))
}

/// Downloads the dependencies of a pom into a directory of the target directory.
pub fn download(name: &str, pom: &str) -> ClassPath {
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

/// Returns Maven's command. A run of a few seconds needs half the CPU time without the optimizing compiler.
pub fn maven() -> Command {
    let mut command = Command::new("mvn");
    command.env("MAVEN_OPTS", format!("-XX:TieredStopAtLevel=1 {}", std::env::var("MAVEN_OPTS").unwrap_or_default()));
    command
}

/// Runs Maven or a tool of the JDK, which must succeed.
pub fn run(mut command: Command) {
    crate::before_build(&command);
    match command.status() {
        Ok(status) => assert!(status.success(), "{command:?}: {status}"),
        Err(error) => panic!("{command:?}: {error}. The compatibility tests need a JDK (11 or newer) and Maven."),
    }
}

/// Takes a lock that is held until the file is dropped, so that only one test process builds at a time.
pub fn lock(name: &str) -> File {
    let file = File::create(target().join(format!("{name}.lock"))).expect("a lock file");
    flock(&file, FlockOperation::LockExclusive).expect("a lock");
    file
}

/// Returns the modification time of a file.
pub fn modified(path: &Path) -> SystemTime {
    fs::metadata(path).and_then(|file| file.modified()).expect("a source file")
}
