//! Adopts a running cluster (`bootstrap.join`). New members join it as in a scale-up, and the old ones are removed once
//! the user sets `spec.cutOver`. Until then, the old members keep a quorum of their own
//! ([`World::desired_replicas`]).
//!
//! [`checks`] come before a member joins, and [`abort`] handles the deletion of the EtcdCluster.

mod abort;
mod checks;

pub use abort::{FINALIZER, leave};
pub use checks::{check, report_unreachable};

use crate::crd::condition::Reason;
use crate::crd::status::Phase;
use crate::crd::v1alpha1::{JoinPhase, JoinStatus};
use crate::desired::name;
use crate::observe::{ClusterView, MemberEntry, World, pod};
use crate::plan::membership::{quorum_rules, scale_down};
use crate::plan::rollout::takeover;
use crate::plan::step::{Decision, Step, Summary};

fn old_members<'a>(world: &'a World, view: &'a ClusterView) -> impl Iterator<Item = &'a MemberEntry> {
    view.entries.iter().filter(|entry| !world.is_local(entry))
}

/// A member that has never started has no name.
fn name_of(entry: &MemberEntry) -> String {
    if entry.name.is_empty() { format!("{:x}", entry.id) } else { entry.name.clone() }
}

fn changing(message: String) -> Summary {
    Summary::new(Phase::Changing, Reason::Migrating, message)
}

/// Returns whether an old member has no certificates, so that it can't reach a peer with TLS.
pub fn needs_plaintext_peers(world: &World) -> bool {
    let Some(view) = world.etcd.view() else { return false };
    let is_plaintext = |entry: &MemberEntry| !entry.peer_urls.iter().any(|url| name::is_tls(url));
    world.cluster.is_joining() && old_members(world, view).any(is_plaintext)
}

/// Removes an old member that would keep new ones from joining. etcd adds a member only while all voters are connected,
/// and allows one learner.
pub fn remove_obstacle(world: &World, view: &ClusterView) -> Option<Decision> {
    let has_new_voter = world.local_voters(view).any(|entry| view.has_caught_up(entry.id));
    if !world.cluster.spec.cut_over || !has_new_voter || takeover::difference(world).is_some() {
        return None;
    }
    let is_obstacle = |entry: &&MemberEntry| entry.is_learner || !view.is_ready(entry.id);
    old_members(world, view).filter(is_obstacle).find(|entry| quorum_rules::can_remove(view, entry.id)).map(remove)
}

fn remove(old: &MemberEntry) -> Decision {
    let message = format!("the old member {} is removed", name_of(old));
    changing(message).with_step(Step::RemoveMember { member: None, id: old.id })
}

/// Adds to a message why members have no status. A refused certificate or token shows nowhere else.
pub fn report_errors(world: &World, mut decision: Decision) -> Decision {
    let is_waiting = world.cluster.is_joining() && decision.step.is_none() && decision.summary.phase != Phase::Running;
    if let Some(view) = world.etcd.view().filter(|view| is_waiting && !view.errors.is_empty()) {
        decision.summary.message += &format!(" ({})", view.errors.join("; "));
    }
    decision
}

/// Removes the next old member, or reports what that waits for. Call it only while all new members serve.
pub fn next(world: &World, view: &ClusterView) -> Option<Decision> {
    if !world.cluster.is_joining() {
        return None;
    }
    if let Some(difference) = takeover::difference(world) {
        return Some(Summary::new(Phase::Degraded, Reason::Corrupt, difference).waiting());
    }
    if !world.cluster.spec.cut_over {
        let down = old_members(world, view).find(|entry| !view.is_ready(entry.id))?;
        let message = format!("the old member {} doesn't serve: repair it, or set spec.cutOver", name_of(down));
        return Some(Summary::new(Phase::Degraded, Reason::MembersMissing, message).waiting());
    }
    let old = old_members(world, view).min_by_key(|entry| &entry.name)?;
    let has_caught_up = world.local_voters(view).all(|entry| view.has_caught_up(entry.id));
    let are_ready = world.members.iter().all(|member| member.pod.as_ref().is_some_and(pod::is_ready));
    if !has_caught_up || !are_ready || !quorum_rules::can_remove(view, old.id) {
        return Some(
            changing(format!("the old member {} is removed once the others are ready", name_of(old))).waiting(),
        );
    }
    // A leader of the chart `etcd` would add the removed pods again.
    if old_members(world, view).any(|entry| entry.id == view.leader()) {
        let to = scale_down::best_transferee(world, view, world.local_voters(view).map(|entry| entry.id))?;
        let step = Step::TransferLeadership { from: view.leader(), to };
        return Some(changing("a new member takes over the leadership".to_owned()).with_step(step));
    }
    Some(remove(old))
}

/// Returns the user's next step, for the message of a cluster that matches its spec.
pub fn advice(world: &World) -> Option<&'static str> {
    if world.cluster.is_joining() {
        return Some(
            "point all clients at status.clientEndpoint, and then set spec.cutOver to remove the old members. To \
             abort, delete this EtcdCluster",
        );
    }
    (takeover::is_mixed(world) && world.cluster.takeover().is_none())
        .then_some("they use etcd's peer protocol until you finalize the takeover with spec.takeover")
}

/// Computes `status.join`.
pub fn status(world: &World) -> Option<JoinStatus> {
    let before = world.cluster.status.as_ref().and_then(|status| status.join.clone());
    let before = before.or_else(|| world.cluster.spec.join().map(|_| JoinStatus::default()))?;
    let Some(view) = world.etcd.view().filter(|_| world.cluster.is_joining()) else { return Some(before) };
    let old_members: Vec<String> = old_members(world, view).map(name_of).collect();
    let has_joined = world.local_voters(view).count() >= world.desired_replicas();
    let phase = match world.cluster.spec.cut_over {
        true if old_members.is_empty() => JoinPhase::Done,
        true => JoinPhase::CuttingOver,
        false if has_joined => JoinPhase::Joined,
        false => JoinPhase::Joining,
    };
    Some(JoinStatus { phase, old_members })
}

#[cfg(test)]
mod tests {
    use quorate_proto::takeover::Comparison;

    use super::*;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::recovery::quorum_loss;

    fn phase(sim: &Sim) -> JoinPhase {
        sim.cluster.status.as_ref().unwrap().join.as_ref().unwrap().phase
    }

    /// Returns the numbers of old and new voters.
    pub fn voters(sim: &Sim) -> (usize, usize) {
        let voters = || sim.entries.iter().filter(|entry| !entry.is_learner);
        let old = voters().filter(|entry| sim.is_old(entry)).count();
        (old, voters().count() - old)
    }

    #[test]
    fn old_members_keep_a_quorum_until_the_cut_over() {
        for (old, joined) in [(1, 3), (2, 1), (3, 2), (5, 3)] {
            let mut sim = Sim::joining(3, old);
            let summary = sim.converge().summary;
            assert!(summary.phase == Phase::Running && summary.message.contains("spec.cutOver"), "{summary:?}");
            assert_eq!((voters(&sim), phase(&sim)), ((old, joined), JoinPhase::Joined));
            assert!(sim.etcd_members.values().all(|member| !name::is_tls(&member.spec.peer_url)));

            sim.cluster.spec.cut_over = true;
            let summary = sim.converge().summary;
            assert!(summary.phase == Phase::Running && summary.message.contains("spec.takeover"), "{summary:?}");
            assert_eq!((voters(&sim), phase(&sim)), ((0, 3), JoinPhase::Done));
            assert!(sim.entries.iter().all(|entry| name::is_tls(&entry.peer_urls[0])));

            (sim.cluster.spec.bootstrap, sim.cluster.spec.cut_over) = (None, false);
            assert!(sim.converge().summary.message.contains("spec.takeover"));
        }
    }

    #[test]
    fn new_member_leads_before_the_first_old_one_is_removed() {
        let mut sim = Sim::joining(3, 3);
        sim.cluster.spec.cut_over = true;
        sim.converge();
        let kinds = sim.step_kinds().into_iter().filter(|kind| ["Promote", "HandOver", "Remove"].contains(kind));
        let expected = ["Promote", "Promote", "Promote", "HandOver", "Remove", "Remove", "Remove"];
        assert_eq!(Vec::from_iter(kinds.take(expected.len())), expected);
    }

    #[test]
    fn no_old_member_is_removed_while_data_differs_or_a_new_member_is_down() {
        let mut sim = Sim::joining(1, 3);
        sim.converge();
        sim.cluster.spec.cut_over = true;
        sim.takeover.comparison = Some(Comparison { differing_revision: 5, ..Comparison::default() });
        assert_eq!(sim.converge().summary.reason, Reason::Corrupt);
        sim.takeover.comparison = None;
        sim.fail_node(sim.entries[3].id);
        assert_eq!(sim.converge().summary.reason, Reason::MembersMissing);
        assert_eq!(voters(&sim), (3, 1));
    }

    #[test]
    fn cut_over_ends_although_old_members_are_down_or_learners() {
        for (down, has_shadow) in [(1, false), (2, false), (0, true)] {
            let mut sim = Sim::joining(3, 3);
            sim.converge();
            sim.down = sim.entries[..down].iter().map(|entry| entry.id).collect();
            let shadow = MemberEntry { id: u64::MAX, is_learner: true, ..sim.entries[0].clone() };
            sim.entries.extend(has_shadow.then_some(shadow));
            assert_eq!(sim.converge().summary.phase == Phase::Degraded, down > 0);
            assert_eq!(voters(&sim), (3, 2));
            sim.cluster.spec.cut_over = true;
            sim.converge();
            assert_eq!((voters(&sim), phase(&sim)), ((0, 3), JoinPhase::Done));
        }
    }

    #[test]
    fn recovery_from_quorum_loss_needs_the_cut_over() {
        let mut sim = Sim::joining(3, 3);
        sim.converge();
        sim.down = sim.entries.iter().filter(|entry| sim.is_old(entry)).map(|entry| entry.id).collect();
        let consent = format!("{:x}-1", sim.cluster_id);
        sim.cluster.spec.recovery = serde_json::from_value(serde_json::json!({"consent": consent})).unwrap();
        for _ in 0..40 {
            sim.tick();
            assert_eq!(sim.reconcile(Fault::None).step, None);
        }
        assert!(quorum_loss::is_outage_sustained(&sim.world()));
        sim.cluster.spec.cut_over = true;
        sim.converge();
        assert_eq!((voters(&sim), phase(&sim)), ((0, 3), JoinPhase::Done));
    }
}
