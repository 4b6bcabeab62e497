//! A whole member as a follower, which gets its messages through the peer handler.

use std::time::Duration;

use futures::{FutureExt, StreamExt};
use openraft::storage::RaftLogStorage;
use quorate_proto::peer;
use quorate_proto::peer::append_response::Result as Response;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::{TERM, THIRD_ID};
use crate::engine::handle::Handle;
use crate::handler::PeerHandler;
use crate::storage::log_store::LogStore;
use crate::testing::{Fixture, OWN_ID, PEER_ID, TEST_TIMEOUT};
use crate::types;

/// Long enough that no lease expires and no campaign starts during a test.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(3600);

/// Restarts a member of three, whose leader in [`TERM`] was `leader`.
async fn restarted(leader: u64) -> (Fixture, Handle) {
    let fixture = Fixture::new();
    let wal = fixture.create_wal(&[OWN_ID, PEER_ID, THIRD_ID]);
    LogStore::new(wal.clone()).save_vote(&types::vote(TERM, leader, true).unwrap()).await.unwrap();
    let member = fixture.start_with(wal, ELECTION_TIMEOUT).await;
    (fixture, member)
}

/// Starts a member that follows [`PEER_ID`], and has its uncommitted entry 2.
async fn follower() -> (Fixture, Handle) {
    let (fixture, member) = restarted(PEER_ID).await;
    let blank = peer::LogEntry { term: TERM, index: 2, payload: Some(peer::log_entry::Payload::Blank(true)) };
    PeerHandler(&member).append_once(peer::AppendRequest { entries: vec![blank], ..append_after(1, 1) }).await.unwrap();
    member.watch_status().wait_for(|status| status.leader == PEER_ID).await.unwrap();
    (fixture, member)
}

fn append_after(term: u64, index: u64) -> peer::AppendRequest {
    let vote = Some(peer::Vote { term: TERM, node_id: Some(PEER_ID), committed: true });
    peer::AppendRequest { vote, prev: Some(peer::LogId { term, index }), ..Default::default() }
}

fn vote_request(term: u64, leadership_transfer: bool) -> peer::VoteRequest {
    let vote = Some(peer::Vote { term, node_id: Some(THIRD_ID), committed: false });
    peer::VoteRequest { vote, last_log_id: Some(peer::LogId { term: TERM, index: 2 }), leadership_transfer }
}

#[tokio::test]
async fn restarted_member_keeps_its_vote_but_no_leader_or_lease() {
    for leader in [OWN_ID, PEER_ID] {
        let (_fixture, member) = restarted(leader).await;
        assert!(PeerHandler(&member).pre_vote(vote_request(TERM + 1, false)).await.unwrap().granted);
        let response = PeerHandler(&member).pre_vote(vote_request(TERM, false)).await.unwrap();
        assert!(!response.granted);
        assert_eq!(response.vote, Some(peer::Vote { term: TERM, node_id: Some(leader), committed: false }));
        member.shutdown().await;
    }
}

#[tokio::test]
async fn follower_rejects_candidates_until_it_forgets_its_leader() {
    let (_fixture, member) = follower().await;
    let request = vote_request(TERM + 1, false);
    assert!(!PeerHandler(&member).pre_vote(request).await.unwrap().granted);
    assert!(!PeerHandler(&member).vote(request).await.unwrap().granted);
    PeerHandler(&member).native().unwrap().raft.forget_leader(types::vote(TERM, PEER_ID, true).unwrap()).await.unwrap();
    assert!(PeerHandler(&member).pre_vote(request).await.unwrap().granted);
    assert!(PeerHandler(&member).vote(request).await.unwrap().granted);
    member.shutdown().await;
}

#[tokio::test]
async fn transferee_overrides_only_lease_of_previous_term() {
    let (_fixture, member) = follower().await;
    for (term, expected) in [(TERM, false), (TERM + 2, false), (TERM + 1, true)] {
        assert_eq!(PeerHandler(&member).vote(vote_request(term, true)).await.unwrap().granted, expected, "term {term}");
    }
    member.shutdown().await;
}

/// A deposed leader of an earlier release can send its successor's commit index with its own vote.
#[tokio::test]
async fn commit_index_of_later_term_does_not_commit_entry_of_deposed_leader() {
    let (_fixture, member) = follower().await;
    let committed = Some(peer::LogId { term: TERM + 1, index: 2 });
    PeerHandler(&member).append_once(peer::AppendRequest { committed, ..append_after(TERM, 2) }).await.unwrap();
    member.shutdown().await;
    assert!(member.engine().committed() < 2);
}

#[tokio::test]
async fn conflict_ends_append_stream_and_drops_its_input() {
    let (_fixture, member) = follower().await;
    let (appends, input) = mpsc::channel(2);
    for index in [2, 3] {
        appends.send(append_after(TERM, index)).await.unwrap();
    }
    let responses = PeerHandler(&member)
        .append_stream(ReceiverStream::new(input))
        .map(|response| response.unwrap().result.unwrap());
    let expected = [Response::Accepted(Default::default()), Response::Conflict(peer::LogId { term: TERM, index: 3 })];
    assert_eq!(responses.collect::<Vec<_>>().await, expected);
    timeout(TEST_TIMEOUT, appends.closed()).await.unwrap();
    member.shutdown().await;
}

#[tokio::test]
async fn role_changes_with_vote_but_not_with_heartbeats() {
    let (_fixture, member) = follower().await;
    let mut role = PeerHandler(&member).native().unwrap().raft.watch_role();
    for _ in 0..3 {
        PeerHandler(&member).append_once(append_after(TERM, 2)).await.unwrap();
        assert!(role.changed().now_or_never().is_none());
    }
    PeerHandler(&member).vote(vote_request(TERM + 1, true)).await.unwrap();
    timeout(TEST_TIMEOUT, role.changed()).await.unwrap().unwrap();
    member.shutdown().await;
}

#[tokio::test]
async fn failure_is_reported_only_after_raft_has_stopped() {
    let (_fixture, member) = follower().await;
    assert_eq!(member.failed().now_or_never(), None);
    member.shutdown().await;
    timeout(TEST_TIMEOUT, member.failed()).await.unwrap();
}
