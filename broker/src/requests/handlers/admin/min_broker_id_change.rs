//! NOTIFY_MIN_BROKER_ID_CHANGE (905): a name server reports the new minimum broker id of the group.

use std::sync::Arc;

use remoting::header::NotifyMinBrokerIdChange;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode};

use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, OnReplica, Route};
use crate::roles::failover::{ActingMaster, MinBrokerChanged};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::NOTIFY_MIN_BROKER_ID_CHANGE,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Update])],
    create: |parts| Arc::new(MinBrokerIdChange(parts.acting_master.clone())),
};

/// Starts or stops the services of a master. On a master, and without `enableSlaveActingMaster`, it has no
/// effect.
struct MinBrokerIdChange(Arc<ActingMaster>);

impl Handler for MinBrokerIdChange {
    type Request<'a> = NotifyMinBrokerIdChange<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let owned = |text: &Option<std::borrow::Cow<'_, str>>| {
            text.as_deref().filter(|text| !text.is_empty()).map(str::to_owned)
        };
        let Some(id) = request.min_broker_id else { return Reply::ok().into() };
        let change = MinBrokerChanged {
            id,
            addr: owned(&request.min_broker_addr),
            offline_addr: owned(&request.offline_broker_addr),
            ha_addr: owned(&request.ha_broker_addr),
        };
        let acting_master = self.0.clone();
        Outcome::Later(Box::pin(async move {
            acting_master.min_broker_changed(change).await;
            Reply::ok()
        }))
    }
}
