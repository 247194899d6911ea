//! Topics: their list, settings, queues and consumer groups.

mod names;
mod stats;

use std::collections::{BTreeMap, BTreeSet};

use config::system_names;
use futures_util::{StreamExt, stream};
use remoting::body::data_version::DataVersion;
use remoting::body::group_list::GroupList;
pub use remoting::body::topic::TopicConfig;
use remoting::body::topic::TopicConfigTable;
use remoting::body::topic_config_list::TopicConfigList;
use remoting::body::topic_list::TopicList;
use remoting::{Command, RequestCode, ResponseCode, header};
use serde::Serialize;

pub use self::names::*;
pub use self::stats::{Queue, QueueStats, TopicStats};
use crate::access::Operation;
use crate::paging::Page;
use crate::partial::{MAX_CONCURRENT_REQUESTS, Survey, ask};
use crate::{Admin, Broker, Error, Partial, PerBroker, Replicas, Target, json_body};

/// The namespace of the name servers with the queues of topics that have `order`.
pub const ORDER_NAMESPACE: &str = "ORDER_TOPIC_CONFIG";

/// Who consumes a topic.
#[derive(Clone, Debug, Default, Serialize)]
pub struct TopicGroups {
    pub topic: String,
    /// The cluster of the first broker in its route.
    pub cluster: String,
    /// The groups that subscribe to it or have offsets in it.
    pub groups: BTreeSet<String>,
}

impl Admin {
    /// Returns the names of all topics, in the name server's order.
    pub async fn topic_names(&self) -> Result<Vec<String>, Error> {
        let request = Command::request(RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER);
        Ok(self.call_name_server_json::<TopicList>(request).await?.topic_list)
    }

    /// Returns the settings of all topics of a broker, by name.
    pub async fn topic_configs(&self, address: &str) -> Result<BTreeMap<String, TopicConfig>, Error> {
        self.read_table::<TopicConfigTable>(address).await
    }

    /// Returns the settings of a topic on a broker.
    pub async fn topic_config(&self, address: &str, topic: &str) -> Result<TopicConfig, Error> {
        let header = header::GetTopicConfig { topic: topic.into(), ..Default::default() };
        match self.call_json(address, Command::request(RequestCode::GET_TOPIC_CONFIG).header(&header)).await {
            Err(error) if error.is_unsupported() => self
                .topic_configs(address)
                .await?
                .remove(topic)
                .ok_or_else(|| Error::NotFound(format!("topic {topic}"))),
            result => result,
        }
    }

    /// Returns the groups that consume a topic.
    pub(crate) async fn topic_groups(&self, topic: &str) -> Result<Partial<TopicGroups>, Error> {
        self.survey_topic_groups(topic, &Survey::default()).await
    }

    /// Like [`Admin::topic_groups`] for many topics, in their order. Topics that do not exist are left out.
    pub async fn groups_of_topics(&self, topics: Vec<String>) -> Result<Vec<Partial<TopicGroups>>, Error> {
        let survey = &Survey::default();
        let requests = stream::iter(topics).map(|topic| async move { self.survey_topic_groups(&topic, survey).await });
        let mut results = requests.buffered(MAX_CONCURRENT_REQUESTS);
        let mut found = Vec::new();
        while let Some(result) = results.next().await {
            found.extend(unless_missing(result)?);
        }
        Ok(found)
    }

    /// Creates a topic on a broker, or replaces its settings. Attributes are changes: `+name` sets one, and `-name`
    /// with an empty value removes one.
    pub async fn update_topic(&self, address: &str, config: &TopicConfig) -> Result<(), Error> {
        if !(0..8).contains(&config.perm) {
            return Err(Error::InvalidInput(format!("{} is not a permission; use 2, 4 or 6", config.perm)));
        }
        let change = |(name, value): (&String, &String)| match value.as_str() {
            "" => name.clone(),
            _ => format!("{name}={value}"),
        };
        let attributes: Vec<_> = config.attributes.iter().map(change).collect();
        let header = header::CreateTopic { attributes: Some(attributes.join(",").into()), ..create_header(config) };
        let response =
            self.call(address, Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC).header(&header)).await?;
        if !attributes.is_empty() && crate::client::is_older_than(&response, config::JavaVersion::V5) {
            self.warn(&format!("{address} ignores the attributes of {}, which need RocketMQ 5", config.topic_name));
        }
        Ok(())
    }

    /// Like [`Admin::update_topic`] for several topics, with one request.
    pub async fn update_topics(&self, address: &str, configs: &[TopicConfig]) -> Result<(), Error> {
        let body = json_body(&TopicConfigList { topic_config_list: configs.to_vec() })?;
        self.call(address, Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC_LIST).body(body)).await.map(drop)
    }

    /// Deletes a topic with its messages from the masters of a cluster, and then its routes. The routes stay if a
    /// broker fails, so that the rest of the topic remains visible.
    pub async fn delete_topic(&self, cluster: &str, topic: &str) -> Result<PerBroker<()>, Error> {
        let brokers = self.brokers(&Target::Cluster(cluster.to_owned()), Replicas::Masters).await?;
        let route_deleter = self.route_deleter(&brokers, topic).await?;
        let deleted = ask(&brokers, |broker| self.delete_topic_at(&broker.address, topic)).await.brokers;
        if !deleted.is_complete() {
            return Ok(deleted);
        }
        if let Some(broker) = route_deleter {
            self.call(&broker.address, Command::request(RequestCode::DELETE_TOPIC_ROUTE).field("topic", topic)).await?;
        } else {
            let header = header::DeleteTopicFromNamesrv {
                topic: topic.into(),
                cluster_name: Some(cluster.into()),
                ..Default::default()
            };
            let request = Command::request(RequestCode::DELETE_TOPIC_IN_NAMESRV).header(&header);
            self.call_each_name_server(request).await?.into_values()?;
        }
        Ok(deleted)
    }

    /// Returns the broker that deletes a topic's route if the name servers would reject this client. If no broker can, it
    /// fails, and then no message is deleted.
    async fn route_deleter<'a>(&self, masters: &'a [Broker], topic: &str) -> Result<Option<&'a Broker>, Error> {
        // A name server that would reject the deletion rejects this read too.
        let probes = self.call_each_name_server(Command::request(RequestCode::GET_NAMESRV_CONFIG)).await?;
        let Some(denial) = probes.into_iter().find_map(|(_, result)| result.err().filter(Error::is_denied)) else {
            return Ok(None);
        };
        let operations = [Operation::DeleteRoute(topic), Operation::DeleteTopic(topic)];
        for master in masters {
            let Ok(permissions) = self.permissions(&master.address, &operations).await else { continue };
            // A broker that denies the deletion itself names the missing permission.
            if permissions.allows(operations[0]) || !permissions.allows(operations[1]) {
                return Ok(Some(master));
            }
        }
        Err(denial)
    }

    /// Deletes a topic with its messages from one broker.
    pub(crate) async fn delete_topic_at(&self, address: &str, topic: &str) -> Result<(), Error> {
        let header = header::DeleteTopic { topic: topic.into(), ..Default::default() };
        self.call(address, Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).header(&header)).await.map(drop)
    }

    pub(crate) async fn survey_topic_groups(
        &self,
        topic: &str,
        survey: &Survey,
    ) -> Result<Partial<TopicGroups>, Error> {
        let route = self.route(topic).await?;
        let brokers = Broker::list(&route.broker_datas, Replicas::Preferred);
        let header = header::QueryTopicConsumeByWho { topic: topic.into(), ..Default::default() };
        let request = Command::request(RequestCode::QUERY_TOPIC_CONSUME_BY_WHO).header(&header);
        let lists = survey.ask(&brokers, |broker| self.call_json::<GroupList>(&broker.address, request.clone())).await;
        let cluster = route.broker_datas.into_iter().find_map(|broker| broker.cluster).unwrap_or_default();
        let groups = lists.map(|lists| lists.into_iter().flat_map(|list| list.group_list).collect());
        Ok(groups.map(|groups| TopicGroups { topic: topic.to_owned(), cluster, groups }))
    }
}

impl Page for TopicConfigTable {
    type Entry = TopicConfig;
    const TOTAL: &'static str = "totalTopicNum";

    fn request(start: i32, max: i32, version: &str) -> Command {
        let header = header::GetAllTopicConfig {
            topic_seq: start,
            data_version: Some(version.into()),
            max_topic_num: Some(max),
        };
        Command::request(RequestCode::GET_ALL_TOPIC_CONFIG).header(&header)
    }

    fn parts(&mut self) -> (&mut DataVersion, &mut BTreeMap<String, TopicConfig>) {
        (&mut self.data_version, &mut self.topic_config_table)
    }
}

/// Returns the request header with a topic's settings, without its attributes.
pub(crate) fn create_header(config: &TopicConfig) -> header::CreateTopic<'_> {
    header::CreateTopic {
        topic: config.topic_name.as_str().into(),
        default_topic: Some(system_names::AUTO_CREATE_TOPIC.into()),
        read_queue_nums: config.read_queue_nums,
        write_queue_nums: config.write_queue_nums,
        perm: config.perm,
        topic_filter_type: config.topic_filter_type.name().into(),
        topic_sys_flag: Some(config.topic_sys_flag),
        order: config.order,
        ..Default::default()
    }
}

/// Turns the error for a topic that does not exist into `None`.
pub(crate) fn unless_missing<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::NotFound(_)) => Ok(None),
        Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => Ok(None),
        other => other.map(Some),
    }
}
