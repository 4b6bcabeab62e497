//! Enables or disables peer TLS, one member at a time: writes the new peer URL to the EtcdMember, calls MemberUpdate,
//! and restarts the member. All members get certificates first, so that `http` and `https` peers can reach each other.

use kube::ResourceExt;

use super::{quorum_rules, scale_down};
use crate::crd::condition::Reason;
use crate::crd::status::Phase;
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::EtcdMember;
use crate::desired::name;
use crate::observe::{ClusterView, Member, World, pod};
use crate::plan::recovery::join;
use crate::plan::step::{Decision, Step, Summary};

fn changing(message: String) -> Summary {
    Summary::new(Phase::Changing, Reason::RollingOut, message)
}

/// Returns the TLS mode for members that join now. They use TLS only if every running member has a certificate to reach
/// them.
pub fn mode_for_new_members(world: &World) -> Mode {
    let wanted = world.cluster.spec.tls.peer.mode;
    let can_reach = |member: &Member| member.pod.as_ref().is_none_or(pod::has_peer_certificates);
    if world.members.iter().all(can_reach) && !join::needs_plaintext_peers(world) { wanted } else { Mode::Disabled }
}

/// Returns whether the scheme of the EtcdMember's peer URL differs from the pod's listener, so that the member must
/// restart.
pub fn is_switching(member: &Member) -> bool {
    let is_secured = name::is_tls(&member.object.spec.peer_url);
    member.pod.as_ref().is_some_and(|pod| pod::has_peer_tls(pod) != is_secured)
}

/// Returns whether pods need peer certificates. They do as long as any peer URL is `https`.
pub fn needs_certificates(world: &World) -> bool {
    let is_secured = |member: &Member| name::is_tls(&member.object.spec.peer_url);
    world.cluster.spec.tls.peer.mode != Mode::Disabled || world.members.iter().any(is_secured)
}

/// Writes a changed peer URL into the cluster's member list.
pub fn update_peer_url(world: &World, view: &ClusterView) -> Option<Decision> {
    let (member, entry) = world.members.iter().find_map(|member| {
        let entry = member.entry(&view.entries)?;
        let is_right = entry.peer_urls.len() == 1 && entry.has_peer_url(&member.object.spec.peer_url);
        (!is_right).then_some((member, entry))
    })?;
    let peer_url = member.object.spec.peer_url.clone();
    let message = format!("the member list gets the new peer URL of {}: {peer_url}", member.name());
    Some(changing(message).with_step(Step::UpdatePeerUrl { member: member.name(), id: entry.id, peer_url }))
}

/// Returns the next step in switching peer URLs between `http` and `https`. Called only while no restart is pending.
pub fn next(world: &World, view: &ClusterView) -> Option<Decision> {
    // In a cluster that spans several Kubernetes clusters, the user defines the peer URLs. Old members of a join may
    // not reach new ones.
    if world.cluster.has_remote_members() {
        return None;
    }
    let wanted =
        |object: &EtcdMember| name::peer_url(&world.cluster, &object.name_any(), world.cluster.spec.tls.peer.mode);
    let is_outdated = |member: &&Member| member.object.spec.peer_url != wanted(&member.object);
    let left = world.members.iter().filter(is_outdated).count();
    let (member, id) = world
        .members
        .iter()
        .filter(is_outdated)
        .filter_map(|member| Some((member, member.entry(&view.entries)?.id)))
        .min_by_key(|(member, id)| (*id == view.leader(), member.name()))?;
    let name = member.name();
    if let Some(other) = view.entries.iter().find(|entry| entry.id != id && !view.is_ready(entry.id)) {
        let message = format!("{left} members need new peer URLs; waiting for {} to serve", other.name);
        return Some(changing(message).waiting());
    }
    if !quorum_rules::can_restart(view, id) {
        return Some(
            changing(format!("{name} needs a new peer URL; waiting for the others to have a quorum")).waiting(),
        );
    }
    if view.leader() == id
        && let Some(to) = scale_down::transferee(world, view, id)
    {
        let message = format!("{name} is the leader, and transfers leadership before it gets a new peer URL");
        return Some(changing(message).with_step(Step::TransferLeadership { from: id, to }));
    }
    let peer_url = wanted(&member.object);
    let message = format!("{name} gets the peer URL {peer_url}; {left} to go");
    Some(changing(message).with_step(Step::RecordPeerUrl { member: name, peer_url }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::crd::tls::Mode;
    use crate::desired::name;
    use crate::observe::{World, pod};
    use crate::plan::fixture::guards::*;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::membership::peer_tls;
    use crate::plan::rollout::rolling_update;
    use crate::plan::step::Step;

    fn all_use_tls(sim: &Sim) -> bool {
        sim.entries.iter().all(|entry| entry.peer_urls.iter().all(|url| name::is_tls(url)))
    }

    /// Returns a three-member cluster without peer TLS.
    fn without_peer_tls() -> Sim {
        Sim::prepared("plain".to_owned(), || {
            let mut sim = Sim::new(3);
            sim.cluster.spec.tls.peer.mode = Mode::Disabled;
            sim.converge();
            assert!(!all_use_tls(&sim) && !sim.pods.values().any(pod::has_peer_certificates));
            sim
        })
    }

    #[test]
    fn peer_tls_rolls_out_certificates_before_urls() {
        let mut sim = without_peer_tls();
        let start = sim.steps.len();
        sim.cluster.spec.tls.peer.mode = Mode::Auto;
        sim.converge();
        assert!(all_use_tls(&sim));
        let kinds: Vec<_> = sim.steps[start..].iter().map(Step::kind).filter(|kind| *kind != "HandOver").collect();
        let one = ["Readdress", "Update", "DeletePod"];
        assert_eq!(kinds, [["DeletePod"; 3], one, one, one].concat());

        let start = sim.steps.len();
        sim.cluster.spec.tls.peer.mode = Mode::Disabled;
        sim.converge();
        assert!(!all_use_tls(&sim) && !sim.pods.values().any(pod::has_peer_certificates));
        let kinds: Vec<_> = sim.steps[start..].iter().map(Step::kind).filter(|kind| *kind != "HandOver").collect();
        // The last member to change restarts without certificates at once. The other two need another restart to drop
        // theirs.
        assert_eq!(kinds, [&one[..], &one, &one, &["DeletePod"; 2]].concat());
    }

    #[test]
    fn scale_up_during_peer_tls_switch_converges() {
        let mut sim = without_peer_tls();
        sim.cluster.spec.tls.peer.mode = Mode::Auto;
        sim.scale(5);
        sim.converge();
        assert!(all_use_tls(&sim) && sim.entries.len() == 5);
    }

    #[test]
    fn peer_urls_match_case_insensitively() {
        let mut sim = Sim::converged(1);
        for etcd_member in sim.etcd_members.values_mut() {
            etcd_member.spec.id = None;
            etcd_member.spec.peer_url = etcd_member.spec.peer_url.replace(".svc", ".Svc");
        }
        let (world, view) = (sim.world(), sim.view());
        assert!(world.members[0].entry(&view.entries).is_some());
        assert!(peer_tls::update_peer_url(&world, &view).is_none());
    }

    #[test]
    fn peer_url_changes_only_for_local_follower_that_can_restart() {
        let plain = With(|world| world.cluster.spec.tls.peer.mode = Mode::Disabled);
        assert_blocked_by(has_step(peer_tls::next), &[plain], &[Spanning, Down(2)]);
        let mut sim = without_peer_tls();
        sim.cluster.spec.tls.peer.mode = Mode::Auto;
        sim.converge();
        // The leader is the last to change.
        assert!(sim.step_kinds().ends_with(&["HandOver", "Readdress", "Update", "DeletePod"]));
    }

    #[test]
    fn member_with_new_peer_url_restarts_before_other_outdated_members() {
        let restarts_last = |world: &World| {
            let step = rolling_update::next(world, view(world)).unwrap().step.unwrap();
            step.member() == Some(&world.members[2].name())
        };
        let new_url = With(|world| world.members[2].object.spec.peer_url = "http://plain.test:2380".to_owned());
        assert_allowed_by(restarts_last, &[NewSpec], &[new_url]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]
        /// In the simulation, peers connect only with the scheme in the member list, and TLS requires certificates.
        #[test]
        fn peer_tls_switch_keeps_quorum_despite_crashes_and_reversals(
            reconciles in prop::collection::vec((0usize..3, 0u8..20), 1..80)
        ) {
            let mut sim = without_peer_tls();
            for (fault, toss) in reconciles {
                if toss == 0 {
                    let peer = &mut sim.cluster.spec.tls.peer;
                    peer.mode = if peer.mode == Mode::Disabled { Mode::Auto } else { Mode::Disabled };
                }
                sim.tick();
                let serving = sim.view().ready_voters().len();
                prop_assert!(serving >= 2, "{serving} of 3: {:?}", sim.steps.iter().rev().take(6).collect::<Vec<_>>());
                sim.reconcile([Fault::None, Fault::CrashBefore, Fault::CrashAfter][fault]);
            }
            sim.converge();
            prop_assert_eq!(all_use_tls(&sim), sim.cluster.spec.tls.peer.mode == Mode::Auto);
            prop_assert_eq!(sim.entries.len(), 3);
        }
    }
}
