//! Starts Java programs.
//!
//! The first run of a program writes an archive of its classes into the target directory. With the archive
//! later runs need half the CPU time to start. A JVM that cannot create or use the archive runs without it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FlockOperation, flock};

use crate::maven::modified;
use crate::target;

/// Before 5.0 the Java servers use these packages of the JDK by reflection.
const JAVA_4_PACKAGES: [&str; 4] = ["java.lang", "java.nio", "jdk.internal.ref", "sun.nio.ch"];

/// A class path with the time of its last build.
#[derive(Clone, Debug)]
pub struct ClassPath {
    /// The value of `-cp`.
    pub path: String,
    /// A file that is newer than the archives if the jars have changed.
    pub built: PathBuf,
}

/// A Java program to start.
pub struct Java {
    pub(crate) command: Command,
    pub(crate) archive: Option<NewArchive>,
}

impl Java {
    /// Runs the class `main` in a JVM tuned for a few seconds. [`Java::arguments`] sets the arguments of the
    /// program.
    pub fn short(classes: &ClassPath, main: &str, jvm: &[String]) -> Java {
        let mut command = Command::new("java");
        command.args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]).args(jvm);
        let archive = archive(classes, main, &mut command);
        command.args(["-cp", &classes.path, main]);
        Java { command, archive }
    }

    /// Runs the class `main` in a JVM with only these options, as an operator would start it.
    pub fn long(classes: &ClassPath, main: &str, jvm: &[String]) -> Java {
        let mut command = Command::new("java");
        command.args(jvm).args(["-cp", &classes.path, main]);
        Java { command, archive: None }
    }

    /// Returns the JVM options for a program of this RocketMQ version that keeps its files in `directory`.
    pub fn options_for(version: &str, directory: &Path) -> Vec<String> {
        let mut options = vec![
            "--add-exports=java.base/sun.nio.ch=ALL-UNNAMED".to_owned(),
            format!("-Duser.home={}", directory.display()),
            // A killed JVM leaves its native libraries and certificates behind.
            format!("-Djava.io.tmpdir={}", directory.display()),
        ];
        if version.starts_with("4.") {
            options.extend(JAVA_4_PACKAGES.map(|package| format!("--add-opens=java.base/{package}=ALL-UNNAMED")));
        }
        options
    }

    /// Adds arguments of the program.
    pub fn arguments<A: AsRef<std::ffi::OsStr>>(mut self, arguments: impl IntoIterator<Item = A>) -> Java {
        self.command.args(arguments);
        self
    }

    /// Returns the command that starts the JVM.
    pub fn into_command(self) -> Command {
        self.command
    }

    /// Sets the working directory.
    pub fn directory(mut self, directory: &Path) -> Java {
        self.command.current_dir(directory);
        self
    }

    /// Sets an environment variable.
    pub fn env(mut self, name: &str, value: impl AsRef<std::ffi::OsStr>) -> Java {
        self.command.env(name, value);
        self
    }
}

/// An archive that a running program writes when it ends.
pub(crate) struct NewArchive {
    written: PathBuf,
    path: PathBuf,
    /// Held while the program runs, so that only one program at a time creates the archive.
    _lock: File,
}

impl NewArchive {
    /// Renames the finished archive after the program has ended.
    pub(crate) fn publish(self) {
        // A killed program has written no archive.
        let _ = fs::rename(&self.written, &self.path);
    }
}

/// Makes the JVM use the program's archive, or create it if it is missing.
fn archive(classes: &ClassPath, main: &str, command: &mut Command) -> Option<NewArchive> {
    let version = classes.built.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
    let path = target().join(format!("{version}-{main}.jsa"));
    if path.exists() && modified(&path) > modified(&classes.built) {
        command.arg("-Xlog:disable").arg(format!("-XX:SharedArchiveFile={}", path.display()));
        return None;
    }
    let lock = File::create(path.with_extension("lock")).ok()?;
    flock(&lock, FlockOperation::NonBlockingLockExclusive).ok()?;
    let written = path.with_extension("new");
    // JDKs before 13 do not know the option.
    command.args(["-XX:+IgnoreUnrecognizedVMOptions", "-Xlog:disable"]);
    command.arg(format!("-XX:ArchiveClassesAtExit={}", written.display()));
    Some(NewArchive { written, path, _lock: lock })
}
