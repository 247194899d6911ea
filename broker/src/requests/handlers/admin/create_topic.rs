//! UPDATE_AND_CREATE_TOPIC (17) and UPDATE_AND_CREATE_TOPIC_LIST (18): creates or changes topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::Need;
use remoting::attributes::{PRODUCE_RATE, QUOTA_BYTES, is_traced};
use remoting::body::fastjson;
use remoting::body::topic::{PERM_WRITE, TopicConfig, TopicFilterType};
use remoting::body::topic_config_list::TopicConfigList;
use remoting::header;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};

use crate::access::users::Users;
use crate::base::names;
use crate::cluster::namesrv_link::NamesrvLink;
use crate::consume::pop::Popper;
use crate::metadata::tables::Tables;
use crate::metadata::tables::queue_limit;
use crate::requests::handlers::access::{Access, Action, Names, ResourceKind, Unreadable};
use crate::requests::handlers::answers::{NOT_SET, bad_body};
use crate::requests::handlers::route::{Commit, OnReplica, Route};
use crate::wiring::parts::Parts;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::UPDATE_AND_CREATE_TOPIC,
    lane: Lane::Blocking,
    replica: OnReplica::Forward,
    commit: Commit::Wait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Create])],
    create: |parts| Arc::new(CreateTopic(Setter::new(parts))),
};

pub(super) const LIST: Route = Route {
    code: RequestCode::UPDATE_AND_CREATE_TOPIC_LIST,
    lane: Lane::Blocking,
    replica: OnReplica::Forward,
    commit: Commit::Wait,
    access: &[Access::Topic(Names::Read(topics), &[Action::Create])],
    create: |parts| Arc::new(CreateTopicList(Setter::new(parts))),
};

fn topics(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    let list: TopicConfigList = fastjson::from_slice(request.body)?;
    Ok(list.topic_config_list.into_iter().map(|topic| topic.topic_name).collect())
}

/// Sets one topic. The answer follows after the registration with the name servers, so the next route query
/// finds it.
struct CreateTopic(Setter);

/// Sets several topics, all or none.
struct CreateTopicList(Setter);

struct Setter {
    tables: Arc<Tables>,
    link: Arc<NamesrvLink>,
    popper: Arc<Popper>,
    users: Arc<Users>,
}

impl Handler for CreateTopic {
    type Request<'a> = header::CreateTopic<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        tracing::info!(topic = %request.topic, peer = %cx.conn().client(), "an administrator sets a topic");
        match requested_topic(request) {
            Ok(topic) => self.0.set(cx, vec![topic]),
            Err(remark) => Reply::error(ResponseCode::SYSTEM_ERROR, remark).into(),
        }
    }
}

/// Returns the settings in a request for one topic, or the remark for malformed attributes.
pub(in crate::requests::handlers) fn requested_topic(request: header::CreateTopic<'_>) -> Result<TopicConfig, String> {
    Ok(TopicConfig {
        attributes: parse_attributes(request.attributes.as_deref().unwrap_or_default())?,
        order: request.order,
        perm: request.perm,
        read_queue_nums: request.read_queue_nums,
        topic_filter_type: TopicFilterType::from(request.topic_filter_type),
        topic_name: request.topic.into_owned(),
        topic_sys_flag: request.topic_sys_flag.unwrap_or(0),
        write_queue_nums: request.write_queue_nums,
    })
}

impl Handler for CreateTopicList {
    type Request<'a> = header::CreateTopicList<'a>;

    fn handle(&self, cx: &mut Cx<'_>, _: Self::Request<'_>) -> Outcome {
        let list: TopicConfigList = match fastjson::from_slice(cx.body()) {
            Ok(list) => list,
            Err(error) => return bad_body(&error).into(),
        };
        tracing::info!(topics = list.topic_config_list.len(), peer = %cx.conn().client(), "an administrator sets topics");
        self.0.set(cx, list.topic_config_list)
    }
}

impl Setter {
    fn new(parts: &Parts) -> Setter {
        Setter {
            tables: parts.tables.clone(),
            link: parts.link.clone(),
            popper: parts.popper.clone(),
            users: parts.users.clone(),
        }
    }

    fn set(&self, cx: &Cx<'_>, mut topics: Vec<TopicConfig>) -> Outcome {
        for topic in &topics {
            if let Err(remark) = self.check(topic) {
                return Reply::error(ResponseCode::INVALID_PARAMETER, remark).into();
            }
        }
        if let Some(topic) = topics.iter().find(|topic| self.changes_limit(topic)) {
            let cluster = Some(self.tables.identity.cluster.as_str());
            let need = Need { kind: ResourceKind::Cluster, name: cluster, actions: &[Action::Update] };
            if let Err(denial) = self.users.principal(cx.conn(), cx.request()).require([need]) {
                let name = &topic.topic_name;
                let remark =
                    format!("{denial} Changing {QUOTA_BYTES} or {PRODUCE_RATE} of {name} needs Update on the cluster.");
                return Reply::error(ResponseCode::NO_PERMISSION, remark).into();
            }
        }
        // Java ignores the whole list if one of its topics is unchanged.
        topics.retain(|topic| self.tables.topics.get(&topic.topic_name).is_none_or(|known| known.config() != topic));
        if topics.is_empty() {
            return Reply::ok().remark(NOT_SET).into();
        }
        // `mqadmin apply` sets the groups' first offsets before it lets producers in. A crash must keep that order.
        let is_read_only = |name: &str| self.tables.topics.get(name).is_some_and(|known| known.perm & PERM_WRITE == 0);
        if topics.iter().any(|topic| topic.perm & PERM_WRITE != 0 && is_read_only(&topic.topic_name))
            && let Err(error) = self.tables.offsets.persist()
        {
            return Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()).into();
        }
        let changed = match self.tables.topics.update(topics) {
            Ok(changed) => changed,
            Err(error) => return Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()).into(),
        };
        if changed.iter().any(|topic| is_traced(&topic.attributes)) {
            self.tables.topics.create_trace_topic();
        }
        self.link.topics_changed(&changed);
        changed.iter().for_each(|topic| self.popper.topic_changed(&topic.topic_name));
        let link = self.link.clone();
        Outcome::Later(Box::pin(async move {
            link.register_changed().await;
            Reply::ok().remark(NOT_SET)
        }))
    }

    /// Whether a request changes or removes a limit that its topic has. A new limit only restricts the topic's own users.
    fn changes_limit(&self, requested: &TopicConfig) -> bool {
        let Some(topic) = self.tables.topics.get(&requested.topic_name) else { return false };
        requested.attributes.iter().any(|(key, value)| {
            let name = key.trim_start_matches(['+', '-']);
            let limit = topic.attributes.get(name).filter(|_| [QUOTA_BYTES, PRODUCE_RATE].contains(&name));
            limit.is_some_and(|limit| !key.starts_with('+') || limit != value)
        })
    }

    fn check(&self, topic: &TopicConfig) -> Result<(), String> {
        let name = topic.topic_name.as_str();
        names::check_topic(name).map_err(|error| error.to_string())?;
        queue_limit::check_topic(topic).map_err(|error| error.to_string())?;
        let config = self.tables.config.load();
        if config.validate_system_topic_when_update_topic && self.tables.topics.system.contains(name) {
            return Err(format!("The topic[{name}] is conflict with system topic."));
        }
        let mixed = topic.attributes.get("+message.type").is_some_and(|kind| kind == "MIXED");
        if mixed && !config.enable_mixed_message_type {
            return Err("MIXED message type is not supported.".to_owned());
        }
        Ok(())
    }
}

/// Reads `+key=value,-key` of the request header. The errors are Java's.
fn parse_attributes(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut attributes = BTreeMap::new();
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let (key, value) = match part.split_once('=') {
            Some((key, value)) if key.contains('+') => (key, value.split('=').next().unwrap_or_default()),
            Some((key, _)) => return Err(format!("add/alter attribute format is wrong: {key}")),
            None if part.contains('-') => (part, ""),
            None => return Err(format!("delete attribute format is wrong: {part}")),
        };
        if attributes.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(format!("key duplication: {key}"));
        }
    }
    Ok(attributes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_of_the_header() {
        let read = parse_attributes("+message.type=FIFO,-queue.type").unwrap();
        assert_eq!(
            read.into_iter().collect::<Vec<_>>(),
            [("+message.type".to_owned(), "FIFO".to_owned()), ("-queue.type".to_owned(), String::new()),]
        );
        assert!(parse_attributes("").unwrap().is_empty());
        assert_eq!(parse_attributes("a=b").unwrap_err(), "add/alter attribute format is wrong: a");
        assert_eq!(parse_attributes("a").unwrap_err(), "delete attribute format is wrong: a");
        assert_eq!(parse_attributes("-a,-a").unwrap_err(), "key duplication: -a");
    }
}
