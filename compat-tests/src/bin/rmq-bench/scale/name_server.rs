//! The name server's CPU time for a wide cluster, beside Java's. The masters are simulated, and all have the same topics.

use std::ops::Range;
use std::time::Duration;

use compat_tests::harness::servers::{Namesrv, ServerKind};
use compat_tests::harness::{Connection, Frame};
use remoting::RequestCode;
use remoting::body::data_version::DataVersion;
use remoting::body::register::RegisterBrokerBody;
use remoting::body::topic::{PERM_READ, PERM_WRITE, TopicConfig};

use super::Error;
use super::rig::{Rows, print_rows, request};
use crate::figures::Usage;
use crate::servers::NO_LOG;

const MASTERS: usize = 300;
/// The size of a small cluster. A cost for one master is the mean of so many.
const FEW_MASTERS: usize = 30;
const TOPICS: usize = 10_000;
/// Each of [`FEW_MASTERS`] registers so many new topics, one at a time.
const NEW_TOPICS: usize = 500;
/// Java's `runserver.sh` sets this heap.
const JVM_OPTIONS: [&str; 3] = ["-Xms4g", "-Xmx4g", NO_LOG];
/// The simulated masters send no heartbeats.
const MAX_SILENCE: Duration = Duration::from_hours(1);
/// A server that uses no CPU time for so long has finished its background work.
const IDLE_PERIOD: Duration = Duration::from_millis(500);

pub(super) fn run() -> Result<(), Error> {
    let columns = [measure(ServerKind::Java)?, measure(ServerKind::FerroMq)?];
    println!("\n| load | figure | Java | FerroMQ |\n| --- | --- | ---: | ---: |");
    print_rows(&format!("{MASTERS} masters with {TOPICS} topics"), &columns);
    Ok(())
}

fn measure(kind: ServerKind) -> Result<Rows, Error> {
    let idle_limit = MAX_SILENCE.as_secs().to_string();
    let server = Namesrv::start_on(kind, &JVM_OPTIONS, "JSON", &[("serverChannelMaxIdleTimeSeconds", &idle_limit)]);
    let mut cluster = SimulatedCluster { server, masters: Vec::new() };
    let all_topics = registration(0..TOPICS)?;

    let first_masters = cluster.add_masters(FEW_MASTERS, &all_topics);
    let topic_with_few = cluster.add_topics(TOPICS..TOPICS + NEW_TOPICS)?;
    let middle_masters = cluster.add_masters(MASTERS - 2 * FEW_MASTERS, &all_topics);
    let last_masters = cluster.add_masters(FEW_MASTERS, &all_topics);
    let topic_with_many = cluster.add_topics(TOPICS + NEW_TOPICS..TOPICS + 2 * NEW_TOPICS)?;
    let memory = Usage::of(cluster.server.pid()).anonymous / 1024.0;
    let first_removals = cluster.remove_masters(FEW_MASTERS);
    let middle_removals = cluster.remove_masters(MASTERS - 2 * FEW_MASTERS);
    let last_removals = cluster.remove_masters(FEW_MASTERS);
    if cluster.server.knows(&address(0)) {
        return Err("the name server has not removed all masters".into());
    }

    let millis_per_master = |time: Duration| time.as_secs_f64() * 1e3 / FEW_MASTERS as f64;
    let micros_per_topic = |time: Duration| millis_per_master(time) * 1e3 / NEW_TOPICS as f64;
    Ok(vec![
        ("CPU of all registrations, s", (first_masters + middle_masters + last_masters).as_secs_f64()),
        ("CPU of all removals, s", (first_removals + middle_removals + last_removals).as_secs_f64()),
        ("one registration in a small cluster, ms", millis_per_master(first_masters)),
        ("the same in the whole cluster", millis_per_master(last_masters)),
        ("one new topic of a master in a small cluster, µs", micros_per_topic(topic_with_few)),
        ("the same in the whole cluster", micros_per_topic(topic_with_many)),
        ("one removal in a small cluster, ms", millis_per_master(last_removals)),
        ("the same in the whole cluster", millis_per_master(first_removals)),
        ("memory, MiB", memory),
    ])
}

/// Each method that changes the cluster returns the name server's CPU time for the change.
struct SimulatedCluster {
    server: Namesrv,
    masters: Vec<Connection>,
}

impl SimulatedCluster {
    fn add_masters(&mut self, count: usize, registration: &Frame) -> Duration {
        let before = self.settled_cpu_time();
        for _ in 0..count {
            self.masters.push(Connection::open(&self.server.address()));
            self.register(self.masters.len() - 1, registration);
        }
        self.settled_cpu_time() - before
    }

    fn add_topics(&mut self, numbers: Range<usize>) -> Result<Duration, Error> {
        let before = self.settled_cpu_time();
        for number in numbers {
            let registration = registration(number..number + 1)?;
            (0..FEW_MASTERS).for_each(|master| self.register(master, &registration));
        }
        Ok(self.settled_cpu_time() - before)
    }

    /// Closes the connections of the newest masters.
    fn remove_masters(&mut self, count: usize) -> Duration {
        let before = self.settled_cpu_time();
        self.masters.truncate(self.masters.len() - count);
        self.settled_cpu_time() - before
    }

    fn register(&mut self, master: usize, registration: &Frame) {
        let request = registration.clone().field("brokerAddr", address(master));
        self.masters[master].ok(request.field("brokerName", format!("broker-{master}")));
    }

    fn settled_cpu_time(&self) -> Duration {
        let cpu_time = || Duration::from_secs_f64(Usage::of(self.server.pid()).cpu);
        loop {
            let before = cpu_time();
            std::thread::sleep(IDLE_PERIOD);
            if cpu_time() == before {
                return before;
            }
        }
    }
}

/// Nothing connects to this address.
fn address(master: usize) -> String {
    format!("127.0.0.1:{}", master + 1)
}

/// Returns the registration of some numbered topics, without the master's name and address.
fn registration(topics: Range<usize>) -> Result<Frame, Error> {
    let mut body = RegisterBrokerBody { filter_server_list: Some(Vec::new()), ..RegisterBrokerBody::default() };
    let table = &mut body.topic_config_serialize_wrapper;
    table.data_version = DataVersion { counter: topics.end.try_into()?, ..DataVersion::default() };
    for name in topics.map(|number| format!("department-service-topic-{number}")) {
        table.topic_config_table.insert(name.clone(), TopicConfig::new(name, 8, PERM_READ | PERM_WRITE));
    }
    Ok(request(RequestCode::REGISTER_BROKER)
        .field("clusterName", "DefaultCluster")
        .field("brokerId", 0)
        .field("haServerAddr", "")
        .field("heartbeatTimeoutMillis", MAX_SILENCE.as_millis())
        .body(body.to_plain()?))
}
