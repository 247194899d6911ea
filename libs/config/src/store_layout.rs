//! The tables and markers of a store, by their paths below `storePathRootDir`. `docs/internals/store-format.md` describes
//! them, and also the commit log, the consume queues and the index.

use std::path::{Path, PathBuf};

/// How the broker and the tools treat a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A broker does not start with a corrupt file. In controller mode it also notices a lost one.
    RequiredTable,
    /// The table has acknowledged changes, so a broker in controller mode notices a lost file.
    ReplicatedTable,
    /// A broker starts without this table.
    OptionalTable,
    /// The file records a condition of the store. It has no backup file.
    Marker,
}

/// One row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreFile {
    pub relative_path: &'static str,
    pub kind: Kind,
}

impl StoreFile {
    /// Returns the path in the store with this root directory.
    pub fn path(self, root: &Path) -> PathBuf {
        root.join(self.relative_path)
    }

    /// Returns the name without its directory.
    pub fn name(self) -> &'static str {
        self.relative_path.rsplit('/').next().unwrap_or(self.relative_path)
    }
}

macro_rules! files {
    ($($constant:ident $path:literal $kind:ident,)*) => {
        $(pub const $constant: StoreFile = StoreFile { relative_path: $path, kind: Kind::$kind };)*
        pub const ALL: &[StoreFile] = &[$($constant),*];
    };
}

files! {
    TOPICS                "config/topics.json"              RequiredTable,
    GROUPS                "config/subscriptionGroup.json"   RequiredTable,
    STATIC_TOPICS         "config/topicQueueMapping.json"   RequiredTable,
    CONSUMER_OFFSETS      "config/consumerOffset.json"      ReplicatedTable,
    DELAY_OFFSETS         "config/delayOffset.json"         ReplicatedTable,
    DELETIONS             "config/deletions.json"           ReplicatedTable,
    QUEUE_LAYOUTS         "config/queueLayouts.json"        ReplicatedTable,
    REQUEST_MODES         "config/messageRequestMode.json"  ReplicatedTable,
    RETRY_TOPICS          "config/retryTopics.json"         ReplicatedTable,
    STATE_LOG             "config/stateLog.json"            ReplicatedTable,
    CONSUMER_FILTERS      "config/consumerFilter.json"      OptionalTable,
    LMQ_CONSUMER_OFFSETS  "config/lmqConsumerOffset.json"   OptionalTable,
    ORDERED_POPS          "config/consumerOrderInfo.json"   OptionalTable,
    PROMOTION             "config/promotion.json"           OptionalTable,
    QUEUE_LOCKS           "config/queueLocks.json"          OptionalTable,
    SHADOW_SOURCE         "config/shadow-source.json"       OptionalTable,
    STORE_NAMES           "config/storeNames.json"          OptionalTable,
    TIER                  "config/tier.json"                OptionalTable,
    TIER_PROGRESS         "config/tierProgress.json"        OptionalTable,
    TIMER_COUNTS          "config/timermetrics"             OptionalTable,
    TRANSACTION_COUNTS    "config/transactionMetrics"       OptionalTable,
    CLOCK_GAP             "clockGap"                        Marker,
    COMPACTION_COMPLETE   "compaction-complete"             Marker,
    CREATED_PROTECTED     "config/created-protected"        Marker,
    FROM_ROCKETMQ_4       "config/from-rocketmq-4"          Marker,
    LOG_BEHIND            "commitlog-behind"                Marker,
    LOG_REMOVED           "commitlog-removed"               Marker,
    LOG_SUPERSEDED        "commitlog-superseded"            Marker,
    PEER_COUNT            "peer-count"                      Marker,
    QUEUES_INCOMPLETE     "queues-incomplete"               Marker,
    RESTORED              "restored"                        Marker,
    ROLLBACK_POINT        "config/rollbackPoint"            Marker,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_in_the_manual_names_every_file() {
        let page = include_str!("../../../docs/internals/store-format.md");
        let words: Vec<_> = page.split("```").nth(1).unwrap().split([' ', '\n', '/']).collect();
        let missing: Vec<_> = ALL.iter().filter(|file| !words.contains(&file.name())).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
}
