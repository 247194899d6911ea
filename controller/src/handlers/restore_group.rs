//! The requests that restore a replica group: the report of a broker whose id is unknown, and `mqcontroller restore`.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;

use remoting::body::fastjson;
use remoting::body::replica_report::{self, ReplicaReport};
use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, header};

use super::{Route, Sender, later, missing};
use crate::elections::Elections;
use crate::restore::plan::Authority;
use crate::restore::{add_replica, rejected, restore};
use crate::unregistered::Broker;

/// The code of `mqcontroller restore`. The response has the group as JSON.
pub(crate) const CODE: RequestCode = RequestCode(900_111);

header! {
    /// The replica group to restore.
    pub struct RestoreGroup<'a> {
        "brokerName" broker_name: Option<Cow<'a, str>>,
    }
}

pub(super) const REPORT: Route = Route {
    code: replica_report::CODE,
    sender: Sender::Broker,
    lane: Lane::Inline,
    create: |services| Arc::new(Report { elections: services.elections.clone() }),
};

pub(super) const RESTORE: Route = Route {
    code: CODE,
    sender: Sender::Admin,
    lane: Lane::Inline,
    create: |services| Arc::new(Restore { elections: services.elections.clone() }),
};

/// Succeeds once the controllers know the broker's id.
struct Report {
    elections: Elections,
}

impl Handler for Report {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        let (name, broker) = match fastjson::from_slice::<ReplicaReport>(cx.body()) {
            Ok(report) => (report.broker_name.clone(), Broker::from(report)),
            Err(error) => return rejected(error.to_string()).into(),
        };
        if !broker.is_valid(&name) {
            return rejected("a name, id or epoch of the report is out of range".to_owned()).into();
        }
        let elections = self.elections.clone();
        later(async move {
            match elections.groups.read(|groups| groups.get(&name).cloned()).await? {
                Some(group) if group.replicas.contains_key(&broker.id) => {}
                Some(group) => add_replica(&elections, &group, &broker).await?,
                None => {
                    elections.heartbeats.unregistered.record(&name, broker, Instant::now());
                    restore(&elections, &name, Authority::Master).await?;
                }
            }
            Ok(Reply::ok())
        })
    }
}

struct Restore {
    elections: Elections,
}

impl Handler for Restore {
    type Request<'a> = RestoreGroup<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let Some(name) = request.broker_name.map(Cow::into_owned) else { return missing("brokerName") };
        let elections = self.elections.clone();
        later(async move {
            if elections.groups.read(|groups| groups.get(&name).is_some()).await? {
                return Err(rejected(format!("the controllers know {name} already")));
            }
            let group = restore(&elections, &name, Authority::Operator).await?;
            Ok(Reply::ok().body(serde_json::to_vec(&group).unwrap_or_default()))
        })
    }
}
