//! The checks that apply to every message, and the choice of its topic and queue.

use std::sync::Arc;

use config::BrokerConfig;
use remoting::ResponseCode;
use remoting::body::backlog::TOOLS_PRODUCER_GROUP;
use remoting::body::topic_move::MOVED_REMARK;
use store::record::{Properties, batch};

use super::targets::Targets;
use super::{Request, Sender};
use crate::base::limits;
use crate::base::message::properties::Known;
use crate::base::message::refusal::{FAQ, Refusal};
use crate::base::names;
use crate::metadata::stats::now_millis;
use crate::metadata::tables::static_topics::WriteQueue;
use crate::metadata::tables::topics::{CreateError, Drain, PERM_READ, PERM_WRITE, Topic, perm_text};

/// The queue for a checked message.
#[derive(Clone, Copy)]
pub(super) struct ChosenQueue {
    /// The position of its topic in [`Targets`].
    pub(super) at: usize,
    pub(super) queue_id: i32,
    /// For a static topic.
    logical: Option<WriteQueue>,
}

impl ChosenQueue {
    /// Converts queue id and offset of the stored message into those that the producer knows.
    pub(super) fn as_requested(&self, queue_id: i32, offset: i64) -> (i32, i64) {
        match &self.logical {
            None => (queue_id, offset),
            Some(logical) => (logical.id, logical.logical_offset(offset)),
        }
    }
}

impl Sender {
    /// Checks a message, and chooses its queue.
    pub(super) fn check(
        &self,
        targets: &mut Targets,
        config: &BrokerConfig,
        request: &Request<'_>,
    ) -> Result<ChosenQueue, Refusal> {
        let fields = request.fields;
        if request.body.is_empty() {
            return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, "the message has no body"));
        }
        let start = config.start_accept_send_request_time_stamp;
        if start > 0 && now_millis() < start {
            return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, format!("broker unable to service, until {start}")));
        }
        let at = self.target(targets, config, request)?;
        let target = targets.get(at);
        let logical = match &target.mapping {
            Some(mapping) if fields.logical_queue != Some(false) => Some(
                mapping
                    .write_queue(fields.queue_id)
                    .map_err(|remark| Refusal::new(ResponseCode::NOT_LEADER_FOR_QUEUE, remark))?,
            ),
            _ => None,
        };
        let asked = logical.map_or(fields.queue_id, |logical| logical.queue_id);
        let topic = &target.topic;
        if config.broker_permission & PERM_WRITE == 0 && topic.order {
            return Err(sending_forbidden(config));
        }
        if asked >= 0 && !topic.has_queue(asked) {
            return Err(illegal_queue(asked, topic, request));
        }
        let queue_id = match asked {
            id if id >= 0 => id,
            _ => random_queue(topic.write_queue_nums)?,
        };
        Ok(ChosenQueue { at, queue_id, logical })
    }

    /// The position of the topic in the cache. The topic is created if that is allowed.
    fn target(&self, targets: &mut Targets, config: &BrokerConfig, request: &Request<'_>) -> Result<usize, Refusal> {
        let topics = &self.tables.topics;
        let name = request.fields.topic.as_ref();
        let generation = self.generation();
        if let Some(at) = targets.find(self.owner, generation, name) {
            return Ok(at);
        }
        if config.broker_permission & PERM_WRITE == 0 && topics.is_ordered(name) {
            return Err(sending_forbidden(config));
        }
        self.check_drain(request)?;
        let topic = match topics.get(name).filter(|topic| topic.send_cache.sendable) {
            Some(topic) => topic,
            None => self.check_and_create_topic(request)?,
        };
        let topic = topics.on_disk(topic);
        topics
            .check_logged()
            .map_err(|error| crate::base::message::append_error::refusal(&error, &self.tables.store_config.load()))?;
        // Saving the topic may have taken long.
        let drain = self.check_drain(request)?;
        // No other send may find the entry of one that a drain admits.
        Ok(self.keep(targets, topic, if drain.is_some() { u64::MAX } else { generation }))
    }

    /// Returns the drain that admits a send, if there is one. Clients repeat a rejected send on another broker. Dead letters
    /// can be redriven only on their own.
    fn check_drain(&self, request: &Request<'_>) -> Result<Option<Drain>, Refusal> {
        let fields = request.fields;
        let Some(drain) = self.tables.topics.drain_of(Some(&fields.topic)) else { return Ok(None) };
        let is_tool = fields.producer_group == TOOLS_PRODUCER_GROUP;
        // The gRPC service names the topic as its own default topic, which no client does.
        let is_routed_by_server = is_tool || fields.default_topic == fields.topic;
        // Message groups and lite topics have moved already. The rejection makes their senders follow at once. In a move,
        // a client that selects its queues itself keeps its order until it has the new route.
        let must_follow = || (is_routed_by_server || !drain.is_move) && has_sharding_key(request);
        let is_redrive = is_tool && fields.topic.starts_with(names::RETRY_PREFIX);
        if is_redrive || drain.time_since_grace().is_none() && !must_follow() {
            return Ok(Some(drain));
        }
        let broker = &self.tables.identity.name;
        let remark = match drain.is_move {
            true => format!("{MOVED_REMARK} the topic {} has moved from {broker} to another broker", fields.topic),
            false => format!("the broker {broker} is draining and accepts no new messages"),
        };
        Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark))
    }

    /// Adds a topic to the cache of this thread. `generation` was read before the topic.
    fn keep(&self, targets: &mut Targets, topic: Arc<Topic>, generation: u64) -> usize {
        let at = targets.add(topic, &self.tables.stats, self.owner, generation);
        let target = targets.get(at);
        target.mapping = self.tables.static_topics.find(&target.topic.topic_name, None);
        at
    }

    /// Changes with every change of a topic or a static topic.
    pub(super) fn generation(&self) -> u64 {
        // Both only grow, so the sum changes with either of them.
        self.tables.topics.generation().wrapping_add(self.tables.static_topics.generation())
    }

    /// Handles a topic that does not exist yet, or that clients may not send to.
    #[cold]
    fn check_and_create_topic(&self, request: &Request<'_>) -> Result<Arc<Topic>, Refusal> {
        let name = request.fields.topic.as_ref();
        names::check_topic(name).map_err(|error| Refusal::new(ResponseCode::INVALID_PARAMETER, error.to_string()))?;
        if names::is_send_forbidden(name) {
            let remark = format!("Sending message to topic[{name}] is forbidden.");
            return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
        }
        match self.tables.topics.get(name) {
            Some(topic) => Ok(topic),
            None => self.create_topic(request),
        }
    }

    fn create_topic(&self, request: &Request<'_>) -> Result<Arc<Topic>, Refusal> {
        let fields = request.fields;
        let name = fields.topic.as_ref();
        let retry = name.starts_with(names::RETRY_PREFIX);
        let unit_flag = match (fields.unit_mode, retry) {
            (false, _) => 0,
            (true, false) => remoting::body::topic::FLAG_UNIT,
            (true, true) => remoting::body::topic::FLAG_UNIT_SUB,
        };
        let topics = &self.tables.topics;
        let wanted = fields.default_topic_queue_nums;
        topics.check_case(name).map_err(|error| Refusal::new(ResponseCode::INVALID_PARAMETER, error.to_string()))?;
        match topics.create_for_send(name, &fields.default_topic, wanted, unit_flag, &request.born_host) {
            Ok(topic) => {
                // The producer may ask a name server for the topic as soon as it has its answer.
                self.parts.link.wait_for_changed();
                Ok(topic)
            }
            Err(error) if retry && !matches!(error, CreateError::TooMany(_)) => {
                let perm = PERM_READ | PERM_WRITE;
                Ok(topics.create_for_send_back(name, 1, perm, false, unit_flag))
            }
            Err(error @ CreateError::TooMany(count)) => {
                let remark =
                    limits::explain(format!("topic[{name}] not exist: {error}"), limits::check_new_topic(count));
                Err(Refusal::new(ResponseCode::TOPIC_NOT_EXIST, remark))
            }
            Err(_) => Err(Refusal::new(
                ResponseCode::TOPIC_NOT_EXIST,
                format!("topic[{name}] not exist, apply first please!{FAQ}"),
            )),
        }
    }
}

/// Whether a message, or the first one of a batch, has a message group or a lite topic.
fn has_sharding_key(request: &Request<'_>) -> bool {
    let mut outer = Vec::new();
    request.fields.properties.into_iter().for_each(|text| text.write_to(&mut outer));
    let inner = request.fields.batch.then(|| batch::first(request.body)).flatten();
    let all = [&outer[..], inner.map_or(&[], |inner| inner.properties)].map(Properties::new);
    all.iter()
        .any(|properties| [Known::ShardingKey, Known::LiteTopic].iter().any(|key| properties.get(key.name()).is_some()))
}

/// A random queue of the topic.
pub(crate) fn random_queue(queues: i32) -> Result<i32, Refusal> {
    thread_local! {
        static STATE: std::cell::Cell<u64> = std::cell::Cell::new(now_millis() as u64 | 1);
    }
    if queues <= 0 {
        return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, "java.lang.ArithmeticException: / by zero"));
    }
    // xorshift64*, which distributes well enough for this.
    let random = STATE.with(|state| {
        let mut x = state.get();
        x ^= x >> 12;
        x ^= x << 25;
        x ^= x >> 27;
        state.set(x);
        x.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33
    });
    Ok((random % queues as u64) as i32)
}

fn sending_forbidden(config: &BrokerConfig) -> Refusal {
    let remark = format!("the broker[{}] sending message is forbidden", config.broker_ip1);
    Refusal::new(ResponseCode::NO_PERMISSION, remark)
}

fn illegal_queue(queue_id: i32, topic: &Topic, request: &Request<'_>) -> Refusal {
    let attributes: Vec<String> = topic.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let remark = format!(
        "request queueId[{queue_id}] is illegal, TopicConfig [topicName={}, readQueueNums={}, writeQueueNums={}, perm={}, \
         topicFilterType={}, topicSysFlag={}, order={}, attributes={{{}}}] Producer: {}",
        topic.topic_name,
        topic.read_queue_nums,
        topic.write_queue_nums,
        perm_text(topic.perm),
        topic.topic_filter_type.name(),
        topic.topic_sys_flag,
        topic.order,
        attributes.join(", "),
        request.client,
    );
    Refusal::new(ResponseCode::INVALID_PARAMETER, remark)
}
