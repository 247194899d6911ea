//! Transactions that only another member of the producer group can commit.
//!
//! Each remoting process has a transactional producer. It cannot decide its own transactions, as if its connection to the
//! database were broken, and commits those of the others.

use std::collections::BTreeSet;

use test_cluster::Cluster;
use test_cluster::requests::create_topic;

use super::member::{Client, Member};
use super::servers::FIRST_BROKERS;

const TOPIC: &str = "Payments";

/// The bodies of the transactions that have been opened.
#[derive(Default)]
pub(super) struct Transactions(BTreeSet<String>);

impl Transactions {
    pub(super) async fn create_topic(cluster: &Cluster) {
        cluster.create_topic(create_topic(TOPIC, 1), FIRST_BROKERS).await;
    }

    /// Starts the producers of an instance, and returns the milestones of their starts.
    pub(super) fn start_producers(members: &mut [Member]) -> Vec<[String; 3]> {
        let mut milestones = Vec::new();
        for member in producers(members) {
            let group = format!("Payments{:?}", member.client);
            member.command(&["producer", &group, TOPIC]);
            milestones.push([member.name.clone(), "STARTED".to_owned(), group]);
        }
        milestones
    }

    /// Lets each producer of an instance open a transaction, and returns the milestones of their half messages.
    pub(super) fn open(&mut self, members: &mut [Member]) -> Vec<[String; 3]> {
        let mut milestones = Vec::new();
        for member in producers(members) {
            let body = format!("{}/{}", member.name, self.0.len());
            member.command(&["transaction", TOPIC, &body]);
            self.0.insert(body.clone());
            milestones.push([member.name.clone(), "PREPARED".to_owned(), body]);
        }
        milestones
    }

    /// Returns the transactions whose message is not in the topic.
    pub(super) async fn uncommitted(&self, cluster: &Cluster) -> BTreeSet<String> {
        let mut uncommitted = self.0.clone();
        for broker in FIRST_BROKERS {
            for body in cluster.client(broker).bodies(TOPIC, 0).await {
                uncommitted.remove(&body);
            }
        }
        uncommitted
    }
}

fn producers(members: &mut [Member]) -> impl Iterator<Item = &mut Member> {
    members.iter_mut().filter(|member| member.client != Client::Grpc)
}
