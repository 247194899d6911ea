//! UPDATE_AND_CREATE_SUBSCRIPTIONGROUP (200) and its list form (225): creates or changes groups.

use std::sync::Arc;

use remoting::attributes::{CONSUME_MODE, SHARED, has_shared_queues};
use remoting::body::fastjson;
use remoting::body::subscription_group::{SubscriptionGroupConfig, SubscriptionGroupList};
use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};

use crate::base::names;
use crate::consume::pop::shared::SharingEnd;
use crate::consume::shared_groups::SharedGroups;
use crate::metadata::tables::groups::Groups;
use crate::metadata::tables::queue_limit;
use crate::requests::handlers::access::{Access, Action, Names, Unreadable};
use crate::requests::handlers::answers::bad_body;
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
    lane: Lane::Blocking,
    replica: OnReplica::Forward,
    commit: Commit::Wait,
    access: &[Access::Group(Names::Read(group), &[Action::Create])],
    create: |parts| {
        Arc::new(UpdateGroup { groups: parts.groups.clone(), shared_groups: parts.shared_groups().clone() })
    },
};

pub(super) const LIST: Route = Route {
    code: RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST,
    lane: Lane::Blocking,
    replica: OnReplica::Forward,
    commit: Commit::Wait,
    access: &[Access::Group(Names::Read(groups), &[Action::Create])],
    create: |parts| {
        Arc::new(UpdateGroupList { groups: parts.groups.clone(), shared_groups: parts.shared_groups().clone() })
    },
};

fn group(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    let group: Option<SubscriptionGroupConfig> = fastjson::from_slice(request.body)?;
    Ok(group.iter().map(|group| group.name().to_owned()).collect())
}

fn groups(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    let list: SubscriptionGroupList = fastjson::from_slice(request.body)?;
    Ok(list.group_config_list.iter().map(|group| group.name().to_owned()).collect())
}

/// Sets one group.
struct UpdateGroup {
    groups: Arc<Groups>,
    shared_groups: Arc<SharedGroups>,
}

/// Sets several groups, all or none.
struct UpdateGroupList {
    groups: Arc<Groups>,
    shared_groups: Arc<SharedGroups>,
}

impl Handler for UpdateGroup {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        match fastjson::from_slice::<Option<SubscriptionGroupConfig>>(cx.body()) {
            Ok(group) => set(&self.groups, &self.shared_groups, group.into_iter().collect()).into(),
            Err(error) => bad_body(&error).into(),
        }
    }
}

impl Handler for UpdateGroupList {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        match fastjson::from_slice::<SubscriptionGroupList>(cx.body()) {
            Ok(list) => set(&self.groups, &self.shared_groups, list.group_config_list).into(),
            Err(error) => bad_body(&error).into(),
        }
    }
}

fn set(groups: &Groups, shared_groups: &SharedGroups, requested: Vec<SubscriptionGroupConfig>) -> Reply {
    let is_shared = |name: &str| groups.get(name).is_some_and(|group| has_shared_queues(&group));
    for group in &requested {
        if let Err(error) = names::check_group(group.name()) {
            return Reply::error(ResponseCode::INVALID_PARAMETER, error.to_string());
        }
        if let Err(error) = queue_limit::check(group.retry_queue_nums) {
            return Reply::error(ResponseCode::INVALID_PARAMETER, error.to_string());
        }
        let mode = group.attributes.iter().flatten().find(|(key, _)| key.get(1..) == Some(CONSUME_MODE));
        let Some((key, value)) = mode else { continue };
        if key.starts_with('+') && value == SHARED {
            if let Err(refusal) = shared_groups.check_start_of_sharing(group.name()) {
                return refusal.into();
            }
        } else if is_shared(group.name()) {
            if let Err(refusal) = shared_groups.check_end_of_sharing(group.name()) {
                return refusal.into();
            }
            shared_groups.prepare_end_of_sharing(group.name());
        }
    }
    let before: Vec<_> = requested.iter().map(|group| (group.name().to_owned(), is_shared(group.name()))).collect();
    match groups.update(requested) {
        Ok(()) => {
            for (name, was_shared) in &before {
                match (*was_shared, is_shared(name)) {
                    (false, true) => shared_groups.begin_sharing(name),
                    (true, false) => shared_groups.end_sharing(name, SharingEnd::AttributeRemoved),
                    _ => {}
                }
            }
            Reply::ok()
        }
        // Java answers with an exception here, unlike for topics.
        Err(error) => Reply::error(ResponseCode::SYSTEM_ERROR, format!("java.lang.RuntimeException: {error}")),
    }
}
