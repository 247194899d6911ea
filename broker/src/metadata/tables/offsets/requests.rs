//! What the requests of a group say about a topic: how far it has pulled, and its filter. Consumer lag uses both.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;

use super::Pulled;
use super::positions::{MEMORY, QUEUE_BYTES};
use crate::base::limits::{LimitExceeded, Priority, Reservation};
use crate::metadata::filter_text::FilterText;

/// The filter expression of a request.
#[derive(Debug)]
pub(crate) struct Expression {
    /// `TAG` or `SQL92`.
    pub(crate) kind: Box<str>,
    pub(crate) text: Box<str>,
    _memory: Reservation,
}

impl PartialEq for Expression {
    fn eq(&self, other: &Expression) -> bool {
        self.kind == other.kind && self.text == other.text
    }
}

impl Eq for Expression {}

/// The subscription in the latest request of a group. No heartbeat needs to name it.
#[derive(Debug, Default)]
pub(crate) struct RequestSubscription {
    /// Milliseconds since the epoch; 0 before the first request.
    used_at: AtomicI64,
    /// `None` matches all messages.
    expression: ArcSwapOption<Expression>,
    /// Whether a request has named its filter. Acknowledgements and the pulls of shared queues name none.
    has_filter: AtomicBool,
}

impl RequestSubscription {
    pub(crate) fn touch(&self, now: i64) {
        self.used_at.store(now, Ordering::Relaxed);
    }

    pub(crate) fn used_at(&self) -> i64 {
        self.used_at.load(Ordering::Relaxed)
    }

    pub(crate) fn expression(&self) -> Option<Arc<Expression>> {
        self.expression.load_full()
    }

    /// Returns the filter of the latest request that has named one.
    pub(crate) fn filter(&self) -> Option<FilterText> {
        let text = || self.expression().map_or(FilterText::ALL, |it| FilterText::new(Some(&it.kind), &it.text));
        self.has_filter.load(Ordering::Relaxed).then(text)
    }

    /// Sets the expression and returns it. An unchanged one takes no lock and no allocation.
    pub(crate) fn set(&self, kind: Option<&str>, text: &str) -> Result<Option<Arc<Expression>>, LimitExceeded> {
        /// A longer expression gets only the memory that ordinary ones leave.
        const ORDINARY_BYTES: usize = 1024;
        let kind = kind.filter(|kind| !kind.is_empty()).unwrap_or("TAG");
        let requested = (!matches!(text, "" | "*")).then_some((kind, text));
        self.has_filter.store(true, Ordering::Relaxed);
        let current = self.expression();
        if current.as_ref().map(|current| (&*current.kind, &*current.text)) == requested {
            return Ok(current);
        }
        let mut expression = None;
        if requested.is_some() {
            let bytes = size_of::<Expression>() + kind.len() + text.len();
            let priority = if bytes > ORDINARY_BYTES { Priority::Bulk } else { Priority::Normal };
            let _memory = MEMORY.try_reserve(bytes, priority)?;
            expression = Some(Arc::new(Expression { kind: kind.into(), text: text.into(), _memory }));
        }
        self.expression.store(expression.clone());
        Ok(expression)
    }
}

/// The pulls of a group from a topic.
#[derive(Debug)]
pub(crate) struct PullState {
    pub(crate) offsets: Arc<Pulled>,
    /// The lowest offset at which a member began in each queue in which its group had no offset.
    first_offsets: Mutex<BTreeMap<i32, i64>>,
    pub(crate) subscription: RequestSubscription,
    /// The time of the latest pull of a shared queue, in ms since the epoch.
    shared_at: AtomicI64,
    pair_bytes: usize,
    memory: Mutex<Reservation>,
}

impl PullState {
    pub(super) fn new(pair_bytes: usize) -> PullState {
        let memory = Mutex::new(MEMORY.reserve(pair_bytes));
        let subscription = RequestSubscription::default();
        PullState {
            offsets: Arc::default(),
            first_offsets: Mutex::default(),
            subscription,
            shared_at: AtomicI64::new(0),
            pair_bytes,
            memory,
        }
    }

    /// Returns where the group's members began, if the group had no offset in the queue then.
    pub(crate) fn first_offset(&self, queue_id: i32) -> Option<i64> {
        self.first_offsets.lock().get(&queue_id).copied()
    }

    pub(super) fn lower_first_offset(&self, queue_id: i32, offset: i64) {
        self.first_offsets.lock().entry(queue_id).and_modify(|first| *first = offset.min(*first)).or_insert(offset);
    }

    pub(crate) fn note_shared_pull(&self, now: i64) {
        self.shared_at.store(now, Ordering::Relaxed);
    }

    /// Returns the time of the latest pull of a shared queue, or 0.
    pub(crate) fn shared_at(&self) -> i64 {
        self.shared_at.load(Ordering::Relaxed)
    }

    /// Sets the pull offset of a queue and returns the previous one.
    pub(super) fn set(&self, queue_id: i32, offset: i64) -> Result<Option<i64>, LimitExceeded> {
        let mut offsets = self.offsets.lock();
        if !offsets.contains_key(&queue_id) {
            MEMORY.check(QUEUE_BYTES, Priority::Bulk)?;
            self.memory.lock().resize(self.pair_bytes + (offsets.len() + 1) * QUEUE_BYTES);
        }
        Ok(offsets.insert(queue_id, offset))
    }
}
