//! Tracks the target's leases and schedules their keepalives. No lease may expire in the target: that would delete keys
//! only there, and the clusters would diverge.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::member::LeaseTtl;

/// Fallback TTL for a lease that is already gone from the source. A long TTL is harmless, because the mirror replays
/// the source's deletion of the lease's keys.
pub(super) const FALLBACK_TTL_S: i64 = 86_400;
/// How long before its expiry a copied lease gets its first keepalive. `quorate-backup copy` extends short leases to one
/// day, so that they survive the migration. An earlier keepalive would undo that, because it resets a lease to its
/// granted TTL.
const EXTENDED_RENEWAL_WINDOW: Duration = Duration::from_secs(3600);
/// Minimum remaining TTL for a lease to be attached to a put.
const REMAINING_TTL_MIN: Duration = Duration::from_millis(500);

/// Minimum TTL (115 days) of the marker lease, which records in the target that the cut-over is done.
const MARKER_TTL_S: i64 = 10_000_000;
/// Longest TTL that etcd grants.
const TTL_MAX_S: i64 = 9_000_000_000;

/// Returns the ID of the marker lease, which is granted in the target to tell a restarted mirror that the cut-over is
/// done.
///
/// Unlike a key, a lease changes neither the revision nor the KV hash, so the target stays equal to the source. The ID
/// depends on the cluster ID, so a cluster later copied from the target doesn't count as cut over.
pub(super) fn marker_id(target_cluster_id: u64) -> i64 {
    let digest =
        Sha256::new().chain_update(b"cut off by a mirror").chain_update(target_cluster_id.to_be_bytes()).finalize();
    digest.iter().take(8).fold(0, |id, byte| id << 8 | i64::from(*byte)) & i64::MAX
}

/// Returns the TTL for the lease that marks the cut-over as done. A lease has no value, so the cut-over revision is
/// stored by adding it to a base TTL. The base is long enough to need no keepalives.
pub(super) fn marker_ttl_s(revision: i64) -> i64 {
    revision.saturating_add(MARKER_TTL_S).min(TTL_MAX_S)
}

/// Returns the revision that [`marker_ttl_s`] has encoded.
pub(super) fn marked_revision(ttl_s: i64) -> i64 {
    ttl_s - MARKER_TTL_S
}

/// The target's leases, at about 50 bytes each. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Leases(Arc<Mutex<HashMap<i64, Lease>>>);

#[derive(Clone, Copy, Debug)]
struct Lease {
    renew_at: Instant,
    expires_at: Instant,
    /// Whether it was extended when the mirror connected.
    was_extended: bool,
}

impl LeaseTtl {
    /// Returns whether the lease has the remaining TTL from `quorate-backup copy`.
    pub(super) fn is_extended(self) -> bool {
        let granted = seconds(self.granted_s);
        seconds(self.remaining_s) > granted + granted / 10 + EXTENDED_RENEWAL_WINDOW / 2
    }
}

impl Lease {
    fn renewed(granted_s: i64, now: Instant) -> Self {
        let granted = seconds(granted_s);
        Self { renew_at: now + granted / 3, expires_at: now + granted, was_extended: false }
    }

    fn from_ttl(found: LeaseTtl, now: Instant) -> Self {
        let (remaining, was_extended) = (seconds(found.remaining_s), found.is_extended());
        let renew_at = if was_extended { now + remaining.saturating_sub(EXTENDED_RENEWAL_WINDOW) } else { now };
        Self { renew_at, expires_at: now + remaining, was_extended }
    }
}

impl Leases {
    pub(super) fn add_existing(&self, found: &[LeaseTtl], now: Instant) {
        self.0.lock().extend(found.iter().map(|found| (found.id, Lease::from_ttl(*found, now))));
    }

    /// Records that a lease was granted or renewed for `ttl_s`.
    pub(super) fn renewed(&self, id: i64, ttl_s: i64, now: Instant) {
        let mut leases = self.0.lock();
        let was_extended = leases.get(&id).is_some_and(|lease| lease.was_extended);
        leases.insert(id, Lease { was_extended, ..Lease::renewed(ttl_s, now) });
    }

    /// Returns one of the leases that were extended when the mirror connected.
    pub(super) fn any_extended(&self) -> Option<i64> {
        self.0.lock().iter().find(|(_, lease)| lease.was_extended).map(|(id, _)| *id)
    }

    pub(super) fn remove(&self, id: i64) {
        self.0.lock().remove(&id);
    }

    /// Returns whether a put can refer to the lease.
    pub(super) fn is_usable(&self, id: i64, now: Instant) -> bool {
        self.0.lock().get(&id).is_some_and(|lease| lease.expires_at > now + REMAINING_TTL_MIN)
    }

    pub(super) fn ids(&self) -> Vec<i64> {
        self.0.lock().keys().copied().collect()
    }

    pub(super) fn len(&self) -> usize {
        self.0.lock().len()
    }

    /// Returns up to `max` leases that are due for renewal, earliest expiry first.
    pub(super) fn due(&self, now: Instant, max: usize) -> Vec<i64> {
        let mut due: Vec<(Instant, i64)> = self
            .0
            .lock()
            .iter()
            .filter(|(_, lease)| lease.renew_at <= now)
            .map(|(id, lease)| (lease.expires_at, *id))
            .collect();
        due.sort_unstable();
        due.truncate(max);
        due.into_iter().map(|(_, id)| id).collect()
    }
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0).min(TTL_MAX_S.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_is_renewed_after_one_third_of_ttl() {
        let (leases, now) = (Leases::default(), Instant::now());
        leases.renewed(1, 30, now);
        leases.renewed(2, 60, now);
        let after = |s| now + Duration::from_secs(s);
        assert!(leases.due(after(9), 10).is_empty());
        assert_eq!(leases.due(after(10), 10), [1]);
        assert_eq!(leases.due(after(20), 10), [1, 2]);
        assert_eq!(leases.due(after(20), 1), [1]);
        assert!(leases.is_usable(1, after(29)) && !leases.is_usable(1, after(30)) && !leases.is_usable(3, now));
    }

    #[test]
    fn lease_extended_by_copy_is_renewed_only_in_its_last_hour() {
        let (leases, now) = (Leases::default(), Instant::now());
        let day = LeaseTtl { id: 1, granted_s: 60, remaining_s: 86_400 };
        leases.add_existing(&[day, LeaseTtl { id: 2, granted_s: 60, remaining_s: 20 }], now);
        assert_eq!(leases.due(now, 10), [2]);
        assert_eq!(leases.due(now + Duration::from_secs(86_400 - 3601), 10), [2]);
        assert_eq!(leases.due(now + Duration::from_secs(86_400 - 3600), 10), [2, 1]);
    }

    #[test]
    fn marker_lease_ttl_encodes_cutover_revision() {
        assert_eq!(marked_revision(marker_ttl_s(1234)), 1234);
    }
}
