//! Decides whether a membership change is allowed. Pure logic without clock or I/O.

use std::collections::BTreeSet;

use quorate_config::Url;

use super::change::{Change, Refusal, Replacement};
use super::strict::{self, ClusterHealth};
use crate::types::{Peer, StoredMembership};

/// Percentage of the leader's log that a learner must have before it may vote, as in etcd.
const READY_PERCENT: u64 = 90;

/// The values of `--strict-reconfig-check` and `--max-learners`.
#[derive(Debug, Clone, Copy)]
pub struct ReconfigOptions {
    pub strict: bool,
    pub max_learners: usize,
}

/// The inputs from which the leader validates a membership change.
pub struct ChangeContext<'a> {
    pub rules: ReconfigOptions,
    pub membership: &'a StoredMembership,
    /// Whether the new member's ID belongs to a removed member.
    pub is_id_removed: bool,
    /// Whether the learner to promote has nearly all of the Raft log. With `--strict-reconfig-check`, a fresh probe of
    /// the learner must confirm this.
    pub has_caught_up: bool,
    /// Whether the member to replace responds to heartbeats, or is the leader itself.
    pub is_responsive: bool,
    /// Whether the process that requests a replacement is the one serving the member's peer URLs.
    pub is_own_request: bool,
    /// Whether a quorum of the voter set after the change has just responded to a heartbeat. Members that still await
    /// promotion don't count.
    pub keeps_quorum: bool,
    /// Whether this leader has the last entry that the member to replace knows to be committed.
    pub has_committed: bool,
    /// Index of the last entry in this leader's log.
    pub last: u64,
    pub health: ClusterHealth,
}

impl ChangeContext<'_> {
    pub fn check(&self, change: &Change) -> Result<(), Refusal> {
        let check_strictly = || match self.rules.strict {
            true => self.check_strictly(change).map_err(Refusal::from),
            false => Ok(()),
        };
        // Same order as etcd: cluster health comes first for an addition, and the member ID for all other changes.
        match change {
            Change::Add { .. } => check_strictly().and_then(|()| self.check_members(change)),
            _ => self.check_members(change).and_then(|()| check_strictly()),
        }
    }

    fn check_members(&self, change: &Change) -> Result<(), Refusal> {
        let membership = self.membership;
        let nodes = || membership.nodes();
        let find = |wanted: u64| nodes().find(|(id, _)| **id == wanted).map(|(_, node)| node);
        let is_voter = |wanted: u64| membership.voter_ids().any(|voter| voter == wanted);
        let is_learner = |wanted: u64, node: &Peer| !is_voter(wanted) && !node.wants_vote;
        let taken = |urls: &[String], except: Option<u64>| {
            let is_taken = |url: &String| urls.iter().any(|wanted| is_same_url(url, wanted));
            nodes().any(|(id, node)| Some(*id) != except && node.peer_urls.iter().any(is_taken))
        };
        match change {
            Change::Add { id, .. } if find(*id).is_some() => Err(Refusal::IdExists),
            Change::Add { .. } if self.is_id_removed => Err(Refusal::IdRemoved),
            Change::Add { peer_urls, .. } if taken(peer_urls, None) => Err(Refusal::PeerUrlExists),
            Change::Add { learner: true, .. }
                if nodes().filter(|(id, node)| is_learner(**id, node)).count() >= self.rules.max_learners =>
            {
                Err(Refusal::TooManyLearners)
            }
            Change::Add { .. } => Ok(()),
            Change::Remove(id) | Change::Update { id, .. } | Change::Promote(id) if find(*id).is_none() => {
                Err(Refusal::NotFound)
            }
            Change::Remove(id) if is_voter(*id) && membership.voter_ids().count() == 1 => Err(Refusal::LastVoter),
            Change::Remove(_) => Ok(()),
            Change::Update { id, peer_urls } if taken(peer_urls, Some(*id)) => Err(Refusal::PeerUrlExists),
            Change::Update { .. } => Ok(()),
            Change::Promote(id) if !find(*id).is_some_and(|node| is_learner(*id, node)) => Err(Refusal::NotLearner),
            Change::Promote(_) if !self.has_caught_up => Err(Refusal::LearnerNotReady),
            Change::Promote(_) => Ok(()),
            Change::Replace(replacement) => self.check_replacement(replacement),
        }
    }

    fn check_replacement(&self, replacement: &Replacement) -> Result<(), Refusal> {
        let &Replacement { former_id, id, is_running, .. } = replacement;
        let has = |wanted: u64| self.membership.nodes().any(|(id, _)| *id == wanted);
        if !has(former_id) {
            return Err(Refusal::NotFound);
        }
        if has(id) {
            return Err(Refusal::IdExists);
        }
        if self.is_id_removed {
            return Err(Refusal::IdRemoved);
        }
        if self.membership.voter_ids().eq([former_id]) {
            return Err(Refusal::LastVoter);
        }
        if is_running {
            // The remaining members must have a quorum without the replaced member.
            self.health.check_remove_voter(former_id)?;
        } else if self.is_responsive {
            return Err(Refusal::Running);
        }
        if !self.is_own_request {
            return Err(Refusal::NotAtPeerUrls);
        }
        // Replacements are automatic, so check the quorum even without `--strict-reconfig-check`.
        self.check_quorum()?;
        if self.has_committed { Ok(()) } else { Err(Refusal::CommittedMissing { last: self.last }) }
    }

    fn check_strictly(&self, change: &Change) -> Result<(), strict::Refusal> {
        let health = &self.health;
        match change {
            Change::Add { learner: true, .. } => health.check_healthy(),
            Change::Add { .. } => health.check_add_voter().and_then(|()| health.check_healthy()),
            Change::Remove(id) if health.voters.contains(id) => health.check_remove_voter(*id).and(self.check_quorum()),
            Change::Remove(_) | Change::Update { .. } => Ok(()),
            Change::Promote(id) => health.check_promote(*id).and(self.check_quorum()),
            // Replacing a member that has lost data is exempt from etcd's strict checks. It doesn't raise the quorum
            // size, and keeping the member would endanger committed writes.
            Change::Replace(_) => Ok(()),
        }
    }

    /// Rejects a change that would leave no active quorum. etcd's checks aren't enough here: they count a newly added
    /// voter immediately, although it can't vote until it has caught up.
    fn check_quorum(&self) -> Result<(), strict::Refusal> {
        if self.keeps_quorum { Ok(()) } else { Err(strict::Refusal::Unhealthy) }
    }
}

/// Compares peer URLs, ignoring the case of the host name. Data from etcd or older releases may have it in upper case.
fn is_same_url(one: &str, other: &str) -> bool {
    one == other || Url::parse(one).is_ok_and(|one| Url::parse(other).is_ok_and(|other| one == other))
}

/// Returns whether a learner with match index `matched` is ready for promotion. `last` is the leader's last index.
pub fn is_learner_ready(matched: u64, last: u64) -> bool {
    matched.saturating_mul(100) >= last.saturating_mul(READY_PERCENT)
}

/// Returns whether `members` has more than half of each set of voters. During joint consensus, there are two sets.
pub fn is_quorum(members: &BTreeSet<u64>, voters: &[BTreeSet<u64>]) -> bool {
    voters.iter().all(|voters| 2 * voters.intersection(members).count() > voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_url_comparison_ignores_case_of_host_only() {
        for (one, other, expected) in [
            ("http://M1.Example.com:2380", "http://m1.example.com:2380", true),
            ("http://m1:2380", "https://m1:2380", false),
            ("unix:///run/M1", "unix:///run/m1", false),
            ("http://m1", "http://m1", true),
        ] {
            assert_eq!(is_same_url(one, other), expected, "{one} {other}");
        }
    }

    #[test]
    fn joint_quorum_needs_majority_of_each_voter_set() {
        let voters = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4])];
        for (members, expected) in
            [(vec![1, 2, 3, 4], true), (vec![1, 2, 4], true), (vec![1, 2, 5], false), (vec![1, 4, 5], false)]
        {
            assert_eq!(is_quorum(&members.iter().copied().collect(), &voters), expected, "{members:?}");
        }
    }
}
