//! State piggybacked on heartbeats: disk-full flags, the applied index, and a running checksum of the store.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_proto::peer;
use quorate_store::{Checksum, Store};
use tokio::sync::watch;

use super::growth_delay::{GrowthDelay, MAX_DELAY};
use crate::status::Status;

/// How long the leader keeps comparing checksums at the same index, so that followers have time to apply it.
const CHECKSUM_ROUND: Duration = Duration::from_millis(250);

pub struct HeartbeatState {
    own_id: u64,
    store: Store,
    /// Returns the index of the last entry in this member's log.
    last_index: Box<dyn Fn() -> u64 + Send + Sync>,
    reports: Mutex<HeartbeatReports>,
    /// Since when the cluster refuses growth, as far as callers have asked. The disk monitor does several times a second.
    refuses_since: Mutex<Option<Instant>>,
    /// Counts store checksum mismatches on any member, including this one.
    checksum_mismatches: watch::Sender<u64>,
}

/// The members' latest heartbeat reports, and the decisions based on them. Pure logic without clock or store.
#[derive(Default)]
pub struct HeartbeatReports {
    own_id: u64,
    leader: u64,
    voters: Vec<u64>,
    /// Members that last reported a full disk, including this one.
    full: HashSet<u64>,
    /// Whether the leader reported that most disks are full, so that writes that grow the store are rejected.
    leader_refuses_growth: bool,
    own_delay: GrowthDelay,
    /// The peers whose last heartbeat or response has asked to delay such writes, and when they first did. The time
    /// ends the delay for a peer that has died.
    delaying: BTreeMap<u64, Instant>,
    /// The leader's store checksum that followers currently compare theirs with, and the time it was taken.
    checksum_round: Option<(Instant, Checksum)>,
    /// Members whose store checksum differs from the leader's.
    mismatched: HashSet<u64>,
    /// Members that have applied entries after the end of the leader's log.
    ahead: HashSet<u64>,
    /// The followers' applied indexes.
    applied: BTreeMap<u64, u64>,
}

/// Divergence that the leader has newly detected in a heartbeat response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Divergence {
    /// The member has applied entries that this leader lacks, which means that a majority has lost committed entries.
    pub is_ahead: bool,
    /// The member's store checksum differs from the leader's.
    pub differs: bool,
}

impl HeartbeatReports {
    pub fn new(own_id: u64) -> Self {
        Self { own_id, ..Self::default() }
    }

    fn set_disk_full(&mut self, member: u64, is_full: bool) {
        if is_full {
            self.full.insert(member);
        } else {
            self.full.remove(&member);
        }
    }

    fn on_status(&mut self, status: &Status) {
        if self.leader != status.leader {
            // Reset the comparison results, because they are relative to the previous leader.
            let full = std::mem::take(&mut self.full);
            *self = Self { leader: status.leader, full, own_delay: self.own_delay, ..Self::new(self.own_id) };
        }
        self.voters = status.members.iter().filter(|member| !member.is_learner).map(|member| member.id).collect();
        self.applied.retain(|id, _| self.voters.contains(id));
        self.full.retain(|id| *id == self.own_id || status.members.iter().any(|member| member.id == *id));
    }

    /// Returns whether writes that grow the store are rejected, because no quorum of voters has free disk space.
    fn refuses_growth(&self) -> bool {
        if self.leader == self.own_id { self.are_most_disks_full() } else { self.leader_refuses_growth }
    }

    fn delays_growth(&self, now: Instant) -> bool {
        let is_asking = |(id, since): (&u64, &Instant)| self.voters.contains(id) && now < *since + MAX_DELAY;
        self.delaying.iter().any(is_asking) || self.own_delay.is_active(now)
    }

    fn set_delaying(&mut self, member: u64, asks: bool, now: Instant) {
        if asks {
            self.delaying.entry(member).or_insert(now);
        } else {
            self.delaying.remove(&member);
        }
    }

    fn are_most_disks_full(&self) -> bool {
        let full = self.voters.iter().filter(|voter| self.full.contains(voter)).count();
        full > 0 && (self.voters.len() - full) * 2 <= self.voters.len()
    }

    /// Processes a follower's response. `last_index` is the last entry in this leader's log.
    pub fn on_response(&mut self, from: u64, response: &peer::BeatAnswer, last_index: u64) -> Divergence {
        self.set_disk_full(from, response.disk_is_full);
        self.applied.insert(from, response.applied);
        // Applied entries are committed, and a leader has all committed entries. So a follower can only be ahead of its
        // leader after data loss.
        let is_ahead = response.applied > last_index && self.ahead.insert(from);
        // Compare the follower's store checksum only if it refers to the one that the leader currently sends. Late
        // responses to an older checksum are ignored.
        let differs = if let (Some(theirs), Some((_, own))) =
            (response.sum.as_ref().map(from_wire), self.checksum_round)
            && (theirs.index, theirs.lineage) == (own.index, own.lineage)
        {
            self.record_mismatch(from, theirs != own)
        } else {
            false
        };
        Divergence { is_ahead, differs }
    }

    /// Records the result of a checksum comparison. Returns whether it is a new mismatch.
    fn record_mismatch(&mut self, member: u64, differs: bool) -> bool {
        if !differs {
            self.mismatched.remove(&member);
            return false;
        }
        self.mismatched.insert(member)
    }
}

impl HeartbeatState {
    pub fn new(own_id: u64, store: Store, last_index: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        let reports = Mutex::new(HeartbeatReports::new(own_id));
        let (last_index, refuses_since) = (Box::new(last_index), Mutex::default());
        Self { own_id, store, last_index, reports, refuses_since, checksum_mismatches: watch::Sender::new(0) }
    }

    /// Records whether this member's own disk is full.
    pub fn set_disk_full(&self, is_full: bool) {
        let mut reports = self.reports.lock();
        reports.set_disk_full(self.own_id, is_full);
        reports.own_delay.record(is_full, Instant::now());
    }

    /// Replaces the heartbeats: a follower derives its leader's decision from the peers' own reports.
    pub fn set_peer_disks(&self, status: &Status, peers: impl Iterator<Item = (u64, bool)>) {
        let mut reports = self.reports.lock();
        peers.for_each(|(id, is_full)| reports.set_disk_full(id, is_full));
        reports.on_status(status);
        reports.leader_refuses_growth = reports.are_most_disks_full();
    }

    pub fn is_full(&self, member: u64) -> bool {
        self.reports.lock().full.contains(&member)
    }

    /// Returns whether a follower's store checksum differs from this leader's.
    pub fn has_mismatch(&self, member: u64) -> bool {
        self.reports.lock().mismatched.contains(&member)
    }

    /// Returns the applied index that a follower last reported to this leader.
    pub fn applied(&self, member: u64) -> Option<u64> {
        self.reports.lock().applied.get(&member).copied()
    }

    pub fn on_status(&self, status: &Status) {
        self.reports.lock().on_status(status);
    }

    /// Returns for how long the cluster has refused writes that grow its data, or `None` if it accepts them.
    pub fn refuses_growth_for(&self) -> Option<Duration> {
        let (reports, mut since) = (self.reports.lock(), self.refuses_since.lock());
        *since = reports.refuses_growth().then(|| since.unwrap_or_else(Instant::now));
        since.map(|since| since.elapsed())
    }

    /// Returns whether writes that grow the data should wait, because a voter's disk has just become full.
    pub fn delays_growth(&self) -> bool {
        self.reports.lock().delays_growth(Instant::now())
    }

    /// Builds the leader's heartbeat payload for the follower `target`.
    pub fn request_for(&self, target: u64) -> peer::Beat {
        let mut reports = self.reports.lock();
        let is_over = |(since, _): &(Instant, Checksum)| since.elapsed() > CHECKSUM_ROUND;
        if reports.checksum_round.as_ref().is_none_or(is_over) {
            if self.store.checksum().is_none() {
                self.store.start_checksum_lineage(rand::random());
            }
            reports.checksum_round = self.store.checksum().map(|sum| (Instant::now(), sum));
        }
        peer::Beat {
            refuses_growth: reports.refuses_growth(),
            delays_growth: reports.delays_growth(Instant::now()),
            sum: reports.checksum_round.map(|(_, sum)| to_wire(sum)),
            differs: reports.mismatched.contains(&target),
            lacks_committed: reports.ahead.contains(&target),
        }
    }

    /// Returns this follower's response to its leader's heartbeat.
    pub fn on_request(&self, request: &peer::Beat) -> peer::BeatAnswer {
        let own = request.sum.as_ref().and_then(|sum| self.store.compare_checksum(from_wire(sum)));
        let mut reports = self.reports.lock();
        reports.leader_refuses_growth = request.refuses_growth;
        let leader = reports.leader;
        reports.set_delaying(leader, request.delays_growth, Instant::now());
        if reports.record_mismatch(self.own_id, request.differs) {
            self.count_mismatch();
        }
        peer::BeatAnswer {
            disk_is_full: reports.full.contains(&self.own_id),
            sum: own.map(to_wire),
            applied: self.store.applied().index,
            asks_for_delay: reports.own_delay.is_active(Instant::now()),
        }
    }

    pub fn on_response(&self, from: u64, response: &peer::BeatAnswer) {
        let mut reports = self.reports.lock();
        reports.set_delaying(from, response.asks_for_delay, Instant::now());
        let last_index = (self.last_index)();
        let Divergence { is_ahead, differs } = reports.on_response(from, response, last_index);
        if is_ahead {
            tracing::error!(
                remote_peer_id = format!("{from:x}"),
                applied = response.applied,
                last = last_index,
                "a member has applied entries that this leader lacks: most members have lost committed entries"
            );
        }
        if differs {
            self.count_mismatch();
        }
    }

    fn count_mismatch(&self) {
        self.checksum_mismatches.send_modify(|checksum_mismatches| *checksum_mismatches += 1);
    }

    pub fn checksum_mismatches(&self) -> watch::Receiver<u64> {
        self.checksum_mismatches.subscribe()
    }
}

fn to_wire(Checksum { index, lineage, value }: Checksum) -> peer::RowSum {
    peer::RowSum { index, lineage, sum: value }
}

fn from_wire(&peer::RowSum { index, lineage, sum: value }: &peer::RowSum) -> Checksum {
    Checksum { index, lineage, value }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_format::position::Position;
    use quorate_store::backend::MemoryBackend;
    use quorate_store::{Options, Writer, apply};

    use super::*;
    use crate::membership::Member;

    const LEADER: u64 = 1;

    /// Creates member `id` of a cluster with `voters` voters and one learner.
    fn member(id: u64, voters: u64) -> (HeartbeatState, Writer) {
        let (store, writer) = Store::open_on(Arc::new(MemoryBackend::default()), Options::default()).unwrap();
        let heartbeats = HeartbeatState::new(id, store, || 1);
        let member = |id| Member { id, peer_urls: Vec::new(), is_learner: id > voters };
        heartbeats.on_status(&Status {
            leader: LEADER,
            members: (1..=voters + 1).map(member).collect(),
            ..Status::default()
        });
        (heartbeats, writer)
    }

    fn put(writer: &mut Writer, index: u64, value: &str) {
        use quorate_proto::served::etcdserverpb as pb;
        let put = pb::PutRequest { key: "key".into(), value: value.to_owned().into(), ..Default::default() };
        let request = pb::InternalRaftRequest { put: Some(put), ..Default::default() };
        let payload = apply::Payload::Request(Box::new(request));
        writer.apply(vec![apply::Entry { position: Position::new(1, index), payload }]).unwrap();
    }

    /// Sends one heartbeat and processes its response.
    fn exchange_heartbeat(leader: &HeartbeatState, follower: &HeartbeatState) {
        leader.on_response(follower.own_id, &follower.on_request(&leader.request_for(follower.own_id)));
    }

    #[test]
    fn all_members_delay_store_growth_only_when_a_voter_has_just_run_out_of_space() {
        let ((leader, _), (second, _), (third, _), (learner, _)) =
            (member(LEADER, 3), member(2, 3), member(3, 3), member(4, 3));
        let delays = || {
            [&learner, &third, &second].into_iter().for_each(|follower| exchange_heartbeat(&leader, follower));
            [&leader, &second].map(HeartbeatState::delays_growth)
        };
        let fill = |member: &HeartbeatState| {
            member.reports.lock().own_delay = GrowthDelay::ReadyFrom(Instant::now());
            member.set_disk_full(true);
        };
        // As after a leader change, this leader hasn't seen that disk fill up.
        third.set_disk_full(true);
        fill(&learner);
        assert_eq!(delays(), [false; 2]);
        fill(&third);
        assert_eq!(delays(), [true; 2]);
        leader.reports.lock().delaying.values_mut().for_each(|since| *since -= MAX_DELAY);
        assert!(!leader.delays_growth(), "a dead member delays nothing");
    }

    #[test]
    fn all_members_reject_store_growth_when_no_quorum_has_disk_space() {
        let ((leader, _), (second, _), (third, _), (learner, _)) =
            (member(LEADER, 3), member(2, 3), member(3, 3), member(4, 3));
        learner.set_disk_full(true);
        for (full, refuses) in
            [(vec![], false), (vec![&leader], false), (vec![&second, &third], true), (vec![&leader, &third], true)]
        {
            for member in [&leader, &second, &third] {
                member.set_disk_full(full.iter().any(|full| full.own_id == member.own_id));
            }
            for _ in 0..2 {
                for follower in [&second, &third, &learner] {
                    exchange_heartbeat(&leader, follower);
                }
            }
            assert_eq!(
                [&leader, &second].map(|member| member.refuses_growth_for().is_some()),
                [refuses; 2],
                "{}",
                full.len()
            );
        }
        let (alone, _) = member(LEADER, 1);
        alone.set_disk_full(true);
        assert!(alone.refuses_growth_for().is_some());
        alone.set_disk_full(false);
        assert_eq!((alone.refuses_growth_for(), *alone.refuses_since.lock()), (None, None));
    }

    #[test]
    fn heartbeat_tells_follower_that_leader_lacks_committed_entries() {
        let ((leader, _), (follower, mut writer)) = (member(LEADER, 3), member(2, 3));
        put(&mut writer, 1, "a");
        exchange_heartbeat(&leader, &follower);
        assert!(!leader.request_for(2).lacks_committed);
        put(&mut writer, 2, "b");
        exchange_heartbeat(&leader, &follower);
        assert!(leader.request_for(2).lacks_committed && !leader.request_for(3).lacks_committed);
        leader.on_status(&Status::default());
        assert!(!leader.request_for(2).lacks_committed);
    }

    #[test]
    fn checksum_mismatch_is_detected_by_leader_and_diverged_follower() {
        let ((leader, mut by_leader), (same, mut by_same), (other, mut by_other)) =
            (member(LEADER, 3), member(2, 3), member(3, 3));
        put(&mut by_leader, 1, "a");
        put(&mut by_same, 1, "a");
        put(&mut by_other, 1, "b");
        for _ in 0..2 {
            exchange_heartbeat(&leader, &same);
            exchange_heartbeat(&leader, &other);
        }
        let found = [&leader, &same, &other].map(|member| *member.checksum_mismatches().borrow());
        assert_eq!(found, [1, 0, 1]);
    }
}
