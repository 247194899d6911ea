//! GET_CONSUMER_CONNECTION_LIST (203), GET_PRODUCER_CONNECTION_LIST (204), GET_ALL_PRODUCER_INFO (328): lists
//! connected clients.

use std::sync::Arc;

use remoting::body::connections::{Connection, ConsumerConnection, ProducerConnection, ProducerInfo, ProducerTable};
use remoting::body::heartbeat::MessageModel;
use remoting::header::{GetAllProducerInfo, GetConsumerConnectionList, GetProducerConnectionList};
use remoting::server::Protocol;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use crate::access::clients::{Consumers, Member, Producers};
use crate::metadata::tables::groups::Groups;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::answers::json;
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const CONSUMERS: Route = Route {
    code: RequestCode::GET_CONSUMER_CONNECTION_LIST,
    lane: Lane::Inline,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Field("consumerGroup"), &[Action::Get])],
    create: |parts| {
        Arc::new(ConsumerConnections {
            consumers: parts.clients.consumers.clone(),
            groups: parts.tables.groups.clone(),
        })
    },
};

pub(super) const PRODUCERS: Route = Route {
    code: RequestCode::GET_PRODUCER_CONNECTION_LIST,
    lane: Lane::Inline,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |parts| Arc::new(ProducerConnections { producers: parts.clients.producers.clone() }),
};

pub(super) const ALL_PRODUCERS: Route = Route {
    code: RequestCode::GET_ALL_PRODUCER_INFO,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |parts| Arc::new(AllProducers { producers: parts.clients.producers.clone() }),
};

/// Answers with the members and subscriptions of a consumer group.
struct ConsumerConnections {
    consumers: Arc<Consumers>,
    groups: Arc<Groups>,
}

/// Answers with the members of a producer group.
struct ProducerConnections {
    producers: Arc<Producers>,
}

/// Answers with the members of all producer groups.
struct AllProducers {
    producers: Arc<Producers>,
}

impl Handler for ConsumerConnections {
    type Request<'a> = GetConsumerConnectionList<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let Some(group) = self.consumers.membership(&request.consumer_group) else {
            let remark = format!("the consumer group[{}] not online", request.consumer_group);
            return Reply::error(ResponseCode::CONSUMER_NOT_ONLINE, remark).into();
        };
        let has_only_member_groups = self.groups.is_broadcast(&request.consumer_group)
            && group.members.iter().all(|member| member.client.conn.protocol() == Protocol::Grpc);
        let message_model = if has_only_member_groups { Some(MessageModel::Broadcasting) } else { group.message_model };
        let subscriptions = group.subscriptions.into_iter().map(|(topic, data)| (topic, (*data).clone()));
        let members = self.consumers.distinct_members(&request.consumer_group);
        json(&ConsumerConnection {
            connection_set: members.iter().map(|(member, _)| connection(member)).collect(),
            consume_from_where: group.from_where.map(|value| value.name().to_owned()),
            consume_type: group.consume_type.map(|value| value.name().to_owned()),
            message_model: message_model.map(|value| value.name().to_owned()),
            subscription_table: subscriptions.collect(),
        })
        .into()
    }
}

impl Handler for ProducerConnections {
    type Request<'a> = GetProducerConnectionList<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        match self.producers.members(&request.producer_group) {
            Some(members) => {
                json(&ProducerConnection { connection_set: members.iter().map(connection).collect() }).into()
            }
            None => {
                let remark = format!("the producer group[{}] not exist", request.producer_group);
                Reply::error(ResponseCode::SYSTEM_ERROR, remark).into()
            }
        }
    }
}

impl Handler for AllProducers {
    type Request<'a> = GetAllProducerInfo;

    fn handle(&self, _: &mut Cx<'_>, _: Self::Request<'_>) -> Outcome {
        let info = |member: &Member| ProducerInfo {
            client_id: member.client.id.to_string(),
            language: member.client.language.name().to_owned(),
            last_update_timestamp: member.seen,
            remote_ip: format!("/{}", member.client.conn.client()),
            version: member.client.version,
        };
        let groups = self.producers.all().into_iter();
        json(&ProducerTable {
            data: groups.map(|(name, members)| (name, members.iter().map(info).collect())).collect(),
        })
        .into()
    }
}

fn connection(member: &Member) -> Connection {
    Connection {
        client_addr: member.client.conn.client().to_string(),
        client_id: member.client.id.to_string(),
        language: member.client.language.name().to_owned(),
        version: member.client.version,
    }
}
