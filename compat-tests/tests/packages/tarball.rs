//! The tarball, used as Apache's quick start uses theirs, and the checksums.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use compat_tests::harness::process::Process;
use compat_tests::harness::{Scratch, until};

use crate::host::{ADDRESS, artifact, artifacts, isolated, output};
use crate::traffic::Traffic;

const STOP_TIMEOUT: Duration = Duration::from_secs(300);

/// An unpacked tarball, and the home directory of its user.
struct Installation {
    tree: PathBuf,
    home: PathBuf,
}

impl Installation {
    fn unpack(directory: &Path, home: &Path) -> Self {
        fs::create_dir_all(directory).unwrap();
        fs::create_dir_all(home).unwrap();
        output(Command::new("tar").arg("-xf").arg(artifact("-linux-")).current_dir(directory));
        Self { tree: directory.join(concat!("ferromq-", env!("CARGO_PKG_VERSION"))), home: home.to_owned() }
    }

    /// Returns `sh LINE` in the tree, with nothing of the test's environment.
    fn sh(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(line.split(' ')).current_dir(&self.tree).env_clear().env("PATH", "/usr/bin:/bin");
        command.env("HOME", &self.home).env("JAVA_OPT_EXT", format!("-Duser.home={}", self.home.display()));
        command
    }

    fn start(&self) -> [Process; 2] {
        ["bin/mqnamesrv", "bin/mqbroker -n localhost:9876 -c conf/broker.conf --enable-proxy"].map(|line| {
            let log = self.home.join(format!("{}.out", &line[4..12]));
            fs::write(&log, "").unwrap();
            let mut server = Process::start(line, self.sh(line), &log);
            until(line, || {
                assert_eq!(server.ended(), None);
                server.log().contains("success")
            });
            server
        })
    }

    fn stop(&self, [namesrv, broker]: [Process; 2]) {
        for (name, mut server) in [("broker", broker), ("namesrv", namesrv)] {
            output(&mut self.sh(&format!("bin/mqshutdown {name}")));
            assert!(server.wait(STOP_TIMEOUT).success());
        }
    }
}

#[test]
#[ignore = "cargo xtask packages"]
fn needs_only_the_libraries_of_centos_7() {
    let scratch = Scratch::new();
    let program = Installation::unpack(&scratch.join("opt"), &scratch.join("home")).tree.join("ferromq/ferromq");
    let versions = output(Command::new("readelf").arg("--version-info").arg(program));
    for (library, newest) in [("GLIBC_", [2, 17]), ("GCC_", [4, 8])] {
        let needed = versions.split_whitespace().filter_map(|word| word.strip_prefix(library));
        let needed = needed
            .map(|version| version.split('.').map(|part| part.parse().unwrap()).collect::<Vec<u32>>())
            .max()
            .unwrap();
        assert!(needed[..2] <= newest[..], "the program needs {library}{needed:?}");
    }
}

#[test]
#[ignore = "cargo xtask packages"]
fn carries_messages_across_a_restart_and_a_new_installation() {
    isolated(|| {
        let scratch = Scratch::new();
        let first = Installation::unpack(&scratch.join("opt"), &scratch.join("home"));
        let servers = first.start();
        let mut traffic = Traffic::new("localhost:9876", "localhost:8081", "DefaultCluster");
        let clusters = output(&mut first.sh("bin/mqadmin clusterList -n localhost:9876"));
        assert!(clusters.contains("broker-a") && clusters.contains(&format!("{ADDRESS}:10911")), "{clusters}");
        traffic.send();
        first.stop(servers);

        let servers = first.start();
        traffic.receive();
        traffic.send();
        first.stop(servers);
        fs::remove_dir_all(&first.tree).unwrap();

        let second = Installation::unpack(&scratch.join("with a space"), &first.home);
        let servers = second.start();
        traffic.send();
        traffic.receive();
        second.stop(servers);
        output(Command::new(second.tree.join("ferromq/store-ctl")).arg("check").arg(second.home.join("store")));
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn every_artifact_has_its_checksum() {
    let checked =
        output(Command::new("sha256sum").args(["--check", "--strict", "SHA256SUMS"]).current_dir(artifacts()));
    assert_eq!(checked.lines().count() + 1, fs::read_dir(artifacts()).unwrap().count(), "{checked}");
}

#[test]
#[ignore = "cargo xtask packages"]
fn every_configuration_file_is_valid() {
    isolated(|| {
        let scratch = Scratch::new();
        let installation = Installation::unpack(scratch.path(), &scratch.join("home"));
        for file in output(Command::new("find").args(["conf", "-type", "f"]).current_dir(&installation.tree)).lines() {
            let start = match file {
                "conf/namesrv.conf" => "bin/mqnamesrv -c",
                "conf/controller/controller-standalone.conf" => "bin/mqcontroller -c",
                "conf/rmq-proxy.json" => "bin/mqproxy -pc",
                "conf/console.conf" => "ferromq/mqconsole -c",
                "conf/tools.yml" | "conf/controller/haproxy.cfg" => continue,
                _ => "bin/mqbroker -c",
            };
            let mut check = installation.sh("-c");
            let printed =
                output(check.arg(format!("{start} {file} --check 2>&1")).env("NAMESRV_ADDR", "localhost:9876"));
            assert!(!printed.contains(&format!("{file}:")), "{printed}");
        }
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn has_every_program_and_nothing_of_the_build_machine() {
    let listing = output(Command::new("tar").args(["-tv", "--full-time", "-f"]).arg(artifact("-linux-")));
    let rows: Vec<Vec<&str>> = listing.lines().map(|line| line.split_whitespace().collect()).collect();
    assert!(rows.iter().all(|row| row[1] == "0/0" && row[3..5] == rows[0][3..5]), "owners and times:\n{listing}");
    assert!(rows.is_sorted_by_key(|row| Path::new(row[5])), "{listing}");

    let scratch = Scratch::new();
    let tree = Installation::unpack(scratch.path(), scratch.path()).tree;
    let help = output(Command::new(tree.join("ferromq/ferromq")).arg("--help"));
    let subcommands = help.split_once("SUBCOMMANDS:").expect("the subcommands").1.lines();
    let mut programs: Vec<&str> =
        subcommands.filter_map(|line| Some(line.strip_suffix(')')?.rsplit_once('(')?.1)).collect();
    programs.push("ferromq");
    programs.sort_unstable();
    assert_eq!(output(Command::new("ls").arg(tree.join("ferromq"))).lines().collect::<Vec<_>>(), programs);

    let notices = fs::read_to_string(tree.join("licenses/crates.txt")).unwrap();
    // A linked crate, one with vendored code, a procedural macro, and a dependency of tests.
    let listed = ["tokio", "ring", "serde_derive", "proptest"].map(|name| notices.contains(&format!("\n{name} ")));
    assert_eq!(listed, [true, true, false, false]);
}
