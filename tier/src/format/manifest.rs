//! A commit: a line of JSON with the root of the catalog, and a line with its CRC32C.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use store::lmq::{is_lmq, split_lite};

use super::{DataObject, Node, new_id};
use crate::error::{Error, Result};
use crate::progress::Progress;
use crate::writer::Writer;

const FORMAT_VERSION: u32 = 1;

/// The whole state of a tier.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    pub(crate) format: u32,
    /// Random, and the same in all commits of a tier.
    pub(crate) tier: u64,
    pub(crate) sequence: u64,
    pub(crate) attempt: u64,
    /// Of the master that has written it; 0 without controllers.
    pub(crate) epoch: i32,
    /// The log offset at which the next span begins.
    pub(crate) end: u64,
    pub(crate) last_record: Option<LastRecord>,
    /// In the order of the log.
    pub(crate) nodes: Vec<Node>,
    pub(crate) horizons: Horizons,
    /// The log offset of each topic's latest deletion, until its horizon has passed that.
    pub(crate) deletions: BTreeMap<String, u64>,
    /// The ranges of the log that the horizons have passed, and whose expired objects may still exist.
    pub(crate) unswept: Vec<Range<u64>>,
    /// The spans that merged ones have replaced, and whose objects may still exist.
    pub(crate) replaced: Vec<Node>,
    /// Of a moment at which the log ended by `end`.
    #[serde(default)]
    pub(crate) progress: Option<Progress>,
    /// Release 0.4.0 names none.
    #[serde(default)]
    pub(crate) writer: Option<Writer>,
}

/// Two logs with the same record at the same offset are the same before it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, prost::Message)]
pub(crate) struct LastRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) offset: u64,
    #[prost(fixed32, tag = "2")]
    pub(crate) crc: u32,
}

impl LastRecord {
    pub(crate) fn new(offset: u64, record: &[u8]) -> LastRecord {
        LastRecord { offset, crc: crc32c::crc32c(record) }
    }
}

/// The log offsets before which messages have expired. None ever decreases.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Horizons {
    /// The lowest of the others.
    lowest: u64,
    pub(crate) default: u64,
    pub(crate) topics: BTreeMap<String, u64>,
}

impl Horizons {
    pub(crate) fn new(default: u64, topics: BTreeMap<String, u64>) -> Horizons {
        Horizons { lowest: topics.values().copied().fold(default, u64::min), default, topics }
    }

    pub(crate) fn highest(&self) -> u64 {
        self.topics.values().copied().fold(self.default, u64::max)
    }

    pub(crate) fn of(&self, topic: &str) -> u64 {
        self.topics.get(topic).copied().unwrap_or(self.default)
    }
}

impl Manifest {
    /// The state before the first commit.
    pub(crate) fn empty() -> Manifest {
        Manifest { format: FORMAT_VERSION, tier: new_id(), ..Manifest::default() }
    }

    /// The id of the tier, as operators see it.
    pub(crate) fn id(&self) -> String {
        format!("{:016x}", self.tier)
    }

    /// The same nodes with all their messages expired.
    pub(crate) fn all_expired(&self) -> Manifest {
        Manifest { horizons: Horizons::new(u64::MAX, BTreeMap::new()), ..self.clone() }
    }

    /// The next commit, so far without a change.
    pub(crate) fn successor(&self) -> Manifest {
        Manifest { sequence: self.sequence + 1, attempt: new_id(), ..self.clone() }
    }

    /// The log offset before which all messages have expired.
    pub(crate) fn start(&self) -> u64 {
        self.horizons.lowest
    }

    /// The log offset before which the messages of a topic have expired or are deleted.
    pub(crate) fn start_of(&self, topic: &str) -> u64 {
        let topic = match split_lite(topic) {
            Some((parent, _)) => parent,
            // Its records belong to any topics.
            None if is_lmq(topic) => return self.start(),
            None => topic,
        };
        self.horizons.of(topic).max(self.deletions.get(topic).copied().unwrap_or(0))
    }

    /// Whether a data object of a span may be deleted.
    pub(crate) fn has_expired(&self, span: &Node, object: &DataObject) -> bool {
        object.topics.iter().all(|topic| span.end <= self.start_of(topic))
    }

    pub(crate) fn encode(&self) -> Bytes {
        // Maps with string keys and numbers can always be encoded.
        let json = serde_json::to_string(self).unwrap_or_default();
        format!("{json}\n{:08x}\n", crc32c::crc32c(json.as_bytes())).into()
    }

    pub(crate) fn decode(name: &str, bytes: &[u8]) -> Result<Manifest> {
        #[derive(Deserialize)]
        struct Version {
            format: u32,
        }
        let corrupt = || Error::Corrupt(name.to_owned());
        let (json, crc) = std::str::from_utf8(bytes).ok().and_then(|text| text.split_once('\n')).ok_or_else(corrupt)?;
        if u32::from_str_radix(crc.trim_end(), 16) != Ok(crc32c::crc32c(json.as_bytes())) {
            return Err(corrupt());
        }
        match serde_json::from_str(json).map_err(|_| corrupt())? {
            Version { format: FORMAT_VERSION } => serde_json::from_str(json).map_err(|_| corrupt()),
            Version { format } => Err(Error::Format(format)),
        }
    }
}
