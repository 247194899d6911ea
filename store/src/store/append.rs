//! Appends of messages: limits, batches, and light queues.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use config::MessageStoreConfig;
use config::system_names::HALF_TOPIC;

use super::Store;
use crate::background::DATABASE_FAILED;
use crate::commitlog::{AppendLimits, Batch, DiskSpace, NextOffset, Numbers};
use crate::error::AppendError;
use crate::lmq;
use crate::queue::Queue;
use crate::record::batch::Inner;
use crate::record::properties::{self, name};
use crate::record::{Properties, sys_flag};
use crate::types::{Appended, NewMessage};

/// How often, and after which pause, an append is repeated while one of its light queues is being deleted.
const MAX_DELETION_RETRIES: usize = 500;
const DELETION_RETRY_INTERVAL: Duration = Duration::from_millis(1);

impl Store {
    /// Appends one message. On return the bytes are in the log and in the page cache; they are readable after
    /// [`Store::dispatch`] and on disk once [`Store::flushed`] reaches [`Appended::end`].
    ///
    /// # Errors
    /// See [`AppendError`]; nothing was appended.
    ///
    /// A batch that is stored as one record (`INNER_BATCH` in the sys flag, `INNER_NUM` in the properties) gets
    /// `INNER_NUM` queue offsets. A message for light queues (`INNER_MULTI_DISPATCH`) gets one offset in each of
    /// them. The store adds these offsets to the properties.
    pub fn append(&self, queue: &Queue, message: &NewMessage<'_>) -> Result<Appended, AppendError> {
        self.append_in(DiskSpace::BelowWarningLevel, queue, message)
    }

    /// As [`Store::append`], for a record that may use more of a full disk.
    pub fn append_in(
        &self,
        space: DiskSpace,
        queue: &Queue,
        message: &NewMessage<'_>,
    ) -> Result<Appended, AppendError> {
        let config = self.core.options.config.load();
        let limits = self.limits(queue, message, &config)?;
        self.append_within(space, queue, message, &config, &limits)
    }

    /// As [`Store::append_in`], for a message that was accepted before or a record of the broker itself. Settings that
    /// were lowered since (`maxMessageSize`, `autoMessageVersionOnTopicLen`) do not concern it.
    pub fn append_again(
        &self,
        space: DiskSpace,
        queue: &Queue,
        message: &NewMessage<'_>,
    ) -> Result<Appended, AppendError> {
        let config = self.core.options.config.load();
        let limits = AppendLimits { max_body: usize::MAX, long_topics: true, ..self.limits(queue, message, &config)? };
        self.append_within(space, queue, message, &config, &limits)
    }

    #[inline]
    fn append_within(
        &self,
        space: DiskSpace,
        queue: &Queue,
        message: &NewMessage<'_>,
        config: &MessageStoreConfig,
        limits: &AppendLimits,
    ) -> Result<Appended, AppendError> {
        if config.enable_lmq || message.sys_flag & sys_flag::INNER_BATCH != 0 {
            return self.append_numbered(space, queue, message, config, limits);
        }
        self.core.log.append(space, next_offset(queue), message, limits)
    }

    #[cold]
    fn append_numbered(
        &self,
        space: DiskSpace,
        queue: &Queue,
        message: &NewMessage<'_>,
        config: &MessageStoreConfig,
        limits: &AppendLimits,
    ) -> Result<Appended, AppendError> {
        let properties = Properties::new(message.properties);
        // A record with the flag and without a number is one message, as in Java.
        let number = |value: Option<&[u8]>| match value {
            None => Some(1),
            Some(value) => std::str::from_utf8(value).ok()?.parse::<i16>().ok().filter(|number| *number >= 1),
        };
        let inner = match message.sys_flag & sys_flag::INNER_BATCH {
            0 => None,
            _ if !queue.takes_batches(true) => return Err(AppendError::NoBatch),
            _ => Some(number(properties.get_bytes(name::INNER_NUM)).ok_or(AppendError::NoBatch)?),
        };
        let has_light = config.enable_lmq && inner.is_none() && !queue.is_batch();
        let names = has_light.then(|| properties.get_bytes(name::INNER_MULTI_DISPATCH)).flatten().unwrap_or_default();
        let mut retries = 0..MAX_DELETION_RETRIES;
        loop {
            let light = self.light_queues(queue.topic(), names, config)?;
            if inner.is_none() && light.is_empty() && !names_offsets(message.properties) {
                return self.core.log.append(space, next_offset(queue), message, limits);
            }
            let also: Vec<_> = light.iter().map(|queue| queue.as_ref().map(|queue| queue.next_offset())).collect();
            let numbers = Numbers { inner, also: &also };
            let appended = self.core.log.append_numbered(space, next_offset(queue), message, &numbers, limits);
            let is_retired = |queue: &Arc<Queue>| next_offset(queue).get().is_err();
            if appended.is_ok() || !light.iter().flatten().any(is_retired) || retries.next().is_none() {
                return appended;
            }
            // The light queue is expiring. The message starts a new one.
            self.core.log.block(&mut || std::thread::sleep(DELETION_RETRY_INTERVAL));
        }
    }

    /// The light queues that a message names. Missing ones are created.
    fn light_queues(
        &self,
        topic: &str,
        names: &[u8],
        config: &MessageStoreConfig,
    ) -> Result<Vec<Option<Arc<Queue>>>, AppendError> {
        if names.trim_ascii().is_empty() || topic == HALF_TOPIC || !lmq::allows_light_queues(topic.as_bytes()) {
            return Ok(Vec::new());
        }
        let queues = &self.core.queues;
        if config.enable_lmq_quota && config.enable_multi_dispatch {
            let most = usize::try_from(config.max_lmq_consume_queue_num).unwrap_or(0);
            let mut wanted = lmq::pieces(names).filter_map(lmq::queue_of);
            if queues.light() >= most && wanted.any(|name| queues.get(name, lmq::QUEUE_ID).is_none()) {
                return Err(AppendError::TooManyQueues);
            }
        }
        let queue = |name: &str| {
            let queue = queues.get_or_create(name, lmq::QUEUE_ID);
            if queue.is_impossible() && queues.storage().has_failed() {
                return Err(AppendError::NotWritable(DATABASE_FAILED));
            }
            check_queue(&queue).map(|()| queue)
        };
        lmq::pieces(names).map(|name| lmq::queue_of(name).map(queue).transpose()).collect()
    }

    /// Appends the messages of one SEND_BATCH_MESSAGE body (`message.body`; see [`crate::record::batch`]) as
    /// consecutive records with consecutive queue offsets. Each inner message has its own properties; those of
    /// `message` are ignored.
    ///
    /// Calls `each` with the physical offset of every record in order (for the message ids).
    ///
    /// # Errors
    /// See [`AppendError`]; nothing was appended.
    pub fn append_batch(
        &self,
        queue: &Queue,
        message: &NewMessage<'_>,
        inner: &[Inner<'_>],
        each: &mut dyn FnMut(u64),
    ) -> Result<Appended, AppendError> {
        let config = self.core.options.config.load();
        let limits = self.limits(queue, message, &config)?;
        let append = |inner: &[Inner<'_>], each| {
            self.core.log.append_batch(next_offset(queue), &Batch { common: message, inner }, &limits, each)
        };
        if !config.enable_lmq || !inner.iter().any(|one| names_offsets(one.properties)) {
            return append(inner, each);
        }
        // The messages of a batch get no entries in light queues.
        let without_offsets = |one: &Inner<'_>| {
            let mut text = Vec::with_capacity(one.properties.len());
            properties::copy(one.properties, &mut text, |name| name != name::INNER_MULTI_QUEUE_OFFSET.as_bytes());
            text
        };
        let texts: Vec<_> = inner.iter().map(without_offsets).collect();
        let inner: Vec<_> = inner.iter().zip(&texts).map(|(one, text)| Inner { properties: text, ..*one }).collect();
        append(&inner, each)
    }

    /// The store host of new records.
    #[inline]
    pub fn store_host(&self) -> SocketAddr {
        *self.core.store_host.get().unwrap_or(&self.core.options.store_host)
    }

    /// Replaces a provisional [`StoreOptions::store_host`](crate::StoreOptions::store_host). Only the first call has an
    /// effect.
    pub fn correct_store_host(&self, host: SocketAddr) {
        self.core.store_host.get_or_init(|| host);
    }

    /// Checks that the store accepts appends, and returns their limits. Blocks for a moment when the device is too
    /// slow.
    fn limits(
        &self,
        queue: &Queue,
        message: &NewMessage<'_>,
        config: &MessageStoreConfig,
    ) -> Result<AppendLimits, AppendError> {
        check_queue(queue)?;
        self.core.throttle(message.body.len() + message.properties.len());
        if config.fast_fail_if_no_buffer_in_store_pool && self.core.log.pool_remaining() == Some(0) {
            return Err(AppendError::NoSpace(io::Error::other("no free buffer in the store pool")));
        }
        Ok(AppendLimits {
            max_body: usize::try_from(config.max_message_size).unwrap_or(0),
            long_topics: config.auto_message_version_on_topic_len,
            crc_property: config.enabled_append_prop_crc,
            hidden_checksum: self.core.log.writes_hidden_checksum,
            store_host: self.store_host(),
        })
    }
}

/// Whether properties say at which offsets their message is in light queues. Clients may send that, or send a message
/// again that has it.
fn names_offsets(text: &[u8]) -> bool {
    Properties::new(text).get_bytes(name::INNER_MULTI_QUEUE_OFFSET).is_some()
}

fn check_queue(queue: &Queue) -> Result<(), AppendError> {
    if queue.is_impossible() {
        return Err(AppendError::Name { topic: queue.topic().to_owned(), queue: queue.id() });
    }
    if queue.awaits_restore() {
        return Err(AppendError::NotWritable("the queue awaits its offsets from tiered storage"));
    }
    Ok(())
}

fn next_offset(queue: &Queue) -> NextOffset<'_> {
    NextOffset { topic: queue.topic(), queue_id: queue.id(), next: queue.next_offset() }
}
