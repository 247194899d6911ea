//! The command `mqcontroller import`: the groups of another controller are taken over.

use std::sync::Arc;

use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use super::{Route, Sender, later, reply};
use crate::elections::Elections;
use crate::groups::{ApplyBrokerId, Command, Group, Groups};
use crate::restore::{self, plan};

/// The code of the request. The body has the groups as a JSON array.
pub const CODE: RequestCode = RequestCode(900_101);

pub(super) const ROUTE: Route = Route {
    code: CODE,
    sender: Sender::Admin,
    lane: Lane::Inline,
    create: |services| Arc::new(ImportGroups { elections: services.elections.clone() }),
};

struct ImportGroups {
    elections: Elections,
}

impl Handler for ImportGroups {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        let groups: Vec<Group> = match serde_json::from_slice(cx.body()) {
            Ok(groups) => groups,
            Err(error) => return Reply::error(ResponseCode::CONTROLLER_INVALID_REQUEST, error.to_string()).into(),
        };
        let elections = self.elections.clone();
        later(async move {
            let mut groups = groups;
            loop {
                complete_restored(&elections, &mut groups).await?;
                if groups.is_empty() {
                    return Ok(Reply::ok());
                }
                let answer = restore::import(&elections, groups.clone()).await?;
                // Brokers may have restored another group meanwhile.
                let is_raced = |known: &Groups| groups.iter().any(|group| restored(known, group).is_some());
                if answer.is_done() || !elections.groups.peek(is_raced) {
                    return Ok(reply(&answer));
                }
            }
        })
    }
}

/// Returns the group of this name if its brokers have restored it. Their state is newer than any export.
fn restored<'a>(known: &'a Groups, exported: &Group) -> Option<&'a Group> {
    known.get(&exported.name).filter(|group| plan::is_restored(group))
}

/// Takes the restored groups out of `exported`, and adds only the replicas that they lack.
async fn complete_restored(elections: &Elections, exported: &mut Vec<Group>) -> Result<(), Reply> {
    let mut missing = Vec::new();
    let collect = |known: &Groups| {
        exported.retain(|exported| {
            let Some(group) = restored(known, exported) else { return true };
            let replicas = exported.replicas.iter().filter(|(id, _)| !group.replicas.contains_key(id));
            missing.extend(replicas.map(|(id, replica)| ApplyBrokerId {
                cluster: group.cluster.clone(),
                broker_name: group.name.clone(),
                id: *id,
                check_code: replica.address.clone(),
            }));
            false
        });
    };
    elections.groups.read(collect).await?;
    for command in missing {
        let answer = elections.groups.submit(Command::ApplyBrokerId(command)).await?;
        if !answer.is_done() {
            return Err(reply(&answer));
        }
    }
    Ok(())
}
