//! CONTROLLER_APPLY_BROKER_ID: a new broker applies for an id.

use std::sync::Arc;
use std::time::Instant;

use remoting::header::{self, ApplyBrokerIdResponse};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use super::{Route, Sender, later, missing, reply};
use crate::elections::Elections;
use crate::groups::{ApplyBrokerId, Command};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::CONTROLLER_APPLY_BROKER_ID,
    sender: Sender::Broker,
    lane: Lane::Inline,
    create: |services| Arc::new(Apply { elections: services.elections.clone() }),
};

struct Apply {
    elections: Elections,
}

impl Handler for Apply {
    type Request<'a> = header::ApplyBrokerId<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let Some(broker_name) = request.broker_name else { return missing("brokerName") };
        let Some(id) = request.applied_broker_id else { return missing("appliedBrokerId") };
        let Some(check_code) = request.register_check_code else { return missing("registerCheckCode") };
        let command = ApplyBrokerId {
            cluster: request.cluster_name.unwrap_or_default().into_owned(),
            broker_name: broker_name.into_owned(),
            id,
            check_code: check_code.into_owned(),
        };
        let elections = self.elections.clone();
        later(async move {
            let (cluster, broker_name) = (command.cluster.clone(), command.broker_name.clone());
            // A new group would elect this broker, which has no messages, beside the master of the lost one.
            let (running, _) = elections.heartbeats.unregistered.of(&broker_name, Instant::now());
            if let Some(other) = running.iter().find(|broker| broker.epoch > 0)
                && elections.groups.read(|groups| groups.get(&broker_name).is_none()).await?
            {
                let remark = format!(
                    "{broker_name} must be restored before it gets a new broker: {} has an id from earlier controllers",
                    other.address
                );
                return Err(Reply::error(ResponseCode::CONTROLLER_INVALID_REQUEST, remark));
            }
            let answer = elections.groups.submit(Command::ApplyBrokerId(command)).await?;
            let header =
                ApplyBrokerIdResponse { cluster_name: Some(cluster.into()), broker_name: Some(broker_name.into()) };
            Ok(reply(&answer).header(&header))
        })
    }
}
