//! Lease expiry and checkpoint schedule. A pure data structure, without a clock or tasks.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use quorate_machine::mark;
use quorate_store::LeaseView;
use quorate_store::lease::LeaseChange;

/// Delay between a lease's expiry and its revocation. A client counts the TTL from when it receives the response, which
/// is later than on the leader.
pub const GRACE_PERIOD: Duration = Duration::from_millis(100);
/// Maximum interval between checkpoints of a lease's remaining TTL, as in etcd.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);

/// The leader's lease deadlines. All times are readings of the same clock.
#[derive(Debug, Clone, Default)]
pub struct Deadlines {
    leases: HashMap<i64, Lease>,
    /// Leases ordered by revocation time, except those being revoked.
    revocations: BTreeSet<(Duration, i64)>,
    /// Leases ordered by next checkpoint time, except those being revoked.
    checkpoints: BTreeSet<(Duration, i64)>,
    /// IDs with a revocation in flight. It would also revoke a lease that is granted with that ID meanwhile.
    revoking: HashSet<i64>,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    ttl_s: i64,
    expiry: Duration,
    /// The lease's key in `revocations`.
    revocation: Duration,
    /// The lease's key in `checkpoints`.
    checkpoint: Duration,
    /// Whether the store has a checkpoint for the lease, or one is in flight.
    has_checkpoint: bool,
}

/// Result of a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The lease doesn't exist.
    NotFound,
    Renewed {
        ttl_s: i64,
    },
    /// The lease was renewed in memory, but the store still has a checkpoint of its shorter remaining TTL. The caller
    /// must clear that checkpoint, or the next leader would expire the lease too early.
    StaleCheckpoint,
    /// A revocation is in flight. Its result decides whether the lease still exists.
    Revoking,
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(seconds.max(0).unsigned_abs())
}

/// Returns how long to wait before checkpointing (persisting) a lease's remaining TTL. Without a checkpoint, a new
/// leader resets the lease to its full TTL. Live clients renew after about a third of the TTL, so waiting for two
/// thirds usually avoids the write for them.
fn checkpoint_delay(remaining: Duration) -> Duration {
    (remaining * 2 / 3).min(CHECKPOINT_INTERVAL)
}

impl Deadlines {
    /// Creates the deadlines of a new leader. Each lease is extended by `extension`, because clients couldn't renew
    /// during the election.
    pub fn restore(leases: &[LeaseView], now: Duration, extension: Duration) -> Self {
        let mut deadlines = Self::default();
        for lease in leases {
            let has_checkpoint = lease.remaining_ttl > 0;
            let left = seconds(if has_checkpoint { lease.remaining_ttl } else { lease.ttl }) + extension;
            deadlines.insert(lease.id, Lease::new(lease.ttl, now, left, has_checkpoint));
        }
        deadlines
    }

    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Applies a lease grant, revocation or checkpoint from the store.
    pub fn apply(&mut self, change: LeaseChange, now: Duration) {
        match change {
            LeaseChange::Granted { id, ttl } => self.insert(id, Lease::new(ttl, now, seconds(ttl), false)),
            LeaseChange::Revoked { id } => {
                self.remove(id);
            }
            LeaseChange::Checkpointed { id, remaining_ttl } => {
                if let Some(lease) = self.leases.get_mut(&id) {
                    lease.has_checkpoint |= remaining_ttl > 0;
                }
            }
        }
    }

    /// Records that the newest checkpoint entry has cleared a lease's checkpoint. [`Self::apply`] can't tell: an entry
    /// that has timed out may be applied while a later checkpoint is in flight.
    pub fn clear_checkpoint(&mut self, id: i64) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.has_checkpoint = false;
        }
    }

    /// Resets a lease to its full TTL.
    pub fn renew(&mut self, id: i64, now: Duration) -> Renewal {
        let Some(&lease) = self.leases.get(&id) else { return Renewal::NotFound };
        if self.revoking.contains(&id) {
            mark!("lease: renewal meets a revocation in flight");
            return Renewal::Revoking;
        }
        let Lease { ttl_s, has_checkpoint, .. } = lease;
        self.insert(id, Lease::new(ttl_s, now, seconds(ttl_s), has_checkpoint));
        if has_checkpoint { Renewal::StaleCheckpoint } else { Renewal::Renewed { ttl_s } }
    }

    /// Returns the remaining whole seconds, or `None` if the lease doesn't exist.
    pub fn remaining_s(&self, id: i64, now: Duration) -> Option<i64> {
        let left = self.leases.get(&id)?.expiry.saturating_sub(now).as_secs();
        Some(i64::try_from(left).unwrap_or(i64::MAX))
    }

    /// Returns the time of the next revocation.
    pub fn next_revocation(&self) -> Option<Duration> {
        self.revocations.first().map(|(at, _)| *at)
    }

    /// Marks up to `limit` expired leases as being revoked, and returns them in expiry order. They can no longer be
    /// renewed.
    pub fn revoke(&mut self, now: Duration, limit: usize) -> Vec<i64> {
        let due: Vec<i64> =
            self.revocations.iter().take_while(|(at, _)| *at <= now).take(limit).map(|(_, id)| *id).collect();
        for &id in &due {
            if let Some(lease) = self.remove(id) {
                debug_assert!(lease.revocation <= now, "a renewal replaces the old deadline");
                self.revoking.insert(id);
                self.insert(id, lease);
            }
        }
        due
    }

    pub fn revocations_in_flight(&self) -> usize {
        self.revoking.len()
    }

    /// Ends a revocation that can't take effect anymore. If a lease with that ID exists, it can be renewed again, and
    /// isn't revoked before `retry_at`.
    pub fn end_revocation(&mut self, id: i64, retry_at: Duration) {
        self.revoking.remove(&id);
        if let Some(lease) = self.remove(id) {
            mark!("lease: failed revocation is retried");
            self.insert(id, Lease { revocation: lease.revocation.max(retry_at), ..lease });
        }
    }

    /// Returns when the next checkpoint is due.
    pub fn next_checkpoint(&self) -> Option<Duration> {
        self.checkpoints.first().map(|(at, _)| *at)
    }

    /// Takes up to `limit` due checkpoints, as pairs of lease ID and remaining TTL in seconds.
    pub fn take_checkpoints(&mut self, now: Duration, limit: usize) -> Vec<(i64, i64)> {
        let due: Vec<i64> =
            self.checkpoints.iter().take_while(|(at, _)| *at <= now).take(limit).map(|(_, id)| *id).collect();
        let mut checkpoints = Vec::with_capacity(due.len());
        for id in due {
            if let Some(mut lease) = self.remove(id) {
                debug_assert!(lease.checkpoint <= now, "lease {id} has no checkpoint due");
                lease.checkpoint = now + CHECKPOINT_INTERVAL;
                if let Some(remaining_s) = lease.checkpoint_ttl(now) {
                    lease.has_checkpoint = true;
                    checkpoints.push((id, remaining_s));
                }
                self.insert(id, lease);
            }
        }
        checkpoints
    }

    /// Makes a checkpoint due for every lease below its full TTL, so that the next leader resumes from the remaining
    /// TTLs.
    pub fn checkpoint_all(&mut self, now: Duration) {
        let aged = |(id, lease): (&i64, &Lease)| lease.checkpoint_ttl(now).map(|_| *id);
        for id in self.leases.iter().filter_map(aged).collect::<Vec<_>>() {
            if let Some(lease) = self.remove(id) {
                self.insert(id, Lease { checkpoint: now, ..lease });
            }
        }
    }

    fn insert(&mut self, id: i64, lease: Lease) {
        self.remove(id);
        if !self.revoking.contains(&id) {
            self.revocations.insert((lease.revocation, id));
            self.checkpoints.insert((lease.checkpoint, id));
        }
        self.leases.insert(id, lease);
    }

    fn remove(&mut self, id: i64) -> Option<Lease> {
        let lease = self.leases.remove(&id)?;
        self.revocations.remove(&(lease.revocation, id));
        self.checkpoints.remove(&(lease.checkpoint, id));
        debug_assert!(self.revocations.len().max(self.checkpoints.len()) <= self.leases.len());
        Some(lease)
    }
}

impl Lease {
    fn new(ttl_s: i64, now: Duration, left: Duration, has_checkpoint: bool) -> Self {
        let expiry = now + left;
        let (revocation, checkpoint) = (expiry + GRACE_PERIOD, now + checkpoint_delay(left));
        Self { ttl_s, expiry, revocation, checkpoint, has_checkpoint }
    }

    /// Returns the remaining TTL to checkpoint in seconds, rounded up. `None` if the lease has its full TTL, or has
    /// expired.
    fn checkpoint_ttl(self, now: Duration) -> Option<i64> {
        let left = self.expiry.checked_sub(now)?;
        let left_s = i64::try_from(left.as_secs()).ok()? + i64::from(left.subsec_nanos() > 0);
        (1..self.ttl_s).contains(&left_s).then_some(left_s)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};
    use std::time::Duration;

    use proptest::prelude::*;
    use quorate_store::LeaseView;
    use quorate_store::lease::LeaseChange;

    use super::{Deadlines, GRACE_PERIOD, Renewal};

    const ALL: usize = usize::MAX;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    fn stored(id: i64, ttl: i64, remaining_ttl: i64) -> LeaseView {
        LeaseView { id, ttl, remaining_ttl, keys: Vec::new() }
    }

    fn granted(leases: &[(i64, i64)]) -> Deadlines {
        let mut deadlines = Deadlines::default();
        for &(id, ttl) in leases {
            deadlines.apply(LeaseChange::Granted { id, ttl }, s(0));
        }
        deadlines
    }

    #[test]
    fn lease_is_revoked_only_after_ttl_and_grace_period() {
        let mut deadlines = granted(&[(1, 2)]);
        assert_eq!(deadlines.next_revocation(), Some(s(2) + GRACE_PERIOD));
        assert!(deadlines.revoke(s(2), ALL).is_empty());
        assert_eq!(deadlines.revoke(s(2) + GRACE_PERIOD, ALL), [1]);
        assert_eq!(
            (deadlines.revoke(s(9), ALL), deadlines.next_revocation()),
            (vec![], None),
            "the revocation is in flight"
        );
        assert_eq!(deadlines.renew(1, s(9)), Renewal::Revoking);
        deadlines.apply(LeaseChange::Revoked { id: 1 }, s(9));
        assert_eq!(deadlines.renew(1, s(9)), Renewal::NotFound);
        assert!(deadlines.is_empty());
    }

    #[test]
    fn renewal_resets_ttl_until_revocation_starts() {
        let mut deadlines = granted(&[(1, 10)]);
        assert_eq!(deadlines.renew(1, s(9)), Renewal::Renewed { ttl_s: 10 });
        assert_eq!(deadlines.remaining_s(1, ms(9_500)), Some(9));
        // The lease isn't revoked yet, so it can still be renewed.
        assert_eq!(deadlines.renew(1, s(30)), Renewal::Renewed { ttl_s: 10 });
        assert!(deadlines.revoke(s(40), ALL).is_empty());
    }

    #[test]
    fn new_lease_with_same_id_is_renewable_only_after_revocation_in_flight_and_keeps_its_ttl() {
        let mut deadlines = granted(&[(1, 2)]);
        assert_eq!(deadlines.revoke(s(3), ALL), [1]);
        deadlines.apply(LeaseChange::Revoked { id: 1 }, s(3));
        deadlines.apply(LeaseChange::Granted { id: 1, ttl: 600 }, s(3));
        assert_eq!(deadlines.renew(1, s(3)), Renewal::Revoking);
        deadlines.end_revocation(1, s(4));
        assert!(deadlines.revoke(s(600), ALL).is_empty());
        assert_eq!(deadlines.renew(1, s(600)), Renewal::Renewed { ttl_s: 600 });
    }

    #[test]
    fn failed_revocation_is_retried_unless_lease_is_renewed() {
        let mut deadlines = granted(&[(1, 2)]);
        assert_eq!(deadlines.revoke(s(3), ALL), [1]);
        deadlines.end_revocation(1, s(4));
        assert_eq!((deadlines.next_revocation(), deadlines.revocations_in_flight()), (Some(s(4)), 0));
        assert_eq!(deadlines.clone().revoke(s(4), ALL), [1]);
        assert_eq!(deadlines.renew(1, s(3)), Renewal::Renewed { ttl_s: 2 });
        assert!(deadlines.revoke(s(4), ALL).is_empty());
    }

    #[test]
    fn expired_leases_are_revoked_in_expiry_order_up_to_limit() {
        let mut deadlines = granted(&[(1, 4), (2, 2), (3, 3)]);
        assert_eq!(deadlines.revoke(s(9), 2), [2, 3]);
        assert_eq!(deadlines.revoke(s(9), 2), [1]);
    }

    #[test]
    fn new_leader_extends_leases_by_election_timeout() {
        let deadlines = Deadlines::restore(&[stored(1, 10, 0), stored(2, 10, 3)], s(5), s(1));
        assert_eq!((deadlines.remaining_s(1, s(5)), deadlines.remaining_s(2, s(5))), (Some(11), Some(4)));
        assert_eq!(deadlines.next_revocation(), Some(s(9) + GRACE_PERIOD));
    }

    #[test]
    fn remaining_ttl_is_checkpointed_after_missed_renewals() {
        let mut deadlines = granted(&[(1, 60), (2, 3600)]);
        assert_eq!(deadlines.renew(1, s(20)), Renewal::Renewed { ttl_s: 60 });
        assert_eq!(deadlines.next_checkpoint(), Some(s(60)));
        assert_eq!(deadlines.take_checkpoints(s(59), ALL), []);
        assert_eq!(deadlines.take_checkpoints(ms(60_500), ALL), [(1, 20)], "rounded up");
        assert_eq!(deadlines.take_checkpoints(s(300), ALL), [(2, 3300)]);
        assert_eq!(deadlines.take_checkpoints(s(600), ALL), [(2, 3000)]);
    }

    #[test]
    fn renewing_checkpointed_lease_requires_clearing_its_checkpoint() {
        let mut deadlines = granted(&[(1, 60)]);
        assert_eq!(deadlines.take_checkpoints(s(40), ALL), [(1, 20)]);
        assert_eq!(deadlines.renew(1, s(41)), Renewal::StaleCheckpoint, "the checkpoint is in flight");
        deadlines.apply(LeaseChange::Checkpointed { id: 1, remaining_ttl: 20 }, s(41));
        assert_eq!(deadlines.renew(1, s(41)), Renewal::StaleCheckpoint);
        deadlines.apply(LeaseChange::Checkpointed { id: 1, remaining_ttl: 0 }, s(41));
        assert_eq!(deadlines.renew(1, s(41)), Renewal::StaleCheckpoint, "that entry may precede the checkpoint");
        deadlines.clear_checkpoint(1);
        assert_eq!(deadlines.renew(1, s(41)), Renewal::Renewed { ttl_s: 60 });
        let mut restored = Deadlines::restore(&[stored(1, 60, 20)], s(0), s(1));
        assert_eq!(restored.renew(1, s(0)), Renewal::StaleCheckpoint);
    }

    #[test]
    fn stopping_leader_checkpoints_all_leases_below_full_ttl() {
        let mut deadlines = granted(&[(1, 60), (2, 5)]);
        deadlines.apply(LeaseChange::Granted { id: 3, ttl: 60 }, s(4));
        deadlines.checkpoint_all(ms(4_500));
        assert_eq!(deadlines.take_checkpoints(ms(4_500), ALL), [(1, 56), (2, 1)], "lease 3 still has its full TTL");
    }

    #[derive(Debug, Clone)]
    enum Step {
        Grant(i64, i64),
        Revoked(i64),
        Renew(i64),
        Advance(Duration),
        Revoke(usize),
        EndRevocation(i64),
        Checkpoint(usize),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let id = 0..6_i64;
        let step = prop_oneof![
            (id.clone(), 1..5_i64).prop_map(|(id, ttl)| Step::Grant(id, ttl)),
            id.clone().prop_map(Step::Revoked),
            id.clone().prop_map(Step::Renew),
            (0..1500_u64).prop_map(|passed| Step::Advance(ms(passed))),
            (0..4_usize).prop_map(Step::Revoke),
            id.prop_map(Step::EndRevocation),
            (0..4_usize).prop_map(Step::Checkpoint),
        ];
        prop::collection::vec(step, 0..120)
    }

    /// Reference model of a lease: its TTL and its last renewal.
    struct ModelLease {
        ttl: i64,
        since: Duration,
    }

    proptest! {
        #[test]
        fn no_lease_is_revoked_early_or_forgotten(steps in steps()) {
            let mut deadlines = Deadlines::default();
            let mut model: HashMap<i64, ModelLease> = HashMap::new();
            let (mut in_flight, mut now) = (HashSet::new(), s(0));
            for step in steps {
                match step {
                    Step::Grant(id, ttl) => {
                        deadlines.apply(LeaseChange::Granted { id, ttl }, now);
                        model.insert(id, ModelLease { ttl, since: now });
                    }
                    Step::Revoked(id) => {
                        deadlines.apply(LeaseChange::Revoked { id }, now);
                        model.remove(&id);
                    }
                    Step::Renew(id) => {
                        let renewal = deadlines.renew(id, now);
                        match model.get_mut(&id) {
                            None => prop_assert_eq!(renewal, Renewal::NotFound),
                            Some(_) if in_flight.contains(&id) => prop_assert_eq!(renewal, Renewal::Revoking),
                            Some(lease) => {
                                let renewed = Renewal::Renewed { ttl_s: lease.ttl };
                                prop_assert!(renewal == Renewal::StaleCheckpoint || renewal == renewed);
                                lease.since = now;
                            }
                        }
                    }
                    Step::Advance(passed) => now += passed,
                    Step::Revoke(limit) => {
                        let revoked = deadlines.revoke(now, limit);
                        prop_assert!(revoked.len() <= limit);
                        for id in &revoked {
                            let lease = &model[id];
                            prop_assert!(now >= lease.since + s(lease.ttl as u64) + GRACE_PERIOD);
                            prop_assert!(in_flight.insert(*id), "a second revocation could hit a new lease");
                        }
                    }
                    Step::EndRevocation(id) => {
                        if in_flight.remove(&id) {
                            deadlines.end_revocation(id, now);
                        }
                    }
                    Step::Checkpoint(limit) => {
                        for (id, remaining) in deadlines.take_checkpoints(now, limit) {
                            let lease = &model[&id];
                            prop_assert!(!in_flight.contains(&id) && (1..lease.ttl).contains(&remaining));
                            prop_assert!(s(remaining as u64) >= (lease.since + s(lease.ttl as u64)).saturating_sub(now));
                        }
                    }
                }
            }
            // In the end, every lease must be due for revocation, except those that are already being revoked.
            let mut rest = deadlines.revoke(now + s(10), ALL);
            rest.sort_unstable();
            rest.dedup();
            prop_assert!(model.keys().all(|id| rest.contains(id) != in_flight.contains(id)));
            prop_assert!(rest.iter().all(|id| model.contains_key(id)));
        }
    }
}
