//! Each recorded store and backup opens completely, as a client sees it.
//!
//! The stores of one release run side by side, through three stages: just after the recording, when the pending messages
//! are due, and after a restart.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use config::properties::Properties;
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::{Value, json};
use sha1::{Digest, Sha1};
use store::clock;
use store::ctl::{self, Restore, VerifyBackup};
use tempfile::TempDir;
use test_cluster::requests::{request, with_json};
use test_support::{LIMIT, eventually, until};
use tokio::runtime::Handle;

use crate::cluster::{BROKER, Cluster, Files, NAMESRV, SOURCE, commit, pop};
use crate::common::{TestClient, json, message, number, pull};
use crate::recording::{self, ByName, Manifest, Message, Permissions, Tier, text};
use crate::{consumers, shadow};

const SECOND_MS: i64 = 1_000;
const MINUTE_MS: i64 = 60 * SECOND_MS;
/// Stores that ended within this time share the clock. It is well below the ten minutes until their messages are due.
const MAX_SPREAD: i64 = 3 * MINUTE_MS;
const MAX_LITERAL_BODY: usize = 64;
/// The boot id in the recorded `abort` files.
const RECORDED_BOOT_ID: &str = "00000000-0000-0000-0000-000000000000";

#[tokio::test(flavor = "multi_thread")]
async fn released_stores_open_after_a_shutdown_or_a_reboot() {
    for release in recording::releases() {
        check(recording::archives(&release).into_iter().map(Store::unpack).collect()).await;
    }
}

/// Without a reboot the page cache has survived, and recovery takes another path.
#[tokio::test(flavor = "multi_thread")]
async fn released_stores_open_after_a_process_crash() {
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    for release in recording::releases() {
        let mut stores: Vec<_> = recording::archives(&release).into_iter().map(Store::unpack).collect();
        stores.retain(|store| {
            let abort = store.dir.path().join("store/abort");
            let marker = std::fs::read_to_string(&abort).ok().filter(|marker| marker.contains(RECORDED_BOOT_ID));
            marker
                .map(|marker| std::fs::write(abort, marker.replace(RECORDED_BOOT_ID, boot_id.trim())).unwrap())
                .is_some()
        });
        check(stores).await;
    }
}

/// A store in another directory first waits for a response of the recorded writer, which takes more than five seconds.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn released_stores_continue_the_uploads_to_their_tiers() {
    let _clock = crate::CLOCK.lock().await;
    let archives = recording::releases().into_iter().flat_map(|release| recording::archives(&release));
    for store in archives.filter(|archive| manifest_of(archive).tier.is_some()).map(Store::unpack) {
        clock::manual::set(store.manifest.ended + SECOND_MS);
        each(vec![store], Store::check_uploads).await;
    }
}

async fn check(mut stores: Vec<Store>) {
    let _clock = crate::CLOCK.lock().await;
    stores.sort_by_key(|store| store.manifest.ended);
    while let Some(last) = stores.last().map(|store| store.manifest.ended) {
        let batch = stores.split_off(stores.partition_point(|store| store.manifest.ended < last - MAX_SPREAD));
        clock::manual::set(last + SECOND_MS);
        let batch = each(batch, Store::check_recorded_state).await;
        clock::manual::set(last + 12 * MINUTE_MS);
        let batch = each(batch, Store::check_pending_messages).await;
        clock::manual::set(last + 30 * MINUTE_MS);
        each(batch, Store::check_restart).await;
    }
}

/// Runs a stage for all stores concurrently.
async fn each<F: Future<Output = Store> + 'static>(stores: Vec<Store>, stage: fn(Store) -> F) -> Vec<Store> {
    let spawn = |store| tokio::task::spawn_blocking(move || Handle::current().block_on(stage(store)));
    let tasks: Vec<_> = stores.into_iter().map(|store| (store.archive.clone(), spawn(store))).collect();
    let (mut passed, mut failed) = (Vec::new(), Vec::new());
    for (archive, task) in tasks {
        match task.await {
            Ok(store) => passed.push(store),
            Err(error) => failed.push(format!("{}: {error}", archive.display())),
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    passed
}

/// An unpacked store and its servers.
struct Store {
    archive: PathBuf,
    manifest: Manifest,
    files: Files,
    cluster: Option<Cluster>,
    dir: TempDir,
}

impl Store {
    fn unpack(archive: PathBuf) -> Store {
        let dir = tempfile::tempdir().unwrap();
        test_support::unpack_store(&archive, dir.path());
        let manifest = manifest_of(&archive);
        for (path, exists) in &manifest.files {
            assert_eq!(dir.path().join(path).exists(), *exists, "{path} in {}", archive.display());
        }
        for (path, text) in &manifest.texts {
            let content = std::fs::read(dir.path().join(path)).unwrap();
            assert!(String::from_utf8_lossy(&content).contains(text), "{path} in {}", archive.display());
        }
        let files = Files::write(dir.path(), &manifest.settings, &ByName::new());
        if let Some(recorded) = &manifest.shadow {
            shadow::redirect_source(&dir.path().join("store"), recorded, files.port(SOURCE));
        }
        restore_backup(dir.path());
        if let Some(offset) = manifest.truncate_at {
            assert_eq!(store::cut_log(&files.broker_setup().store, offset).unwrap(), offset);
        }
        Store { archive, manifest, files, cluster: None, dir }
    }

    async fn check_recorded_state(mut self) -> Store {
        self.check_controller().await;
        self.check_tier_owner();
        self.cluster = Some(Cluster::start(&self.files).await);
        self.check_epochs().await;
        self.check_metadata().await;
        self.check_messages(&ByName::new()).await;
        let findings = self.cluster().broker.parts().store.findings();
        assert!(findings.is_empty(), "files were rebuilt instead of read: {findings:?}");
        self.check_users().await;
        self.check_pops_in_flight().await;
        self.check_consumers().await;
        if let Some(recorded) = &self.manifest.promotion {
            shadow::check_promotion(&self.admin().await, recorded).await;
        }
        self.promote_shadow().await;
        self
    }

    async fn check_pending_messages(self) -> Store {
        self.commit_open_transactions().await;
        self.check_redelivery().await;
        for member in &self.manifest.members {
            consumers::check_member_pops(&self.admin().await, member, &member.in_flight).await;
        }
        self.check_messages(&self.pending()).await;
        self
    }

    /// What this version has added to the store opens too, and nothing is delivered twice.
    async fn check_restart(mut self) -> Store {
        self.cluster.take().unwrap().stop().await;
        self.cluster = Some(Cluster::start(&self.files).await);
        self.wait_for_revival().await;
        self.check_metadata().await;
        self.check_messages(&self.pending()).await;
        if let Some(recorded) = &self.manifest.pop {
            let popped = self.admin().await.call(pop(&recorded.group, &recorded.topic)).await;
            assert_nothing_popped(&popped);
        }
        self.cluster.take().unwrap().stop().await;
        self
    }

    async fn check_uploads(mut self) -> Store {
        self.cluster = Some(Cluster::start(&self.files).await);
        let broker = self.admin().await;
        broker.send("Plain", 0, "", "uploaded").await;
        let status = async || json(&broker.ok(Command::request(RequestCode::GET_BROKER_RUNTIME_INFO)).await);
        eventually(async || status().await["table"]["tierUploadLagBytes"] == "0").await;
        let report = self.describe_tier();
        assert!(report.contains(&format!("(store {})", self.dir.path().join("store").display())), "{report}");
        self.check_messages(&ByName::from([("Plain/0".to_owned(), vec!["uploaded".to_owned()])])).await;
        self.cluster.take().unwrap().stop().await;
        self
    }

    fn cluster(&self) -> &Cluster {
        self.cluster.as_ref().unwrap()
    }

    async fn admin(&self) -> TestClient {
        self.cluster().connect(BROKER, if self.manifest.users.is_empty() { "" } else { "admin" }).await
    }

    /// Returns the messages that each queue has yet to receive.
    fn pending(&self) -> ByName<Vec<String>> {
        let mut pending = self.manifest.due.clone();
        if let Some(open) = &self.manifest.open_transactions {
            pending.entry(open.queue.clone()).or_default().extend(open.bodies.iter().cloned());
        }
        pending
    }

    /// Waits until the broker has handled all scheduled messages and invisibility timeouts up to a minute ago.
    async fn wait_for_revival(&self) {
        until(|| self.cluster().broker.parts().popper.revived() > clock::now_millis() - MINUTE_MS).await;
    }

    /// Runs the controller alone, because a broker that registers changes the replica group.
    async fn check_controller(&self) {
        let Some(recorded) = &self.manifest.controller else { return };
        let controller = self.files.start_controller().await.unwrap();
        let peer = TestClient::connect(controller.addr()).await;
        let has_leader = async || {
            let metadata = peer.call(Command::request(RequestCode::CONTROLLER_GET_METADATA_INFO)).await;
            metadata.get("isLeader") == Some("true")
        };
        eventually(has_leader).await;
        let name = self.files.broker_name();
        let group = peer.call(request(RequestCode::CONTROLLER_GET_REPLICA_INFO, &[("brokerName", &name)])).await;
        assert_eq!(group.code, 0, "{:?}", group.remark);
        let sync_state_set = json(&group);
        for (field, value) in &recorded.group {
            let found = group.get(field).map_or_else(|| text(&sync_state_set[field]), str::to_owned);
            assert_eq!(found, text(value), "{field}");
        }
        controller.stop().await;
    }

    /// Returns what `--check` reports about the tier. It panics unless the tier belongs to the store.
    fn describe_tier(&self) -> String {
        tier::check(&self.files.broker_setup()).unwrap().expect("tiered storage")
    }

    fn check_tier_owner(&self) {
        let Some(Tier { end, writer_host, writer_store }) = &self.manifest.tier else { return };
        let report = self.describe_tier();
        let expected = format!("up to {end}, last written by {writer_host} (store {writer_store})");
        assert!(report.contains(&expected), "{report}");
    }

    /// A shadow delivers its pending messages only as a master.
    async fn promote_shadow(&mut self) {
        let Some(recorded) = &self.manifest.shadow else { return };
        let mut cluster = self.cluster.take().unwrap();
        cluster.broker = shadow::check_and_promote(cluster.broker, &self.dir.path().join("store"), recorded).await;
        self.cluster = Some(cluster);
    }

    async fn check_epochs(&self) {
        let Some(recorded) = &self.manifest.controller else { return };
        let cache = json(&self.admin().await.ok(Command::request(RequestCode::GET_BROKER_EPOCH_CACHE)).await);
        let epoch = |entry: &Value| (entry["epoch"].as_i64().unwrap(), entry["startOffset"].as_i64().unwrap());
        let epochs: Vec<_> = cache["epochList"].as_array().unwrap().iter().map(epoch).collect();
        assert!(epochs.starts_with(&recorded.epochs), "{epochs:?}");
    }

    async fn check_metadata(&self) {
        let (broker, namesrv) = (self.admin().await, self.cluster().connect(NAMESRV, "").await);
        for (code, table, recorded) in [
            (RequestCode::GET_ALL_TOPIC_CONFIG, "topicConfigTable", &self.manifest.topics),
            (RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "subscriptionGroupTable", &self.manifest.groups),
        ] {
            let page = [("topicSeq", "0"), ("maxTopicNum", "1000"), ("groupSeq", "0"), ("maxGroupNum", "1000")];
            let all = json(&broker.ok(request(code, &page)).await);
            for (name, recorded) in recorded {
                assert!(contains(&all[table][name], recorded), "{name}: {} is not {recorded}", all[table][name]);
            }
        }
        for (key, value) in &self.manifest.config {
            let listed = broker.ok(Command::request(RequestCode::GET_BROKER_CONFIG)).await;
            let listed = Properties::parse(&listed.body).unwrap();
            assert_eq!(listed.get(key), Some(value.as_str()), "{key}");
        }
        for (name, offset) in &self.manifest.offsets {
            let (topic, group) = name.split_once('@').unwrap();
            let fields = [("topic", topic), ("consumerGroup", group), ("queueId", "0")];
            let response = broker.ok(request(RequestCode::QUERY_CONSUMER_OFFSET, &fields)).await;
            assert_eq!(number(&response, "offset"), *offset, "{name}");
        }
        for (name, value) in &self.manifest.kv {
            let (namespace, key) = name.split_once('/').unwrap();
            let response =
                namesrv.call(request(RequestCode::GET_KV_CONFIG, &[("namespace", namespace), ("key", key)])).await;
            assert_eq!(response.get("value"), value.as_deref(), "{name}");
        }
        for (topic, recorded) in &self.manifest.routes {
            let route = json(&namesrv.ok(request(RequestCode::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)])).await);
            assert!(contains(&route["queueDatas"], recorded), "{topic}: {route}");
        }
    }

    /// Each queue has exactly its recorded messages, followed by those of `added` in any order.
    async fn check_messages(&self, added: &ByName<Vec<String>>) {
        let (manifest, broker) = (&self.manifest, self.admin().await);
        let queues: BTreeSet<_> = manifest.queues.keys().chain(manifest.due.keys()).chain(added.keys()).collect();
        for queue in queues {
            let recorded = manifest.queues.get(queue).map_or(&[][..], Vec::as_slice);
            let mut added = added.get(queue).cloned().unwrap_or_default();
            let found = read_at_least(&broker, queue, recorded.len() + added.len()).await;
            let (old, new) = found.split_at(recorded.len());
            assert_eq!(old, recorded, "{queue}");
            let mut new: Vec<_> = new.iter().map(|message| message.body.clone()).collect();
            new.sort();
            added.sort();
            assert_eq!(new, added, "{queue}");
        }
        for (name, recorded) in &manifest.keys {
            let (topic, key) = name.split_once('/').unwrap();
            let query = request(RequestCode::QUERY_MESSAGE, &[("topic", topic), ("key", key), ("maxNum", "64")]);
            let found = broker.ok(query.field("beginTimestamp", 0).field("endTimestamp", i64::MAX)).await;
            assert_eq!(sorted_bodies(&found), Vec::from_iter(recorded.iter().cloned()), "{name}");
        }
        if let Some(compacted) = &manifest.compacted {
            let found = read_at_least(&broker, &compacted.queue, compacted.kept.len()).await;
            assert_eq!(found.iter().map(|message| message.body.clone()).collect::<Vec<_>>(), compacted.kept);
            let last: ByName<_> =
                found.into_iter().map(|found| (found.properties["KEYS"].clone(), found.body)).collect();
            assert_eq!(last, compacted.last);
        }
    }

    async fn check_users(&self) {
        let is_allowed = |response: Command| match ResponseCode(response.code) {
            ResponseCode::SUCCESS => true,
            ResponseCode::NO_PERMISSION => false,
            _ => panic!("{response:?}"),
        };
        for (user, recorded) in &self.manifest.users {
            let client = self.cluster().connect(BROKER, user).await;
            let send = is_allowed(client.call(message("Guarded", 0, "", "probe")).await);
            let pull = is_allowed(client.call(pull("Reader", "Plain", 0, 0, "*")).await);
            assert_eq!(&Permissions { send, pull }, recorded, "user {user:?}");
        }
        for (user, recorded) in &self.manifest.acls {
            let get = request(RequestCode::AUTH_GET_ACL, &[("subject", &format!("User:{user}"))]);
            let acl = json(&self.admin().await.ok(get).await);
            let policies = acl["policies"].as_array().unwrap();
            let entries: Vec<_> = policies.iter().flat_map(|policy| policy["entries"].as_array().unwrap()).collect();
            let is_present = |recorded| entries.iter().any(|entry| contains(entry, recorded));
            assert!(entries.len() == recorded.len() && recorded.values().all(is_present), "{user}: {acl}");
        }
    }

    /// Messages in flight stay invisible. The last of them is acknowledged with its recorded receipt handle.
    async fn check_pops_in_flight(&self) {
        let Some(recorded) = &self.manifest.pop else { return };
        let broker = self.admin().await;
        let query = json!({"clientId": "c", "consumerGroup": recorded.group, "topic": recorded.topic,
            "messageModel": "BROADCASTING", "strategyName": "AVG"});
        let assigned = json(&broker.ok(with_json(RequestCode::QUERY_ASSIGNMENT, &query)).await);
        assert_eq!(assigned["messageQueueAssignments"][0]["mode"], "POP", "{assigned}");

        assert_eq!(sorted_bodies(&broker.ok(pop(&recorded.group, &recorded.topic)).await), recorded.never_popped);
        let ordered = broker.call(pop(&recorded.group, &recorded.ordered_topic).field("order", true)).await;
        assert_nothing_popped(&ordered);

        let receipt = recorded.in_flight.values().next_back().unwrap();
        let ack = request(RequestCode::ACK_MESSAGE, &[("extraInfo", &receipt.handle.join(" "))]);
        broker.ok(receipt.fields.iter().fold(ack, |ack, (name, value)| ack.field(name, text(value)))).await;
    }

    async fn check_consumers(&self) {
        let broker = self.admin().await;
        consumers::check_starts(&broker, &self.manifest.starts).await;
        for member in &self.manifest.members {
            consumers::check_member_pops(&broker, member, &member.never_popped).await;
        }
        if let Some(recorded) = &self.manifest.shared {
            consumers::check_shared_queue(broker, recorded).await;
        }
    }

    async fn check_redelivery(&self) {
        self.wait_for_revival().await;
        let Some(recorded) = &self.manifest.pop else { return };
        let broker = self.admin().await;
        let mut unacknowledged: Vec<_> = recorded.in_flight.keys().cloned().collect();
        unacknowledged.pop();
        assert_eq!(sorted_bodies(&broker.ok(pop(&recorded.group, &recorded.topic)).await), unacknowledged);
        let ordered = broker.ok(pop(&recorded.group, &recorded.ordered_topic).field("order", true)).await;
        let ordered: Vec<_> = messages(&ordered).into_iter().map(|message| message.body).collect();
        assert_eq!(ordered, recorded.ordered_when_due);
    }

    /// Commits each transaction that the broker checks; only the open ones may be checked.
    async fn commit_open_transactions(&self) {
        let Some(recorded) = &self.manifest.open_transactions else { return };
        let producer = self.admin().await;
        producer.producer_heartbeat("p", &recorded.producer_group).await;
        let mut open: BTreeSet<_> = recorded.bodies.iter().collect();
        while !open.is_empty() {
            let check = producer.next(LIMIT).await.expect("a transaction check");
            assert_eq!(check.code, RequestCode::CHECK_TRANSACTION_STATE.0);
            let body = messages(&check).remove(0).body;
            assert!(recorded.bodies.contains(&body), "the finished transaction {body} is checked");
            if open.remove(&body) {
                let (offset, position) = (number(&check, "tranStateTableOffset"), number(&check, "commitLogOffset"));
                producer.ok(commit(&recorded.producer_group, offset, position)).await;
            }
        }
    }
}

fn manifest_of(archive: &Path) -> Manifest {
    recording::read(&archive.with_extension("").with_extension("json"))
}

/// Verifies the archive's backup, if it has one, and restores it as its store.
fn restore_backup(unpacked: &Path) {
    let (dir, store, out) = (&unpacked.join("backup"), &unpacked.join("store"), &mut Vec::new());
    if !dir.exists() {
        return;
    }
    let verify = VerifyBackup { dir, number: None, trial_restore: None, conf: None };
    let errors = ctl::verify_backup(&verify, &mut |_, _| {}, out).unwrap();
    let restore = Restore { dir, number: None, store, log_dirs: &[], conf: None };
    let differences = tokio::task::block_in_place(|| ctl::restore(&restore, &mut |_, _| {}, out)).unwrap();
    assert_eq!((errors, differences), (0, 0), "{}", String::from_utf8_lossy(out));
}

#[track_caller]
fn assert_nothing_popped(response: &Command) {
    assert_eq!((response.code, sorted_bodies(response)), (ResponseCode::POLLING_TIMEOUT.0, Vec::new()));
}

/// Whether `found` equals `recorded`, apart from fields that were added to objects since.
pub(crate) fn contains(found: &Value, recorded: &Value) -> bool {
    match (found, recorded) {
        (Value::Object(_), Value::Object(fields)) => fields.iter().all(|(name, value)| contains(&found[name], value)),
        (Value::Array(found), Value::Array(recorded)) => {
            found.len() == recorded.len() && found.iter().zip(recorded).all(|(found, value)| contains(found, value))
        }
        _ => found == recorded,
    }
}

/// Pulls a queue to its end, once it has `count` messages.
async fn read_at_least(broker: &TestClient, queue: &str, count: usize) -> Vec<Message> {
    let (topic, id) = queue.rsplit_once('/').unwrap();
    let (mut found, mut offset, start) = (Vec::new(), 0, Instant::now());
    loop {
        let response = broker.call(pull("Reader", topic, id.parse().unwrap(), offset, "*")).await;
        if response.code == ResponseCode::SUCCESS.0 {
            found.extend(messages(&response));
            offset = number(&response, "nextBeginOffset");
        } else if found.len() >= count {
            return found;
        } else {
            assert!(start.elapsed() < LIMIT, "{queue} has {} of {count} messages: {response:?}", found.len());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

fn messages(response: &Command) -> Vec<Message> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let (mut messages, mut rest) = (Vec::new(), &response.body[..]);
    while !rest.is_empty() {
        let view = test_cluster::responses::delivered_record(rest).unwrap();
        messages.push(Message {
            body: body_name(view.body()),
            offset: view.queue_offset(),
            position: view.phys_offset(),
            stored: view.store_timestamp(),
            flag: view.flag(),
            properties: view.properties().map(|(name, value)| (text(name), text(value))).collect(),
        });
        rest = &rest[view.size()..];
    }
    messages
}

/// Returns a body as the manifests name it: short text as it is, anything else by its digest.
fn body_name(body: &[u8]) -> String {
    match std::str::from_utf8(body) {
        Ok(text) if text.len() <= MAX_LITERAL_BODY => text.to_owned(),
        _ => Sha1::digest(body).iter().fold("sha1:".to_owned(), |name, byte| format!("{name}{byte:02x}")),
    }
}

pub(crate) fn sorted_bodies(response: &Command) -> Vec<String> {
    let mut bodies: Vec<_> = messages(response).into_iter().map(|message| message.body).collect();
    bodies.sort();
    bodies
}
