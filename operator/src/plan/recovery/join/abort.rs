//! Deleting the EtcdCluster aborts a join. A finalizer keeps its members running until they have left the cluster.

use super::name_of;
use crate::crd::condition::Reason;
use crate::crd::status::Phase;
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::name;
use crate::observe::{EtcdState, MemberEntry};
use crate::plan::membership::quorum_rules;
use crate::plan::step::{Decision, Step, Summary};

pub const FINALIZER: &str = "quorate.io/leave-cluster";

fn leaving(what: &str) -> Summary {
    Summary::new(
        Phase::Deleting,
        Reason::Deleting,
        format!("the members leave the cluster that they have joined: {what}"),
    )
}

/// Returns the next step in removing the members of a deleted EtcdCluster from the cluster that they have joined.
/// Returns `None` if there are none, or no old voter.
///
/// The members are those in the status, because a foreground deletion doesn't keep the EtcdMembers.
pub fn leave(cluster: &EtcdCluster, etcd: &EtcdState) -> Option<Decision> {
    let members = &cluster.status.as_ref().filter(|status| !status.members.is_empty())?.members;
    let Some(view) = etcd.view().filter(|view| Some(view.cluster_id) == cluster.formed_id()) else {
        let why = if let EtcdState::Unavailable(failure) = etcd { &failure.errors } else { "another cluster responds" };
        let ids = Vec::from_iter(members.iter().filter_map(|member| member.id.as_deref())).join(", ");
        let what = format!(
            "the operator can't use it ({why}). If that lasts, run `etcdctl member remove` for the IDs [{ids}] unless \
             the cluster is gone, and remove the finalizer {FINALIZER}"
        );
        return Some(leaving(&what).waiting());
    };
    let is_own = |entry: &&MemberEntry| {
        let urls = members
            .iter()
            .map(|member| &member.name)
            .flat_map(|member| [Mode::Disabled, Mode::Auto].map(|mode| name::peer_url(cluster, member, mode)));
        urls.into_iter().any(|url| entry.has_peer_url(&url))
    };
    let old_voters: Vec<u64> = view.voters().filter(|entry| !is_own(entry)).map(|entry| entry.id).collect();
    let own = view.entries.iter().filter(is_own).filter(|_| !old_voters.is_empty());
    let entry = own.min_by_key(|entry| (view.is_ready(entry.id), entry.id == view.leader()))?;
    let to = old_voters.into_iter().find(|id| view.has_caught_up(*id));
    let Some(to) = to.filter(|_| quorum_rules::can_remove(view, entry.id)) else {
        return Some(leaving("waiting for the old members to serve").waiting());
    };
    Some(if entry.id == view.leader() {
        leaving("an old member takes over the leadership").with_step(Step::TransferLeadership { from: entry.id, to })
    } else {
        leaving(&format!("{} is removed", name_of(entry))).with_step(Step::RemoveMember { member: None, id: entry.id })
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::recovery::join::tests::voters;

    #[test]
    fn deletion_waits_for_a_quorum_and_keeps_a_cluster_without_old_members() {
        let mut sim = Sim::joining(3, 3);
        sim.converge();
        assert_eq!(leave(&sim.cluster, &EtcdState::NoMembers).unwrap().step, None);
        sim.entries.drain(..3);
        sim.tick();
        assert_eq!(leave(&sim.cluster, &sim.etcd()), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn deletion_after_any_step_leaves_only_the_old_members(
            old in prop::sample::select(vec![1, 3]),
            faults in prop::collection::vec(prop::sample::select(vec![Fault::None, Fault::CrashBefore]), 0..30),
            has_new_leader: bool,
            is_foreground: bool,
        ) {
            let mut sim = Sim::joining(3, old);
            for fault in faults {
                sim.tick();
                sim.reconcile(fault);
                prop_assert!(old == 1 || voters(&sim).1 < old);
            }
            sim.tick();
            if is_foreground && old > 1 {
                (sim.etcd_members, sim.pods) = Default::default();
            } else if has_new_leader {
                sim.leader = sim.entries.iter().rfind(|entry| !entry.is_learner).unwrap().id;
            }
            while let Some(decision) = leave(&sim.cluster, &sim.etcd()) {
                sim.execute(decision.step.unwrap());
            }
            prop_assert!(sim.entries.len() == old && sim.entries.iter().all(|entry| sim.is_old(entry)));
        }
    }
}
