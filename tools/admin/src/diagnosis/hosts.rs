//! Finds brokers that still respond although the disk, the network or the clock of their host is faulty, brokers that
//! serve no other host, and controllers that do not respond.

use std::net::SocketAddr;
use std::time::Duration;

use remoting::body::controllers::ControllerState;
use remoting::body::diagnostics::{CONTROLLER_OUTAGE_ENTRY, FENCED_ENTRY, PEER_CHECK_ENTRY, SLOW_REPLICAS_ENTRY};
use remoting::header::{DISK_SLOW, DISK_STALLED};

use super::cluster::about;
use super::units::duration;
use super::{Cause, Finding, Severity, Subject};
use crate::snapshot::{BrokerState, CLOCK_OFFSET_ENTRY, Snapshot};

const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5);

pub(super) fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    // This host has a vote too, so that a single broker is compared with it.
    let mut offsets: Vec<_> = snapshot.brokers.iter().filter_map(clock_offset).chain([0]).collect();
    offsets.sort_unstable();
    let median = 0.clamp(offsets[(offsets.len() - 1) / 2], offsets[offsets.len() / 2]);
    let of_broker = |broker| [slow_disk(broker), fenced(broker), slow_replicas(broker), clock_skew(broker, median)];
    let of_brokers = snapshot.brokers.iter().flat_map(of_broker).flatten();
    let closed = snapshot.brokers.iter().filter_map(|broker| closed_broker(broker, snapshot));
    of_brokers.chain(closed).chain(no_quorum(snapshot)).chain(unreachable_controllers(snapshot)).collect()
}

fn clock_offset(broker: &BrokerState) -> Option<i64> {
    broker.runtime_entry(CLOCK_OFFSET_ENTRY)?.parse().ok()
}

fn slow_disk(broker: &BrokerState) -> Option<Finding> {
    let severity = if broker.is_master() { Severity::Critical } else { Severity::Warning };
    let stalled =
        broker.runtime_entry(DISK_STALLED).map(|_| (severity, "Its disk is stalled: writes hang or time out."));
    let slow =
        broker.runtime_entry(DISK_SLOW).map(|_| (Severity::Warning, "Its disk is slow, which delays each flush."));
    let (severity, summary) = stalled.or(slow)?;
    Some(about(broker, Cause::SlowDisk, severity, summary).advice("Check the disk with `iostat -x 1` and `dmesg`."))
}

fn fenced(broker: &BrokerState) -> Option<Finding> {
    let summary = format!("It is fenced, and is listed as a replica: {}.", broker.runtime_entry(FENCED_ENTRY)?);
    let advice = "Check its disk, and that it reaches the controllers and the other brokers. It rejoins by itself.";
    Some(about(broker, Cause::Fenced, Severity::Warning, summary).advice(advice))
}

fn slow_replicas(master: &BrokerState) -> Option<Finding> {
    let replicas = master.runtime_entry(SLOW_REPLICAS_ENTRY)?.split(',').filter_map(|replica| replica.split_once('@'));
    Some(
        about(
            master,
            Cause::SlowReplica,
            Severity::Warning,
            "A replica acknowledges messages much later than another.",
        )
        .evidence(replicas.map(|(id, host)| format!("Replica {id} on {host} is slow.")))
        .advice("Check the disk and the network of that replica."),
    )
}

fn clock_skew(broker: &BrokerState, median: i64) -> Option<Finding> {
    let offset = clock_offset(broker)?;
    let skew = Some(Duration::from_millis(offset.abs_diff(median))).filter(|skew| *skew > MAX_CLOCK_SKEW)?;
    let direction = if offset > median { "ahead of" } else { "behind" };
    let reference =
        if median == 0 { "the clock of the host that runs this check" } else { "the other brokers' clocks" };
    let summary = format!("Its clock is {} {direction} {reference}.", duration(skew));
    let advice = "Synchronize the clocks with NTP. Scheduled messages and retention follow the master's clock.";
    Some(about(broker, Cause::ClockSkew, Severity::Warning, summary).advice(advice))
}

/// Only a check on the broker's own machine gets a response, so other machines see an unreachable broker instead.
fn closed_broker(broker: &BrokerState, snapshot: &Snapshot) -> Option<Finding> {
    let is_closed = |broker: &BrokerState| broker.runtime_entry(PEER_CHECK_ENTRY) == Some("machine");
    is_closed(broker).then_some(())?;
    let host = |broker: &BrokerState| broker.address.parse::<SocketAddr>().ok().map(|address| address.ip());
    let is_elsewhere = |other: &&BrokerState| {
        !is_closed(other) && host(other).is_some_and(|ip| !ip.is_loopback() && Some(ip) != host(broker))
    };
    let elsewhere = snapshot.brokers.iter().filter(is_elsewhere);
    let evidence = Vec::from_iter(elsewhere.map(|it| format!("{} of {} is on another machine.", it.address, it.name)));
    let summary = "It serves only its own machine, so the clients and replicas on other machines cannot use it.";
    (!evidence.is_empty()).then(|| {
        about(broker, Cause::ClosedBroker, Severity::Critical, summary)
            .evidence(evidence)
            .advice("Add bindAddress=0.0.0.0 to its broker.conf, and restart it.")
    })
}

fn no_quorum(snapshot: &Snapshot) -> Option<Finding> {
    let outage = |broker: &BrokerState| {
        let time = Duration::from_secs(broker.runtime_entry(CONTROLLER_OUTAGE_ENTRY)?.parse().ok()?);
        Some(format!("{} of {} has had no response for {}.", broker.address, broker.name, duration(time)))
    };
    let outages: Vec<_> = snapshot.brokers.iter().filter_map(outage).collect();
    let summary = "Brokers reach no leader of the controllers, so they cannot take part in a failover.";
    (!outages.is_empty()).then(|| {
        Finding::new(Cause::NoControllerQuorum, Severity::Warning, Subject::Cluster, summary)
            .evidence(outages)
            .advice("Start a majority of the controllers, and check that these brokers reach them.")
    })
}

/// The leader of the controllers judges this, because this host may have no route to them.
fn unreachable_controllers(snapshot: &Snapshot) -> impl Iterator<Item = Finding> + use<> {
    let unreachable = snapshot.controllers().into_iter().filter(|it| it.state == ControllerState::Unreachable);
    unreachable.map(|controller| {
        let (id, address) = (controller.id.unwrap_or_default(), controller.address);
        let summary = format!("The controller {id} at {address} does not respond to the leader of the controllers.");
        Finding::new(Cause::ControllerUnreachable, Severity::Warning, Subject::Cluster, summary).advice(
            "Start it, or check its disk and network: failovers end when no majority of the controllers is left. If its \
             machine is lost, see docs/failover.md#replacing-a-controller.",
        )
    })
}
