//! Limits of groups that read cold data: UPDATE_COLD_DATA_FLOW_CTR_CONFIG (2001), REMOVE_COLD_DATA_FLOW_CTR_CONFIG
//! (2002), GET_COLD_DATA_FLOW_CTR_INFO (2003).

use std::sync::Arc;

use config::properties::Properties;
use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};

use crate::consume::pull::cold_limits::ColdControl;
use crate::requests::handlers::access::{Access, Action, Names, Unreadable};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const SET: Route = Route {
    code: RequestCode::UPDATE_COLD_DATA_FLOW_CTR_CONFIG,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Read(limited_groups), &[Action::Update])],
    create: |parts| Arc::new(SetLimits(parts.cold.clone())),
};

pub(super) const REMOVE: Route = Route {
    code: RequestCode::REMOVE_COLD_DATA_FLOW_CTR_CONFIG,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Read(group), &[Action::Update])],
    create: |parts| Arc::new(RemoveLimit(parts.cold.clone())),
};

pub(super) const GET: Route = Route {
    code: RequestCode::GET_COLD_DATA_FLOW_CTR_INFO,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::All, &[Action::List])],
    create: |parts| Arc::new(ColdReads(parts.cold.clone())),
};

fn limited_groups(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    Ok(Properties::parse(request.body)?.entries().map(|entry| entry.key.to_string()).collect())
}

fn group(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    Ok(vec![String::from_utf8_lossy(request.body).into_owned()])
}

/// Sets the limits in the body, which has `group=bytes` lines. Invalid limits are skipped.
struct SetLimits(Arc<ColdControl>);

impl Handler for SetLimits {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        let Ok(properties) = Properties::parse(cx.body()) else {
            return Reply::error(ResponseCode::SYSTEM_ERROR, "string2Properties error").into();
        };
        for entry in properties.entries() {
            match entry.value.parse::<i64>() {
                Ok(bytes) => self.0.set_limit(&entry.key, bytes),
                Err(error) => tracing::warn!(group = entry.key, value = entry.value, %error, "no limit of cold reads"),
            }
        }
        Reply::ok().into()
    }
}

/// Removes the limit of the group in the body.
struct RemoveLimit(Arc<ColdControl>);

impl Handler for RemoveLimit {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        self.0.remove_limit(&String::from_utf8_lossy(cx.body()));
        Reply::ok().into()
    }
}

/// Answers with all limits and the cold reads.
struct ColdReads(Arc<ColdControl>);

impl Handler for ColdReads {
    type Request<'a> = Empty;

    fn handle(&self, _: &mut Cx<'_>, _: Empty) -> Outcome {
        match serde_json::to_vec(&self.0.info()) {
            Ok(body) => Reply::ok().body(body).into(),
            Err(error) => Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()).into(),
        }
    }
}
