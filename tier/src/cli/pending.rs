//! The messages that Java reads only from its commit log, never from its tier.

use std::collections::BTreeMap;
use std::path::Path;

use config::MessageStoreConfig;
use config::store_layout;
use config::system_names::{
    self, POSTPONED_TOPIC, REVIVE_GROUP, REVIVE_PREFIX, SCHEDULE_TOPIC, TIMER_TOPIC, TRANSACTION_GROUP,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use store::Store;
use store::json_file::{JsonFile, Loaded};
use store::record::properties::name::INNER_MULTI_DISPATCH;
use store::record::{RecordView, sys_flag};
use store::timer::TimerFiles;

use crate::error::{Error, Result};

const TRANSACTION_TOPICS: [&str; 2] = [system_names::HALF_TOPIC, system_names::OP_HALF_TOPIC];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Scheduled,
    Transaction,
    Popped,
    Light,
    Batch,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Scheduled => "scheduled messages",
            Kind::Transaction => "open transactions",
            Kind::Popped => "unacknowledged pops",
            Kind::Light => "lite topics or light queues",
            Kind::Batch => "batches",
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct OffsetFile<Key: Ord, Offsets> {
    offset_table: BTreeMap<Key, Offsets>,
}

/// The saved progress of a stopped broker. After a crash it is older than the real one.
pub(super) struct Pending<'a> {
    store: &'a Store,
    /// The log offset of the timer's oldest message, and the offset of the next one that it will take.
    timer: (u64, i64),
    /// Some due messages wait for another download, in a form that Java cannot deliver.
    pub(super) has_postponed: bool,
    delay_levels: BTreeMap<String, i64>,
    /// By `TOPIC@GROUP` and queue id.
    consumer_offsets: BTreeMap<String, BTreeMap<String, i64>>,
}

impl Pending<'_> {
    pub(super) fn read<'a>(store: &'a Store, config: &MessageStoreConfig) -> Result<Pending<'a>> {
        let (root, mut timer, mut has_postponed) = (config.root_dir(), (u64::MAX, 0), false);
        if root.join("timerlog").exists() {
            let (files, found) = TimerFiles::of_store(store, config).map_err(Error::local)?;
            timer = (files.oldest_waiting().unwrap_or(u64::MAX), found.resume);
            let postponed = store::index::KeyHash::new().push(POSTPONED_TOPIC.as_bytes()).value();
            has_postponed = files.count_by_topic(0, 0).contains_key(&postponed)
                || has_postponement(store, found.resume.max(found.handled));
        }
        let delay_levels = offset_table(&store_layout::DELAY_OFFSETS.path(&root))?;
        Ok(Pending {
            store,
            timer,
            has_postponed,
            delay_levels,
            consumer_offsets: offset_table(&store_layout::CONSUMER_OFFSETS.path(&root))?,
        })
    }

    /// Why Java needs a record in its commit log.
    pub(super) fn kind_of(&self, view: &RecordView<'_>) -> Option<Kind> {
        let (topic, id, offset) = (view.topic(), view.queue_id(), view.queue_offset());
        let is_unread = |group: &str| {
            let offsets = self.consumer_offsets.get(&format!("{topic}@{group}"));
            offsets.and_then(|offsets| offsets.get(&id.to_string())).is_none_or(|next| offset >= *next)
        };
        match topic {
            TIMER_TOPIC => {
                let (oldest, next) = self.timer;
                (view.phys_offset().cast_unsigned() >= oldest || offset >= next).then_some(Kind::Scheduled)
            }
            SCHEDULE_TOPIC => {
                let next = self.delay_levels.get(&id.saturating_add(1).to_string());
                next.is_none_or(|next| offset >= *next).then_some(Kind::Scheduled)
            }
            _ if TRANSACTION_TOPICS.contains(&topic) => is_unread(TRANSACTION_GROUP).then_some(Kind::Transaction),
            _ if topic.starts_with(REVIVE_PREFIX) => is_unread(REVIVE_GROUP).then_some(Kind::Popped),
            _ if view.sys_flag() & sys_flag::INNER_BATCH != 0 => Some(Kind::Batch),
            _ => {
                let mut light = store::lmq::queues(view.properties().get_bytes(INNER_MULTI_DISPATCH)?);
                light.any(|name| self.store.queue(name, store::lmq::QUEUE_ID).is_some()).then_some(Kind::Light)
            }
        }
    }
}

/// Whether the timer's queue has a postponement from an offset on.
fn has_postponement(store: &Store, from: i64) -> bool {
    let Some(queue) = store.queue(TIMER_TOPIC, 0) else { return false };
    let mut records = (from.max(queue.min_offset())..queue.max_offset()).flat_map(|at| store.queue_record(&queue, at));
    records
        .any(|it| RecordView::parse(&it).is_ok_and(|view| view.properties().get("REAL_TOPIC") == Some(POSTPONED_TOPIC)))
}

fn offset_table<Offsets: DeserializeOwned + Default>(path: &Path) -> Result<BTreeMap<String, Offsets>> {
    let Loaded::Text { text, .. } = JsonFile::new(path).load().map_err(Error::local)? else {
        return Ok(BTreeMap::new());
    };
    let file: std::result::Result<OffsetFile<String, Offsets>, _> =
        remoting::body::fastjson::from_file(text.as_bytes());
    file.map(|file| file.offset_table).map_err(|error| Error::Local(format!("{}: {error}", path.display())))
}
