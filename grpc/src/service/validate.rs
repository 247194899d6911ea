//! Validates the parts that many requests share, and converts protobuf times. No value that a client sends overflows.

use std::time::Duration;

use config::ProxyConfig;
use config::system_names;

use crate::Error;
use crate::backend::{Filter, FilterKind};
use crate::proto::{Code, FilterExpression, FilterType, Resource};

const MAX_TOPIC_LENGTH: usize = 127;
const MAX_GROUP_LENGTH: usize = 120;
const NAME_PATTERN: &str = "^[%|a-zA-Z0-9_-]+$";

/// The name of a topic that clients may use.
pub(super) fn topic(resource: &Option<Resource>) -> Result<&str, Error> {
    topic_name(name_of(resource))
}

/// As [`topic`].
pub(super) fn topic_name(name: &str) -> Result<&str, Error> {
    let reason = if is_blank(name) {
        "The specified topic is blank".to_owned()
    } else if name.len() > MAX_TOPIC_LENGTH {
        format!("The specified topic is longer than topic max length {MAX_TOPIC_LENGTH}.")
    } else if !matches_name_pattern(name) {
        format!("The specified topic[{name}] contains illegal characters, allowing only {NAME_PATTERN}")
    } else if system_names::is_reserved_topic(name) {
        "cannot access system topic".to_owned()
    } else {
        return Ok(name);
    };
    Err(Error::new(Code::IllegalTopic, reason))
}

/// The name of a consumer group that clients may use.
pub(super) fn group(resource: &Option<Resource>) -> Result<&str, Error> {
    let name = name_of(resource);
    let reason = if is_blank(name) {
        "the specified group is blank".to_owned()
    } else if name.len() > MAX_GROUP_LENGTH {
        format!("the specified group[{name:.255}] is longer than group max length: {MAX_GROUP_LENGTH}.")
    } else if !matches_name_pattern(name) {
        format!("the specified group[{name}] contains illegal characters, allowing only {NAME_PATTERN}")
    } else if name.starts_with(system_names::SYSTEM_GROUP_PREFIX) {
        "cannot use system consumer group".to_owned()
    } else {
        return Ok(name);
    };
    Err(Error::new(Code::IllegalConsumerGroup, reason))
}

/// Checks the name of a lite topic.
pub(super) fn lite_topic(config: &ProxyConfig, name: &str) -> Result<(), Error> {
    let max = config.max_lite_topic_size;
    let reason = if is_blank(name) {
        "lite topic cannot be the char sequence of whitespace".to_owned()
    } else if name.len() > usize::try_from(max).unwrap_or(0) {
        format!("lite topic exceed the max size {max}")
    } else if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')) {
        "lite topic can only contain alphanumeric characters, hyphens(-), and underscores(_)".to_owned()
    } else {
        return Ok(());
    };
    Err(Error::new(Code::IllegalLiteTopic, reason))
}

/// A filter; `*` if there is none. The broker parses SQL92.
pub(super) fn filter(filter: &Option<FilterExpression>) -> Result<Filter<'_>, Error> {
    let (kind, expression) = filter.as_ref().map_or((FilterType::Tag, ""), |it| (it.r#type(), it.expression.as_str()));
    let illegal = |reason| Err(Error::new(Code::IllegalFilterExpression, reason));
    match (kind, expression) {
        (FilterType::Sql, "") => illegal("Expression can't be null! SQL92"),
        (FilterType::Sql, _) => Ok(Filter { kind: FilterKind::Sql, expression }),
        (_, "") => Ok(Filter { kind: FilterKind::Tag, expression: "*" }),
        _ if expression.split("||").all(str::is_empty) => illegal("subString split error"),
        _ => Ok(Filter { kind: FilterKind::Tag, expression }),
    }
}

/// Whether a string is empty or white space.
pub(super) fn is_blank(text: &str) -> bool {
    text.chars().all(char::is_whitespace)
}

/// Zero if the duration is missing or negative.
pub(super) fn duration(duration: Option<prost_types::Duration>) -> Duration {
    let millis = duration.map_or(0, |duration| millis(duration.seconds, duration.nanos));
    Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}

/// The protobuf form of a duration.
pub(super) fn proto_duration(duration: Duration) -> prost_types::Duration {
    let seconds = i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    prost_types::Duration { seconds, nanos: duration.subsec_nanos() as i32 }
}

/// Milliseconds since the epoch.
pub(super) fn timestamp_millis(timestamp: prost_types::Timestamp) -> i64 {
    millis(timestamp.seconds, timestamp.nanos)
}

/// The protobuf form of milliseconds since the epoch, within the years 1 to 9999, outside of which SDKs throw.
pub(super) fn proto_timestamp(millis: i64) -> prost_types::Timestamp {
    let millis = millis.clamp(-62_135_596_800_000, 253_402_300_799_999);
    prost_types::Timestamp { seconds: millis.div_euclid(1000), nanos: millis.rem_euclid(1000) as i32 * 1_000_000 }
}

fn millis(seconds: i64, nanos: i32) -> i64 {
    seconds.saturating_mul(1000).saturating_add(i64::from(nanos / 1_000_000))
}

fn name_of(resource: &Option<Resource>) -> &str {
    resource.as_ref().map_or("", |resource| &resource.name)
}

fn matches_name_pattern(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'%' | b'|' | b'-' | b'_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resource(name: &str) -> Option<Resource> {
        Some(Resource { name: name.to_owned(), ..Resource::default() })
    }

    #[test]
    fn names() {
        for name in ["a", "%DLQ%g|x-1_", &"t".repeat(127)] {
            assert_eq!(topic(&resource(name)), Ok(name));
        }
        for name in ["", " ", "a.b", "\u{e9}", "TBW102", "rmq_sys_x", &"t".repeat(128)] {
            assert_eq!(topic(&resource(name)).unwrap_err().code, Code::IllegalTopic, "{name}");
        }
        assert_eq!(topic(&None).unwrap_err().code, Code::IllegalTopic);
        assert!(group(&resource(&"g".repeat(120))).is_ok());
        for name in ["", "a b", "CID_RMQ_SYS_TRANS", &"g".repeat(121)] {
            assert_eq!(group(&resource(name)).unwrap_err().code, Code::IllegalConsumerGroup, "{name}");
        }
        let config = ProxyConfig::default();
        assert_eq!(lite_topic(&config, &"l".repeat(64)), Ok(()));
        for name in ["", "a%b", "a$b", &"l".repeat(65)] {
            assert_eq!(lite_topic(&config, name).unwrap_err().code, Code::IllegalLiteTopic, "{name}");
        }
    }

    #[test]
    fn filters() {
        let check = |kind: FilterType, expression: &str| {
            let given = Some(FilterExpression { r#type: kind.into(), expression: expression.to_owned() });
            filter(&given).map(|filter| (filter.kind, filter.expression.to_owned())).map_err(|error| error.code)
        };
        assert_eq!(filter(&None), Ok(Filter { kind: FilterKind::Tag, expression: "*" }));
        assert_eq!(check(FilterType::Unspecified, "a||b"), Ok((FilterKind::Tag, "a||b".to_owned())));
        assert_eq!(check(FilterType::Sql, "a > 1"), Ok((FilterKind::Sql, "a > 1".to_owned())));
        assert_eq!(check(FilterType::Sql, ""), Err(Code::IllegalFilterExpression));
        assert_eq!(check(FilterType::Tag, "||"), Err(Code::IllegalFilterExpression));
    }

    #[test]
    fn times_saturate() {
        let of = |seconds, nanos| duration(Some(prost_types::Duration { seconds, nanos }));
        assert_eq!(of(1, 500_000_000), Duration::from_millis(1500));
        assert_eq!(of(i64::MIN, i32::MIN), Duration::ZERO);
        assert_eq!(of(i64::MAX, i32::MAX), Duration::from_millis(i64::MAX as u64));
        assert_eq!(proto_duration(Duration::MAX).seconds, i64::MAX);
        for millis in [-1, 0, 1_797_491_671_001] {
            assert_eq!(timestamp_millis(proto_timestamp(millis)), millis);
        }
        assert_eq!(proto_timestamp(i64::MAX).to_string(), "9999-12-31T23:59:59.999Z");
    }
}
