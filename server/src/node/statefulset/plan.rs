//! Decides who creates the cluster, and which members are added, replaced or removed. Pure logic without clock or I/O.

use quorate_consensus::{Change, Member, Replacement};
use quorate_format::position::Position;

use super::pattern::UrlPattern;
use crate::bootstrap::MemberList;

/// What a pod's peer port reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodState {
    /// No response. The pod may have data.
    Unreachable,
    /// The pod has no data, and waits to become the member `id`. Each process chooses a new ID.
    Empty { id: u64 },
    /// The pod has the data of the member `id`.
    HasData { id: u64 },
}

/// Returns whether the empty pod `ordinal` creates the cluster. `pods` is indexed by ordinal.
///
/// Pod 0 is the only candidate, and needs proof that no cluster exists. `was_removed` means that its volume has the
/// data of a removed member, whose cluster lives on in other volumes.
pub fn creates_cluster(ordinal: usize, was_removed: bool, pods: &[PodState]) -> bool {
    let is_empty = |pod: &PodState| matches!(pod, PodState::Empty { .. });
    ordinal == 0 && !was_removed && pods.split_first().is_some_and(|(_, others)| others.iter().all(is_empty))
}

/// Returns whether `list` describes another cluster than the one of `members`. Clusters that were forced from the same
/// data have the same ID, but no common member.
pub fn is_other_cluster(cluster_id: u64, members: &[Member], list: &MemberList) -> bool {
    list.cluster_id != cluster_id || !list.members.iter().any(|listed| members.iter().any(|own| own.id == listed.id))
}

/// Returns whether a pod's member has to leave the cluster. Scaling to zero only stops the members.
pub fn is_surplus(ordinal: usize, replicas: usize) -> bool {
    replicas > 0 && ordinal >= replicas
}

/// What the leader has observed.
pub struct LeaderView<'a> {
    pub own_ordinal: usize,
    pub urls: &'a UrlPattern,
    pub members: &'a [Member],
    /// One state for each desired replica, indexed by ordinal.
    pub pods: &'a [PodState],
}

impl LeaderView<'_> {
    /// Returns the changes that are due, in order of preference. The leader applies the first that passes its
    /// reconfiguration checks, and then observes again. Members outside the StatefulSet are left alone.
    pub fn changes(&self) -> Vec<Change> {
        // A single member works with any peer URL, such as `localhost`, but the next member has to reach it.
        if let [only] = self.members
            && self.ordinal(only) != Some(self.own_ordinal)
        {
            return vec![Change::Update { id: only.id, peer_urls: vec![self.urls.url(self.own_ordinal)] }];
        }
        (0..self.pods.len()).filter_map(|ordinal| self.admission(ordinal)).chain(self.removals()).collect()
    }

    /// Returns the change that makes an empty pod a member.
    fn admission(&self, ordinal: usize) -> Option<Change> {
        let PodState::Empty { id } = self.pods[ordinal] else { return None };
        match self.members.iter().find(|member| self.ordinal(member) == Some(ordinal)) {
            None => Some(Change::Add { id, peer_urls: vec![self.urls.url(ordinal)], learner: false }),
            Some(member) if member.id == id => None,
            Some(former) => Some(Change::Replace(Replacement {
                former_id: former.id,
                id,
                committed: Position::default(),
                is_running: false,
                requester: Some(id),
            })),
        }
    }

    /// Returns the removals of surplus members, the leader's last. There are none until most of the remaining pods
    /// are members.
    fn removals(&self) -> Vec<Change> {
        let staying = self.members.iter().filter(|member| self.pods.contains(&PodState::HasData { id: member.id }));
        if staying.count() * 2 <= self.pods.len() {
            return Vec::new();
        }
        let in_pods = self.members.iter().filter_map(|member| Some((self.ordinal(member)?, member.id)));
        let mut surplus: Vec<_> = in_pods.filter(|(ordinal, _)| is_surplus(*ordinal, self.pods.len())).collect();
        surplus.sort_by_key(|(ordinal, _)| *ordinal == self.own_ordinal);
        surplus.into_iter().map(|(_, id)| Change::Remove(id)).collect()
    }

    fn ordinal(&self, member: &Member) -> Option<usize> {
        member.peer_urls.iter().find_map(|url| self.urls.ordinal(url))
    }
}

#[cfg(test)]
mod tests {
    use super::PodState::{Empty, HasData, Unreachable};
    use super::*;

    const THREE: [&str; 3] = ["p0", "p1", "p2"];

    /// The members run at `hosts`, and have the IDs 10, 11 and so on.
    fn changes(own_ordinal: usize, hosts: &[&str], pods: &[PodState]) -> Vec<Change> {
        let member = |(id, host)| Member { id, peer_urls: vec![format!("http://{host}:1")], is_learner: false };
        let members: Vec<_> = (10..).zip(hosts).map(member).collect();
        LeaderView { own_ordinal, urls: &"http://p{ordinal}:1".parse().unwrap(), members: &members, pods }.changes()
    }

    #[test]
    fn only_pod_0_creates_cluster_and_only_if_all_others_are_empty() {
        let empty = Empty { id: 1 };
        assert!(creates_cluster(0, false, &[Unreachable]));
        assert!(creates_cluster(0, false, &[empty; 3]));
        assert!(!creates_cluster(1, false, &[empty; 3]));
        assert!(!creates_cluster(0, false, &[empty, empty, Unreachable]));
        assert!(!creates_cluster(0, false, &[empty, HasData { id: 2 }, empty]));
        assert!(!creates_cluster(0, true, &[empty]));
        assert!(!creates_cluster(0, false, &[]));
    }

    #[test]
    fn empty_pod_is_added_once_under_its_own_id() {
        let pods = [HasData { id: 10 }, Unreachable, Empty { id: 11 }];
        let add = Change::Add { id: 11, peer_urls: vec!["http://p2:1".to_owned()], learner: false };
        assert_eq!(changes(0, &["p0"], &pods), [add]);
        assert_eq!(changes(0, &["p0", "p2"], &pods), []);
    }

    #[test]
    fn member_is_replaced_if_its_pod_is_empty_but_not_if_unreachable() {
        let with_pod_0 = |state| changes(1, &THREE, &[state, HasData { id: 11 }, HasData { id: 12 }]);
        assert!(matches!(
            with_pod_0(Empty { id: 7 })[..],
            [Change::Replace(Replacement { former_id: 10, id: 7, requester: Some(7), .. })]
        ));
        assert_eq!(with_pod_0(Unreachable), []);
    }

    #[test]
    fn scale_down_removes_leader_last_and_keeps_outside_members() {
        let found = changes(1, &["p0", "p1", "p2", "other"], &[HasData { id: 10 }]);
        assert_eq!(found, [Change::Remove(12), Change::Remove(11)]);
    }

    #[test]
    fn scale_down_waits_for_quorum_of_remaining_pods() {
        assert_eq!(changes(1, &THREE, &[Unreachable, HasData { id: 11 }]), []);
        assert_eq!(changes(1, &THREE, &[HasData { id: 99 }]), []);
        assert!(matches!(changes(1, &THREE, &[Empty { id: 7 }])[..], [Change::Replace(_)]));
    }

    #[test]
    fn scale_to_zero_keeps_all_members() {
        assert_eq!(changes(1, &THREE, &[]), []);
        assert!(!is_surplus(2, 0));
    }

    #[test]
    fn single_member_gets_its_pods_url_before_cluster_grows() {
        let update = Change::Update { id: 10, peer_urls: vec!["http://p0:1".to_owned()] };
        assert_eq!(changes(0, &["localhost"], &[HasData { id: 10 }, Empty { id: 7 }]), [update]);
    }
}
