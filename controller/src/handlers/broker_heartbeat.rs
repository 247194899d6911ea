//! BROKER_HEARTBEAT: a broker reports each second that it is alive, and how far its log has got.

use std::sync::Arc;
use std::time::{Duration, Instant};

use remoting::header::{self, Empty};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{FieldError, Reply, RequestCode, ResponseCode};

use super::{Route, Sender};
use crate::alive::{Beat, DEFAULT_TIMEOUT, Heartbeats};
use crate::consensus::Consensus;
use crate::elect::Progress;
use crate::unregistered::Broker;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::BROKER_HEARTBEAT,
    sender: Sender::Broker,
    lane: Lane::Inline,
    create: |services| {
        let elections = &services.elections;
        Arc::new(BrokerHeartbeat { groups: elections.groups.clone(), heartbeats: elections.heartbeats.clone() })
    },
};

struct BrokerHeartbeat {
    groups: Consensus,
    heartbeats: Arc<Heartbeats>,
}

impl Handler for BrokerHeartbeat {
    type Request<'a> = header::BrokerHeartbeat<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let Some(id) = request.broker_id else { return invalid().into() };
        let name = request.broker_name.as_deref().unwrap_or_default();
        if self.groups.peek(|groups| groups.has(name, id)) {
            let default = Progress::default();
            let progress = Progress {
                epoch: request.epoch.unwrap_or(default.epoch),
                max_offset: request.max_offset.unwrap_or(default.max_offset),
                priority: request.election_priority.unwrap_or(default.priority),
            };
            let timeout = request.heartbeat_timeout_mills;
            let timeout = timeout.map_or(DEFAULT_TIMEOUT, |ms| Duration::from_millis(u64::try_from(ms).unwrap_or(0)));
            let beat = Beat { link: cx.conn().id(), address: &request.broker_addr, timeout, progress };
            self.heartbeats.beat(name, id, beat, Instant::now());
        } else {
            self.heartbeats.unregistered.record(name, Broker::from_heartbeat(id, &request), Instant::now());
        }
        cx.write(ResponseCode::SUCCESS, Some("Heart beat success"), &Empty, &[])
    }

    fn bad_header(&self, _: FieldError) -> Reply {
        invalid()
    }
}

fn invalid() -> Reply {
    Reply::error(ResponseCode::CONTROLLER_INVALID_REQUEST, "Heart beat with empty brokerId")
}
