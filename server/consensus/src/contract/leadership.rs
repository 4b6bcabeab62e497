//! Leases, heartbeats and the election timer.

use std::time::Duration;

use openraft::ChangeMembers;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use quorate_format::position::Position;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::scripted::{HEARTBEAT, LEASE, MARGIN, Member, Rpc, VOTERS, first_append, in_time};
use super::{TERM, THIRD_ID};
use crate::error::Error;
use crate::testing::{OWN_ID, PEER_ID};
use crate::types;

#[tokio::test(start_paused = true)]
async fn follower_rejects_candidates_for_one_lease() {
    let member = Member::follower().await;
    sleep(LEASE / 2).await;
    member.follow().await;
    let renewed = Instant::now();
    let request = VoteRequest::new(types::vote(TERM + 1, THIRD_ID, false).unwrap(), types::log_id(Position::new(1, 1)));
    for (elapsed, is_granted) in [(LEASE - MARGIN, false), (LEASE + MARGIN, true)] {
        sleep_until(renewed + elapsed).await;
        assert!(member.raft.own_vote().await.unwrap().1.abs_diff(elapsed) < MARGIN);
        assert_eq!(member.raft.on_pre_vote(request.clone()).await.unwrap().vote_granted, is_granted);
        assert_eq!(member.raft.on_vote(request.clone(), false).await.unwrap().vote_granted, is_granted);
    }
}

#[tokio::test(start_paused = true)]
async fn leader_accepts_writes_for_one_lease() {
    let member = Member::leader(VOTERS).await;
    member.set_unreachable(true).await;
    sleep(LEASE - MARGIN).await;
    timeout(2 * MARGIN, member.put(1)).await.unwrap_err();
    assert_eq!(member.raft.last_index(), 3);
    assert!(matches!(member.put(1).await, Err(Error::NotLeader)));
    sleep(MARGIN).await;
    assert_eq!((member.raft.last_index(), member.term_and_leader()), (3, (2, OWN_ID)));
}

#[tokio::test(start_paused = true)]
async fn heartbeats_keep_their_interval_during_writes() {
    let member = Member::leader(VOTERS).await;
    let (started, before) = (Instant::now(), member.sent(Rpc::Heartbeat).len());
    while started.elapsed() < 10 * HEARTBEAT {
        member.put(1).await.unwrap();
        sleep(HEARTBEAT / 2).await;
    }
    let count = member.sent(Rpc::Heartbeat).len() - before;
    assert!((9..=11).contains(&count), "{count}");
}

#[tokio::test(start_paused = true)]
async fn responses_later_than_heartbeat_interval_count() {
    let (member, round_trip) = (Member::leader(VOTERS).await, 3 * HEARTBEAT);
    member.script.send_modify(|script| script.round_trip = round_trip);
    sleep(10 * LEASE).await;
    let age = member.raft.watch_role().since_quorum_contact().unwrap();
    assert!((round_trip..LEASE).contains(&age), "{age:?}");
    member.put(1).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn leader_without_quorum_is_silent_in_every_other_interval() {
    let member = Member::leader(VOTERS).await;
    let lost = member.set_unreachable(true).await;
    timeout(9 * LEASE, member.put(1)).await.unwrap_err();
    for rpc in [Rpc::Heartbeat, Rpc::Append] {
        let sends = [0..1, 1..3, 3..5, 5..7, 7..9].map(|leases| {
            let interval = lost + LEASE * leases.start + MARGIN..lost + LEASE * leases.end - MARGIN;
            member.sent(rpc).iter().any(|at| interval.contains(at))
        });
        assert_eq!(sends, [true, false, true, false, true], "{rpc:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn follower_accepts_heartbeat_while_its_disk_is_busy() {
    let member = Member::follower().await;
    sleep(MARGIN).await;
    quorate_machine::threads::simulate(|| Duration::from_secs(10));
    timeout(LEASE, member.raft.on_append(first_append())).await.unwrap_err();
    timeout(MARGIN, member.follow()).await.unwrap();
    assert!(member.raft.own_vote().await.unwrap().1 < MARGIN);
}

#[tokio::test(start_paused = true)]
async fn member_without_election_timer_campaigns_only_on_request() {
    let member = Member::follower().await;
    let campaigns = || [Rpc::PreVote, Rpc::Vote].map(|rpc| member.sent(rpc).len());
    member.raft.set_election_timer(true);
    member.raft.set_election_timer(false);
    sleep(10 * LEASE).await;
    assert_eq!((campaigns(), member.term_and_leader()), ([0, 0], (TERM, PEER_ID)));
    member.raft.campaign(true).await.unwrap();
    sleep(MARGIN).await;
    assert_eq!((campaigns(), member.term_and_leader()), ([1, 1], (TERM + 1, OWN_ID)));
}

#[tokio::test(start_paused = true)]
async fn failed_transfer_blocks_leader_for_rest_of_its_term() {
    let member = Member::leader(VOTERS).await;
    member.raft.transfer_leader(PEER_ID).await.unwrap();
    let started = Instant::now();
    for pause in [MARGIN, 10 * LEASE] {
        member.raft.campaign(false).await.unwrap();
        sleep(pause).await;
        assert!(matches!(member.put(1).await, Err(Error::NotLeader)));
        assert!(matches!(member.raft.unconfirmed_read_index().await, Err(Error::NotLeader)));
    }
    assert!(member.sent(Rpc::Heartbeat).iter().all(|at| *at <= started));
    assert_eq!(member.term_and_leader().0, 2);
}

#[tokio::test(start_paused = true)]
async fn election_timer_ends_failed_transfer() {
    for voters in [&[OWN_ID], VOTERS] {
        let member = Member::leader(voters).await;
        member.raft.transfer_leader(PEER_ID).await.unwrap();
        sleep(LEASE + MARGIN).await;
        assert_eq!(member.term_and_leader().0, 2);
        member.raft.set_election_timer(true);
        sleep(MARGIN).await;
        assert_eq!(member.term_and_leader(), (3, OWN_ID), "{voters:?}");
        assert_eq!(member.sent(Rpc::PreVote), []);
        member.put(1).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn transferee_waits_one_lease_for_log_of_leader() {
    for (delay, expected) in [(LEASE - MARGIN, (TERM + 1, OWN_ID)), (LEASE + MARGIN, (TERM, PEER_ID))] {
        let (member, append) = (Member::follower().await, first_append());
        let request = TransferLeaderRequest::new(append.vote, OWN_ID, append.last_log_id());
        let catch_up = async {
            sleep(delay).await;
            assert_eq!(member.sent(Rpc::Vote), []);
            in_time(member.raft.on_append(append)).await.unwrap().unwrap();
        };
        let (response, ()) = tokio::join!(in_time(member.raft.on_transfer(request)), catch_up);
        assert_eq!(response.unwrap().is_ok(), delay < LEASE);
        sleep(HEARTBEAT).await;
        assert_eq!(member.term_and_leader(), expected);
        assert_eq!(member.sent(Rpc::PreVote), []);
    }
}

#[tokio::test(start_paused = true)]
async fn removed_leader_steps_down_shortly_after_commit() {
    let member = Member::leader(&[OWN_ID, PEER_ID]).await;
    // The commit takes longer than the delay before stepping down.
    member.script.send_modify(|script| script.round_trip = 3 * HEARTBEAT);
    let membership = member.raft.membership();
    in_time(member.raft.propose_change(ChangeMembers::RemoveVoters([OWN_ID].into()), &membership)).await.unwrap();
    sleep(HEARTBEAT + MARGIN).await;
    assert!(member.raft.matched().is_some(), "it still replicates");
    sleep(2 * HEARTBEAT).await;
    assert!(member.raft.matched().is_none());
    assert!(matches!(member.put(1).await, Err(Error::NotLeader)));
}

#[tokio::test(start_paused = true)]
async fn fsync_of_vote_delays_election_timer_and_fails_pre_votes() {
    let member = Member::start(VOTERS, true).await;
    let request = |term| VoteRequest::new(types::vote(term, PEER_ID, false).unwrap(), first_append().last_log_id());
    sleep(MARGIN).await;
    quorate_machine::threads::simulate(|| 3 * LEASE);
    timeout(LEASE, member.raft.on_vote(request(TERM), false)).await.unwrap_err();
    assert!(!member.raft.on_pre_vote(request(TERM + 1)).await.unwrap().vote_granted);
    assert!(member.raft.own_vote().await.unwrap().1 < MARGIN);
    assert!(member.raft.on_pre_vote(request(TERM + 1)).await.unwrap().vote_granted);
}

#[tokio::test(start_paused = true)]
async fn late_votes_count_during_next_pre_vote() {
    let member = Member::start(VOTERS, true).await;
    member.script.send_modify(|script| script.round_trip = 3 * LEASE);
    member.raft.campaign(false).await.unwrap();
    sleep(2 * LEASE).await;
    member.raft.campaign(true).await.unwrap();
    sleep(4 * LEASE).await;
    assert_eq!(member.term_and_leader(), (2, OWN_ID));
}
