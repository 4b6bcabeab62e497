//! The voter configuration, as one member has applied it.

use std::collections::BTreeSet;

use prost::Message;
use quorate_proto::peer::Membership;
use quorate_proto::raftpb::ConfChangeV2;
use quorate_store::Store;

use crate::Id;
use crate::member::machine_of;

/// The voter sets. Joint consensus has two, and needs a quorum of each.
#[derive(Debug, Default)]
pub struct Voters(Vec<BTreeSet<Id>>);

impl Voters {
    /// Returns the voters after the last entry that a store has applied.
    pub fn from_store(store: &Store) -> Self {
        let data = store.membership().map(|(_, data)| data).unwrap_or_default();
        let context = ConfChangeV2::decode(data).ok().and_then(|change| change.context).unwrap_or_default();
        let membership = Membership::decode(context).unwrap_or_default();
        Self(membership.configs.into_iter().map(|config| config.ids.into_iter().collect()).collect())
    }

    /// Returns whether the cluster is in joint consensus.
    pub fn is_joint(&self) -> bool {
        self.0.len() > 1
    }

    /// Returns how many arbitrary voters can fail without losing quorum.
    pub fn fault_tolerance(&self) -> u64 {
        self.0.iter().map(|voters| (voters.len() as u64).saturating_sub(1) / 2).min().unwrap_or_default()
    }

    /// Removes the voters that match the predicate.
    pub fn without(mut self, leaves: impl Fn(Id) -> bool) -> Self {
        self.0.iter_mut().for_each(|voters| voters.retain(|id| !leaves(*id)));
        self
    }

    /// Returns the machines of all voters.
    pub fn machines(&self) -> BTreeSet<Id> {
        self.0.iter().flatten().map(|id| machine_of(*id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_tolerance_in_joint_consensus_is_minimum_of_both_sets() {
        for (sets, expected) in [
            (vec![], 0),
            (vec![vec![1, 3]], 0),
            (vec![vec![1, 2, 3]], 1),
            (vec![vec![1, 3], vec![1, 3, 10_002]], 0),
            (vec![vec![1, 3, 4, 5], vec![1, 3, 4, 5, 10_002]], 1),
            (vec![vec![1, 3, 4, 5, 10_002]], 2),
        ] {
            let voters = Voters(sets.into_iter().map(BTreeSet::from_iter).collect());
            assert_eq!(voters.fault_tolerance(), expected, "{voters:?}");
        }
    }
}
