//! Other accounts of the machine cannot read the messages that a program stores.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::{Ferromq, ferromq_through};

pub(super) const USUAL_UMASK: [&str; 3] = ["-c", r#"umask 022 && exec "$@""#, "sh"];

/// Returns the permissions of a path and of everything below it.
pub(super) fn modes(path: &Path) -> Vec<(String, u32)> {
    let children = std::fs::read_dir(path).into_iter().flatten().flat_map(|entry| modes(&entry.unwrap().path()));
    children.chain([(path.display().to_string(), path.metadata().unwrap().permissions().mode() & 0o777)]).collect()
}

#[test]
fn stores_are_closed_to_others_and_logs_are_not() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        let output = ferromq_through("sh", &USUAL_UMASK, dir.path()).args(line.split(' ')).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    let mut command = ferromq_through("sh", &USUAL_UMASK, dir.path());
    command.env("FERROMQ_LOG_FILE", "logs/broker.log").args(["--store", "store", "--topic", "T"]);
    command.args(["--set", "storePathCommitLog=elsewhere"]);
    let running = Ferromq::run(command);
    run(&format!("admin sendMessage -n {} -t T -p secret", running.says("name server")));
    assert_eq!(running.stop("TERM"), Some(0));

    let created = ["store", "elsewhere"].map(|name| modes(&dir.path().join(name))).concat();
    assert!(created.iter().all(|(_, mode)| mode & 0o007 == 0), "{created:#?}");
    assert_eq!(modes(&dir.path().join("elsewhere/00000000000000000000"))[0].1, 0o640, "the group can read");
    assert_eq!(Vec::from_iter(modes(&dir.path().join("logs")).into_iter().map(|(_, mode)| mode)), [0o644, 0o755]);
}
