//! GET_NAMED_METADATA (900020): see [`remoting::body::named_metadata`].

use std::sync::Arc;

use remoting::body::named_metadata::{MetadataNames, NamedMetadata, QueuesWithOffsets};
use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Request, RequestCode};

use crate::base::limits::decode_body;
use crate::metadata::tables::Tables;
use crate::requests::handlers::access::{Access, Action, Names, Unreadable};
use crate::requests::handlers::answers::{bad_body, plain_json};
use crate::requests::handlers::route::Route;

pub(super) const ROUTE: Route = Route::new(
    RequestCode::GET_NAMED_METADATA,
    Lane::Blocking,
    &[Access::Topic(Names::Read(topics), &[Action::Get]), Access::Group(Names::Read(groups), &[Action::Get])],
    |parts| Arc::new(GetNamedMetadata(parts.tables.clone())),
);

fn topics(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    Ok(Vec::from_iter(decode_body::<MetadataNames>(request.body)?.0.topics))
}

fn groups(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    Ok(Vec::from_iter(decode_body::<MetadataNames>(request.body)?.0.groups))
}

struct GetNamedMetadata(Arc<Tables>);

impl Handler for GetNamedMetadata {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        match decode_body::<MetadataNames>(cx.body()) {
            Ok((names, _memory)) => plain_json(&self.read(&names)),
            Err(error) => bad_body(&error),
        }
        .into()
    }
}

impl GetNamedMetadata {
    fn read(&self, names: &MetadataNames) -> NamedMetadata {
        let tables = &self.0;
        let topics =
            names.topics.iter().filter_map(|name| Some((name.clone(), tables.topics.get(name)?.config().clone())));
        let mut groups = tables.groups.snapshot();
        groups.subscription_group_table.retain(|group, _| names.groups.contains(group));
        groups.forbidden_table.retain(|group, _| names.groups.contains(group));
        let mut modes = tables.request_modes.snapshot();
        modes.message_request_mode_map.retain(|_, by_group| {
            by_group.retain(|group, _| names.groups.contains(group));
            !by_group.is_empty()
        });
        let mut offsets = Vec::new();
        tables.offsets.for_each_committed(|group, topic, queues| {
            if names.groups.contains(group) || names.topics.contains(topic) {
                let queue_ids = queues.iter().map(|(id, _)| *id).collect();
                offsets.push(QueuesWithOffsets { topic: topic.to_owned(), group: group.to_owned(), queue_ids });
            }
        });
        NamedMetadata { topics: topics.collect(), groups, modes, offsets }
    }
}
