//! GET_BROKER_RUNTIME_INFO (28): the statistics of the broker, as a table of strings.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use config::LiveFile;
use remoting::RequestCode;
use remoting::attributes::{self, Attribute};
use remoting::body::controllers::CONTROLLERS_ENTRY;
use remoting::body::diagnostics::{
    ACCESS_CONTROL_ENTRY, CERTIFICATE_EXPIRY_ENTRY, CERTIFICATE_VALIDITY_ENTRY, CLOCK_ENTRY, COMMIT_LOG_DISK_ENTRY,
    CONFLICTS_ENTRY, CONTROLLER_OUTAGE_ENTRY, CORRUPTION_ENTRY, CorruptionReport, EPHEMERAL_STORE_ENTRY, FENCED_ENTRY,
    FERROMQ_VERSION_ENTRY, GROUP_ATTRIBUTES_ENTRY, INVALID_ACL_FILE_ENTRY, MAX_OPEN_FILES_ENTRY,
    OVERRIDDEN_DEFAULTS_ENTRY, PANICKED_JOBS_ENTRY, PEER_CHECK_ENTRY, RETENTION_BLOCKED_ENTRY, SLOW_REPLICAS_ENTRY,
    TIER_CORRUPT_READS_ENTRY, TIER_DOWNLOAD_PROBLEM_ENTRY, TIER_LAG_ENTRY, TIER_PROBLEM_ENTRY, TLS_ENFORCED_ENTRY,
    TLS_RELOAD_ERROR_ENTRY, TLS_SELF_SIGNED_ENTRY, TOPIC_ATTRIBUTES_ENTRY,
};
use remoting::body::fastjson;
use remoting::body::kv::KvTable;
use remoting::body::shadow::{SHADOW_CHECKING_ENTRY, SHADOW_FULL_CHECK_FIELD, SHADOW_LAG_ENTRY, SHADOW_STATUS_ENTRY};
use remoting::header::{DEAD_REPLICAS, DISK_SLOW, DISK_STALLED, Empty};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::tls::Tls;
use rustix::process::{Resource, getrlimit};
use store::{DiskState, FileKind, Repair, Store, disk};

use crate::access::users::Users;
use crate::cluster::namesrv_link::NamesrvLink;
use crate::cluster::replication::Ha;
use crate::metadata::stats::{BYTES, DayTotals, MESSAGES, Traffic, now_millis};
use crate::metadata::tables::Tables;
use crate::produce::schedule::Schedule;
use crate::produce::timer::Timer;
use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::answers::json;
use crate::requests::handlers::route::{Commit, OnReplica, Route};
use crate::roles::controller_link::ControllerLink;
use crate::roles::failover::master_services::MasterServices;
use crate::wiring::parts::Parts;

const MAX_LISTED_FINDINGS: usize = 32;
/// The usual requests that write or read messages.
const MESSAGE_REQUESTS: [RequestCode; 5] = [
    RequestCode::SEND_MESSAGE,
    RequestCode::SEND_MESSAGE_V2,
    RequestCode::SEND_BATCH_MESSAGE,
    RequestCode::PULL_MESSAGE,
    RequestCode::POP_MESSAGE,
];

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_BROKER_RUNTIME_INFO,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |parts| {
        Arc::new(RuntimeInfo {
            tables: parts.tables.clone(),
            settings: parts.settings.clone(),
            store: parts.store.clone(),
            schedule: parts.schedule.clone(),
            timer: parts.timer.clone(),
            master_services: parts.master_services.clone(),
            link: parts.link.clone(),
            controllers: parts.controller_link.clone(),
            tier: parts.tier.clone(),
            users: parts.users.clone(),
            tls: parts.tables.identity.tls.clone(),
            ha: parts.ha.clone(),
            peer_check: peer_check(parts),
        })
    },
};

/// Answers with all entries that exporters and mqadmin read.
struct RuntimeInfo {
    tables: Arc<Tables>,
    settings: Arc<LiveFile>,
    store: Arc<Store>,
    schedule: Arc<Schedule>,
    timer: Option<Arc<Timer>>,
    master_services: Arc<MasterServices>,
    link: Arc<NamesrvLink>,
    controllers: Option<Arc<ControllerLink>>,
    /// Has the tier.
    tier: Option<Arc<tier::Tier>>,
    users: Arc<Users>,
    tls: Option<Arc<Tls>>,
    ha: Arc<Ha>,
    peer_check: &'static str,
}

impl Handler for RuntimeInfo {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        let mut table = Table::default();
        self.traffic(&mut table);
        self.files(&mut table);
        self.delays(&mut table);
        self.queues(&mut table);
        self.production(&mut table);
        self.host(&mut table);
        // Other brokers name this port in their routes for gRPC clients.
        table.add("grpcPort", self.link.grpc_port());
        for (key, value) in self.link.extra_addresses() {
            table.add(key, value);
        }
        // Tools check a change of attributes against all masters before they send it to the first one.
        for (key, known) in [(TOPIC_ATTRIBUTES_ENTRY, attributes::TOPIC), (GROUP_ATTRIBUTES_ENTRY, attributes::GROUP)] {
            table.add(key, Vec::from_iter(known.iter().map(Attribute::name)).join(","));
        }
        // A port mapping may lead `doctor` to another broker than the one that it has asked for.
        table.add("brokerName", &self.tables.config.load().broker_name);
        self.link.conflicts().inspect(|conflicts| table.add(CONFLICTS_ENTRY, conflicts));
        if let Some(shadow) = self.ha.shadow() {
            if cx.request().fields.get(SHADOW_FULL_CHECK_FIELD).is_some() {
                shadow.progress.request_full_check();
            }
            if shadow.progress.is_checking() {
                table.add(SHADOW_CHECKING_ENTRY, true);
            }
            table.add(SHADOW_STATUS_ENTRY, shadow.progress.describe(self.store.log_range()));
            shadow.progress.lag().inspect(|lag| table.add(SHADOW_LAG_ENTRY, lag.as_millis()));
        }
        if let Some(dead) = self.controllers.as_ref().and_then(|controllers| controllers.dead_replicas()) {
            table.add(DEAD_REPLICAS, dead);
        }
        json(&KvTable { table: table.0 }).into()
    }
}

impl RuntimeInfo {
    fn traffic(&self, table: &mut Table) {
        let stats = &self.tables.stats;
        let up = (now_millis() - stats.boot_millis).max(0) / 1000;
        let (days, hours, minutes, seconds) = (up / 86_400, up / 3600 % 24, up / 60 % 60, up % 60);
        table.add("bootTimestamp", stats.boot_millis);
        table.add("runtime", format!("[ {days} days, {hours} hours, {minutes} minutes, {seconds} seconds ]"));
        table.add("brokerActive", self.master_services.are_running());
        table.add("brokerVersionDesc", "V5_5_0");
        // RocketMQ's exporter and the tools of versions 4 and 5.0 to 5.3 need this entry and `getTransferedTps`.
        table.add("brokerVersion", remoting::VERSION);
        table.add("startAcceptSendRequestTimeStamp", self.tables.config.load().start_accept_send_request_time_stamp);
        // Java divides by this total, so it must not be 0.
        let puts = stats.puts.sum(MESSAGES).max(1);
        table.add("putMessageTimesTotal", puts);
        table.add("putMessageSizeTotal", stats.puts.sum(BYTES));
        table.add("putMessageAverageSize", double(stats.puts.sum(BYTES) as f64 / puts as f64));
        table.add("putMessageFailedTimes", stats.put_failures.sum(0));
        table.add("putMessageEntireTimeMax", stats.put_times.max_millis());
        table.add("putMessageDistributeTime", stats.put_times.distribution());
        table.add("putLatency99", format!("{:.2}", stats.put_times.percentile(0.99)));
        table.add("putLatency999", format!("{:.2}", stats.put_times.percentile(0.999)));
        table.add("getMessageEntireTimeMax", stats.get_times.max_millis());
        for (key, traffic) in [
            ("putTps", Traffic::Put),
            ("getFoundTps", Traffic::GetFound),
            ("getMissTps", Traffic::GetMiss),
            ("getTotalTps", Traffic::GetTotal),
            ("getTransferredTps", Traffic::GetTransferred),
            ("getTransferedTps", Traffic::GetTransferred),
        ] {
            table.add(key, stats.rates(traffic).map(double).join(" "));
        }
        for (name, day) in [("msgPut", stats.day_puts()), ("msgGet", stats.day_gets())] {
            let DayTotals { yesterday_morning, today_morning, today_now } = day;
            table.add(&format!("{name}TotalYesterdayMorning"), yesterday_morning);
            table.add(&format!("{name}TotalTodayMorning"), today_morning);
            table.add(&format!("{name}TotalTodayNow"), today_now);
        }
    }

    fn files(&self, table: &mut Table) {
        let config = self.tables.store_config.load();
        let log = self.store.log_range();
        table.add("commitLogMinOffset", log.start);
        table.add("commitLogMaxOffset", log.end);
        // Java does not have this entry.
        if let Some(why) = self.store.health().why_refused() {
            table.add("storeRefusesMessages", why);
        }
        if let Some(blocker) = self.store.log().retention_blocker() {
            table.add(RETENTION_BLOCKED_ENTRY, blocker);
        }
        let panicked_jobs = workers::panicked_jobs();
        if !panicked_jobs.is_empty() {
            table.add(PANICKED_JOBS_ENTRY, panicked_jobs.join(","));
        }
        if let Some(report) = self.corruption() {
            table.add(CORRUPTION_ENTRY, report);
        }
        if let Some(tier) = self.tier.as_deref().map(tier::Tier::status) {
            table.add("tierUploadLagBytes", tier.lag_bytes);
            table.add(TIER_LAG_ENTRY, tier.lag_time.as_secs());
            table.add(TIER_CORRUPT_READS_ENTRY, tier.recent_corrupt_reads);
            tier.download_problem.into_iter().for_each(|problem| table.add(TIER_DOWNLOAD_PROBLEM_ENTRY, problem));
            tier.problem.into_iter().for_each(|problem| table.add(TIER_PROBLEM_ENTRY, problem));
        }
        table.add("remainHowManyDataToFlush", human(log.end.saturating_sub(self.store.flushed().get())));
        table.add("dispatchBehindBytes", log.end.saturating_sub(self.store.dispatched()));
        table.add("earliestMessageTimeStamp", self.store.first_local_store_time().unwrap_or(-1));
        let mut least = f64::MAX;
        for path in config.commit_log_dirs() {
            let ratio = used(&path);
            table.add(&format!("commitLogDiskRatio_{}", path.display()), double(ratio));
            least = least.min(ratio);
        }
        table.add("commitLogDiskRatio", double(least));
        table.add("consumeQueueDiskRatio", double(used(&config.root_dir().join("consumequeue"))));
        if let Some(disk) = Disk::of(&config.store_path_root_dir) {
            let capacity = format!("Total : {}, Free : {}.", human(disk.total), human(disk.free));
            table.add("commitLogDirCapacity", capacity);
        }
    }

    /// Adds the entries by which `doctor` finds a faulty clock, disk or network.
    fn host(&self, table: &mut Table) {
        table.add(CLOCK_ENTRY, workers::clock::host_millis());
        match self.store.disk_state() {
            DiskState::Slow => table.add(DISK_SLOW, true),
            DiskState::Stalled => table.add(DISK_STALLED, true),
            _ => {}
        }
        let Some((link, controller_mode)) = self.controllers.as_ref().zip(self.ha.controller_mode()) else { return };
        link.why_fenced().inspect(|reason| table.add(FENCED_ENTRY, reason));
        link.controller_outage().inspect(|outage| table.add(CONTROLLER_OUTAGE_ENTRY, outage.as_secs()));
        table.add(CONTROLLERS_ENTRY, link.controller_states());
        let slow = controller_mode.slow_replicas();
        if !slow.is_empty() {
            table.add(SLOW_REPLICAS_ENTRY, slow.join(","));
        }
    }

    /// What `doctor --production` cannot tell from the configuration.
    fn production(&self, table: &mut Table) {
        let checks = &self.users.checks;
        let is_checked = |code: &RequestCode| checks.needs_login(code.0) && checks.needs_rights(code.0);
        let has_allowlist = self.users.directory.as_ref().is_some_and(auth::Directory::has_allowlist);
        table.add(ACCESS_CONTROL_ENTRY, MESSAGE_REQUESTS.iter().all(is_checked) && !has_allowlist);
        if self.users.directory.as_ref().is_some_and(auth::Directory::has_invalid_plain_acl) {
            table.add(INVALID_ACL_FILE_ENTRY, true);
        }
        table.add(FERROMQ_VERSION_ENTRY, env!("CARGO_PKG_VERSION"));
        table.add(OVERRIDDEN_DEFAULTS_ENTRY, self.settings.overridden_safe_defaults().join(","));
        table.add(PEER_CHECK_ENTRY, self.peer_check);
        table.add(TLS_ENFORCED_ENTRY, self.tls.as_deref().is_some_and(Tls::is_enforced));
        table.add(TLS_SELF_SIGNED_ENTRY, self.tls.as_deref().is_none_or(Tls::is_self_signed));
        if let Some(error) = remoting::tls::reload_error() {
            table.add(TLS_RELOAD_ERROR_ENTRY, error);
        }
        if let Some(validity) = program::tls::most_urgent_certificate() {
            table.add(CERTIFICATE_VALIDITY_ENTRY, validity);
        }
        if let Some(expiry) = program::tls::next_certificate_expiry() {
            table.add(CERTIFICATE_EXPIRY_ENTRY, expiry);
            if self.controllers.is_some() {
                table.add(admin::audit::TLS_CONTROLLERS_ENTRY, &self.tables.config.load().controller_addr);
            }
        }
        table.add(MAX_OPEN_FILES_ENTRY, getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX));
        disk::ephemeral_file_system(&self.tables.store_config.load())
            .inspect(|name| table.add(EPHEMERAL_STORE_ENTRY, name));
        let directories = self.tables.store_config.load().commit_log_dirs();
        let disks: BTreeMap<_, _> = directories
            .iter()
            .filter_map(|path| Some((path.metadata().ok()?.dev(), Disk::of(path.to_str()?)?.total)))
            .collect();
        if !disks.is_empty() {
            table.add(COMMIT_LOG_DISK_ENTRY, disks.values().sum::<u64>());
        }
    }

    fn corruption(&self) -> Option<String> {
        let mut findings = Some(self.store.findings()).filter(|findings| !findings.is_empty())?;
        findings.sort_by_key(|finding| finding.repair == Repair::Done);
        let report = CorruptionReport {
            findings: findings.iter().take(MAX_LISTED_FINDINGS).map(ToString::to_string).collect(),
            repaired: FileKind::ALL.iter().map(|kind| self.store.finding_counts(*kind).repaired).sum(),
            unrepaired: findings.iter().filter(|finding| finding.repair != Repair::Done).count() as u64,
            missing_files: findings.iter().filter(|finding| finding.repair == Repair::FileMissing).count() as u64,
        };
        serde_json::to_string(&report).ok()
    }

    /// The delivery offset and the maximum offset of each delay level.
    fn delays(&self, table: &mut Table) {
        for (level, offset, end) in self.schedule.progress() {
            table.add(&format!("scheduleMessageOffset_{level}"), format!("{offset},{end}"));
        }
    }

    /// Requests are handled on their connections, so the queues are always empty. The capacities are the
    /// configured ones.
    fn queues(&self, table: &mut Table) {
        let config = self.tables.config.load();
        for (name, capacity) in [
            ("send", config.send_thread_pool_queue_capacity),
            ("pull", config.pull_thread_pool_queue_capacity),
            ("litePull", config.lite_pull_thread_pool_queue_capacity),
            ("query", config.query_thread_pool_queue_capacity),
            ("ack", config.ack_thread_pool_queue_capacity),
        ] {
            table.add(&format!("{name}ThreadPoolQueueSize"), 0);
            table.add(&format!("{name}ThreadPoolQueueCapacity"), capacity);
            table.add(&format!("{name}ThreadPoolQueueHeadWaitTimeMills"), 0);
        }
        table.add("EndTransactionQueueSize", 0);
        table.add("EndTransactionThreadPoolQueueCapacity", config.end_transaction_pool_queue_capacity);
        table.add("dispatchMaxBuffer", 0);
        table.add("pageCacheLockTimeMills", 0);
        // Java returns the largest number without a transient store pool.
        let pool = self.store.pool_remaining();
        table.add("remainTransientStoreBufferNumbs", pool.unwrap_or(i32::MAX as usize));
        if pool.is_some() {
            table.add("remainHowManyDataToCommit", human(self.store.uncommitted()));
        }
        let timer = self.timer.as_ref();
        let number = |of: fn(&Timer) -> i64| timer.map_or(0, |timer| of(timer));
        table.add("timerReadBehind", number(|timer| timer.behind_millis() / 1000));
        table.add("timerOffsetBehind", number(Timer::untaken));
        table.add("timerCongestNum", number(Timer::waiting));
        let (taken, delivered) = timer.map_or((0.0, 0.0), |timer| timer.rates());
        table.add("timerEnqueueTps", double(taken));
        table.add("timerDequeueTps", double(delivered));
    }
}

#[derive(Default)]
struct Table(BTreeMap<String, String>);

impl Table {
    fn add(&mut self, key: &str, value: impl ToString) {
        self.0.insert(key.to_owned(), value.to_string());
    }
}

/// The size of the file system with a path, in bytes.
struct Disk {
    total: u64,
    free: u64,
}

impl Disk {
    fn of(path: &str) -> Option<Disk> {
        let stat = rustix::fs::statvfs(path).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Some(Disk { total: bytes(stat.f_blocks), free: bytes(stat.f_bfree) })
    }
}

/// The used fraction of the file system with a path, 0 to 1; -1 if it is unknown.
fn used(path: &Path) -> f64 {
    disk::partition(path).map_or(-1.0, |partition| partition.used)
}

/// A number as Java's `Double.toString` prints it.
fn double(value: f64) -> String {
    String::from_utf8(fastjson::to_vec(&value).unwrap_or_default()).unwrap_or_default()
}

/// A size with a unit: `236.3 GiB`.
fn human(bytes: u64) -> String {
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let (mut value, mut unit) = (bytes as f64 / 1024.0, 0);
    while value >= 1024.0 && unit < 5 {
        value /= 1024.0;
        unit += 1;
    }
    let letter = char::from(b"KMGTPE"[unit]);
    format!("{value:.1} {letter}iB")
}

/// Returns the value of [`PEER_CHECK_ENTRY`] for the replication port.
fn peer_check(parts: &Parts) -> &'static str {
    let identity = &parts.tables.identity;
    match program::senders::peer_check(identity.tls.as_deref(), identity.network_policy.reach(), &[&identity.brokers]) {
        "none" if parts.users.checks.are_on() => "login",
        check => check,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_as_java_prints_them() {
        assert_eq!(human(0), "0 B");
        assert_eq!(human(1536), "1.5 KiB");
        assert_eq!(human(270_582_939_648), "252.0 GiB");
        assert_eq!(double(0.0), "0.0");
        assert_eq!(double(304.769_230_769_230_8), "304.7692307692308");
    }
}
