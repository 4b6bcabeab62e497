//! The leader's append streams and snapshot transfers.

use std::sync::Weak;
use std::time::Duration;

use futures::StreamExt;
use openraft::EntryPayload;
use openraft::errors::{NetworkError, RPCError};
use tokio::time::{Instant, sleep, timeout};

use super::THIRD_ID;
use super::scripted::{AppendStream, BACKOFF, LEASE, MARGIN, Member, VOTERS, in_time, put_request, unreachable};
use crate::types::{Proposal, TypeConfig};

fn network_error() -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string("connection reset"))
}

#[tokio::test(start_paused = true)]
async fn acknowledgements_are_matched_by_log_id() {
    let mut member = Member::leader(VOTERS).await;
    let mut stream = member.idle_stream().await;
    for _ in 0..3 {
        let (outcome, append) = tokio::join!(member.put(1), in_time(stream.requests.next()));
        outcome.unwrap();
        let last = append.unwrap().last_log_id();
        // This append never gets a response.
        let commit = in_time(stream.requests.next()).await.unwrap();
        assert_eq!((commit.entries.len(), commit.leader_commit), (0, last));
        stream.responses.send(Ok(Ok(last))).await.unwrap();
        sleep(2 * LEASE).await;
        assert_eq!(member.raft.matched().unwrap()[&THIRD_ID], last);
    }
}

#[tokio::test(start_paused = true)]
async fn append_is_built_when_pulled_and_has_all_data() {
    let mut member = Member::leader(VOTERS).await;
    let mut stream = member.idle_stream().await;
    let sizes = [1, 1 << 16];
    for size in sizes {
        member.put(size).await.unwrap();
    }
    let entries = in_time(stream.requests.next()).await.unwrap().entries;
    let payloads: Vec<_> = entries.into_iter().map(|entry| entry.payload).collect();
    assert_eq!(payloads, sizes.map(|size| EntryPayload::Normal(Proposal(put_request(size)))));
}

#[tokio::test(start_paused = true)]
async fn stream_to_unreachable_follower_is_reopened_after_backoff() {
    let mut member = Member::leader(VOTERS).await;
    let mut stream = member.idle_stream().await;
    member.put(1).await.unwrap();
    let cases = [(None, Duration::ZERO), (Some(network_error()), Duration::ZERO), (Some(unreachable()), BACKOFF)];
    for (error, expected) in cases {
        let ended = Instant::now();
        if let Some(error) = error {
            stream.responses.send(Err(error)).await.unwrap();
        }
        drop(stream);
        stream = member.next_stream().await;
        assert!(ended.elapsed().abs_diff(expected) < MARGIN, "{:?}, not {expected:?}", ended.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn entries_in_flight_are_purged_once_their_streams_fail() {
    let mut member = Member::leader(VOTERS).await;
    let stream = member.idle_stream().await;
    member.put(1).await.unwrap();
    in_time(member.raft.purge_applied_log()).await.unwrap();
    sleep(10 * LEASE).await;
    assert_eq!(member.wal.purged().index, 0);
    stream.responses.send(Err(network_error())).await.unwrap();
    // openraft first opens another stream for the commit index, and releases the entries only between two streams.
    member.next_stream().await.responses.send(Err(network_error())).await.unwrap();
    sleep(MARGIN).await;
    assert_eq!(member.wal.purged().index, 3);
}

#[tokio::test(start_paused = true)]
async fn closed_stream_is_polled_to_its_end_but_does_not_delay_purge() {
    let mut member = Member::leader(VOTERS).await;
    let AppendStream { mut requests, responses } = member.idle_stream().await;
    member.put(1).await.unwrap();
    member.follow().await;
    in_time(member.raft.purge_applied_log()).await.unwrap();
    sleep(10 * LEASE).await;
    assert_eq!(member.wal.purged().index, 3);
    assert!(in_time(requests.next()).await.is_none());
    for _ in 0..=responses.max_capacity() {
        in_time(responses.send(Ok(Ok(None)))).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn slow_snapshot_transfer_is_not_cancelled() {
    let mut member = Member::leader(VOTERS).await;
    let stream = member.idle_stream().await;
    member.put(1).await.unwrap();
    in_time(member.raft.purge_applied_log()).await.unwrap();
    sleep(MARGIN).await;
    stream.responses.send(Err(network_error())).await.unwrap();
    let fail_streams = async {
        while member.script.borrow().snapshots.is_empty() {
            if let Ok(stream) = timeout(MARGIN, member.next_stream()).await {
                stream.responses.send(Err(network_error())).await.unwrap();
            }
        }
    };
    in_time(fail_streams).await;
    sleep(Duration::from_secs(60)).await;
    let alive: Vec<_> = member.script.borrow().snapshots.iter().map(Weak::strong_count).collect();
    assert_eq!(alive, [1]);
}
