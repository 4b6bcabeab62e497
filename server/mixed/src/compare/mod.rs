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

pub use compaction::NEEDS_COMPACTIONS;
use compaction::{Compactions, would_stall_etcd};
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

use crate::apply::Summary;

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

/// The latest result, and when one last came from a member that runs etcd.
#[derive(Clone, Copy, Default)]
pub struct Progress {
    comparison: Option<Comparison>,
    etcd_compared_at: Option<Instant>,
}

impl Progress {
    /// A difference ends with the removal of the member that differs.
    pub fn comparison(&self, members: &[Member]) -> Option<Comparison> {
        let is_member = |id| members.iter().any(|member| member.id == id);
        self.comparison.filter(|known| known.differing_revision == 0 || is_member(known.differing_member_id))
    }

    pub fn awaits_compactions(&self, store: &Store) -> bool {
        would_stall_etcd(store) && self.etcd_compared_at.is_none_or(|at| at.elapsed() > MAX_INTERVAL)
    }
}

/// A finished round, and the pause that follows it.
struct Round {
    peer: u64,
    server: Server,
    compact_revision: i64,
    pause_ends: Instant,
}

impl Round {
    /// The pause spares the peer. It must not prolong an outdated result.
    fn delays(&self, next: &Member, has_difference: bool, compact_revision: i64) -> bool {
        let may_be_repaired = has_difference && compact_revision != self.compact_revision;
        let is_etcd_back = next.server() == Server::Etcd && self.server != Server::Etcd;
        Instant::now() < self.pause_ends && !may_be_repaired && !is_etcd_back
    }
}

/// Publishes each result to `progress`. Runs until the future is dropped.
pub async fn run(
    raft: Handle,
    store: Store,
    dial: Dialer,
    summary: watch::Receiver<Summary>,
    progress: watch::Sender<Progress>,
) {
    let (mut last, mut compactions) = (None::<Round>, Compactions::new(summary));
    let [results, skips, failures] = [LOG_INTERVAL; 3].map(Throttle::new);
    loop {
        sleep(if last.is_some() { MIN_INTERVAL } else { MIN_INTERVAL / 2 }).await;
        let status = raft.engine().takeover_status(&raft);
        let (known, compact_revision) = (status.comparison.unwrap_or_default(), store.compact_revision());
        let previous = last.as_ref().map_or(0, |last| last.peer);
        let members = choose_peers(&status, raft.leader(), known.differing_member_id, previous);
        let peers = Vec::from_iter(members.iter().filter_map(|member| Peer::new(&raft, &store, &dial, member)));
        let (Some(member), Some(first)) = (members.first(), peers.first()) else { continue };
        let is_paused = |last: &Round| last.delays(member, known.differing_revision != 0, compact_revision);
        // A member that is still catching up would request a hash in vain.
        if last.as_ref().is_some_and(is_paused) || raft.read_barrier().await.is_err() {
            continue;
        }

        let (started, server) = (Instant::now(), member.server());
        let at_compaction = server == Server::Etcd && would_stall_etcd(&store);
        let (outcome, factor) = if at_compaction {
            (compactions.compare(&store, &peers).await, COMPACTION_FACTOR)
        } else {
            compactions.forget_hash();
            (Some((first, first.compare(None).await)), ROUND_FACTOR)
        };
        let cost = started.elapsed().min(max_hash_time(&store));
        let pause_ends = Instant::now() + (cost * factor).min(MAX_INTERVAL);
        last = Some(Round { peer: member.id, server, compact_revision, pause_ends });
        let Some((peer, outcome)) = outcome else { continue };
        let comparison = match outcome {
            Ok((revision, Verdict::Equal)) if revision < known.differing_revision => continue,
            Ok((revision, Verdict::Equal)) => Comparison { agreed_revision: revision, ..Default::default() },
            Ok((revision, Verdict::Different)) => {
                let new =
                    Comparison { agreed_revision: 0, differing_revision: revision, differing_member_id: peer.id() };
                let difference = if (1..=revision).contains(&known.differing_revision) { known } else { new };
                let compare = move |revision| async move {
                    sleep(cost * BISECTION_FACTOR).await;
                    peer.compare(Some(revision)).await.ok().map(|(_, verdict)| verdict)
                };
                // etcd no longer has the revisions before a compaction.
                let compacted = if at_compaction { revision } else { store.compact_revision() };
                bisect(difference, compacted, compare).await
            }
            Ok((revision, Verdict::Inconclusive)) => {
                if skips.allows() {
                    tracing::info!(revision, "skipped a comparison of key history because of a compaction");
                }
                continue;
            }
            Err(error) => {
                if failures.allows() {
                    log_failure(peer.id(), &error);
                }
                continue;
            }
        };
        if results.allows_about(comparison.differing_revision.unsigned_abs()) {
            log_result(peer.id(), comparison);
        }
        let etcd_compared_at = (server == Server::Etcd).then(Instant::now);
        progress.send_replace(Progress { comparison: Some(comparison), etcd_compared_at });
    }
}

fn max_hash_time(store: &Store) -> Duration {
    Duration::from_millis(store.size().in_use.unsigned_abs() / MIN_BYTES_PER_MS)
}

/// Returns the peers for the next round, the best first: only the `differing` one, unless that is 0. Otherwise
/// followers come before the leader, and equally good peers take turns.
///
/// Agreement with Quorate says nothing about etcd, so it counts only if all members are known to run Quorate.
fn choose_peers(status: &StatusResponse, leader: u64, differing: u64, previous: u64) -> Vec<&Member> {
    let all_run_quorate = status.members.iter().all(|member| member.server() == Server::Quorate);
    let serves_hashes = |member: &&Member| match member.server() {
        Server::Unknown => false,
        Server::Etcd => true,
        Server::Quorate => (all_run_quorate || differing != 0) && !member.is_learner && member.id != status.member_id,
    };
    let peers = status.members.iter().filter(serves_hashes).filter(|peer| differing == 0 || peer.id == differing);
    let mut peers = Vec::from_iter(peers);
    peers.sort_by_key(|peer| (peer.id == leader, peer.id <= previous));
    peers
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

    fn chosen(status: &StatusResponse, leader: u64, differing: u64, previous: u64) -> Vec<u64> {
        choose_peers(status, leader, differing, previous).iter().map(|member| member.id).collect()
    }

    #[test]
    fn etcd_followers_take_turns_before_the_leader() {
        let status = status(&[Etcd, Etcd, Quorate, Etcd]);
        assert_eq!([0, 3, 5].map(|previous| chosen(&status, 2, 0, previous)), [[3, 5, 2], [5, 3, 2], [3, 5, 2]]);
    }

    #[test]
    fn quorate_voters_are_compared_only_if_no_member_may_run_etcd() {
        assert_eq!(chosen(&status(&[Quorate, Etcd]), 3, 0, 0), [3]);
        assert!(chosen(&status(&[Quorate, Unknown]), 2, 0, 0).is_empty());
        let mut status = status(&[Quorate, Quorate]);
        status.members[1].is_learner = true;
        assert_eq!(chosen(&status, 1, 0, 0), [3]);
    }

    #[test]
    fn agreement_with_another_peer_does_not_clear_difference() {
        assert_eq!(chosen(&status(&[Etcd, Quorate]), 3, 3, 3), [3]);
        assert!(chosen(&status(&[Etcd, Unknown]), 1, 3, 3).is_empty());
    }

    #[test]
    fn difference_ends_with_removal_of_its_member() {
        let progress = Progress { comparison: Some(between(4, 5)), etcd_compared_at: None };
        assert_eq!(progress.comparison(&status(&[Etcd, Unknown]).members), Some(between(4, 5)));
        assert_eq!(progress.comparison(&status(&[Etcd]).members), None);
    }

    #[test]
    fn pause_ends_when_etcd_is_back_or_compaction_may_have_repaired_difference() {
        let pause_ends = Instant::now() + MAX_INTERVAL;
        for case @ (server, next, has_difference, compact_revision, is_delayed) in [
            (Etcd, Etcd, false, 9, true),
            (Etcd, Etcd, true, 5, true),
            (Etcd, Etcd, true, 9, false),
            (Quorate, Quorate, false, 5, true),
            (Quorate, Etcd, false, 5, false),
        ] {
            let round = Round { peer: 2, server, compact_revision: 5, pause_ends };
            let next = &status(&[next]).members[1];
            assert_eq!(round.delays(next, has_difference, compact_revision), is_delayed, "{case:?}");
        }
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
