//! The servers of one layout with their load generator, and what a load costs them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use admin::load::{Generator, Load, Outcome, RemotingDriver};
use admin::{Admin, Credentials, Settings};
use test_support::block_on;

use super::group_driver::{GroupDriver, GroupMode};
use super::{Error, Layout, Options};
use crate::figures::{CompilerUsage, Usage};
use crate::grpc::driver::GrpcDriver;
use crate::kafka::driver::KafkaDriver;
use crate::servers::Store;
use crate::steady::deployment::Nodes;
use crate::steady::loads::{APPLICATION_USER, BODY_BYTES, Consumption, Contender, Protocol, TOPIC, Variant};
use crate::steady::results::Metric;
use crate::summary::rounded;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// This load reaches every queue. It ends when the consumers have passed the messages of earlier generators.
const PROBE: Load = Load { duration: Duration::from_millis(100), concurrency: 1, rate: NonZeroU32::new(1000) };
/// No load starts with less free space.
const MIN_FREE_GIB: u64 = 10;

/// Dropping this stops the generator, kills the servers, and deletes their stores.
pub(super) struct Testbed<'a> {
    /// A failed load leaves no generator.
    generator: Option<Generator>,
    nodes: Nodes,
    stores: Store,
    /// The master comes first.
    pids: Vec<u32>,
    layout: &'a Layout,
    pub(super) server: Contender,
    pub(super) options: &'a Options,
}

/// A step is a load whose sends were all acknowledged and consumed.
pub(super) struct Step {
    pub(super) metrics: BTreeMap<Metric, f64>,
    /// The number of messages that were due, but still waited for a slot at the end.
    pub(super) unsent: u64,
}

impl<'a> Testbed<'a> {
    pub(super) fn start(
        layout: &'a Layout,
        server: Contender,
        options: &'a Options,
        work: &Path,
    ) -> Result<Self, Error> {
        let stores = Store::create(work.join("stores"))?;
        let homes = Vec::from_iter((0..layout.brokers()).map(|number| stores.0.join(number.to_string())));
        homes.iter().try_for_each(fs::create_dir)?;
        // The disk would otherwise be busy with the deletion of the previous stores.
        rustix::fs::syncfs(File::open(work)?)?;
        let mut nodes = Nodes::start(layout, server, &options.servers, &homes)?;
        let pids = nodes.pids();
        eprintln!("  process ids, the master first: {pids:?}");
        Ok(Testbed { generator: None, nodes, stores, pids, layout, server, options })
    }

    /// Checks the free space, and connects a generator unless there is one.
    pub(super) fn connect(&mut self) -> Result<&Generator, Error> {
        let disk = rustix::fs::statvfs(&self.stores.0)?;
        if disk.f_bavail * disk.f_frsize < MIN_FREE_GIB << 30 {
            return Err(format!("the disk has less than {MIN_FREE_GIB} GiB free; lower --secs").into());
        }
        let generator = self.generator.take().map_or_else(|| self.start_generator(), Ok)?;
        Ok(self.generator.insert(generator))
    }

    /// Runs a load, and prints a line about it.
    pub(super) fn run(&mut self, purpose: &str, load: Load) -> Result<Step, Error> {
        let target = load.rate.map_or("saturated".to_owned(), |rate| format!("{rate}/s"));
        let step = self.measure(load).inspect_err(|error| {
            eprintln!("  {purpose}, {target}: {error}");
            self.generator = None;
        })?;
        let of = |metric| step.metrics.get(&metric).map_or("-".to_owned(), |value| rounded(*value));
        let [rate, send, delivery] = [Metric::Rate, Metric::SendP99Ms, Metric::DeliveryP99Ms].map(of);
        let [master, replica, client, jit] =
            [Metric::MasterCpuUs, Metric::ReplicaCpuUs, Metric::ClientCpuUs, Metric::CompilerPercent].map(of);
        eprintln!(
            "  {purpose}, {target}: {rate}/s; p99 ms: send {send}, end-to-end {delivery}; \
             CPU µs: master {master}, replica {replica}, client {client}; JIT %: {jit}"
        );
        Ok(step)
    }

    fn measure(&mut self, load: Load) -> Result<Step, Error> {
        let pids = self.pids.clone();
        let generator = self.connect()?;
        let before = Counters::read(&pids);
        let Outcome { send, consume, .. } = generator.run(load)?;
        let mut metrics = Counters::read(&pids).costs_since(&before, send.messages as f64);
        if self.nodes.is_degraded() {
            return Err("a replica was not in sync".into());
        }
        metrics
            .retain(|metric, value| value.is_finite() && (*metric != Metric::CompilerPercent || self.server.is_jvm()));
        metrics.extend([
            (Metric::Rate, send.messages_per_second.min(consume.messages_per_second)),
            (Metric::SendP50Ms, send.p50_millis),
            (Metric::SendP99Ms, send.p99_millis),
            (Metric::DeliveryP50Ms, consume.p50_millis),
            (Metric::DeliveryP99Ms, consume.p99_millis),
        ]);
        let due = load.rate.map_or(0, |rate| u64::from(rate.get()) * load.duration.as_secs());
        Ok(Step { metrics, unsent: due.saturating_sub(send.messages) })
    }

    fn start_generator(&self) -> Result<Generator, Error> {
        let (address, group) = (self.nodes.address(), self.layout.groups().remove(0));
        let (producers, threads) = (NonZeroUsize::from(self.options.connections), self.options.threads.into());
        let generator = match (&self.nodes, self.layout.protocol) {
            (Nodes::Kafka(nodes), _) => {
                let driver = KafkaDriver { address, producers: producers.get() };
                block_on(driver.create_topic(nodes.len()))?;
                Generator::start(driver, threads, RESPONSE_TIMEOUT)?
            }
            (_, Protocol::Grpc) => {
                let driver = GrpcDriver { address: address.parse()?, group, producers: producers.get() };
                Generator::start(driver, threads, RESPONSE_TIMEOUT)?
            }
            (_, Protocol::Remoting) => {
                let settings = self.remoting_settings(&address)?;
                let driver = RemotingDriver {
                    queues: block_on(async { Admin::new(settings.clone()).read_queues(TOPIC).await })?,
                    settings,
                    group,
                    body_size: BODY_BYTES,
                    producers_per_broker: producers,
                    consumers_per_broker: threads,
                };
                let mode = match self.layout.consumption {
                    Consumption::Default => None,
                    Consumption::Pop => Some(GroupMode::Pop),
                    Consumption::SharedQueues => Some(GroupMode::SharedQueues),
                };
                match mode {
                    Some(mode) => Generator::start(GroupDriver { sends: driver, mode }, threads, RESPONSE_TIMEOUT)?,
                    None => Generator::start(driver, threads, RESPONSE_TIMEOUT)?,
                }
            }
        };
        generator.run(PROBE)?;
        Ok(generator)
    }

    fn remoting_settings(&self, name_server: &str) -> Result<Settings, Error> {
        let mut settings = Settings { timeout: RESPONSE_TIMEOUT, ..Settings::new(name_server) };
        if self.layout.variant == Variant::TlsAndAcls {
            settings.tls = Some(Arc::new(crate::load::client_tls()?));
            settings.credentials = Some(Credentials::new(APPLICATION_USER.0, APPLICATION_USER.1));
        }
        Ok(settings)
    }
}

/// The counters at one moment.
struct Counters {
    /// Each total is in the unit of its metric. The system may lack the counters of bytes.
    totals: BTreeMap<Metric, f64>,
    compiler: CompilerUsage,
}

impl Counters {
    fn read(pids: &[u32]) -> Counters {
        let micros = |pids: &[u32]| pids.iter().map(|pid| Usage::of(*pid).cpu * 1e6).sum::<f64>();
        let number = |file: &str, prefix: &str| {
            fs::read_to_string(file).ok()?.lines().find_map(|line| line.strip_prefix(prefix)?.trim().parse().ok())
        };
        let (master, replicas) = pids.split_at(1);
        let totals = [
            (Metric::CpuUs, Some(micros(pids))),
            (Metric::MasterCpuUs, Some(micros(master))),
            (Metric::ReplicaCpuUs, (!replicas.is_empty()).then(|| micros(replicas) / replicas.len() as f64)),
            (Metric::ClientCpuUs, Some(micros(&[std::process::id()]))),
            (Metric::DiskBytes, number(&format!("/proc/{}/io", master[0]), "write_bytes:")),
            (Metric::NetworkBytes, number("/sys/class/net/lo/statistics/tx_bytes", "")),
        ];
        let totals = totals.into_iter().filter_map(|(metric, total)| Some((metric, total?))).collect();
        Counters { totals, compiler: CompilerUsage::of(pids) }
    }

    fn costs_since(&self, earlier: &Counters, messages: f64) -> BTreeMap<Metric, f64> {
        let cost = |(metric, total): (&Metric, &f64)| Some((*metric, (total - earlier.totals.get(metric)?) / messages));
        let mut costs = BTreeMap::from_iter(self.totals.iter().filter_map(cost));
        let compiler_us = self.compiler.cpu_seconds_since(&earlier.compiler) * 1e6 / messages;
        costs.insert(Metric::CompilerPercent, 100.0 * compiler_us / costs[&Metric::CpuUs]);
        costs.insert(Metric::MasterRate, 1e6 / costs[&Metric::MasterCpuUs]);
        costs
    }
}
