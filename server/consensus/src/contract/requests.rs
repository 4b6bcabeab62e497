//! Reads, writes and membership changes, and their outcomes.

use std::collections::{BTreeMap, BTreeSet};

use openraft::membership::{RaftMembership, RaftMembershipEdit};
use openraft::{ChangeMembers, EntryPayload};
use quorate_format::position::Position;
use quorate_store::apply::Response;
use tokio::time::{Instant, sleep, timeout};

use super::scripted::{HEARTBEAT, LEASE, MARGIN, Member, Rpc, VOTERS, first_append, heartbeat, in_time, put_request};
use super::{TERM, THIRD_ID};
use crate::error::Error;
use crate::testing::{OWN_ID, PEER_ID};
use crate::types::{self, Entry, Membership, Peer};

#[tokio::test(start_paused = true)]
async fn lease_read_returns_commit_index_without_rpc() {
    let member = Member::leader(VOTERS).await;
    member.put(1).await.unwrap();
    let lost = member.set_unreachable(true).await;
    timeout(MARGIN, member.put(1)).await.unwrap_err();
    assert_eq!(member.raft.last_index(), 4);
    assert_eq!(member.raft.unconfirmed_read_index().await.unwrap(), Position::new(2, 3));
    sleep(MARGIN).await;
    assert!(member.sent(Rpc::Heartbeat).iter().all(|at| *at < lost));
}

#[tokio::test(start_paused = true)]
async fn read_index_of_new_leader_is_its_first_entry() {
    let member = Member::leader(&[OWN_ID, THIRD_ID]).await;
    assert!(member.raft.committed() < 2);
    assert_eq!(member.raft.unconfirmed_read_index().await.unwrap(), Position::new(2, 2));
}

#[tokio::test(start_paused = true)]
async fn read_index_sends_heartbeats_after_lease_has_expired() {
    let member = Member::leader(VOTERS).await;
    member.set_unreachable(true).await;
    sleep(LEASE + MARGIN).await;
    assert!(matches!(in_time(member.raft.unconfirmed_read_index()).await, Err(Error::Timeout)));
    // Waits for the end of the silent interval. The next periodic heartbeat then comes too late for the read.
    let connected = member.set_unreachable(false).await;
    assert_eq!(timeout(MARGIN, member.raft.unconfirmed_read_index()).await.unwrap().unwrap(), Position::new(2, 2));
    assert!(member.sent(Rpc::Heartbeat).iter().any(|at| *at >= connected));
}

#[tokio::test(start_paused = true)]
async fn overwritten_write_has_unknown_outcome() {
    let member = Member::leader(VOTERS).await;
    member.set_unreachable(true).await;
    let overwrite = async {
        sleep(MARGIN).await;
        let (mut append, log_id) = (heartbeat(TERM), types::log_id(Position::new(TERM, 3)).unwrap());
        append.prev_log_id = types::log_id(Position::new(2, 2));
        append.entries.push(Entry { log_id, payload: EntryPayload::Blank });
        member.raft.on_append(append).await.unwrap().unwrap();
    };
    let (outcome, ()) = tokio::join!(member.put(1), overwrite);
    assert!(matches!(outcome, Err(Error::LeaderFailed)), "{outcome:?}");
    assert!(matches!(member.put(1).await, Err(Error::NotLeader)));
}

#[tokio::test(start_paused = true)]
async fn write_for_another_term_is_not_appended() {
    let member = Member::leader(VOTERS).await;
    for term in [1, 3] {
        let outcome = in_time(member.raft.append(put_request(1), Some(term))).await;
        assert!(matches!(outcome, Err(Error::NotLeader)), "{outcome:?}");
    }
    in_time(member.raft.append(put_request(1), Some(2))).await.unwrap();
    assert_eq!(member.raft.last_index(), 3);
}

#[tokio::test(start_paused = true)]
async fn change_of_outdated_membership_is_not_appended() {
    let member = Member::leader(VOTERS).await;
    let first = member.raft.membership();
    let remove = |id| in_time(member.raft.propose_change(ChangeMembers::RemoveVoters([id].into()), &first));
    remove(THIRD_ID).await.unwrap();
    remove(PEER_ID).await.unwrap_err();
    assert_eq!(member.raft.last_index(), 3);
}

#[test]
fn one_entry_changes_one_voter_or_leaves_joint_consensus() {
    let members = |voters: &[&[u64]], count: u64| {
        let nodes: BTreeMap<_, _> = (1..=count).map(|id| (id, Peer::default())).collect();
        Membership::new(voters.iter().map(|ids| ids.iter().copied().collect()).collect(), nodes).unwrap()
    };
    let (two, three) = (members(&[&[1, 2]], 2), members(&[&[1, 2, 3]], 3));
    for (before, change, after) in [
        (members(&[&[1, 2]], 3), ChangeMembers::AddVoterIds(BTreeSet::from([3])), &three),
        (three.clone(), ChangeMembers::RemoveVoters(BTreeSet::from([3])), &two),
        (members(&[&[1, 2], &[1, 2, 3]], 3), ChangeMembers::ReplaceAllVoters(BTreeSet::from([1, 2, 3])), &three),
        (members(&[&[1, 2, 3], &[1, 2]], 3), ChangeMembers::ReplaceAllVoters(BTreeSet::from([1, 2])), &two),
    ] {
        assert_eq!(change.apply(&before, false).unwrap(), *after);
        assert!(before.supports_direct_transition_to(after), "{before}");
    }
}

/// Only `entries_stream` omits the data. If the state machine doesn't load it either, the put has no effect.
#[tokio::test(start_paused = true)]
async fn entries_to_apply_come_from_entries_stream() {
    for loads_data in [true, false] {
        let member = Member::start(VOTERS, loads_data).await;
        member.elect().await;
        assert_eq!(matches!(member.put(1 << 16).await, Ok(Response::Put(_))), loads_data);
    }
}

/// The state machine detaches a request that commits alone.
#[tokio::test(start_paused = true)]
async fn state_machine_may_respond_after_apply_has_returned() {
    let member = Member::leader(VOTERS).await;
    quorate_machine::threads::simulate(|| HEARTBEAT);
    let started = Instant::now();
    assert!(matches!(member.put(1).await, Ok(Response::Put(_))));
    assert!(started.elapsed() >= 2 * HEARTBEAT, "the response waits for the WAL, and then for the apply thread");
}

#[tokio::test(start_paused = true)]
async fn last_applied_advances_only_after_apply_has_returned() {
    let (member, blank) = (Member::follower().await, Position::new(TERM, 2));
    in_time(member.raft.on_append(first_append())).await.unwrap().unwrap();
    quorate_machine::threads::simulate(|| LEASE);
    let mut commit = heartbeat(TERM);
    (commit.prev_log_id, commit.leader_commit) = (types::log_id(blank), types::log_id(blank));
    member.raft.on_append(commit).await.unwrap().unwrap();
    timeout(LEASE - MARGIN, member.raft.applied_beyond(TERM - 1)).await.unwrap_err();
    in_time(member.raft.applied_beyond(TERM - 1)).await;
    assert_eq!(member.store.applied(), blank);
    timeout(LEASE, member.raft.applied_beyond(TERM)).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn commits_are_reported_while_store_hangs() {
    let member = Member::leader(VOTERS).await;
    let applied = member.store.applied();
    member.stall_store().await;
    // More than openraft's default queue holds.
    for _ in 0..1200 {
        timeout(LEASE, member.raft.commit(put_request(1))).await.unwrap().unwrap();
    }
    assert_eq!(member.store.applied(), applied);
}

#[tokio::test(start_paused = true)]
async fn abandoned_proposals_hold_their_memory_until_commit() {
    let member = Member::leader(VOTERS).await;
    let (last, large) = (member.raft.last_index(), put_request(12 << 20));
    member.set_unreachable(true).await;
    for request in [large.clone(), large.clone(), large.clone(), put_request(1)] {
        timeout(MARGIN, member.raft.append(request, None)).await.unwrap_err();
    }
    assert_eq!(member.raft.last_index(), last + 3);
    member.set_unreachable(false).await;
    in_time(member.raft.append(large, None)).await.unwrap();
}
