//! Where etcd's releases apply entries differently from Quorate, and from each other.
//!
//! A member of a mixed cluster reproduces these differences, bugs included, or its data would diverge.

pub(super) mod authorize;
pub(super) mod grant;
mod interval_tree;

use quorate_format::version::EtcdVersion;

/// Whose rules the store follows when it applies entries and calculates HashKV.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Rules {
    #[default]
    Native,
    /// The rules of etcd 3.`minor`.`patch`.
    Etcd { minor: u32, patch: u32 },
}

impl From<EtcdVersion> for Rules {
    fn from(EtcdVersion { major: _, minor, patch }: EtcdVersion) -> Self {
        Self::Etcd { minor, patch }
    }
}

/// Marks a release series that doesn't have a change.
const NEVER: u32 = u32::MAX;
/// The patch releases of 3.5, 3.6 and 3.7 with the latest change.
const LATEST_CHANGE: [u32; 3] = [33, 14, 1];

impl Rules {
    /// Returns the first patch release of the same series that has all of that series' changes.
    pub fn strictest_patch(version: EtcdVersion) -> EtcdVersion {
        EtcdVersion { patch: of_series(version.minor, LATEST_CHANGE), ..version }
    }

    pub(crate) fn is_etcd(self) -> bool {
        self != Self::Native
    }

    /// Whether the top-level ranges of a transaction can make it fail. Before 3.7, every member but the proposer drops
    /// them unchecked.
    pub fn checks_txn_ranges(self) -> bool {
        self.since([NEVER, NEVER, 0])
    }

    /// Whether `member update` leaves the learner flag alone.
    pub fn keeps_learner_on_update(self) -> bool {
        self.since([31, 12, 0])
    }

    /// Whether all alarms and permissions are enforced together. In 3.5, raising an alarm replaces all other checks,
    /// and clearing one leaves only the permission checks.
    pub(super) fn combines_alarms(self) -> bool {
        self.since([NEVER, 0, 0])
    }

    /// Whether NOSPACE forbids puts in nested transactions.
    pub(super) fn counts_nested_puts(self) -> bool {
        self.since([33, 14, 1])
    }

    /// Whether a permission's range must be able to contain a key.
    pub(super) fn validates_permissions(self) -> bool {
        self.since([8, 0, 0])
    }

    /// Returns the number in the simple token that the entry at `index` assigns. etcd uses its consistent index, which
    /// it advances after the entry since 3.5.3.
    pub(super) fn token_index(self, index: u64) -> u64 {
        index - u64::from(self.is_etcd() && self.since([3, 0, 0]))
    }

    /// Whether MemberList, Alarm, Compact and the lease RPCs check their caller.
    pub fn authorizes_all_rpcs(self) -> bool {
        self.since([28, 9, 0])
    }

    /// Whether Status, MoveLeader and Downgrade check their caller.
    pub fn authorizes_maintenance(self) -> bool {
        self.since([28, 0, 0])
    }

    /// Whether listing a lease's keys needs permission to read them.
    pub fn authorizes_lease_keys(self) -> bool {
        self.since([9, 0, 0])
    }

    /// Whether a watch from a key onwards needs permission for more than that key.
    pub fn authorizes_open_watches(self) -> bool {
        self.since([33, 14, 1])
    }

    fn authorizes_nested_txns(self) -> bool {
        self.since([28, 9, 0])
    }

    /// Whether a put in a transaction needs permissions for its lease and its `prev_kv`.
    pub fn authorizes_txn_put_options(self) -> bool {
        self.since([30, 11, 0])
    }

    /// Whether an admin with an old auth revision may revoke a lease that has keys.
    fn lets_admins_use_any_lease(self) -> bool {
        self.since([10, 0, 0])
    }

    /// Whether the interval tree orders ranges with the same start by their ends.
    fn orders_intervals_by_end(self) -> bool {
        self.since([NEVER, NEVER, 0])
    }

    /// Returns whether these rules have a change that appeared in the given patch releases of 3.5, 3.6 and 3.7.
    fn since(self, patches: [u32; 3]) -> bool {
        debug_assert!(
            patches.into_iter().zip(LATEST_CHANGE).all(|(patch, latest)| patch <= latest || patch == NEVER),
            "raise LATEST_CHANGE to {patches:?}"
        );
        match self {
            Self::Native => true,
            Self::Etcd { minor, patch } => patch >= of_series(minor, patches),
        }
    }
}

fn of_series(minor: u32, [in_3_5, in_3_6, in_3_7]: [u32; 3]) -> u32 {
    match minor {
        ..=5 => in_3_5,
        6 => in_3_6,
        7.. => in_3_7,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rpc_checks_start_with_their_patch_releases() {
        let first = |check: fn(Rules) -> bool| {
            [5, 6, 7].map(|minor| (0..99).find(|&patch| check(Rules::Etcd { minor, patch })).unwrap())
        };
        assert_eq!(first(Rules::authorizes_all_rpcs), [28, 9, 0]);
        assert_eq!(first(Rules::authorizes_maintenance), [28, 0, 0]);
        assert_eq!(first(Rules::authorizes_lease_keys), [9, 0, 0]);
        assert_eq!(first(Rules::authorizes_open_watches), [33, 14, 1]);
    }
}
