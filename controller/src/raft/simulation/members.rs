//! Members that come, go, lose their data, or are not the ones that they claim to be.

use openraft::raft::{AppendEntriesRequest, VoteRequest};

use super::*;
use crate::raft::ChangeError;
use crate::raft::member_keys::MemberKey;
use crate::raft::messages::{Envelope, Message, Piece, accepted};
use crate::raft::types::{CommittedLeaderId, LogId, SnapshotMeta, Vote, number};

#[test]
fn a_member_without_its_data_joins_again() {
    run(2, async |seed| {
        let mut group = Group::start(seed, 3).await;
        for round in 0..3 {
            for _ in 0..group.rng.u32(1..50) {
                group.write().await;
            }
            let victim = member(round as usize % 3);
            group.power_off(&victim).await;
            group.disks.remove(&victim.id);
            group.power_on(&victim).await.unwrap();
            group.heal().await;
            // It counts again: the group goes on without another one.
            let other = member((round as usize + 1) % 3);
            group.power_off(&other).await;
            group.heal().await;
        }
        group.stop().await;
    });
}

#[test]
fn a_stranger_cannot_speak_for_a_member() {
    run(1, async |seed| {
        let mut group = Group::start_in(seed, 3, 0).await;
        let leader = group.leader().await.member().clone();
        let victim = group.members.iter().find(|member| **member != leader).cloned().unwrap();
        for is_alive in [true, false] {
            if !is_alive {
                group.power_off(&victim).await;
            }
            for (node, named) in group.nodes().iter().flat_map(|node| group.members.iter().map(move |it| (node, it))) {
                let from = MemberKey { number: number(&named.id), key: 7 };
                let vote = Vote::new_committed(1 << 40, from.number);
                let last = Some(LogId::new(CommittedLeaderId { term: 1 << 40, node_id: from.number }, 1 << 40));
                let meta = SnapshotMeta { last_log_id: last, ..SnapshotMeta::default() };
                let entries =
                    AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
                for message in [
                    Message::Join,
                    Message::Append(entries),
                    Message::Vote(VoteRequest::new(Vote::new(1 << 40, from.number), last)),
                    Message::Snapshot(Piece { vote, meta, total: 1, offset: 0, bytes: vec![0] }),
                ] {
                    let (code, body) = message.encode(Envelope { group: "g", from, to: number(&node.member().id) });
                    let answer = node.receive(code, &body).await;
                    assert!(accepted(&answer).is_err(), "{message:?} to {}", node.member());
                }
            }
        }
        group.heal().await;
        assert_eq!((group.leader().await.member(), group.leader().await.members().len()), (&leader, 3));
        group.stop().await;
    });
}

#[test]
fn the_leader_itself_is_replaced() {
    run(2, async |seed| {
        let mut group = Group::start_in(seed, 3, 0).await;
        let (leader, new) = (group.leader().await, member(3));
        let old = leader.member().clone();
        group.members.retain(|member| *member != old);
        group.members.push(new.clone());
        group.power_on(&new).await.unwrap();
        leader.replace_member(&old.id, new).await.unwrap();
        group.power_off(&old).await;
        group.heal().await;
        assert_eq!(group.leader().await.members(), group.members);
        group.stop().await;
    });
}

#[test]
fn members_that_have_never_restarted_follow_a_new_address() {
    run(2, async |seed| {
        let mut group = Group::start_in(seed, 3, 0).await;
        let lost = member(2);
        group.power_off(&lost).await;
        group.disks.remove(&lost.id);
        group.write().await;
        let moved = Member { addr: "elsewhere".to_owned(), ..lost };
        group.members[2] = moved.clone();
        let leader = group.leader().await;
        leader.replace_member(&moved.id, moved.clone()).await.unwrap();
        group.heal().await;
        // The moved member can have all data before it is a voter again.
        let agreed = poll(async || group.nodes().iter().all(|node| node.members() == group.members).then_some(()));
        agreed.await.expect("the members know different addresses");
        // The next leader needs the vote of the moved member.
        group.power_off(leader.member()).await;
        group.write().await;
        group.stop().await;
    });
}

#[test]
fn members_are_replaced_one_at_a_time() {
    run(2, async |seed| {
        let mut group = Group::start_in(seed, 3, 0).await;
        group.write().await;
        let (old, new) = (member(1), member(3));
        let error = group.leader().await.replace_member("n9", new.clone()).await.unwrap_err();
        assert_eq!(error.to_string(), "n9 is not a member; the members are n0, n1, n2");
        let error = group.leader().await.replace_member("n1", new.clone()).await.unwrap_err();
        assert!(matches!(error, ChangeError::Silent(..)), "{error}");

        group.members = vec![member(0), member(2), new.clone()];
        group.power_on(&new).await.unwrap();
        group.leader().await.replace_member("n1", new.clone()).await.unwrap();
        assert_eq!(group.leader().await.members(), group.members);
        group.power_off(&old).await;
        group.heal().await;

        // The configuration of the others may be old until they start again.
        group.power_off(&member(0)).await;
        group.write().await;
        group.power_on(&member(0)).await.unwrap();
        group.heal().await;

        group.members.pop();
        group.power_off(&member(0)).await;
        let error = group.power_on(&member(0)).await.unwrap_err().to_string();
        assert!(error.contains("lists the controllers n0, n2, but the quorum consists of n0, n2, n3"), "{error}");
        group.members.push(new);
        group.heal().await;
        group.stop().await;
    });
}
