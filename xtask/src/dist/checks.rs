//! Builds the artifacts, and runs the ignored tests of `compat-tests/tests/packages/` on them.

use std::env::consts::ARCH;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::options::Options;
use super::{Dist, files};
use crate::cargo::{built, cargo, run, target};
use crate::debian::Unpacker;
use crate::level::Level;
use crate::packages::{Tools, not_on_path};
use crate::{conda, java, namespaces, preparation, python, skips, steps};

/// Has the schemas of Kubernetes, so that manifests can be validated without a cluster.
const VALIDATOR: &str = "kubernetes-validate==1.37.0";
/// Debian's packages for `compat-tests/tests/packages/engine.sh`, and a registry. They are unpacked, so
/// the machine gets no service.
const ENGINE_PACKAGES: [&str; 8] = [
    "conntrack",
    "containerd",
    "containernetworking-plugins",
    "docker-registry",
    "docker.io",
    "iptables",
    "runc",
    "tini",
];

const TOOLS: Tools = Tools {
    need: "The tests of the packages need tools for containers, Debian packages and systemd units",
    advice: "They run on Debian and its derivatives, as root.",
    missing: || not_on_path(&["buildah", "lintian", "openssl", "skopeo", "systemd-analyze", "systemd-nspawn"]),
    apt: &[&["buildah", "lintian", "openssl", "skopeo", "systemd", "systemd-container"]],
    dnf: &[],
    apk: &[],
    brew: &[],
};

/// The version of a machine's control groups.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cgroups {
    V1,
    V2,
}

impl Cgroups {
    /// `compat-tests/tests/packages/engine.sh` makes the same test.
    fn of_this_machine() -> Self {
        if Path::new("/sys/fs/cgroup/memory").is_dir() { Self::V1 } else { Self::V2 }
    }
}

/// Runs the task `packages`. Returns true if all tests passed.
pub(crate) fn check(arguments: &[String]) -> Result<bool, String> {
    let options = Options::parse(arguments)?;
    TOOLS.provide()?;
    java::TOOLS.provide()?;
    namespaces::TOOLS.provide()?;
    for program in conda_programs(Cgroups::of_this_machine(), ARCH) {
        program.provide()?;
    }
    let engine = provide_engine()?;
    let mut path = conda::path();
    path.push(":");
    path.push(provide_validator()?);
    let dist = Dist::build(&options)?;
    steps::binaries(&[])?;
    preparation::run(Level::Default)?;
    // An interrupted run may have left its list.
    skips::take();
    let passes = |tests: &mut Command| {
        tests.env("PATH", &path).env("FERROMQ_ENGINE_TOOLS", &engine).envs(skips::variable());
        tests.env("FERROMQ_ARTIFACTS", &dist.artifacts).env("FERROMQ_BIN_DIR", dist.tree.join("ferromq"));
        run(tests).inspect_err(|message| eprintln!("{message}")).is_ok()
    };
    // With `--workspace` cargo chooses the features of `cargo xtask test`, and reuses its build.
    let test = ["test", "--locked", "--workspace", "--test"];
    let mut has_passed = passes(cargo().args(test).args(["packages", "--", "--ignored"]).args(&options.rest));
    if options.rest.is_empty() {
        // The optimized program is not the one that `cargo xtask test` has run.
        has_passed &= passes(cargo().args(test).arg("compat").env("RUST_TEST_THREADS", steps::compat_threads()));
        has_passed &= passes(&mut built("rmq-crash"));
    }
    skips::print(&skips::take());
    Ok(has_passed)
}

/// Returns the programs of those tests that such a machine does not skip.
fn conda_programs(cgroups: Cgroups, architecture: &str) -> Vec<conda::Program> {
    let mut programs = vec![conda::HELM];
    if cgroups == Cgroups::V1 {
        programs.push(conda::COMPOSE);
        if architecture == "x86_64" {
            programs.extend(conda::KUBERNETES);
        }
    }
    programs
}

/// Unpacks [`ENGINE_PACKAGES`] once, and returns their directory.
fn provide_engine() -> Result<PathBuf, String> {
    let directory = target().join("engine");
    let (list_file, list) = (directory.join("packages"), ENGINE_PACKAGES.join("\n"));
    if files::read(&list_file).ok().as_ref() != Some(&list) {
        files::recreate(&directory)?;
        let unpacker = Unpacker::new("engine")?;
        ENGINE_PACKAGES.iter().try_for_each(|package| unpacker.unpack_with_libraries(package))?;
        // Debian creates these links when it installs the package.
        for name in ["iptables", "ip6tables"] {
            for suffix in ["", "-save", "-restore"] {
                files::link("xtables-nft-multi", &directory.join(format!("usr/sbin/{name}{suffix}")))?;
            }
        }
        files::write(&list_file, list)?;
    }
    Ok(directory)
}

/// Installs [`VALIDATOR`] into a virtual environment, and returns the directory of its program.
fn provide_validator() -> Result<PathBuf, String> {
    let venv = target().join(VALIDATOR.replace("==", "-"));
    if !venv.join("bin/kubernetes-validate").exists() {
        python::TOOLS.provide()?;
        run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&venv))?;
        run(Command::new(venv.join("bin/pip")).args(["install", "--quiet", "--disable-pip-version-check", VALIDATOR]))?;
    }
    Ok(venv.join("bin"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_gets_no_program_for_tests_that_it_skips() {
        for architecture in ["x86_64", "aarch64"] {
            assert_eq!(conda_programs(Cgroups::V2, architecture), [conda::HELM]);
        }
        assert_eq!(conda_programs(Cgroups::V1, "aarch64"), [conda::HELM, conda::COMPOSE]);
        assert!(conda_programs(Cgroups::V1, "x86_64").ends_with(&conda::KUBERNETES));
    }
}
