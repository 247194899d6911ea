//! The kinds of records, and their settings.

use std::ops::RangeInclusive;

use remoting::attributes::{self, Attribute};
use remoting::body::subscription_group::SubscriptionGroupConfig;
use remoting::body::topic::{PERM_READ, PERM_WRITE, TopicConfig};
use remoting::body::topic_move::MOVE_ATTRIBUTE;
use serde::Serialize;
use serde_json::{Value, json};

use super::Settings;

pub(super) const ATTRIBUTES: &str = "attributes";
pub(super) const PASSWORD: &str = "password";
pub(super) const PERM: &str = "perm";
pub(crate) const READ_QUEUES: &str = "readQueueNums";
pub(crate) const WRITE_QUEUES: &str = "writeQueueNums";
pub(super) const RETRY_POLICY: &str = "groupRetryPolicy";
pub(super) const SUBSCRIPTIONS: &str = "subscriptionDataSet";
/// The rules of an ACL after the first one for the same resource.
pub(super) const OTHER_RULES: &str = "otherRules";

/// What a record is. They are created in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A user.
    User,
    /// The rule of a subject for a resource.
    Acl,
    /// Such a rule that applies only where no other does.
    DefaultAcl,
    /// A consumer group.
    Group,
    /// A topic.
    Topic,
    /// Whether a group pulls or pops a topic.
    Mode,
    /// Whether a group may read a topic.
    Ban,
}

/// The values of a setting.
#[derive(Clone, Debug)]
pub(super) enum Type {
    Bool,
    Integer(RangeInclusive<i64>),
    /// One of these, in any letter case.
    Word(&'static [&'static str]),
    Password,
    Actions,
    Networks,
    Attributes,
    RetryPolicy,
    Subscriptions,
    Rules,
}

pub(super) const ACTIONS: &[&str] = &["All", "Pub", "Sub", "Create", "Update", "Delete", "Get", "List", "Any"];
pub(super) const DECISIONS: &[&str] = &["Allow", "Deny"];
pub(super) const TAG: &str = "TAG";
pub(super) const SQL92: &str = "SQL92";
pub(super) const EXPRESSION_TYPES: &[&str] = &[TAG, SQL92];

/// Returns the one of `words` that `text` spells, in any letter case.
pub(super) fn word(words: &[&'static str], text: &str) -> Option<&'static str> {
    words.iter().copied().find(|word| word.eq_ignore_ascii_case(text))
}

const INTEGER: Type = Type::Integer(i32::MIN as i64..=i32::MAX as i64);
const COUNT: Type = Type::Integer(0..=i32::MAX as i64);

const USER: &[(&str, Type)] = &[
    (PASSWORD, Type::Password),
    ("userStatus", Type::Word(&["enable", "disable"])),
    ("userType", Type::Word(&["Normal", "Super"])),
];
const ACL: &[(&str, Type)] = &[
    ("actions", Type::Actions),
    ("decision", Type::Word(DECISIONS)),
    (OTHER_RULES, Type::Rules),
    ("sourceIps", Type::Networks),
];
const GROUP: &[(&str, Type)] = &[
    (ATTRIBUTES, Type::Attributes),
    ("brokerId", Type::Integer(i64::MIN..=i64::MAX)),
    ("consumeBroadcastEnable", Type::Bool),
    ("consumeEnable", Type::Bool),
    ("consumeFromMinEnable", Type::Bool),
    ("consumeMessageOrderly", Type::Bool),
    ("consumeTimeoutMinute", INTEGER),
    (RETRY_POLICY, Type::RetryPolicy),
    ("groupSysFlag", INTEGER),
    ("notifyConsumerIdsChangedEnable", Type::Bool),
    ("retryMaxTimes", INTEGER),
    ("retryQueueNums", COUNT),
    (SUBSCRIPTIONS, Type::Subscriptions),
    ("whichBrokerWhenConsumeSlowly", Type::Integer(i64::MIN..=i64::MAX)),
];
const TOPIC: &[(&str, Type)] = &[
    (ATTRIBUTES, Type::Attributes),
    ("order", Type::Bool),
    (PERM, Type::Integer(0..=7)),
    (READ_QUEUES, COUNT),
    ("topicFilterType", Type::Word(&["SINGLE_TAG", "MULTI_TAG"])),
    ("topicSysFlag", INTEGER),
    (WRITE_QUEUES, COUNT),
];
const MODE: &[(&str, Type)] = &[("mode", Type::Word(&["PULL", "POP"])), ("popShareQueueNum", INTEGER)];
const BAN: &[(&str, Type)] = &[("readable", Type::Bool)];

impl Kind {
    pub(super) const ALL: [Kind; 7] =
        [Kind::User, Kind::Acl, Kind::DefaultAcl, Kind::Group, Kind::Topic, Kind::Mode, Kind::Ban];

    /// Its section in a file.
    pub(super) fn section(self) -> &'static str {
        match self {
            Kind::User => "users",
            Kind::Acl => "acls",
            Kind::DefaultAcl => "defaultAcls",
            Kind::Group => "groups",
            Kind::Topic => "topics",
            Kind::Mode => "modes",
            Kind::Ban => "bans",
        }
    }

    pub(super) fn noun(self) -> &'static str {
        match self {
            Kind::User => "user",
            Kind::Acl => "ACL",
            Kind::DefaultAcl => "default ACL",
            Kind::Group => "group",
            Kind::Topic => "topic",
            Kind::Mode => "mode",
            Kind::Ban => "ban",
        }
    }

    pub(super) fn is_about_access(self) -> bool {
        matches!(self, Kind::User | Kind::Acl | Kind::DefaultAcl)
    }

    pub(super) fn has_target(self) -> bool {
        !matches!(self, Kind::User | Kind::Group | Kind::Topic)
    }

    pub(super) fn fields(self) -> &'static [(&'static str, Type)] {
        match self {
            Kind::User => USER,
            Kind::Acl | Kind::DefaultAcl => ACL,
            Kind::Group => GROUP,
            Kind::Topic => TOPIC,
            Kind::Mode => MODE,
            Kind::Ban => BAN,
        }
    }

    pub(super) fn known_attributes(self) -> &'static [Attribute] {
        if self == Kind::Topic { attributes::TOPIC } else { attributes::GROUP }
    }

    /// The settings without which a record cannot be created.
    pub(super) fn required(self) -> &'static [&'static str] {
        match self {
            Kind::User => &[PASSWORD],
            Kind::Acl | Kind::DefaultAcl => &["actions", "decision"],
            Kind::Mode => &["mode"],
            Kind::Ban => &["readable"],
            Kind::Group | Kind::Topic => &[],
        }
    }

    /// The other settings of a new record: those of the command that creates one.
    pub(super) fn defaults(self) -> Settings {
        match self {
            Kind::User => self.settings(&json!({"userStatus": "enable", "userType": "Normal"})),
            Kind::Acl | Kind::DefaultAcl => self.settings(&json!({"sourceIps": []})),
            Kind::Group => self.settings(&SubscriptionGroupConfig {
                consume_broadcast_enable: false,
                consume_from_min_enable: false,
                ..SubscriptionGroupConfig::default()
            }),
            Kind::Topic => self.settings(&TopicConfig::new("", 8, PERM_READ | PERM_WRITE)),
            Kind::Mode => self.settings(&json!({"popShareQueueNum": 0})),
            Kind::Ban => Settings::default(),
        }
    }

    /// What holds without a record, if that is not an error for clients.
    pub(crate) fn implied(self) -> Option<Settings> {
        match self {
            Kind::Mode => Some(self.settings(&json!({"mode": "PULL", "popShareQueueNum": 0}))),
            Kind::Ban => Some(self.settings(&json!({"readable": true}))),
            _ => None,
        }
    }

    /// The settings in the JSON of a request or a response.
    pub(super) fn settings(self, body: &impl Serialize) -> Settings {
        let Ok(Value::Object(mut fields)) = serde_json::to_value(body) else { return Settings::default() };
        if let Some(Value::Object(attributes)) = fields.get_mut(ATTRIBUTES) {
            attributes.remove(MOVE_ATTRIBUTE);
        }
        let is_setting =
            |(name, value): &(String, Value)| !value.is_null() && self.fields().iter().any(|it| it.0 == name);
        Settings(fields.into_iter().filter(is_setting).collect())
    }
}
