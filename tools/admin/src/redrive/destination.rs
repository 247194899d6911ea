//! The retry topic for a dead letter, and how a copy gets there.

use std::collections::HashMap;

use config::member_groups::public_name;
use remoting::body::subscription_group::SubscriptionGroupConfig;
use remoting::header::ConsumerSendMsgBack;
use remoting::{Command, RequestCode, ResponseCode};

use super::RetryMode;
use crate::messages::{Index, KeyQuery, Message, QueueRoute, property};
use crate::producer::NewMessage;
use crate::topics::retry_topic;
use crate::{Admin, Broker, Error};

/// A retry topic of a group, on the broker of a dead letter.
#[derive(Clone, Debug)]
pub(super) struct Destination {
    pub(super) queue: QueueRoute,
    pub(super) mode: RetryMode,
}

/// The retry topics of a group on the broker of a dead letter queue.
pub(super) struct RetryTopics<'a> {
    admin: &'a Admin,
    group: &'a str,
    dead_letters: &'a QueueRoute,
    /// By retry topic, whether the group has an offset there.
    is_read: HashMap<String, bool>,
}

/// Chooses among the retry topics of a group on one broker.
pub(super) struct Destinations<'a> {
    pub(super) topics: RetryTopics<'a>,
    config: SubscriptionGroupConfig,
    transfers_retries: Option<bool>,
}

impl<'a> Destinations<'a> {
    pub(super) async fn new(admin: &'a Admin, group: &'a str, dead_letters: &'a QueueRoute) -> Result<Self, Error> {
        let address = &dead_letters.address;
        let config = match admin.group_config(address, public_name(group)).await {
            // An older broker denies that. This request needs no permission to list groups, but would create a deleted group again.
            Err(error) if error.is_denied() => {
                let request = Command::request(RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG).field("group", group);
                admin.call_json(address, request).await?
            }
            config => {
                let not_found = || Error::NotFound(format!("group {group} on broker {}", dead_letters.broker));
                config?.ok_or_else(not_found)?
            }
        };
        Ok(Destinations { topics: RetryTopics::new(admin, group, dead_letters), config, transfers_retries: None })
    }

    /// The retry topic that the group reads, or else why there is none.
    pub(super) async fn choose(
        &mut self,
        letter: &Message,
        mode: Option<RetryMode>,
    ) -> Result<Result<Destination, &'static str>, Error> {
        let own = retry_topic(self.topics.group);
        // The first failed attempt of a pop consumer has moved the message to a pop retry topic.
        let popped_from = letter.popped_from();
        let mode = match mode {
            Some(mode) => mode,
            None if popped_from.is_some() => RetryMode::Pop,
            None if self.topics.is_read(&own).await? => RetryMode::Pull,
            None if letter.reconsume_times > 1 && !self.config.consume_message_orderly => RetryMode::Pull,
            None => RetryMode::Pop,
        };
        if mode == RetryMode::Pop {
            let is_ordered = self.config.consume_message_orderly;
            let read_topic = if is_ordered { None } else { self.topics.pop_topic(letter).await? };
            // A copy of an earlier run may be on its way there.
            let indirect = Destination { queue: self.topics.queue(own.clone()), mode: RetryMode::Pull };
            match read_topic {
                Some(_) if popped_from.is_none() && indirect.has_copy(self.topics.admin, letter).await == Ok(true) => {}
                Some(topic) => return Ok(Ok(Destination { queue: self.topics.queue(topic), mode })),
                None if self.transfers_retries().await? => {}
                None if is_ordered => {
                    return Ok(Err("FIFO consumers that pop read no retry topic: resend the message to its topic"));
                }
                None => {
                    return Ok(Err(
                        "the group has not read a retry topic yet: if its consumers pull, choose the mode pull",
                    ));
                }
            }
        }
        Ok(match self.config.retry_queue_nums {
            ..=0 => Err("the group has no retry queue (retryQueueNums)"),
            _ => Ok(Destination { queue: self.topics.queue(own), mode: RetryMode::Pull }),
        })
    }

    /// Whether the broker moves messages from `%RETRY%group` to the topic that the group pops from.
    async fn transfers_retries(&mut self) -> Result<bool, Error> {
        if self.config.attributes.as_ref().is_some_and(|attributes| attributes.contains_key("lite.bind.topic")) {
            return Ok(false);
        }
        if let Some(known) = self.transfers_retries {
            return Ok(known);
        }
        // The releases that do so have this request, which needs no permission.
        let request = Command::request(RequestCode::GET_BROKER_TIME);
        let response = self.topics.admin.call_any(&self.topics.dead_letters.address, request).await?;
        Ok(*self.transfers_retries.insert(response.code == ResponseCode::SUCCESS.0))
    }
}

impl<'a> RetryTopics<'a> {
    pub(super) fn new(admin: &'a Admin, group: &'a str, dead_letters: &'a QueueRoute) -> Self {
        RetryTopics { admin, group, dead_letters, is_read: HashMap::new() }
    }

    /// The retry topics in which an earlier run may have stored a copy of a dead letter.
    pub(super) async fn possible_destinations(&mut self, letter: &Message) -> Result<Vec<Destination>, Error> {
        let mut destinations = vec![Destination { queue: self.queue(retry_topic(self.group)), mode: RetryMode::Pull }];
        if let Some(topic) = self.pop_topic(letter).await? {
            destinations.push(Destination { queue: self.queue(topic), mode: RetryMode::Pop });
        }
        Ok(destinations)
    }

    /// The retry topic from which the group pops messages like this dead letter.
    async fn pop_topic(&mut self, letter: &Message) -> Result<Option<String>, Error> {
        let own = retry_topic(self.group);
        let topic = letter.original_topic().unwrap_or_default();
        for candidate in [format!("{own}+{topic}"), format!("{own}_{topic}")] {
            if self.is_read(&candidate).await? {
                return Ok(Some(candidate));
            }
        }
        Ok(None)
    }

    async fn is_read(&mut self, topic: &str) -> Result<bool, Error> {
        if let Some(is_read) = self.is_read.get(topic) {
            return Ok(*is_read);
        }
        let is_read = match self.admin.committed_offset(&self.queue(topic.to_owned()), self.group).await {
            // A pop retry topic that does not exist has no owner whose permissions would apply.
            Err(error) if error.is_denied() && !self.is_registered(topic).await? => false,
            offset => offset?.is_some(),
        };
        self.is_read.insert(topic.to_owned(), is_read);
        Ok(is_read)
    }

    async fn is_registered(&self, topic: &str) -> Result<bool, Error> {
        match self.admin.route(topic).await {
            Err(Error::NotFound(_)) => Ok(false),
            route => Ok(route?.queue_datas.iter().any(|data| data.broker_name == self.dead_letters.broker)),
        }
    }

    fn queue(&self, topic: String) -> QueueRoute {
        QueueRoute { topic, id: 0, ..self.dead_letters.clone() }
    }
}

impl Destination {
    /// Whether it has a copy of a dead letter that was stored after it.
    pub(super) async fn has_copy(&self, admin: &Admin, letter: &Message) -> Result<bool, Error> {
        let id = letter.id();
        let mut query = KeyQuery::new(&self.queue.topic, Index::UniqueKey, &id);
        // Indexes keep whole seconds.
        query.from = letter.store_timestamp.saturating_sub(1000).max(0);
        let copies = admin.messages_by_key_at(&Broker::at(&self.queue.address), &query).await?.items;
        // A producer that reuses a message object also reuses its unique key.
        Ok(copies
            .iter()
            .any(|copy| copy.commit_log_offset > letter.commit_log_offset && origin(copy) == origin(letter)))
    }

    /// Stores a copy of a dead letter.
    pub(super) async fn store_copy(&self, admin: &Admin, group: &str, letter: &Message) -> Result<(), Error> {
        if self.mode == RetryMode::Pull {
            // Brokers turn a plain send to this topic into a dead letter while an ordered consumer is online.
            let header = ConsumerSendMsgBack {
                bname: Some(self.queue.broker.as_str().into()),
                offset: letter.commit_log_offset,
                group: group.into(),
                delay_level: 1,
                origin_msg_id: Some(letter.id().into()),
                origin_topic: letter.property(property::RETRY_TOPIC),
                max_reconsume_times: Some(i32::MAX),
                ..ConsumerSendMsgBack::default()
            };
            let request = Command::request(RequestCode::CONSUMER_SEND_MSG_BACK).header(&header);
            return admin.call(&self.queue.address, request).await.map(drop);
        }
        let mut copy = NewMessage::copy_of(letter);
        copy.born_timestamp = Some(letter.born_timestamp);
        copy.properties.insert(property::ORIGIN_GROUP.to_owned(), group.to_owned());
        copy.properties.insert(property::ORIGIN_MESSAGE_ID.to_owned(), origin(letter));
        admin.send_to(&self.queue, &copy).await?.confirmed().map(drop)
    }
}

/// Identifies a message and all its copies.
fn origin(message: &Message) -> String {
    message.property(property::ORIGIN_MESSAGE_ID).map_or_else(|| message.offset_id(), String::from)
}
