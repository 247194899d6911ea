//! Validates a message, and encodes its properties as Java's proxy stores them.

use std::fmt::Write;

use bytes::Bytes;
use config::ProxyConfig;
use store::record::sys_flag;

use super::wire::{SystemProperties, WireMessage, text};
use crate::backend::TopicType;
use crate::proto::Code;
use crate::service::{message, validate};
use crate::{Caller, Error};

/// Enough for the system properties of a typical message.
const SYSTEM_PROPERTIES_CAPACITY: usize = 256;
/// A stored record has a 16-bit length for its properties.
const MAX_STORED_PROPERTIES: usize = i16::MAX as usize;

/// A valid message.
pub(super) struct Outgoing<'a> {
    pub(super) id: &'a Bytes,
    /// Derived from the properties. Only for transactions does the client's `message_type` count.
    pub(super) kind: TopicType,
    /// The message group, or else the lite topic.
    pub(super) sharding_key: Option<&'a str>,
    /// Whether the broker only appends it to a queue, which is all that it does for a batch.
    pub(super) is_batchable: bool,
    pub(super) sys_flag: i32,
    pub(super) born_timestamp: i64,
    pub(super) delivery_attempt: i32,
    /// In their stored form.
    pub(super) properties: String,
    pub(super) body: &'a Bytes,
}

impl<'a> Outgoing<'a> {
    /// Checks a message for `topic`, in Java's order.
    pub(super) fn new(
        config: &ProxyConfig,
        caller: &Caller,
        topic: &str,
        message: &'a WireMessage,
    ) -> Result<Outgoing<'a>, Error> {
        let no_id = || Error::new(Code::IllegalMessageId, "message id cannot be empty");
        check_body(config, &message.body)?;
        let system = message.system_properties.as_ref().ok_or_else(no_id)?;
        let size = check_user_fields(config, message, system)?;
        let (id, born_host) = (text(&system.message_id)?, text(&system.born_host)?);
        if validate::is_blank(id) {
            return Err(no_id());
        }

        let mut out = Encoder(String::with_capacity(size + SYSTEM_PROPERTIES_CAPACITY));
        for property in &message.user_properties {
            out.text(text(&property.name)?, text(&property.value)?);
        }
        out.text("TAGS", text(&system.tag)?);
        out.keys(&system.keys)?;
        out.checked_text("UNIQ_KEY", id, Code::IllegalMessageId, "message id")?;
        let is_transactional = system.is_transactional();
        if is_transactional {
            out.transaction(config, system)?;
        }
        if let Some(timestamp) = system.delivery_timestamp {
            out.delivery_time(config, validate::timestamp_millis(timestamp))?;
        }
        match system.priority {
            Some(..0) => return Err(Error::new(Code::BadRequest, "The priority must be greater than or equal to 0")),
            Some(priority) => out.number("_SYS_MSG_PRIORITY_", priority.into()),
            None => {}
        }
        out.number("RECONSUME_TIME", system.delivery_attempt.into());
        out.text("PGROUP", topic);
        let group = Some(text(&system.message_group)?).filter(|group| !group.is_empty());
        if let Some(group) = group {
            check_message_group(config, group)?;
            out.text("__SHARDINGKEY", group);
        }
        let lite_topic = Some(text(&system.lite_topic)?).filter(|name| !name.is_empty());
        if let Some(name) = lite_topic {
            validate::lite_topic(config, name)?;
            out.text("__LITE_TOPIC", name);
        }
        out.checked_text("TRACE_CONTEXT", text(&system.trace_context)?, Code::BadRequest, "trace context")?;
        if validate::is_blank(born_host) {
            let _ = write!(out.0, "__BORNHOST\u{1}{}\u{2}", caller.peer.client);
        } else {
            out.checked_text("__BORNHOST", born_host, Code::BadRequest, "born host")?;
        }
        // With Java's default of 1970, a broker would discard a half message as expired.
        let born_timestamp = system.born_timestamp.map_or_else(store::clock::now_millis, validate::timestamp_millis);
        out.number("BORN_TIMESTAMP", born_timestamp);
        if out.0.len() > MAX_STORED_PROPERTIES {
            return Err(too_large(format!(
                "the total size of properties is too large, max is {MAX_STORED_PROPERTIES}"
            )));
        }

        let kind = if is_transactional {
            TopicType::Transaction
        } else if system.delivery_timestamp.is_some() {
            TopicType::Delay
        } else if group.is_some() || message.user_property("__SHARDINGKEY").is_some() {
            TopicType::Fifo
        } else if system.priority.is_some() {
            TopicType::Priority
        } else if lite_topic.is_some() {
            TopicType::Lite
        } else {
            TopicType::Normal
        };
        let compressed = if system.is_compressed() { sys_flag::COMPRESSED } else { 0 };
        Ok(Outgoing {
            id: &system.message_id,
            kind,
            sharding_key: group.or(lite_topic),
            is_batchable: matches!(kind, TopicType::Normal | TopicType::Fifo)
                && lite_topic.is_none()
                && message.user_property(super::LIGHT_QUEUES).is_none(),
            sys_flag: compressed | if is_transactional { sys_flag::TRANSACTION_PREPARED } else { 0 },
            born_timestamp,
            delivery_attempt: system.delivery_attempt,
            properties: out.0,
            body: &message.body,
        })
    }

    /// The size of body and properties.
    pub(super) fn size(&self) -> usize {
        self.body.len() + self.properties.len()
    }
}

/// Writes `name 0x01 value 0x02`. If a name is repeated, the last value counts.
struct Encoder(String);

impl Encoder {
    /// Brokers ignore a property with an empty name or value.
    fn text(&mut self, name: &str, value: &str) {
        if !name.is_empty() && !value.is_empty() {
            self.0.extend([name, "\u{1}", value, "\u{2}"]);
        }
    }

    /// Rejects separators, by which a client could add system properties.
    fn checked_text(&mut self, name: &str, value: &str, code: Code, field: &str) -> Result<(), Error> {
        if value.bytes().any(|byte| matches!(byte, 1 | 2)) {
            return Err(Error::new(code, format!("{field} cannot contain control character")));
        }
        self.text(name, value);
        Ok(())
    }

    fn number(&mut self, name: &str, value: i64) {
        self.text(name, itoa::Buffer::new().format(value));
    }

    fn keys(&mut self, keys: &[Bytes]) -> Result<(), Error> {
        let mut keys = keys.iter().filter(|key| !key.is_empty());
        let Some(first) = keys.next() else { return Ok(()) };
        self.0.extend(["KEYS\u{1}", text(first)?]);
        for key in keys {
            self.0.extend([" ", text(key)?]);
        }
        self.0.push('\u{2}');
        Ok(())
    }

    fn transaction(&mut self, config: &ProxyConfig, system: &SystemProperties) -> Result<(), Error> {
        self.text("TRAN_MSG", "true");
        let Some(duration) = system.orphaned_transaction_recovery_duration else { return Ok(()) };
        let max = config.max_transaction_recovery_second;
        if max > 0 && duration.seconds > max {
            let reason = format!("the max transaction recovery time of message is too large, max is {max}");
            return Err(Error::new(Code::BadRequest, reason));
        }
        self.number("CHECK_IMMUNITY_TIME_IN_SECONDS", duration.seconds);
        Ok(())
    }

    fn delivery_time(&mut self, config: &ProxyConfig, millis: i64) -> Result<(), Error> {
        let (delay, max) = (millis.saturating_sub(store::clock::now_millis()), config.max_delay_time_mills);
        if max > 0 && delay > max {
            let reason = format!("the max delay time of message is too large, max is {max}");
            return Err(Error::new(Code::IllegalDeliveryTime, reason));
        }
        if config.use_delay_level {
            let level = delay_level(&config.message_delay_level, delay)
                .ok_or_else(|| Error::new(Code::InternalServerError, "messageDelayLevel is malformed"))?;
            self.number("DELAY", level);
        }
        self.number("TIMER_DELIVER_MS", millis);
        Ok(())
    }
}

/// The shortest level that is longer than a delay, or else the longest. `None` if the levels are malformed.
fn delay_level(levels: &str, delay_millis: i64) -> Option<i64> {
    let (mut shortest, mut longest) = (None, None);
    for (level, text) in (1..).zip(levels.split_whitespace()) {
        let units = [('s', 1000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000)];
        let millis = units
            .into_iter()
            .find_map(|(unit, factor)| text.strip_suffix(unit)?.parse::<i64>().ok()?.checked_mul(factor))?;
        longest = longest.max(Some((millis, level)));
        if millis > delay_millis && shortest.is_none_or(|(shortest, _)| millis < shortest) {
            shortest = Some((millis, level));
        }
    }
    shortest.or(longest).map(|(_, level)| level)
}

fn check_body(config: &ProxyConfig, body: &[u8]) -> Result<(), Error> {
    let max = config.max_message_size;
    if body.is_empty() && config.enable_message_body_empty_check {
        return Err(Error::new(Code::MessageBodyEmpty, "message body cannot be empty"));
    }
    if max > 0 && exceeds(body.len(), max) {
        return Err(Error::new(Code::MessageBodyTooLarge, format!("message body cannot exceed the max {max}")));
    }
    Ok(())
}

/// Checks user properties, tag and keys, and returns their size.
fn check_user_fields(config: &ProxyConfig, message: &WireMessage, system: &SystemProperties) -> Result<usize, Error> {
    if exceeds(message.user_properties.len(), config.user_property_max_num) {
        return Err(too_large(format!("too many user properties, max is {}", config.user_property_max_num)));
    }
    let tag = text(&system.tag)?;
    let mut size = tag.len();
    for property in &message.user_properties {
        let (name, value) = (text(&property.name)?, text(&property.value)?);
        let code = Code::IllegalMessagePropertyKey;
        if message::is_system_property(name.as_bytes()) {
            return Err(Error::new(code, format!("property is used by system: {name}")));
        }
        check_printable(name, code, "the key of property")?;
        check_printable(value, code, "the value of property")?;
        size += name.len() + value.len();
    }
    check_not_whitespace(tag, Code::IllegalMessageTag, "tag")?;
    if tag.contains('|') {
        return Err(Error::new(Code::IllegalMessageTag, "tag cannot contain '|'"));
    }
    check_printable(tag, Code::IllegalMessageTag, "tag")?;
    for key in &system.keys {
        let key = text(key)?;
        check_not_whitespace(key, Code::IllegalMessageKey, "key")?;
        check_printable(key, Code::IllegalMessageKey, "key")?;
        size += key.len();
    }
    let max = config.max_user_property_size;
    if exceeds(size, max) {
        return Err(too_large(format!("the total size of user property is too large, max is {max}")));
    }
    Ok(size)
}

fn check_message_group(config: &ProxyConfig, group: &str) -> Result<(), Error> {
    let (code, max) = (Code::IllegalMessageGroup, config.max_message_group_size);
    check_not_whitespace(group, code, "message group")?;
    if max > 0 && exceeds(group.len(), max - 1) {
        return Err(Error::new(code, format!("message group exceed the max size {max}")));
    }
    check_printable(group, code, "message group")
}

fn check_not_whitespace(text: &str, code: Code, field: &str) -> Result<(), Error> {
    if !text.is_empty() && validate::is_blank(text) {
        return Err(Error::new(code, format!("{field} cannot be the char sequence of whitespace")));
    }
    Ok(())
}

fn check_printable(text: &str, code: Code, field: &str) -> Result<(), Error> {
    if text.chars().any(char::is_control) {
        return Err(Error::new(code, format!("{field} cannot contain control character")));
    }
    Ok(())
}

fn exceeds(size: usize, max: i32) -> bool {
    size > usize::try_from(max).unwrap_or(0)
}

fn too_large(reason: String) -> Error {
    Error::new(Code::MessagePropertiesTooLarge, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_round_up_to_a_level() {
        for (delay, level) in [(-5, 1), (999, 1), (1000, 3), (5000, 2), (i64::MAX, 4)] {
            assert_eq!(delay_level("1s 1m 5s 2d", delay), Some(level), "{delay}");
        }
        for levels in ["", "1s 5", "1s \u{e9}", "9223372036854775807d"] {
            assert_eq!(delay_level(levels, 0), None, "{levels}");
        }
    }
}
