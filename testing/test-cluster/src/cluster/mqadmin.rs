//! Runs `mqadmin` against a cluster.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::Cluster;

/// The tool, with a cluster's name server, in the cluster's directory.
#[derive(Clone)]
pub struct Mqadmin {
    name_server: String,
    directory: PathBuf,
    user: Option<(&'static str, &'static str)>,
    has_tls: bool,
    variables: Vec<(String, String)>,
}

/// What a command has printed.
#[derive(Debug)]
pub struct Output {
    /// The exit code.
    pub code: i32,
    /// The standard output.
    pub stdout: String,
    /// The standard error.
    pub stderr: String,
}

impl Cluster {
    /// Returns `mqadmin`, which signs as the cluster's clients do.
    pub fn mqadmin(&self) -> Mqadmin {
        Mqadmin {
            name_server: self.name_server.addr().to_string(),
            directory: self.dir.path().to_owned(),
            user: self.admin,
            has_tls: false,
            variables: Vec::new(),
        }
    }
}

impl Mqadmin {
    /// Signs as another user.
    pub fn as_user(&self, user: (&'static str, &'static str)) -> Mqadmin {
        Mqadmin { user: Some(user), ..self.clone() }
    }

    /// Connects with TLS, and accepts any certificate.
    pub fn with_tls(&self) -> Mqadmin {
        Mqadmin { has_tls: true, ..self.clone() }
    }

    /// Sets an environment variable.
    pub fn with_env(&self, name: &str, value: &str) -> Mqadmin {
        let mut changed = self.clone();
        changed.variables.push((name.to_owned(), value.to_owned()));
        changed
    }

    /// Returns the path of a file that commands name without a directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Runs a command, whose arguments are separated by spaces.
    pub async fn run(&self, line: &str) -> Output {
        let mut command = Command::new(test_support::binary("mqadmin"));
        command.args(line.split_whitespace()).current_dir(&self.directory);
        if !line.contains("--request-timeout") {
            command.args(["--request-timeout", "30s"]);
        }
        if line.starts_with("doctor") && !line.contains("--max-disk") {
            // The machine's own disk may be nearly full.
            command.args(["--max-disk", "100"]);
        }
        command.env_clear().env("NAMESRV_ADDR", &self.name_server).envs(self.variables.clone());
        command.envs(self.has_tls.then_some(("JAVA_OPT_EXT", "-Dtls.enable=true")));
        command
            .envs(self.user.iter().flat_map(|user| [("ROCKETMQ_ACCESS_KEY", user.0), ("ROCKETMQ_SECRET_KEY", user.1)]));
        let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Output { code: output.status.code().unwrap(), stdout, stderr }
    }

    /// Waits until `doctor` reports a cause and exits with 3. Returns the finding as JSON text.
    pub async fn wait_for_finding(&self, cause: &str) -> String {
        let start = Instant::now();
        loop {
            let output = self.run("doctor --quick --json").await;
            let report: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
            match report["findings"].as_array().into_iter().flatten().find(|finding| finding["cause"] == cause) {
                Some(finding) if output.code == 3 => return finding.to_string(),
                _ => assert!(start.elapsed() < test_support::LIMIT, "doctor does not report {cause}: {output:?}"),
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }

    /// Runs a command that must exit with `code`.
    pub async fn exits(&self, code: i32, line: &str) -> Output {
        let output = self.run(line).await;
        assert_eq!(output.code, code, "mqadmin {line}\n{}{}", output.stdout, output.stderr);
        output
    }

    /// Runs a command that must succeed.
    pub async fn ok(&self, line: &str) -> Output {
        self.exits(0, line).await
    }
}
