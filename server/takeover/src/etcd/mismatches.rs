//! Tracks the members on which etcd's member list and its Raft configuration disagree.
//!
//! etcd counts quorums by the configuration, but validates membership changes by the list. An import keeps only the
//! configuration. So beside etcd, the member could accept a change that etcd skips.

use std::collections::BTreeSet;

use quorate_member::takeover::EtcdVersion;
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use quorate_store::apply::Rules;

use super::{Cluster, Member};

#[derive(Debug, Clone, Default)]
pub struct Mismatches {
    pub known: BTreeSet<u64>,
    /// Learners after a `member update`. Some patch releases then list them as voters, and etcd's files don't name the
    /// patch release.
    pub possible: BTreeSet<u64>,
}

impl Mismatches {
    pub fn between(listed: &Cluster, raft: &Cluster) -> Self {
        let role = |cluster: &Cluster, id| cluster.members.get(&id).map(|member| member.is_learner);
        let ids = listed.members.keys().chain(raft.members.keys()).copied();
        Self { known: ids.filter(|id| role(listed, *id) != role(raft, *id)).collect(), possible: BTreeSet::new() }
    }

    /// Returns a member that this version of etcd lists wrongly.
    pub fn first(&self, version: EtcdVersion) -> Option<u64> {
        let clears_learner = !Rules::from(version).keeps_learner_on_update();
        self.known.first().or(self.possible.first().filter(|_| clears_learner)).copied()
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.known.contains(&id) || self.possible.contains(&id)
    }

    /// Follows a valid change, which has resulted in `cluster`.
    pub(super) fn follow(&mut self, change: &ConfChange, cluster: &Cluster) -> Result<(), serde_json::Error> {
        let id = change.node_id();
        self.possible.remove(&id);
        if change.r#type() != ConfChangeType::ConfChangeUpdateNode {
            self.known.remove(&id);
        } else if cluster.is_learner(id) && !serde_json::from_slice::<Member>(change.context())?.is_learner {
            self.possible.insert(id);
        }
        Ok(())
    }
}
