//! Enables or disables peer TLS, one member at a time: writes the new peer URL to the EtcdMember, calls MemberUpdate,
//! and restarts the member. All members get certificates first, so that `http` and `https` peers can reach each other.

use kube::ResourceExt;

use super::{quorum_rules, shrink};
use crate::crd::EtcdMember;
use crate::crd::condition::Reason;
use crate::crd::status::Phase;
use crate::crd::tls::Mode;
use crate::desired::name;
use crate::observe::{Member, View, World, pod};
use crate::plan::step::{Decision, Situation, Step};

fn changing(message: String) -> Situation {
    Situation::new(Phase::Changing, Reason::RollingOut, message)
}

/// Returns the TLS mode for members that join now. They use TLS only if every running member has a certificate to reach them.
pub fn mode_of_newcomers(world: &World) -> Mode {
    let wanted = world.cluster.spec.tls.peer.mode;
    let can_reach = |member: &Member| member.pod.as_ref().is_none_or(pod::has_peer_certificates);
    if world.members.iter().all(can_reach) { wanted } else { Mode::Disabled }
}

/// Returns whether the scheme of the EtcdMember's peer URL differs from the pod's listener, so that the member must
/// restart.
pub fn is_under_way(member: &Member) -> bool {
    let is_secured = name::is_secured(&member.object.spec.peer_url);
    member.pod.as_ref().is_some_and(|pod| pod::has_secured_peers(pod) != is_secured)
}

/// Returns whether pods need peer certificates. They do as long as any peer URL is `https`.
pub fn needs_certificates(world: &World) -> bool {
    let is_secured = |member: &Member| name::is_secured(&member.object.spec.peer_url);
    world.cluster.spec.tls.peer.mode != Mode::Disabled || world.members.iter().any(is_secured)
}

/// Writes a changed peer URL into the cluster's member list.
pub fn update(world: &World, view: &View) -> Option<Decision> {
    let (member, row) = world.members.iter().find_map(|member| {
        let row = member.row(&view.rows)?;
        let is_right = row.peer_urls.len() == 1 && row.has(&member.object.spec.peer_url);
        (!is_right).then_some((member, row))
    })?;
    let peer_url = member.object.spec.peer_url.clone();
    let message = format!("the member list gets the new peer URL of {}: {peer_url}", member.name());
    Some(changing(message).with(Step::Update { member: member.name(), id: row.id, peer_url }))
}

/// Returns the next step that changes a member's scheme. When this is called, no restart is in progress.
pub fn next(world: &World, view: &View) -> Option<Decision> {
    // In a cluster that spans several Kubernetes clusters, the user defines the peer URLs.
    if world.is_spanning() {
        return None;
    }
    let wanted =
        |object: &EtcdMember| name::peer_url(&world.cluster, &object.name_any(), world.cluster.spec.tls.peer.mode);
    let is_other = |member: &&Member| member.object.spec.peer_url != wanted(&member.object);
    let left = world.members.iter().filter(is_other).count();
    let (member, id) = world
        .members
        .iter()
        .filter(is_other)
        .filter_map(|member| Some((member, member.row(&view.rows)?.id)))
        .min_by_key(|(member, id)| (*id == view.leader(), member.name()))?;
    let name = member.name();
    if let Some(other) = view.rows.iter().find(|row| row.id != id && !view.is_ready(row.id)) {
        let message = format!("{left} members need new peer URLs; waiting for {} to serve", other.name);
        return Some(changing(message).waiting());
    }
    if !quorum_rules::can_restart(view, id) {
        return Some(
            changing(format!("{name} needs a new peer URL; waiting for the others to have a quorum")).waiting(),
        );
    }
    if view.leader() == id
        && let Some(to) = shrink::heir(view, id)
    {
        let message = format!("{name} is the leader, and transfers leadership before it gets a new peer URL");
        return Some(changing(message).with(Step::HandOver { from: id, to }));
    }
    let peer_url = wanted(&member.object);
    let message = format!("{name} gets the peer URL {peer_url}; {left} to go");
    Some(changing(message).with(Step::Readdress { member: name, peer_url }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::crd::tls::Mode;
    use crate::desired::name;
    use crate::observe::pod;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::membership::readdress;
    use crate::plan::step::Step;

    fn are_secured(sim: &Sim) -> bool {
        sim.rows.iter().all(|row| row.peer_urls.iter().all(|url| name::is_secured(url)))
    }

    /// Returns a three-member cluster without peer TLS.
    fn plain() -> Sim {
        Sim::prepared("plain".to_owned(), || {
            let mut sim = Sim::new(3);
            sim.cluster.spec.tls.peer.mode = Mode::Disabled;
            sim.settle();
            assert!(!are_secured(&sim) && !sim.pods.values().any(pod::has_peer_certificates));
            sim
        })
    }

    #[test]
    fn peer_tls_rolls_out_certificates_before_urls() {
        let mut sim = plain();
        let begin = sim.done.len();
        sim.cluster.spec.tls.peer.mode = Mode::Auto;
        sim.settle();
        assert!(are_secured(&sim));
        let kinds: Vec<_> = sim.done[begin..].iter().map(Step::kind).filter(|kind| *kind != "HandOver").collect();
        let one = ["Readdress", "Update", "DeletePod"];
        assert_eq!(kinds, [["DeletePod"; 3], one, one, one].concat());

        let begin = sim.done.len();
        sim.cluster.spec.tls.peer.mode = Mode::Disabled;
        sim.settle();
        assert!(!are_secured(&sim) && !sim.pods.values().any(pod::has_peer_certificates));
        let kinds: Vec<_> = sim.done[begin..].iter().map(Step::kind).filter(|kind| *kind != "HandOver").collect();
        // The last member to change restarts without certificates at once. The other two need another restart to drop theirs.
        assert_eq!(kinds, [&one[..], &one, &one, &["DeletePod"; 2]].concat());
    }

    #[test]
    fn scale_up_during_peer_tls_switch_converges() {
        let mut sim = plain();
        sim.cluster.spec.tls.peer.mode = Mode::Auto;
        sim.scale(5);
        sim.settle();
        assert!(are_secured(&sim) && sim.rows.len() == 5);
    }

    #[test]
    fn peer_urls_match_case_insensitively() {
        let mut sim = Sim::settled(1);
        for record in sim.records.values_mut() {
            record.spec.id = None;
            record.spec.peer_url = record.spec.peer_url.replace(".svc", ".Svc");
        }
        let (world, view) = (sim.world(), sim.view());
        assert!(world.members[0].row(&view.rows).is_some());
        assert!(readdress::update(&world, &view).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]
        /// In the simulation, members reach each other only with the listed scheme, and by TLS only if they have certificates.
        #[test]
        fn peer_tls_switch_keeps_quorum_despite_crashes_and_reversals(
            looks in prop::collection::vec((0usize..3, 0u8..20), 1..80)
        ) {
            let mut sim = plain();
            for (fault, toss) in looks {
                if toss == 0 {
                    let peer = &mut sim.cluster.spec.tls.peer;
                    peer.mode = if peer.mode == Mode::Disabled { Mode::Auto } else { Mode::Disabled };
                }
                sim.breathe();
                let serving = sim.view().ready_voters().len();
                prop_assert!(serving >= 2, "{serving} of 3: {:?}", sim.done.iter().rev().take(6).collect::<Vec<_>>());
                sim.reconcile([Fault::None, Fault::Before, Fault::After][fault]);
            }
            sim.settle();
            prop_assert_eq!(are_secured(&sim), sim.cluster.spec.tls.peer.mode == Mode::Auto);
            prop_assert_eq!(sim.rows.len(), 3);
        }
    }
}
