//! Runs the programs of `examples/` with the commands of its README, against `ferromq` with default settings.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use compat_tests::harness::process::Process;
use compat_tests::harness::{Scratch, binaries, maven, ports, sdk};

const TIMEOUT: Duration = Duration::from_secs(300);

#[test]
#[ignore = "slow"]
fn each_example_sends_and_receives() {
    let scratch = Scratch::new();
    let examples = scratch.join("examples");
    copy(&binaries::workspace().join("examples"), &examples);
    let (namesrv, broker) = (ports::broker_port(), ports::broker_port());
    let mut command = Command::new(binaries::binary("ferromq"));
    command.args(["--namesrv-port", &namesrv.to_string(), "--listen-port", &broker.to_string()]);
    let flags = commands("Examples")[0].strip_prefix("cargo run -- ").expect("the server's command");
    command.args(flags.split(' ')).current_dir(scratch.path());
    let mut server = Process::start("ferromq", command, &scratch.join("ferromq.log"));
    server.wait_for_output("Ctrl-C stops it");
    let run = |name: &str, script: &str, variables: &[(&str, &Path)]| {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(scratch.path()).envs(variables.iter().copied());
        command.env("ROCKETMQ_ENDPOINT", format!("127.0.0.1:{broker}"));
        command.env("NAMESRV_ADDR", format!("127.0.0.1:{namesrv}"));
        // These let Go reuse the packages that it has compiled for the scenarios.
        command.env("GOFLAGS", "-trimpath -buildvcs=false").env("CGO_ENABLED", "0");
        let options = "-XX:+UseSerialGC -XX:TieredStopAtLevel=1";
        command.env("JDK_JAVA_OPTIONS", format!("{options} -Duser.home={}", scratch.path().display()));
        let mut process = Process::start(name, command, &scratch.join(&format!("{name}.log")));
        assert!(process.wait(TIMEOUT).success(), "{name}");
        process.log()
    };

    // The commands that install an SDK are replaced by a link to the same version, which the scenarios use.
    let (venv, node) = (sdk::venv(), sdk::node_project());
    let jars = maven::grpc_client().built.with_file_name("");
    let (site, home) = (venv.join("site"), ("HOME", scratch.path()));
    let languages = [
        ("Java", Some((jars, "java/lib")), vec![]),
        ("Python", Some((venv, "python/.venv")), vec![home, ("PYTHONPATH", &site)]),
        ("Node.js", Some((node.join("node_modules"), "node/node_modules")), vec![home]),
        ("Go", None, vec![]),
    ];
    for (language, installed, variables) in languages {
        let mut commands = commands(language);
        if let Some((installed, link)) = installed {
            symlink(installed, examples.join(link)).expect("a link");
            commands.remove(1);
        }
        let output = run(language, &commands.join("\n"), &variables);
        let lines: Vec<&str> = output.lines().collect();
        assert!(lines.contains(&&*format!("received: Hello from {language}")), "{output}");
    }
    assert!(server.terminate(TIMEOUT).success());
}

#[test]
fn the_node_example_uses_the_tested_sdk_version() {
    let version = |file: &str| {
        let text = std::fs::read_to_string(binaries::workspace().join(file)).expect("a package.json");
        serde_json::from_str::<serde_json::Value>(&text).expect("JSON")["dependencies"].clone()
    };
    assert_eq!(version("examples/node/package.json"), version("testing/node-clients/package.json"));
}

/// Returns the lines of the first `sh` block below a heading of the README.
fn commands(heading: &str) -> Vec<&'static str> {
    let lines = include_str!("../../../examples/README.md").lines();
    let section = lines.skip_while(|line| line.trim_start_matches('#').strip_prefix(' ') != Some(heading));
    let block: Vec<_> = section.skip_while(|line| *line != "```sh").skip(1).take_while(|line| *line != "```").collect();
    assert!(!block.is_empty(), "no commands below {heading}");
    block
}

/// Copies the examples without the SDKs that a user may have installed there.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("a directory");
    for entry in std::fs::read_dir(from).expect("the examples").map(|entry| entry.expect("a file")) {
        let (name, path) = (entry.file_name(), entry.path());
        if path.is_file() {
            std::fs::copy(path, to.join(name)).expect("a copy");
        } else if ["lib", ".venv", "node_modules", "target"].iter().all(|installed| name != *installed) {
            copy(&path, &to.join(name));
        }
    }
}
