//! The programs that `ferromq` contains, and the choice of one by subcommand or by the name of the executable.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

/// A program inside `ferromq`.
pub(crate) struct Subprogram {
    subcommand: &'static str,
    /// The name of the standalone program. A link or a copy of `ferromq` with this name acts as that program.
    executable: Option<&'static str>,
    about: &'static str,
    /// The entry point. The first argument is the name that usage messages show.
    pub(crate) main: fn(Vec<OsString>) -> ExitCode,
}

const SUBPROGRAMS: &[Subprogram] = &[
    Subprogram { subcommand: "broker", executable: Some("mqbroker"), about: "Runs a broker", main: broker::cli::main },
    Subprogram {
        subcommand: "namesrv",
        executable: Some("mqnamesrv"),
        about: "Runs a name server",
        main: namesrv::cli::main,
    },
    Subprogram {
        subcommand: "controller",
        executable: Some("mqcontroller"),
        about: "Runs or administers a controller",
        main: controller::cli::main,
    },
    Subprogram { subcommand: "proxy", executable: Some("mqproxy"), about: "Runs a proxy", main: proxy::cli::main },
    Subprogram {
        subcommand: "admin",
        executable: Some("mqadmin"),
        about: "Administers a running cluster",
        main: mqadmin::cli::main,
    },
    Subprogram {
        subcommand: "console",
        executable: Some("mqconsole"),
        about: "Runs the web console for a running cluster",
        main: web_console::cli::main,
    },
    Subprogram {
        subcommand: "store",
        executable: Some("store-ctl"),
        about: "Inspects, checks and converts store directories",
        main: store::ctl::cli::main,
    },
    Subprogram {
        subcommand: "tier",
        executable: None,
        about: "Inspects and repairs the tiered storage of a broker",
        main: tier::cli::main,
    },
    Subprogram {
        subcommand: "init",
        executable: None,
        about: "Writes the files of a secure cluster, for each of its machines",
        main: crate::init::main,
    },
    Subprogram {
        subcommand: "cluster",
        executable: None,
        about: "Runs three replicas with automatic failover on this machine, to try it",
        main: crate::cluster::main,
    },
    Subprogram {
        subcommand: "shadow",
        executable: None,
        about: "Copies running masters for a trial, or to replace them",
        main: crate::shadow::main,
    },
];

/// Returns the program that a command line selects, with its arguments. `None` selects the all-in-one server.
pub(crate) fn select(arguments: &[OsString]) -> Option<(&'static Subprogram, Vec<OsString>)> {
    let (path, rest) = arguments.split_first()?;
    let name = Path::new(path).file_name().unwrap_or(OsStr::new("ferromq"));
    if let Some(program) =
        SUBPROGRAMS.iter().find(|program| program.executable.is_some_and(|executable| name == executable))
    {
        return Some((program, arguments.to_vec()));
    }
    let (subcommand, rest) = rest.split_first()?;
    let program = SUBPROGRAMS.iter().find(|program| subcommand == program.subcommand)?;
    let usage_name = OsString::from(format!("{} {}", name.display(), program.subcommand));
    Some((program, std::iter::once(usage_name).chain(rest.iter().cloned()).collect()))
}

/// Returns the list of subcommands for `--help`.
pub(crate) fn help() -> &'static str {
    static HELP: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
        let lines = SUBPROGRAMS.iter().map(|Subprogram { subcommand, executable, about, .. }| {
            let executable = executable.map(|name| format!(" ({name})")).unwrap_or_default();
            format!("    {subcommand:<14}{about}{executable}\n")
        });
        format!(
            "SUBCOMMANDS:\n{}\n`ferromq SUBCOMMAND --help` lists a subcommand's flags. A link to ferromq with the name \
             in parentheses runs that subcommand.",
            lines.collect::<String>()
        )
    });
    &HELP
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(command_line: &[&str]) -> Option<(&'static str, Vec<String>)> {
        let arguments: Vec<OsString> = command_line.iter().map(OsString::from).collect();
        let (program, arguments) = select(&arguments)?;
        Some((program.executable?, arguments.into_iter().map(|argument| argument.into_string().unwrap()).collect()))
    }

    #[test]
    fn a_subcommand_selects_its_program() {
        let (program, arguments) = selected(&["/usr/bin/ferromq", "broker", "-c", "store"]).unwrap();
        assert_eq!(program, "mqbroker");
        assert_eq!(arguments, ["ferromq broker", "-c", "store"]);
    }

    #[test]
    fn the_name_of_the_executable_takes_precedence() {
        let (program, arguments) = selected(&["bin/store-ctl", "broker"]).unwrap();
        assert_eq!(program, "store-ctl");
        assert_eq!(arguments, ["bin/store-ctl", "broker"]);
    }

    #[test]
    fn other_command_lines_select_the_all_in_one_server() {
        for command_line in [&[][..], &["ferromq"], &["ferromq", "--store", "broker"], &["/opt/mqbroker/ferromq"]] {
            assert_eq!(selected(command_line), None, "{command_line:?}");
        }
    }
}
