//! The programs, subcommands and flags of each release in `golden/released/` remain.

use std::collections::BTreeMap;
use std::process::Command;

use compat_tests::harness::binaries::{binary, workspace};
use serde::Deserialize;

#[derive(Deserialize)]
struct Surface {
    /// The flags of each program and subcommand.
    commands: BTreeMap<String, BTreeMap<String, Flag>>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Flag {
    Switch,
    Value,
}

/// Returns the flags that `--help` lists, from lines such as `-c, --configFile <FILE>    Description`.
fn flags(command: &str) -> BTreeMap<String, Flag> {
    let mut words = command.split(' ');
    let output = Command::new(binary(words.next().unwrap())).args(words).arg("--help").output().unwrap();
    let help = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{command} --help: {}", String::from_utf8_lossy(&output.stderr));
    // An unknown subcommand may be taken for an argument, which gives the help of the program.
    let usage = help.split_once("USAGE:").or_else(|| help.split_once("usage:")).map(|(_, usage)| usage.trim_start());
    assert!(usage.is_some_and(|usage| usage.starts_with(command)), "this is not the help of {command}:\n{help}");
    let mut flags = BTreeMap::new();
    for line in help.lines().map(str::trim_start).filter(|line| line.starts_with('-')) {
        let syntax = line.split("  ").next().unwrap();
        let kind = if syntax.contains('<') { Flag::Value } else { Flag::Switch };
        let names = syntax.split([',', ' ']).filter(|word| word.starts_with('-'));
        flags.extend(names.map(|name| (name.to_owned(), kind)));
    }
    flags
}

#[test]
fn released_commands_and_flags_remain() {
    let entries = std::fs::read_dir(workspace().join("compat-tests/golden/released")).unwrap();
    let releases: Vec<_> = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty());
    for release in releases {
        let surface: Surface = serde_json::from_slice(&std::fs::read(release.join("surface.json")).unwrap()).unwrap();
        for (command, released) in surface.commands {
            let current = flags(&command);
            for (flag, kind) in released {
                assert_eq!(current.get(&flag), Some(&kind), "{}: {command} {flag}", release.display());
            }
        }
    }
}
