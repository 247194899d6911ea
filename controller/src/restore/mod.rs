//! Keeps the ids of replicas true to the running brokers: restores replica groups after the controllers have lost their
//! data, adds replicas that report later, and removes ids whose brokers have lost their stores.
//!
//! It uses only commands that controllers of every release apply, so it works while a quorum is upgraded.

pub(crate) mod plan;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use remoting::{Reply, ResponseCode};

use self::plan::{Authority, Obstacle};
use crate::elect::Alive;
use crate::elections::Elections;
use crate::groups::{Answer, ApplyBrokerId, CleanBrokerData, Command, Group, Groups, Import};
use crate::unregistered::Broker;

/// How long a group's brokers are heard before it is restored, so that all running ones are included.
const COLLECTION_PERIOD: Duration = Duration::from_secs(2);
/// The shortest interval of [`maintain`].
const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// Restores an unknown replica group from the brokers that have been heard.
///
/// # Errors
/// The response to the request, with the reason.
pub(crate) async fn restore(elections: &Elections, name: &str, authority: Authority) -> Result<Group, Reply> {
    let (brokers, heard_for) = elections.heartbeats.unregistered.of(name, Instant::now());
    let planned = plan::group(name, &brokers, authority);
    let planned =
        planned.and_then(|group| (heard_for >= COLLECTION_PERIOD).then_some(group).ok_or(Obstacle::Collecting));
    let group = planned.map_err(|obstacle| rejected(format!("{name} cannot be restored yet: {obstacle}")))?;
    accepted(import(elections, vec![group.clone()]).await?)?;
    let (master, epoch, set) = (group.master, group.master_epoch, &group.sync_state_set);
    tracing::warn!(broker_name = name, master, epoch, ?set, ?authority, "restored a replica group from its brokers");
    Ok(group)
}

/// Adds replica groups with their masters.
///
/// # Errors
/// The response to the request: the controllers did not agree.
pub(crate) async fn import(elections: &Elections, groups: Vec<Group>) -> Result<Answer, Reply> {
    // The heartbeats of their brokers have not counted until now.
    elections.heartbeats.expect_unheard(Instant::now());
    let answer = elections.groups.submit(Command::Import(Import { groups })).await?;
    elections.heartbeats.expect_unheard(Instant::now());
    Ok(answer)
}

/// Adds a broker with its old id to a group, outside the in-sync replicas.
///
/// # Errors
/// The response to the request, with the reason.
pub(crate) async fn add_replica(elections: &Elections, group: &Group, broker: &Broker) -> Result<(), Reply> {
    if broker.epoch > group.master_epoch {
        let (name, epoch, known) = (&group.name, broker.epoch, group.master_epoch);
        return Err(rejected(format!(
            "the broker has epoch {epoch}, but {name} was created anew and has epoch {known}"
        )));
    }
    let (cluster, broker_name) = (broker.cluster.clone(), group.name.clone());
    let command = ApplyBrokerId { cluster, broker_name, id: broker.id, check_code: plan::check_code(broker) };
    accepted(elections.groups.submit(Command::ApplyBrokerId(command)).await?)?;
    tracing::info!(broker_name = group.name, id = broker.id, address = broker.address, "restored the id of a replica");
    Ok(())
}

/// Periodically completes restored groups and removes replaced ids, while this controller leads.
pub(crate) async fn maintain(elections: Elections) {
    loop {
        let interval = u64::try_from(elections.config.load().scan_not_active_broker_interval).unwrap_or(0);
        tokio::time::sleep(Duration::from_millis(interval).max(MIN_SCAN_INTERVAL)).await;
        let (groups, heartbeats, now) = (&elections.groups, &elections.heartbeats, Instant::now());
        let unregistered = groups.peek(|groups| heartbeats.unregistered.expire(|name, id| groups.has(name, id), now));
        if !groups.is_leader() {
            continue;
        }
        // A running replica that finds its group restored does not notice that its id is missing.
        for (name, broker) in unregistered {
            let restored = groups.peek(|groups| groups.get(&name).filter(|group| plan::is_restored(group)).cloned());
            if let Some(group) = restored
                && let Err(reply) = add_replica(&elections, &group, &broker).await
            {
                tracing::debug!(broker_name = name, id = broker.id, remark = reply.remark, "a replica was not added");
            }
        }
        let names: Vec<_> = groups.peek(|groups| {
            let has_replaced_ids = |group: &&Group| !replaced_ids(groups, group, &heartbeats.of(group, now)).is_empty();
            groups.iter().filter(has_replaced_ids).map(|group| group.name.clone()).collect()
        });
        for name in names {
            if let Err(reply) = remove_replaced_ids(&elections, &name).await {
                tracing::debug!(broker_name = name, remark = reply.remark, "replaced ids were not removed");
            }
        }
    }
}

async fn remove_replaced_ids(elections: &Elections, name: &str) -> Result<(), Reply> {
    let alive = elections.alive(name).await?;
    let find = |groups: &Groups| groups.get(name).map(|group| replaced_ids(groups, group, &alive));
    let ids = elections.groups.peek(find).unwrap_or_default();
    // An empty list would remove the whole group.
    if !ids.is_empty() {
        let command = CleanBrokerData { broker_name: name.to_owned(), ids: ids.clone(), even_living: false, alive };
        accepted(elections.groups.submit(Command::CleanBrokerData(command)).await?)?;
        tracing::info!(broker_name = name, ?ids, "removed dead ids whose address has a new id");
    }
    Ok(())
}

/// Returns the dead replicas that cannot be elected, and at whose address a living one has got its id. A broker that
/// has only moved to the address of another one replaces nothing.
fn replaced_ids(groups: &Groups, group: &Group, alive: &Alive) -> BTreeSet<i64> {
    let is_taken = |address: &str| {
        let mut living = alive.heard.keys().filter_map(|id| group.replicas.get(id));
        living.any(|replica| replica.address == address && replica.check_code.split(';').next() == Some(address))
    };
    let is_dispensable =
        |id: i64| group.master.is_some() && !alive.may_live(id) && !groups.is_electable(&group.name, id);
    let replaced = group.replicas.iter().filter(|(id, replica)| is_dispensable(**id) && is_taken(&replica.address));
    replaced.map(|(id, _)| *id).collect()
}

fn accepted(answer: Answer) -> Result<(), Reply> {
    if answer.is_done() { Ok(()) } else { Err(rejected(answer.remark.unwrap_or_default())) }
}

/// The response to a request that restores nothing.
pub(crate) fn rejected(reason: String) -> Reply {
    Reply::error(ResponseCode::CONTROLLER_INVALID_REQUEST, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::elect::Progress;
    use crate::groups::Replica;

    #[test]
    fn a_new_id_replaces_only_dead_ids_of_its_address_that_cannot_be_elected() {
        let replica =
            |address: &str, applied_at| Replica { address: address.into(), check_code: format!("{applied_at};1") };
        // Broker 1 has moved from `x` to the address of 2. Ids 3 to 6 were given at `b`.
        let mut replicas = vec![(1, replica("a", "x")), (2, replica("a", "a")), (7, replica("c", "c"))];
        replicas.extend((3..=6).map(|id| (id, replica("b", "b"))));
        let (replicas, sync_state_set) = (replicas.into_iter().collect(), [1, 4].into());
        let group =
            Group { name: "g".into(), next_id: 8, replicas, master: Some(1), sync_state_set, ..Group::default() };
        let mut groups = Groups::default();
        assert!(groups.apply(Command::Import(Import { groups: vec![group.clone()] })).is_done());
        let heard = [1, 6].map(|id| (id, Progress::default())).into();
        let alive = Alive { heard, unknown: [5].into(), ..Alive::default() };
        assert_eq!(replaced_ids(&groups, &group, &alive), [3].into());
        assert_eq!(replaced_ids(&groups, &Group { master: None, ..group }, &alive), BTreeSet::new());
    }
}
