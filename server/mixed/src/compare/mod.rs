//! Continuously compares this member's key history with its peers', and bisects to the first revision that differs.
//!
//! etcd can't commit to its backend while it hashes. So each round involves one [`peer`], preferably a follower, and
//! rounds are rare if hashes are slow. A large database is compared only at a [`compaction`]. A difference is only
//! reported: it raises no alarm, and stops no member.
//!
//! Before a finalization, [`finalize`] compares the [`digest`] of every member.

mod compaction;
mod digest;
mod finalize;
mod peer;

use std::time::Duration;

use compaction::CompactionHash;
pub use compaction::{NEEDS_COMPACTIONS, would_stall_etcd};
pub use digest::{Digest, Digests, is_marker};
pub use finalize::obstacles;
use peer::{Error, Peer, Verdict};
use quorate_consensus::Handle;
use quorate_proto::takeover::{Comparison, Member, Server, StatusResponse};
use quorate_store::Store;
use quorate_telemetry::throttle::Throttle;
use quorate_tls::net::dial::Dialer;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const MIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(3600);
/// The pauses after a round and before a bisection step, as multiples of the time that a comparison takes.
const ROUND_FACTOR: u32 = 500;
const BISECTION_FACTOR: u32 = 4;
/// The same after a hash that costs etcd nothing.
const COMPACTION_FACTOR: u32 = 10;
/// A lower bound for the speed of hashing. Any further delay is latency, not load.
const MIN_BYTES_PER_MS: u64 = 10_000;
/// How often an unchanged outcome is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// Publishes each result to `result`. Runs until the future is dropped.
pub async fn run(raft: Handle, store: Store, dial: Dialer, result: watch::Sender<Option<Comparison>>) {
    let (mut pause, mut previous, mut compaction) = (MIN_INTERVAL / 2, 0, CompactionHash::default());
    let [results, skips, failures] = [LOG_INTERVAL; 3].map(Throttle::new);
    loop {
        sleep(std::mem::replace(&mut pause, MIN_INTERVAL)).await;
        let status = raft.engine().takeover_status(&raft);
        // A difference ends with the removal of the member that differs.
        result.send_modify(|known| *known = known.filter(|known| !concerns_removed_member(known, &status)));
        let known = result.borrow().unwrap_or_default();
        let id = choose_peer(&status, raft.leader(), known.differing_member_id, previous);
        let Some(member) = raft.status().members.into_iter().find(|member| Some(member.id) == id) else { continue };
        // A member that is still catching up would request a hash in vain.
        if raft.read_barrier().await.is_err() {
            continue;
        }
        previous = member.id;
        let max_cost = max_hash_time(&store);
        let peer = Peer { raft: &raft, store: &store, dial: &dial, member, timeout: raft.request_timeout() + max_cost };

        let started = Instant::now();
        let runs_etcd = status.members.iter().any(|one| one.id == previous && one.server() == Server::Etcd);
        let (outcome, factor) = if runs_etcd && would_stall_etcd(&store) {
            (peer.compare_compaction(&mut compaction).await.transpose(), COMPACTION_FACTOR)
        } else {
            (Some(peer.compare(None).await), ROUND_FACTOR)
        };
        let cost = started.elapsed().min(max_cost);
        pause = (cost * factor).clamp(MIN_INTERVAL, MAX_INTERVAL);
        let Some(outcome) = outcome else { continue };
        let comparison = match outcome {
            Ok((revision, Verdict::Equal)) if revision < known.differing_revision => continue,
            Ok((revision, Verdict::Equal)) => Comparison { agreed_revision: revision, ..Default::default() },
            Ok((revision, Verdict::Different)) => {
                let new =
                    Comparison { agreed_revision: 0, differing_revision: revision, differing_member_id: previous };
                let difference = if (1..=revision).contains(&known.differing_revision) { known } else { new };
                let peer = &peer;
                let compare = move |revision| async move {
                    sleep(cost * BISECTION_FACTOR).await;
                    peer.compare(Some(revision)).await.ok().map(|(_, verdict)| verdict)
                };
                bisect(difference, store.compact_revision(), compare).await
            }
            Ok((revision, Verdict::Inconclusive)) => {
                if skips.allows() {
                    tracing::info!(revision, "skipped a comparison of key history because of a compaction");
                }
                continue;
            }
            Err(error) => {
                if failures.allows() {
                    log_failure(previous, &error);
                }
                continue;
            }
        };
        if results.allows_about(comparison.differing_revision.unsigned_abs()) {
            log_result(previous, comparison);
        }
        result.send_replace(Some(comparison));
    }
}

fn max_hash_time(store: &Store) -> Duration {
    Duration::from_millis(store.size().in_use.unsigned_abs() / MIN_BYTES_PER_MS)
}

fn concerns_removed_member(comparison: &Comparison, status: &StatusResponse) -> bool {
    comparison.differing_revision != 0
        && status.members.iter().all(|member| member.id != comparison.differing_member_id)
}

/// Returns the peer for the next round: the `differing` one, unless that is 0. Otherwise etcd is preferred to Quorate
/// and followers to the leader, and equally good peers take turns.
fn choose_peer(status: &StatusResponse, leader: u64, differing: u64, previous: u64) -> Option<u64> {
    let serves_hashes = |member: &&Member| match member.server() {
        Server::Unknown => false,
        Server::Etcd => true,
        Server::Quorate => !member.is_learner && member.id != status.member_id,
    };
    let peers = status.members.iter().filter(serves_hashes).filter(|peer| differing == 0 || peer.id == differing);
    let best = peers.min_by_key(|peer| (peer.server() != Server::Etcd, peer.id == leader, peer.id <= previous));
    best.map(|peer| peer.id)
}

/// Narrows a difference down among the revisions after `compacted`. The result is exact if its two revisions are
/// adjacent. Stops if `compare` fails; the next round resumes from the result.
async fn bisect<F: Future<Output = Option<Verdict>>>(
    mut difference: Comparison,
    compacted: i64,
    compare: impl Fn(i64) -> F,
) -> Comparison {
    let mut low = difference.agreed_revision.max(compacted);
    while low + 1 < difference.differing_revision {
        let middle = low.midpoint(difference.differing_revision);
        match compare(middle).await {
            Some(Verdict::Equal) => (low, difference.agreed_revision) = (middle, middle),
            Some(Verdict::Different) => difference.differing_revision = middle,
            Some(Verdict::Inconclusive) => low = middle,
            None => break,
        }
    }
    difference
}

fn log_result(peer: u64, Comparison { agreed_revision, differing_revision, .. }: Comparison) {
    let remote_peer_id = format!("{peer:x}");
    if differing_revision == 0 {
        tracing::info!(remote_peer_id, agreed_revision, "key history agrees with a peer");
    } else {
        tracing::error!(remote_peer_id, agreed_revision, differing_revision, "key history differs from a peer");
    }
}

fn log_failure(peer: u64, error: &Error) {
    tracing::warn!(
        remote_peer_id = format!("{peer:x}"),
        error = error as &dyn std::error::Error,
        "failed to compare key history with a peer"
    );
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use Server::{Etcd, Quorate, Unknown};

    use super::*;

    /// Returns the view of member 1. Its peers have the IDs from 2 on.
    fn status(peers: &[Server]) -> StatusResponse {
        let member = |(id, server): (u64, &Server)| Member { id, server: (*server).into(), ..Default::default() };
        let members = (1..).zip([Quorate].iter().chain(peers)).map(member).collect();
        StatusResponse { member_id: 1, members, ..Default::default() }
    }

    fn between(agreed_revision: i64, differing_revision: i64) -> Comparison {
        Comparison { agreed_revision, differing_revision, differing_member_id: 3 }
    }

    fn verdict(revision: i64, first_differing: i64) -> Verdict {
        if revision < first_differing { Verdict::Equal } else { Verdict::Different }
    }

    #[test]
    fn etcd_followers_take_turns() {
        let status = status(&[Etcd, Etcd, Quorate, Etcd]);
        assert_eq!([0, 3, 5].map(|previous| choose_peer(&status, 2, 0, previous)), [3, 5, 3].map(Some));
    }

    #[test]
    fn etcd_leader_and_quorate_voters_are_fallbacks() {
        assert_eq!(choose_peer(&status(&[Quorate, Etcd]), 3, 0, 0), Some(3));
        let mut status = status(&[Quorate, Unknown]);
        assert_eq!(choose_peer(&status, 2, 0, 0), Some(2));
        status.members[1].is_learner = true;
        assert_eq!(choose_peer(&status, 1, 0, 0), None);
    }

    #[test]
    fn agreement_with_another_peer_does_not_clear_difference() {
        assert_eq!(choose_peer(&status(&[Etcd, Quorate]), 3, 3, 3), Some(3));
        assert_eq!(choose_peer(&status(&[Etcd, Unknown]), 1, 3, 3), None);
        assert!(!concerns_removed_member(&between(4, 5), &status(&[Etcd, Unknown])));
        assert!(concerns_removed_member(&between(4, 5), &status(&[Etcd])));
    }

    #[tokio::test]
    async fn bisection_finds_first_differing_revision() {
        for first in 2..=40 {
            let found = bisect(between(0, 40), -1, |revision| ready(Some(verdict(revision, first)))).await;
            assert_eq!(found, between(first - 1, first));
        }
    }

    #[tokio::test]
    async fn bisection_claims_no_agreement_for_compacted_revisions() {
        let compare = |revision| ready(Some(if revision <= 20 { Verdict::Inconclusive } else { Verdict::Different }));
        assert_eq!(bisect(between(0, 40), 10, compare).await, between(0, 21));
    }

    #[tokio::test]
    async fn interrupted_bisection_resumes() {
        let partial = bisect(between(0, 40), -1, |revision| ready((revision == 20).then_some(Verdict::Equal))).await;
        assert_eq!(partial, between(20, 40));
        assert_eq!(bisect(partial, -1, |revision| ready(Some(verdict(revision, 33)))).await, between(32, 33));
    }
}
