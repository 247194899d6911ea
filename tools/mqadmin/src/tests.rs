//! Compares the table of commands with data recorded from Java, and with the manual.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use admin::CommandLine;
use proptest::prelude::*;

use crate::command::COMMON;
use crate::parser::Arguments;
use crate::{Command, Out, commands, help};

fn in_workspace(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn golden(name: &str) -> String {
    std::fs::read_to_string(in_workspace("compat-tests/golden/mqadmin").join(name)).unwrap()
}

fn sorted_words(text: &str) -> String {
    Vec::from_iter(text.split(' ').collect::<BTreeSet<_>>()).join(" ")
}

#[test]
fn commands_have_javas_options() {
    let (mut expected, mut found, mut name) = (BTreeSet::new(), BTreeSet::new(), "");
    let table = golden("options.txt");
    for line in table.lines() {
        match line.strip_prefix("  ") {
            Some(group) if group.contains("one of") => drop(expected.insert(format!("{name} {}", sorted_words(group)))),
            // This one repeats a common option.
            Some(r#"-n "namesrvAddr" value"#) => {}
            // The command itself requires the time, unless it has an offset.
            Some(option @ r#"-s "timestamp" value required"#) if name == "resetOffsetByTime" => {
                expected.insert(format!("{name} {}", option.trim_end_matches(" required")));
            }
            // The command can also delete a topic from one broker.
            Some(r#"-c "clusterName" value required"#) if name == "deleteTopic" => {
                let options = [r#"-c "clusterName" value"#, r#"-b "brokerName" value"#, &sorted_words("one of -b -c")];
                expected.extend(options.map(|option| format!("{name} {option}")));
            }
            Some(option) => drop(expected.insert(format!("{name} {option}"))),
            None => {
                name = line.split(' ').next().unwrap();
                expected.insert(name.to_owned());
                found.extend(commands::find(name).into_iter().flat_map(describe));
            }
        }
    }
    let (missing, extra) = (Vec::from_iter(expected.difference(&found)), Vec::from_iter(found.difference(&expected)));
    assert!(missing.is_empty() && extra.is_empty(), "missing: {missing:#?}\nextra: {extra:#?}");
}

/// Returns what Java has too, in the format of `options.txt`.
fn describe(command: &Command) -> Vec<String> {
    let options = command.own_options.iter().filter(|option| !option.is_added).map(|option| {
        let kind = if option.takes_value { "value" } else { "flag" };
        let required = if option.is_required { " required" } else { "" };
        format!("-{} \"{}\" {kind}{required}", option.short.unwrap_or_default(), option.long)
    });
    let groups = command.groups().map(|group| {
        let kind = if group.is_required { "one of" } else { "at most one of" };
        sorted_words(&format!("{kind} -{}", group.keys.join(" -")))
    });
    options.chain(groups).map(|line| format!("{} {line}", command.name)).chain([command.name.to_owned()]).collect()
}

#[test]
fn names_are_unambiguous() {
    for command in commands::all() {
        assert_eq!(commands::find(&command.name.to_lowercase()).map(|found| found.about), Some(command.about));
        let keys: BTreeSet<_> = command.all_options().map(|option| option.key()).collect();
        assert_eq!(keys.len(), command.all_options().count(), "{}", command.name);
        assert!(command.groups().flat_map(|group| group.keys).all(|key| keys.contains(key)), "{}", command.name);
        for option in command.all_options() {
            // Help and completion show this spelling.
            let words = [format!("--{}", option.long_word()), "value".to_owned()];
            let arguments =
                Arguments::parse(command, &words).unwrap_or_else(|error| panic!("{}: {error}", command.name));
            assert!(arguments.value(option.key()).is_some(), "{} {words:?}", command.name);
        }
    }
}

/// A line of `parsing.txt` has words separated by tabs, and after ` => ` the result of commons-cli.
#[test]
fn options_are_parsed_as_by_java() {
    let mut different = Vec::new();
    for line in golden("parsing.txt").lines() {
        let (words, expected) = line.split_once(" => ").unwrap();
        let words: Vec<_> = words.split('\t').map(str::to_owned).collect();
        let command = commands::find(&words[0]).unwrap();
        let arguments = Arguments::parse(command, &words[1..]);
        let found = match arguments.and_then(|arguments| arguments.check_required(command).map(|()| arguments)) {
            Ok(arguments) => {
                let keys: BTreeSet<_> = command.all_options().map(|option| option.key()).collect();
                let values = keys.into_iter().filter_map(|key| Some(format!("{key}=<{}>", arguments.value(key)?)));
                format!("{} {:?}", values.collect::<Vec<_>>().join(" "), arguments.operands.len())
            }
            Err(_) => "error".to_owned(),
        };
        if found != expected {
            different.push(format!("{line}, but ours: {found}"));
        }
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
}

#[test]
fn added_options_are_matched_exactly() {
    let parse = |words: &[&str]| {
        let words: Vec<_> = words.iter().map(|word| (*word).to_owned()).collect();
        Arguments::parse(commands::find("updateKvConfig").unwrap(), &words).map_err(|failure| failure.to_string())
    };
    let arguments = parse(&["--request-timeout=1s", "-v", "--json", "--json"]).unwrap();
    let values = ["request-timeout", "v", "json"].map(|key| arguments.value(key));
    assert_eq!(values, [Some("1s"), Some("--json"), Some("")]);
    assert_eq!(parse(&["--jso"]).unwrap_err(), "unknown option --jso (did you mean --json?)");
    assert_eq!(parse(&["--password=secret"]).unwrap_err(), "unknown option --password");
}

proptest! {
    #[test]
    fn a_shown_command_line_keeps_its_values(value in "[-\"=kvé1 ]{0,5}") {
        let line = CommandLine::new("updateKvConfig").option("-v", &value).option("--key", &value);
        let arguments = Arguments::parse(commands::find("updateKvConfig").unwrap(), &line.arguments()[1..]).unwrap();
        prop_assert_eq!([arguments.value("v"), arguments.value("k")], [Some(value.as_str()); 2]);
    }
}

#[test]
fn the_reference_is_current() {
    let path = in_workspace("docs/mqadmin-reference.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, reference()).unwrap();
    }
    let is_current = std::fs::read_to_string(path).unwrap() == reference();
    assert!(is_current, "docs/mqadmin-reference.md is outdated. Run `UPDATE_DOCS=1 cargo test -p mqadmin reference`.");
}

fn reference() -> String {
    let mut out = Out::default();
    outln!(out, "# mqadmin reference\n\n<!-- Generated from tools/mqadmin/src/commands/. -->\n");
    outln!(
        out,
        "[The manual](mqadmin.md) explains connections, JSON and exit codes. Every command has these options:\n"
    );
    outln!(out, "```text");
    help::options(&mut out, COMMON.iter());
    outln!(out, "```");
    for (title, commands) in commands::AREAS {
        outln!(out, "\n## {title}");
        for command in *commands {
            outln!(out, "\n### {}\n\n{}.\n\n```text\nmqadmin {}", command.name, command.about, help::usage(command));
            for paragraph in help::paragraphs(command) {
                outln!(out, "\n{paragraph}");
            }
            if !command.own_options.is_empty() {
                outln!(out);
                help::options(&mut out, command.own_options.iter());
            }
            outln!(out, "```");
        }
    }
    out.into_text()
}
