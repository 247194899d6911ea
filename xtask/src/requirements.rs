//! Names all missing tools before the first step runs.

use crate::conda::Program;
use crate::packages::{self, Installer, Tools, not_on_path};
use crate::steps::Step;

/// Something that a step needs on this machine.
pub(crate) enum Requirement {
    /// The step fails without these tools.
    Required(&'static Tools),
    /// The step, or a part of its tests, is skipped without these tools.
    Optional(&'static Tools),
    /// The step installs this program into `target/` if micromamba is there.
    Conda(&'static Program),
}

/// Prints what the steps lack, and one command that installs it. If the user has to agree, this function asks and
/// installs. Otherwise each step installs its own tools, while other steps run.
///
/// Returns a variable for the steps if they must not try an installation. Fails if a required tool will stay missing.
pub(crate) fn check(steps: &[&Step]) -> Result<Option<(&'static str, String)>, String> {
    let installer = Installer::find();
    let (mut missing, mut required) = (Vec::new(), Vec::new());
    for step in steps {
        for requirement in step.requirements {
            let tools = match requirement {
                Requirement::Required(tools) | Requirement::Optional(tools) => *tools,
                Requirement::Conda(program) => {
                    if !not_on_path(&["micromamba"]).is_empty()
                        && let Err(advice) = program.provide()
                    {
                        println!("Missing for the step {}: {advice}", step.name);
                    }
                    continue;
                }
            };
            let names = (tools.missing)();
            // A step has its own way to provide a tool without a known package, or it reports that tool.
            if names.is_empty() || installer.as_ref().is_ok_and(|installer| !installer.has_packages(tools)) {
                continue;
            }
            println!("Missing for the step {}: {}", step.name, names.join(", "));
            missing.push(tools);
            if matches!(requirement, Requirement::Required(_)) {
                required.push(tools);
            }
        }
    }
    if missing.is_empty() {
        return Ok(None);
    }
    let prepared = installer.and_then(|installer| {
        println!("This command installs the system's packages:\n  {}", installer.command_line(&missing));
        if installer.asks() { installer.install(&missing) } else { installer.check_access() }
    });
    let Err(why) = prepared else { return Ok(None) };
    match required.iter().find(|tools| !(tools.missing)().is_empty()) {
        Some(tools) => Err(format!("{}\n`cargo test` runs the tests that need only Rust.", tools.give_up(&why))),
        None => Ok(Some((packages::REFUSAL_VARIABLE, why))),
    }
}
