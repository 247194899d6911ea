//! Runs a program of `java-clients/steady`, which has the producer and the consumers.
//!
//! The line `RATE SECONDS PURPOSE` starts a phase. The program prints `SENT` and the number of messages read from the
//! backlog after its last send, and `SAVED` once the output file has the latencies. These are big-endian 32-bit counts
//! of microseconds: first those of all sends, then those of each group's deliveries. Zero marks a missing message.

use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{ChildStdin, ChildStdout};
use std::time::Duration;

use compat_tests::harness::java::Java;
use compat_tests::harness::process::Process;
use compat_tests::harness::{Scratch, maven};

use super::Error;
use super::loads::{APPLICATION_USER, BACKLOG_TOPIC, BODY_BYTES, Contender, Load, Protocol, TOPIC, Variant};
use super::statistics::{Latencies, MESSAGE_TIMEOUT};

/// The client's pauses count as latency, and a small young generation keeps them short.
const CLIENT_JVM: [&str; 5] = ["-Xms1g", "-Xmx1g", "-Xmn32m", "-XX:+UseSerialGC", "-XX:MetaspaceSize=256m"];
const LATENCY_FILE: &str = "latencies";

/// The client reads a backlog's cold part only during a measurement.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    WarmUp,
    Measurement,
}

/// Dropping this kills the client.
pub(super) struct LoadClient {
    pub(super) process: Process,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    groups: usize,
    home: Scratch,
}

impl LoadClient {
    pub(super) fn start(load: &Load, server: Contender, address: &str) -> LoadClient {
        let (main, jars) = match (server, load.protocol) {
            (Contender::Kafka | Contender::KafkaFsync, _) => ("KafkaLoad", maven::kafka()),
            (_, Protocol::Remoting) => ("RemotingLoad", maven::reference()),
            (_, Protocol::Grpc) => ("GrpcLoad", maven::grpc_client()),
        };
        let classes = maven::program(&format!("steady/{main}"), "java-steady", &jars, &jars);
        let (home, groups) = (Scratch::new(), load.groups());
        let mut jvm = Java::options_for(maven::REFERENCE_VERSION, home.path());
        jvm.extend(CLIENT_JVM.map(str::to_owned));
        jvm.extend([
            format!("-Dsteady.address={address}"),
            format!("-Dsteady.topic={TOPIC}"),
            format!("-Dsteady.groups={}", groups.join(",")),
            format!("-Dsteady.bodyBytes={BODY_BYTES}"),
            format!("-Dsteady.timeoutSeconds={}", MESSAGE_TIMEOUT.as_secs()),
            format!("-Dsteady.output={}", home.join(LATENCY_FILE).display()),
        ]);
        match load.variant {
            Variant::TlsAndAcls => jvm.extend([
                "-Dtls.enable=true".to_owned(),
                format!("-Dsteady.user={}", APPLICATION_USER.0),
                format!("-Dsteady.password={}", APPLICATION_USER.1),
            ]),
            Variant::ColdBacklog => jvm.extend([
                format!("-Dsteady.backlogTopic={BACKLOG_TOPIC}"),
                format!("-Dsteady.backlogRate={}", load.backlog_rate()),
            ]),
            Variant::Plain | Variant::Proxy | Variant::Maintenance => {}
        }
        // At a moderate rate the optimizing compiler would compete with the servers long after the warm-up.
        jvm.push("-XX:TieredStopAtLevel=1".to_owned());
        let command = Java::long(&classes, main, &jvm).directory(home.path()).into_command();
        let (process, input, output) = Process::start_piped(main, command, &home.join("client.log"));
        LoadClient { process, input, output: BufReader::new(output).lines(), groups: groups.len(), home }
    }

    /// Returns after the last send of a phase, with the number of messages that were read from the backlog.
    pub(super) fn send(&mut self, rate: u32, duration: Duration, purpose: Purpose) -> Result<u32, Error> {
        writeln!(self.input, "{rate} {} {purpose:?}", duration.as_secs()).map_err(|_| self.exit_error())?;
        Ok(self.read_line("SENT ")?.parse()?)
    }

    /// Waits for the end of the phase, and returns the latencies of its sends and of its deliveries.
    pub(super) fn latencies(&mut self) -> Result<[Latencies; 2], Error> {
        self.read_line("SAVED")?;
        let bytes = fs::read(self.home.join(LATENCY_FILE))?;
        let micros: Vec<_> = bytes.as_chunks().0.iter().copied().map(u32::from_be_bytes).collect();
        let (sends, deliveries) = micros.split_at(micros.len() / (1 + self.groups));
        Ok([sends, deliveries].map(Latencies::new))
    }

    /// Skips the output of the client's logging library.
    fn read_line(&mut self, prefix: &str) -> Result<String, Error> {
        let rest =
            self.output.by_ref().map_while(Result::ok).find_map(|line| line.strip_prefix(prefix).map(str::to_owned));
        rest.ok_or_else(|| self.exit_error())
    }

    fn exit_error(&self) -> Error {
        format!("the client has exited:\n{}", self.process.log()).into()
    }
}
