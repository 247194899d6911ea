//! Installs tools through the system's package manager.

use std::fs::File;
use std::io::IsTerminal;
use std::process::Command;

use crate::cargo::{output, run, target};

/// Tells a step why it must not try to install packages.
pub(crate) const REFUSAL_VARIABLE: &str = "FERROMQ_INSTALLATION_REFUSED";

/// The tools that a step needs, and their packages.
pub(crate) struct Tools {
    /// The requirement, as a sentence without its full stop.
    pub(crate) need: &'static str,
    /// Advice for the user if they cannot be installed.
    pub(crate) advice: &'static str,
    /// Returns the names of the missing tools.
    pub(crate) missing: fn() -> Vec<&'static str>,
    /// Alternative packages for apt; the first available alternative is installed.
    pub(crate) apt: Choices,
    /// Alternative packages for dnf.
    pub(crate) dnf: Choices,
    /// Alternative packages for apk.
    pub(crate) apk: Choices,
    /// Alternative packages for brew.
    pub(crate) brew: Choices,
}

/// Alternative sets of packages.
pub(crate) type Choices = &'static [&'static [&'static str]];

impl Tools {
    /// Installs missing tools through the system's package manager.
    pub(crate) fn provide(&self) -> Result<(), String> {
        let missing = (self.missing)();
        if missing.is_empty() {
            return Ok(());
        }
        if let Ok(why) = std::env::var(REFUSAL_VARIABLE) {
            return Err(self.give_up(&why));
        }
        // Steps run side by side, and a package manager runs only once at a time.
        let lock = File::create(target().join("packages.lock")).map_err(|error| error.to_string())?;
        lock.lock().map_err(|error| error.to_string())?;
        println!("{} not found; installing through the system's package manager", missing.join(" and "));
        Installer::find().and_then(|installer| installer.install(&[self])).map_err(|why| self.give_up(&why))?;
        let missing = (self.missing)();
        if missing.is_empty() {
            Ok(())
        } else {
            Err(self.give_up(&format!("{} still missing after the installation", missing.join(" and "))))
        }
    }

    /// Returns the message for an installation that has failed.
    pub(crate) fn give_up(&self, why: &str) -> String {
        format!("{}, and they could not be installed: {why}.\n{}", self.need, self.advice)
    }
}

/// Returns those of the programs that are in no directory of the PATH.
pub(crate) fn not_on_path(programs: &[&'static str]) -> Vec<&'static str> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let exists = |name: &str| std::env::split_paths(&path).any(|directory| directory.join(name).is_file());
    programs.iter().copied().filter(|name| !exists(name)).collect()
}

/// Returns whether root runs this process.
pub(crate) fn is_root() -> bool {
    output(Command::new("id").arg("-u")).is_ok_and(|id| id.trim() == "0")
}

struct Manager {
    name: &'static str,
    refresh: &'static [&'static str],
    install: &'static [&'static str],
    choices: fn(&Tools) -> Choices,
    /// Whether the manager may run as root.
    as_root: bool,
}

const MANAGERS: &[Manager] = &[
    Manager {
        name: "apt-get",
        refresh: &["update"],
        install: &["install", "--yes", "--no-install-recommends"],
        choices: |tools| tools.apt,
        as_root: true,
    },
    Manager {
        name: "dnf",
        refresh: &[],
        install: &["install", "--assumeyes"],
        choices: |tools| tools.dnf,
        as_root: true,
    },
    Manager { name: "apk", refresh: &["update"], install: &["add"], choices: |tools| tools.apk, as_root: true },
    Manager { name: "brew", refresh: &[], install: &["install"], choices: |tools| tools.brew, as_root: false },
];

/// The system's package manager, and the way in which this process may run it.
pub(crate) struct Installer {
    manager: &'static Manager,
    access: Access,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Direct,
    /// The user is at a terminal, and can answer a question and enter a password.
    InteractiveSudo,
    /// Without a terminal, a password prompt would wait forever.
    NonInteractiveSudo,
}

impl Installer {
    pub(crate) fn find() -> Result<Installer, String> {
        let exists = |manager: &&Manager| output(Command::new(manager.name).arg("--version")).is_ok();
        let manager = MANAGERS.iter().find(exists).ok_or("found none of apt-get, dnf, apk and brew")?;
        let access = if !manager.as_root || is_root() {
            Access::Direct
        } else if std::io::stdin().is_terminal() && std::io::stderr().is_terminal() {
            Access::InteractiveSudo
        } else {
            Access::NonInteractiveSudo
        };
        Ok(Installer { manager, access })
    }

    pub(crate) fn has_packages(&self, tools: &Tools) -> bool {
        !(self.manager.choices)(tools).is_empty()
    }

    /// Returns whether [`Installer::install`] asks the user first.
    pub(crate) fn asks(&self) -> bool {
        self.access == Access::InteractiveSudo
    }

    /// Fails if this process may not run the package manager.
    pub(crate) fn check_access(&self) -> Result<(), String> {
        output(&mut self.command(&["--version"])).map(drop)
    }

    /// Returns the command with which the user can install the first alternative of all these tools.
    pub(crate) fn command_line(&self, all: &[&Tools]) -> String {
        let Manager { name, refresh, install, choices, .. } = self.manager;
        let sudo = if self.access == Access::Direct { "" } else { "sudo " };
        let mut install = install.to_vec();
        for package in all.iter().filter_map(|tools| choices(tools).first()).copied().flatten() {
            if !install.contains(package) {
                install.push(package);
            }
        }
        let commands = [refresh, &install[..]].into_iter().filter(|arguments| !arguments.is_empty());
        Vec::from_iter(commands.map(|arguments| format!("{sudo}{name} {}", arguments.join(" ")))).join(" && ")
    }

    pub(crate) fn install(&self, all: &[&Tools]) -> Result<(), String> {
        if !all.iter().all(|tools| self.has_packages(tools)) {
            return Err(format!("no packages are known for {}", self.manager.name));
        }
        if self.asks() && !confirm(&format!("Install the packages with sudo {}?", self.manager.name)) {
            return Err("you have declined it".to_owned());
        }
        if !self.manager.refresh.is_empty() {
            run(&mut self.command(self.manager.refresh))?;
        }
        all.iter().try_for_each(|tools| self.install_any((self.manager.choices)(tools)))
    }

    fn install_any(&self, choices: Choices) -> Result<(), String> {
        let mut failure = String::new();
        for packages in choices {
            match run(&mut self.command(&[self.manager.install, packages].concat())) {
                Ok(()) => return Ok(()),
                Err(why) => failure = why,
            }
        }
        Err(failure)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let name = self.manager.name;
        let (program, first): (_, &[&str]) = match self.access {
            Access::Direct => (name, &[]),
            Access::InteractiveSudo => ("sudo", &[name]),
            Access::NonInteractiveSudo => ("sudo", &["--non-interactive", name]),
        };
        let mut command = Command::new(program);
        command.args(first).args(arguments).env("DEBIAN_FRONTEND", "noninteractive");
        command
    }
}

/// Asks a question on the terminal. The default answer is no.
fn confirm(question: &str) -> bool {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).is_ok() && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_tools_are_not_installed() {
        let none = Tools {
            need: "Nothing is needed",
            advice: "",
            missing: Vec::new,
            apt: &[&["no-such-package"]],
            dnf: &[],
            apk: &[],
            brew: &[],
        };
        assert_eq!(none.provide(), Ok(()));
    }
}
