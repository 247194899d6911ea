//! Requests to another broker of the group for the tables that are not in the log.
//!
//! Topics and groups come in pages of [`PAGE`] entries. If a table changes between two pages it is read from
//! the beginning. The caller gets a whole table or an error.
//!
//! The client of a replica in controller mode returns only responses that [`MasterCheck`] attributes to the master.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use remoting::body::diagnostics::ACCESS_CONTROL_ENTRY;
use remoting::body::epochs::EpochEntryCache;
use remoting::body::fastjson::{self, JsonError};
use remoting::body::kv::KvTable;
use remoting::body::request_mode::MessageRequestModes;
use remoting::body::subscription_group::SubscriptionGroupTable;
use remoting::body::topic::{DataVersion, TopicConfigAndMapping};
use remoting::client::{Client, ClientError, ConnectionId};
use remoting::header::{ExchangeHAInfo, GetAllSubscriptionGroup, GetAllTopicConfig};
use remoting::{Command, RequestCode, ResponseCode};
use serde::de::DeserializeOwned;
use store::deletions::Purge;
use store::timer::{Marks, Ours};
use thiserror::Error;

use super::master_check::MasterCheck;
use crate::access::users::{PAGE_AFTER, PAGED};
use crate::base::identity::Identity;
use crate::cluster::replication::MasterState;
use crate::metadata::tables::offsets::{LiteOffsetList, OffsetTables};
use crate::metadata::tables::timer_counts::TimerMetricsBody;
use crate::produce::schedule::DelayOffsets;
use crate::produce::state_log::Source;
use crate::produce::timer::{CLOCK_SETBACKS, DELIVERS_POSTPONED};

/// The field of a response to 906 by which a master says that it writes the state log; `false` if its disk has failed.
pub(crate) const STATE_LOG_FIELD: &str = "stateLog";
/// The field of a request 43 and of its response by which brokers agree on pages for the offsets of lite topics.
pub(crate) const LITE_PAGED_FIELD: &str = "litePaged";

/// The field of a request 43 with the CRC-32 of the last response. A FerroMQ broker whose response would be the same
/// returns the field, and no body.
pub(crate) const KNOWN_CHECKSUM_FIELD: &str = "knownChecksum";

/// Entries of a page.
const PAGE: i32 = 2000;
/// How long a page may take.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long all pages of a table may take.
const TABLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long other answers may take.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Why another broker's table was not taken over. Our table is unchanged.
#[derive(Debug, Error)]
pub enum SyncError {
    /// The request failed.
    #[error(transparent)]
    Call(#[from] ClientError),
    /// The broker refused the request.
    #[error("code {code}: {remark}")]
    Refused {
        /// The response code.
        code: i32,
        remark: String,
    },
    /// The body cannot be read.
    #[error("the answer cannot be read: {0}")]
    Body(#[from] JsonError),
    /// The answer is not the whole table.
    #[error("the answer is not whole")]
    Partial,
    /// The users of the master cannot be taken over.
    #[error(transparent)]
    Users(#[from] auth::CopyError),
    /// The table was taken over but not saved; the next copy saves it.
    #[error(transparent)]
    Disk(#[from] store::StoreError),
}

/// A broker's answer about replication (906).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HaInfo {
    /// Its replication address.
    pub(crate) ha_addr: Option<String>,
    /// The end of its log when it started.
    pub(crate) flush_offset: Option<i64>,
    /// Its address for clients.
    pub(crate) addr: Option<String>,
}

/// A table that comes in pages.
trait Paged: DeserializeOwned + Default {
    /// The field of an answer that holds the number of entries.
    const TOTAL: &'static str;

    /// The request for the page that begins at an entry, with at most `max` entries. An empty version stands for any.
    fn request(from: i32, max: i32, version: &str) -> Command;

    fn version(&self) -> DataVersion;

    /// The number of entries, as pages count them.
    fn entries(&self) -> usize;

    fn add(&mut self, page: Self);
}

impl Paged for TopicConfigAndMapping {
    const TOTAL: &'static str = "totalTopicNum";

    fn request(from: i32, max: i32, version: &str) -> Command {
        let header =
            GetAllTopicConfig { topic_seq: from, max_topic_num: Some(max), data_version: Some(version.into()) };
        Command::request(RequestCode::GET_ALL_TOPIC_CONFIG).header(&header)
    }

    fn version(&self) -> DataVersion {
        self.data_version
    }

    fn entries(&self) -> usize {
        self.topic_config_table.len()
    }

    fn add(&mut self, page: Self) {
        (self.data_version, self.mapping_data_version) = (page.data_version, page.mapping_data_version);
        self.topic_queue_mapping_detail_map.extend(page.topic_queue_mapping_detail_map);
        self.topic_config_table.extend(page.topic_config_table);
    }
}

impl Paged for SubscriptionGroupTable {
    const TOTAL: &'static str = "totalGroupNum";

    fn request(from: i32, max: i32, version: &str) -> Command {
        let header =
            GetAllSubscriptionGroup { group_seq: from, max_group_num: Some(max), data_version: Some(version.into()) };
        Command::request(RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG).header(&header)
    }

    fn version(&self) -> DataVersion {
        self.data_version
    }

    fn entries(&self) -> usize {
        self.subscription_group_table.len()
    }

    fn add(&mut self, page: Self) {
        self.data_version = page.data_version;
        self.forbidden_table.extend(page.forbidden_table);
        self.subscription_group_table.extend(page.subscription_group_table);
    }
}

/// Sends requests to other brokers.
pub struct MasterClient {
    client: Client,
    master_check: Option<MasterCheck>,
    /// Whether the last table came in pages. Otherwise the question for its version returns all of it.
    has_pages: AtomicBool,
    /// The body of the last consumer offsets, and its CRC-32.
    last_offsets: Mutex<(Bytes, u32)>,
}

/// The counters of a broker that show whether its clients are active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Activity {
    pub(super) log_end: u64,
    delivered_messages: Option<u64>,
    pub(super) is_ferromq: bool,
}

impl MasterClient {
    /// Creates a client that encodes headers as this broker does.
    pub(crate) fn new(who: &Identity) -> MasterClient {
        let client = who.client_for_brokers();
        MasterClient { client, master_check: None, has_pages: false.into(), last_offsets: Mutex::default() }
    }

    /// Creates a client that accepts only the responses of the elected master.
    pub(super) fn for_elected_master(who: &Arc<Identity>) -> MasterClient {
        MasterClient { master_check: Some(MasterCheck::new(who.clone())), ..MasterClient::new(who) }
    }

    /// Closes all connections; the next request opens new ones.
    pub(crate) fn close(&self) {
        self.client.close();
    }

    /// All topics (21).
    pub(crate) async fn topics(&self, addr: &str) -> Result<TopicConfigAndMapping, SyncError> {
        self.pages(addr).await
    }

    /// All groups (201).
    pub(crate) async fn groups(&self, addr: &str) -> Result<SubscriptionGroupTable, SyncError> {
        self.pages(addr).await
    }

    /// The versions of the tables of topics and groups.
    pub(crate) async fn versions(&self, addr: &str) -> Result<[DataVersion; 2], SyncError> {
        let topics = self.version::<TopicConfigAndMapping>(addr).await?;
        Ok([topics, self.version::<SubscriptionGroupTable>(addr).await?])
    }

    /// Returns whether [`MasterClient::versions`] costs less than the whole tables.
    pub(super) fn has_pages(&self) -> bool {
        self.has_pages.load(Ordering::Relaxed)
    }

    /// Returns the CRC-32 of the consumer offsets that were received last.
    pub(super) fn offsets_checksum(&self) -> u32 {
        self.last_offsets.lock().1
    }

    async fn version<T: Paged>(&self, addr: &str) -> Result<DataVersion, SyncError> {
        let answer = self.call(addr, T::request(0, 1, ""), TIMEOUT).await?;
        Ok(fastjson::from_slice::<T>(&answer.body)?.version())
    }

    async fn pages<T: Paged>(&self, addr: &str) -> Result<T, SyncError> {
        let deadline = Instant::now() + TABLE_TIMEOUT;
        let mut whole = T::default();
        let mut known: Option<DataVersion> = None;
        let mut got = 0;
        loop {
            let text = known.as_ref().map(version_text).unwrap_or_default();
            let answer = self.call(addr, T::request(got, PAGE, &text), PAGE_TIMEOUT).await?;
            let page: T = fastjson::from_slice(&answer.body)?;
            let total = answer.get(T::TOTAL).and_then(|total| total.parse::<i32>().ok());
            self.has_pages.store(total.is_some(), Ordering::Relaxed);
            if known.is_some_and(|known| known != page.version()) {
                (whole, known, got) = (T::default(), None, 0);
            } else {
                let entries = page.entries();
                got = got.saturating_add(i32::try_from(entries).unwrap_or(i32::MAX));
                known = Some(page.version());
                whole.add(page);
                match total {
                    Some(total) if got < total && entries == 0 => return Err(SyncError::Partial),
                    Some(total) if got < total => {}
                    // Every broker has system topics and groups, so an empty table is an error.
                    _ if whole.entries() == 0 => return Err(SyncError::Partial),
                    _ => return Ok(whole),
                }
            }
            if Instant::now() > deadline {
                return Err(SyncError::Partial);
            }
        }
    }

    /// Returns the consumers' offsets (43). A FerroMQ broker sends those of lite topics apart, so their number has no limit.
    pub(crate) async fn offsets(&self, addr: &str) -> Result<(OffsetTables, LiteOffsetList), SyncError> {
        let request = || Command::request(RequestCode::GET_ALL_CONSUMER_OFFSET);
        let known = self.last_offsets.lock().clone();
        let first = request().field(LITE_PAGED_FIELD, true).field(KNOWN_CHECKSUM_FIELD, known.1);
        let response = self.call(addr, first, PAGE_TIMEOUT).await?;
        let (body, checksum) = match response.get(KNOWN_CHECKSUM_FIELD) {
            Some(_) => known,
            None => (response.body.clone(), crc32fast::hash(&response.body)),
        };
        let tables = fastjson::from_slice::<Option<_>>(&body)?.ok_or(SyncError::Partial)?;
        *self.last_offsets.lock() = (body, checksum);
        let (mut lite, deadline) = (LiteOffsetList::default(), Instant::now() + TABLE_TIMEOUT);
        while response.get(LITE_PAGED_FIELD).is_some() {
            let (group, topic) = lite.last().unwrap_or_default();
            let next = request().field("liteAfterGroup", group).field("liteAfterTopic", topic);
            let body = self.call(addr, next, PAGE_TIMEOUT).await?.body;
            let page: LiteOffsetList = serde_json::from_slice(&body).map_err(|_| SyncError::Partial)?;
            if page.last().is_none() {
                break;
            } else if !lite.append(page) || Instant::now() > deadline {
                return Err(SyncError::Partial);
            }
        }
        Ok((tables, lite))
    }

    /// Delivery offsets of the delay levels (45).
    pub(crate) async fn delay_offsets(&self, addr: &str) -> Result<DelayOffsets, SyncError> {
        self.table(addr, RequestCode::GET_ALL_DELAY_OFFSET).await
    }

    /// Request modes of the groups (402).
    pub(crate) async fn request_modes(&self, addr: &str) -> Result<MessageRequestModes, SyncError> {
        self.table(addr, RequestCode::GET_ALL_MESSAGE_REQUEST_MODE).await
    }

    /// The purges that are newer than a time, with their topics. The oldest is first.
    pub(super) async fn purges(&self, addr: &str, after: i64) -> Result<Vec<(String, Purge)>, SyncError> {
        let request = Command::request(RequestCode::GET_PURGES).field("after", after);
        serde_json::from_slice(&self.call(addr, request, TIMEOUT).await?.body).map_err(|_| SyncError::Partial)
    }

    /// Numbers of waiting timed messages (61).
    pub(crate) async fn timer_counts(&self, addr: &str) -> Result<TimerMetricsBody, SyncError> {
        self.table(addr, RequestCode::GET_TIMER_METRICS).await
    }

    /// The checkpoint of the timer (60).
    pub async fn timer_marks(&self, addr: &str) -> Result<Marks, SyncError> {
        let request = Command::request(RequestCode::GET_TIMER_CHECK_POINT).field(DELIVERS_POSTPONED, true);
        let answer = self.call(addr, request, TIMEOUT).await?;
        let marks = Marks::decode(&answer.body).ok_or(SyncError::Partial)?;
        let setbacks =
            answer.get(CLOCK_SETBACKS).map(serde_json::from_str).transpose().map_err(|_| SyncError::Partial)?;
        Ok(Marks { ours: setbacks.map(|setbacks| Ours { setbacks, ..Ours::default() }), ..marks })
    }

    /// The body of the policies (3010).
    pub(super) async fn policies(&self, addr: &str) -> Result<Bytes, SyncError> {
        Ok(self.call(addr, Command::request(RequestCode::AUTH_LIST_ACL), TIMEOUT).await?.body)
    }

    /// The body of the [page](auth::Page) of users behind a name (3005). A broker without pages sends its list of users.
    pub(super) async fn user_page(&self, addr: &str, after: Option<&str>) -> Result<Bytes, SyncError> {
        let mut request = Command::request(RequestCode::AUTH_LIST_USER).field(PAGED, true);
        if let Some(after) = after {
            request = request.field(PAGE_AFTER, after);
        }
        Ok(self.call(addr, request, TIMEOUT).await?.body)
    }

    /// Sends our addresses to a slave, or asks a master for its own (906).
    pub(crate) async fn exchange_ha_info(&self, addr: &str, ours: &HaInfo) -> Result<HaInfo, SyncError> {
        Ok(self.ha_info_and_source(addr, ours).await?.0)
    }

    /// Whether a master can no longer write its state log.
    pub(super) async fn has_failed_disk(&self, addr: &str) -> Result<bool, SyncError> {
        let response = self.call(addr, Command::request(RequestCode::EXCHANGE_BROKER_HA_INFO), TIMEOUT).await?;
        Ok(response.get(STATE_LOG_FIELD) == Some("false"))
    }

    /// As [`MasterClient::exchange_ha_info`], with the way in which the broker's replicas get its tables.
    pub(super) async fn ha_info_and_source(&self, addr: &str, ours: &HaInfo) -> Result<(HaInfo, Source), SyncError> {
        let header = ExchangeHAInfo {
            master_ha_address: ours.ha_addr.as_deref().map(Into::into),
            master_flush_offset: ours.flush_offset,
            master_address: ours.addr.as_deref().map(Into::into),
        };
        let request = Command::request(RequestCode::EXCHANGE_BROKER_HA_INFO).header(&header);
        // An elected master reports its address before its epoch is on disk. The replica checks it after the handshake.
        let answer = self.call_any_broker(addr, request, TIMEOUT).await?;
        let field = |name| answer.get(name).filter(|value| !value.is_empty()).map(str::to_owned);
        let info = HaInfo {
            ha_addr: field("masterHaAddress"),
            flush_offset: answer.get("masterFlushOffset").and_then(|offset| offset.parse().ok()),
            addr: field("masterAddress"),
        };
        Ok((info, if answer.get(STATE_LOG_FIELD) == Some("true") { Source::StateLog } else { Source::Polling }))
    }

    /// The maximum offset of a queue (30); 0 when there is no such queue.
    pub(crate) async fn max_offset(&self, addr: &str, topic: &str, queue_id: i32) -> Result<i64, SyncError> {
        let request = Command::request(RequestCode::GET_MAX_OFFSET)
            .field("topic", topic)
            .field("queueId", queue_id)
            .field("lo", false);
        let answer = self.call(addr, request, TIMEOUT).await?;
        answer.get("offset").and_then(|offset| offset.parse().ok()).ok_or(SyncError::Partial)
    }

    /// The end of a broker's log (from 28).
    pub(crate) async fn log_end(&self, addr: &str) -> Result<u64, SyncError> {
        Ok(self.log(addr).await?.0)
    }

    pub(super) async fn activity(&self, addr: &str) -> Result<Activity, SyncError> {
        let KvTable { table } = self.table(addr, RequestCode::GET_BROKER_RUNTIME_INFO).await?;
        let number = |name| table.get(name)?.parse().ok();
        Ok(Activity {
            log_end: number("commitLogMaxOffset").ok_or(SyncError::Partial)?,
            delivered_messages: number("msgGetTotalTodayNow"),
            is_ferromq: table.contains_key(ACCESS_CONTROL_ENTRY),
        })
    }

    /// Returns the start of a broker's commit log (28).
    pub(crate) async fn log_start(&self, addr: &str) -> Result<u64, SyncError> {
        let figures: KvTable = self.table(addr, RequestCode::GET_BROKER_RUNTIME_INFO).await?;
        figures.table.get("commitLogMinOffset").and_then(|value| value.parse().ok()).ok_or(SyncError::Partial)
    }

    /// What a new slave must know about a master without controllers.
    pub(super) async fn state(&self, addr: &str) -> Result<MasterState, SyncError> {
        let keys = self.call(addr, Command::request(RequestCode::GET_BROKER_CONFIG), TIMEOUT).await?.body;
        let has_line = |line: &str| keys.split(|byte| *byte == b'\n').any(|it| it.trim_ascii() == line.as_bytes());
        // RocketMQ 4 lacks `inSyncReplicas`, and always requires a slave.
        let requires_slaves = has_line("brokerRole=SYNC_MASTER") && !has_line("inSyncReplicas=1");
        let figures: KvTable = self.table(addr, RequestCode::GET_BROKER_RUNTIME_INFO).await?;
        // Java reports -1 as the start of an empty log.
        let offset = |name| Some(figures.table.get(name)?.parse::<i64>().ok()?.max(0).cast_unsigned());
        let (start, end) = offset("commitLogMinOffset").zip(offset("commitLogMaxOffset")).ok_or(SyncError::Partial)?;
        Ok(MasterState { log: start..end, requires_slaves })
    }

    /// Succeeds if a broker responds at all. Returns its time (ms since the epoch), unless the broker is too old.
    pub(crate) async fn probe(&self, addr: &str) -> Result<Option<i64>, ClientError> {
        // The client itself rejects the second request for a Java broker, so that one proves no contact.
        self.client.call(addr, Command::request(RequestCode::GET_BROKER_HA_STATUS), TIMEOUT).await?;
        let response = self.client.call(addr, Command::request(RequestCode::GET_BROKER_TIME), TIMEOUT).await?;
        Ok(response.get(remoting::body::diagnostics::CLOCK_ENTRY).and_then(|time| time.parse().ok()))
    }

    /// The end of a broker's log, and the bytes before it that are not dispatched.
    pub(super) async fn log(&self, addr: &str) -> Result<(u64, u64), SyncError> {
        let figures: KvTable = self.table(addr, RequestCode::GET_BROKER_RUNTIME_INFO).await?;
        let figure =
            |name| figures.table.get(name).and_then(|value| value.parse::<u64>().ok()).ok_or(SyncError::Partial);
        Ok((figure("commitLogMaxOffset")?, figure("dispatchBehindBytes")?))
    }

    async fn table<T: DeserializeOwned>(&self, addr: &str, code: RequestCode) -> Result<T, SyncError> {
        let answer = self.call(addr, Command::request(code), TIMEOUT).await?;
        // Java answers with an empty body or `null` when it has no table.
        fastjson::from_slice::<Option<T>>(&answer.body)?.ok_or(SyncError::Partial)
    }

    /// Sends a request to the master. A rejection also has consequences, so it must come from the master too.
    pub(super) async fn call(&self, addr: &str, request: Command, timeout: Duration) -> Result<Command, SyncError> {
        let (response, connection) = self.client.call_with_connection(addr, request, timeout).await?;
        if let Some(check) = self.master_check.as_ref().filter(|check| !check.is_verified(connection))
            && self.identify(check, addr).await? != connection
        {
            return Err(ClientError::Broken(addr.to_owned()).into());
        }
        successful(response)
    }

    /// Sends a request to a broker in any role.
    pub(super) async fn call_any_broker(
        &self,
        addr: &str,
        request: Command,
        timeout: Duration,
    ) -> Result<Command, SyncError> {
        successful(self.client.call(addr, request, timeout).await?)
    }

    /// Fails in controller mode unless the broker at `addr` is the master now.
    pub(super) async fn verify_master(&self, addr: &str) -> Result<(), SyncError> {
        let Some(check) = &self.master_check else { return Ok(()) };
        self.identify(check, addr).await.map(drop)
    }

    /// Returns the connection on which the broker at `addr` has shown that it is the master.
    async fn identify(&self, check: &MasterCheck, addr: &str) -> Result<ConnectionId, SyncError> {
        let request = Command::request(RequestCode::GET_BROKER_EPOCH_CACHE);
        let (response, connection) = self.client.call_with_connection(addr, request, TIMEOUT).await?;
        let reported = match successful(response) {
            Ok(response) => fastjson::from_slice(&response.body)?,
            Err(error) if is_denied(&error) => return Err(error),
            // A broker without controllers has no epochs.
            Err(_) => EpochEntryCache::default(),
        };
        check.verify(addr, connection, &reported)?;
        Ok(connection)
    }
}

/// Whether the broker has rejected the credentials of this replica.
pub(super) fn is_denied(error: &SyncError) -> bool {
    matches!(error, SyncError::Refused { code, .. } if *code == ResponseCode::NO_PERMISSION.0)
}

fn successful(response: Command) -> Result<Command, SyncError> {
    if response.code != ResponseCode::SUCCESS.0 {
        return Err(SyncError::Refused { code: response.code, remark: response.remark.unwrap_or_default() });
    }
    Ok(response)
}

fn version_text(version: &DataVersion) -> String {
    String::from_utf8(fastjson::to_vec(version).unwrap_or_default()).unwrap_or_default()
}
