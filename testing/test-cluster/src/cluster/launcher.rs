//! The command lines of servers: FerroMQ's, an earlier release's and Java's.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use test_support::java::Java;
use test_support::{LoggedProcess, binary, maven, revisions};

/// Before 5.0 the Java servers need a logging configuration. This one prints warnings.
const JAVA_4_LOGGING: &str = r#"<configuration>
<appender name="out" class="ch.qos.logback.core.ConsoleAppender"><encoder><pattern>%d %p %m%n</pattern></encoder></appender>
<root level="WARN"><appender-ref ref="out"/></root></configuration>"#;

/// The role of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// `mqnamesrv`
    NameServer,
    /// `mqcontroller`
    Controller,
    /// `mqbroker`
    Broker,
    /// `mqproxy`
    Proxy,
}

/// The code that a server runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Implementation {
    /// The programs of this workspace.
    #[default]
    FerroMq,
    /// FerroMQ at a commit, which is built once.
    Release(&'static str),
    /// A version of Apache RocketMQ such as `4.9.7`, which Maven downloads once.
    Java(&'static str),
}

impl Program {
    pub(super) fn name(self) -> &'static str {
        match self {
            Program::NameServer => "mqnamesrv",
            Program::Controller => "mqcontroller",
            Program::Broker => "mqbroker",
            Program::Proxy => "mqproxy",
        }
    }
}

/// The settings of a server's process that are not in its configuration file.
#[derive(Default)]
pub(super) struct Launcher {
    pub(super) implementation: Implementation,
    /// This command replaces FerroMQ's program.
    pub(super) command: Option<Command>,
    pub(super) ulimit: Option<String>,
    pub(super) network_namespace: Option<String>,
    pub(super) jvm_options: Vec<String>,
    pub(super) env: BTreeMap<String, String>,
}

impl Launcher {
    /// Starts a program whose home is the directory of `log`.
    pub(super) fn spawn(&self, name: &str, program: Program, arguments: &[OsString], log: &Path) -> LoggedProcess {
        let home = log.parent().unwrap();
        if self.implementation != Implementation::FerroMq {
            crate::responses::expect_other_implementation();
        }
        let template = match (self.implementation, &self.command) {
            (Implementation::Java(version), _) if self.network_namespace.is_none() => {
                return LoggedProcess::start_java(name, self.java(version, program, home).arguments(arguments), log);
            }
            (Implementation::Java(version), _) => &self.java(version, program, home).into_command(),
            (_, Some(command)) => command,
            (Implementation::FerroMq, None) => &Command::new(binary(program.name())),
            (Implementation::Release(commit), None) => &Command::new(revisions::server(commit, program.name())),
        };
        let mut words: Vec<OsString> = Vec::new();
        if let Some(namespace) = &self.network_namespace {
            words.extend(["ip", "netns", "exec", namespace].map(OsString::from));
        }
        if let Some(limit) = &self.ulimit {
            words.extend(["sh", "-c", &format!(r#"ulimit {limit} && exec "$0" "$@""#)].map(OsString::from));
        }
        words.push(template.get_program().into());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(template.get_args()).args(arguments).current_dir(home).env("HOME", home);
        for variable in ["NAMESRV_ADDR", "FERROMQ_LOG_FILE", "ROCKETMQ_HOME", "JAVA_OPT", "JAVA_OPT_EXT"] {
            command.env_remove(variable);
        }
        command.envs(template.get_envs().filter_map(|(name, value)| Some((name, value?)))).envs(&self.env);
        LoggedProcess::start(name, command, log)
    }

    fn java(&self, version: &str, program: Program, home: &Path) -> Java {
        let (classes, main) = match program {
            Program::NameServer => (maven::rocketmq_servers(version), "namesrv.NamesrvStartup"),
            Program::Controller => (maven::rocketmq_servers(version), "controller.ControllerStartup"),
            Program::Broker => (maven::rocketmq_servers(version), "broker.BrokerStartup"),
            Program::Proxy => (maven::rocketmq_proxy(version), "proxy.ProxyStartup"),
        };
        let main = format!("org.apache.rocketmq.{main}");
        let mut options = [&self.jvm_options[..], &Java::options_for(version, home)].concat();
        if version.starts_with("4.") {
            fs::create_dir_all(home.join("conf")).unwrap();
            for file in ["conf/logback_namesrv.xml", "conf/logback_broker.xml"] {
                fs::write(home.join(file), JAVA_4_LOGGING).unwrap();
            }
        }
        let java = if self.jvm_options.is_empty() {
            // Tests write little and run in parallel, so the heap is small.
            options.extend(["-Xms256m", "-Xmx512m"].map(str::to_owned));
            // Creating a certificate takes more than half of a startup. Only the proxy's clients need TLS.
            options.extend((program != Program::Proxy).then(|| "-Dtls.server.mode=disabled".to_owned()));
            Java::short(&classes, &main, &options)
        } else {
            Java::long(&classes, &main, &options)
        };
        let java = java.directory(home).env("ROCKETMQ_HOME", home).env("RMQ_PROXY_HOME", home);
        self.env.iter().fold(java, |java, (name, value)| java.env(name, value))
    }
}
