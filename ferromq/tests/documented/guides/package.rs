//! The account, the directories and the file modes of the Debian package, as `packaging/` defines them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use crate::page;

/// The account `nobody` stands for the package's user, so that the test adds no account to the host.
const NOBODY_ID: u32 = 65534;

/// The files of `packaging/conf/` with which the guides' servers start, and their names in `/etc/ferromq`.
const CONFIG_FILES: [(&str, &str); 4] = [
    ("broker.conf", "broker.conf"),
    ("console.conf", "console.conf"),
    ("controller/controller-standalone.conf", "controller.conf"),
    ("namesrv.conf", "namesrv.conf"),
];

/// The account as which the servers run. The operator is the user of the test.
pub(super) struct ServerAccount {
    uid: u32,
    gid: u32,
    /// The words before a command that run it as this account. They are empty if the operator has the same account.
    pub(super) prefix: String,
}

impl ServerAccount {
    /// Returns an unprivileged account that can reach the test's new `directory`. Without root, it returns the test's own
    /// account, and reports that the owners of files are not checked.
    pub(super) fn for_directory(directory: &Path) -> ServerAccount {
        let prefix = format!("setpriv --reuid {NOBODY_ID} --regid {NOBODY_ID} --clear-groups");
        let probe = format!("{prefix} test -x \"$0\" -a -w \"$0/..\"");
        if Command::new("sh").args(["-c", &probe]).arg(directory).output().unwrap().status.success() {
            return ServerAccount { uid: NOBODY_ID, gid: NOBODY_ID, prefix };
        }
        test_support::skip("the servers' own user needs root, setpriv and a public TMPDIR; the guide ran as one user");
        let own = directory.metadata().unwrap();
        ServerAccount { uid: own.uid(), gid: own.gid(), prefix: String::new() }
    }

    /// Returns the commands `chown` and `runuser` as shell functions that accept the name of the package's user.
    pub(super) fn shell_functions(&self) -> String {
        let (ServerAccount { uid, prefix, .. }, user) = (self, unit_setting("User"));
        format!(
            r#"chown() {{
  local word words=()
  for word; do [ "$word" = {user} ] && words+=({uid}) || words+=("$word"); done
  command chown "${{words[@]}}"
}}
runuser() {{ [ "$2" = {user} ] && shift 3 && JAVA_OPT=-Duser.home=$HOME/var/lib/ferromq {prefix} "$@"; }}
"#
        )
    }

    /// Returns a script that leaves the files and directories of a new installation.
    pub(super) fn installation(&self) -> String {
        let (ServerAccount { uid, gid, .. }, user) = (self, unit_setting("User"));
        let postinst = read("deb/control/postinst");
        let data_mode = word_after(&postinst, &format!("install -d -o {user} -g {user} -m "));
        let config_mode = word_after(&postinst, &format!("--add root {user} "));
        let mut script = format!(
            "mkdir -p /var/backups /var/lib/ferromq /etc/ferromq
chown {uid}:{gid} /var/lib/ferromq; chmod {data_mode} /var/lib/ferromq
chgrp {gid} /etc/ferromq; chmod {config_mode} /etc/ferromq\n"
        );
        for (source, name) in CONFIG_FILES {
            let source = page::root().join("packaging/conf").join(source);
            script += &format!("cat '{}' > /etc/ferromq/{name}\n", source.display());
        }
        script
    }
}

/// Returns the value of a key that all systemd units have.
pub(super) fn unit_setting(key: &str) -> String {
    word_after(&read("deb/units/common.conf"), &format!("\n{key}="))
}

fn word_after(text: &str, start: &str) -> String {
    let word = text.split_once(start).and_then(|(_, rest)| rest.split_whitespace().next());
    word.unwrap_or_else(|| panic!("packaging/ no longer has {start:?}")).to_owned()
}

fn read(path: &str) -> String {
    fs::read_to_string(page::root().join("packaging").join(path)).expect(path)
}
