//! Disaster recovery from permanent quorum loss. The user consents by quoting the cluster id. The surviving member with
//! the newest Raft log then restarts with `--force-new-cluster`, and the other members are recreated.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use kube::ResourceExt;

use crate::crd::condition::{self, Reason};
use crate::crd::member::Begins;
use crate::crd::status::Phase;
use crate::desired;
use crate::observe::{ClusterView, EndpointStatus, Member, World, pod};
use crate::plan::membership::replace::delete_pod;
use crate::plan::membership::{pods, quorum_rules};
use crate::plan::step::{Decision, Step, Summary};

/// Time allowed for quorum to return before disaster recovery is offered or started.
const QUORUM_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(30);

fn recovering(message: String) -> Summary {
    Summary::new(Phase::Changing, Reason::Recovering, message)
}

/// Returns the required value of `spec.recovery.consent`: the cluster id, and a counter that makes each consent
/// single-use.
fn consent(world: &World, cluster_id: u64) -> String {
    let before = world.cluster.status.as_ref().and_then(|status| status.recovery.as_ref());
    format!("{cluster_id:x}-{}", before.map_or(0, |recovery| recovery.number) + 1)
}

/// Returns whether the user has consented to a recovery that hasn't started yet.
pub fn has_consent(world: &World) -> bool {
    world.cluster_id().is_some_and(|id| has_consent_for(world, id))
}

pub(super) fn has_consent_for(world: &World, cluster_id: u64) -> bool {
    world.cluster.spec.recovery.as_ref().is_some_and(|given| given.consent == consent(world, cluster_id))
}

/// Tells the user how to consent to a recovery, and which data it loses.
pub fn consent_instructions(world: &World) -> String {
    world.cluster_id().map(|id| consent_instructions_for(world, id)).unwrap_or_default()
}

pub(super) fn consent_instructions_for(world: &World, cluster_id: u64) -> String {
    let (consent, given) = (consent(world, cluster_id), world.cluster.spec.recovery.as_ref());
    let other = given.filter(|given| given.consent != consent);
    let other = other
        .map(|given| format!(" (it says {:?}, which is invalid or was used before)", given.consent))
        .unwrap_or_default();
    let (survivor, advice) = match given.and_then(|given| given.survivor.as_deref()) {
        Some(name) => (name, ". Remove spec.recovery.survivor, so that the operator looks for the newest data"),
        None => ("the survivor with the newest Raft log", ""),
    };
    format!(
        "Only if members are lost for good, set spec.recovery.consent to {consent:?}{other}: {survivor} then starts a \
         new cluster, and everything that only the others had is lost{advice}"
    )
}

/// Returns the member that restarts with `--force-new-cluster`. If two are marked because the user has changed the
/// choice, `spec.recovery.survivor` decides.
pub fn survivor(world: &World) -> Option<&Member> {
    selected(world).find(|member| is_named(world, member)).or_else(|| selected(world).next())
}

fn selected(world: &World) -> impl Iterator<Item = &Member> {
    world.members.iter().filter(|member| member.object.spec.begins == Begins::Recovering)
}

/// Returns whether the user has named this member as the survivor.
fn is_named(world: &World, member: &Member) -> bool {
    let named = world.cluster.spec.recovery.as_ref().and_then(|recovery| recovery.survivor.as_ref());
    named.is_some_and(|name| *name == member.name())
}

/// Returns whether a new cluster can start from the member's data. A member that hadn't joined yet has only a part of
/// the data, if any.
fn has_data(member: &Member) -> bool {
    member.pvc.is_some() && member.object.spec.begins != Begins::Joining
}

/// Returns the next step of a recovery that is in progress or that the user has consented to.
pub fn next(world: &World, statuses: &BTreeMap<u64, EndpointStatus>) -> Option<Decision> {
    proceed(world).or_else(|| start(world, statuses))
}

/// Returns the next step of a recovery that is in progress. If the survivor can't start, the user can name another one.
pub fn proceed(world: &World) -> Option<Decision> {
    let survivor = survivor(world)?;
    let name = survivor.name();
    let is_other = |member: &&Member| member.name() != name;
    if let Some(other) = world.members.iter().filter(is_other).find(|other| is_named(world, other) && has_data(other)) {
        let message = format!("{} will start a new cluster from its data, and not {name}", other.name());
        return Some(recovering(message).with_step(Step::SelectSurvivor { member: other.name() }));
    }
    if let Some(former) = selected(world).find(is_other) {
        let message = format!("{name} will start a new cluster from its data, and not {}", former.name());
        return Some(recovering(message).with_step(Step::MarkJoined { member: former.name() }));
    }
    Some(restart(world, survivor))
}

fn start(world: &World, statuses: &BTreeMap<u64, EndpointStatus>) -> Option<Decision> {
    let is_down = is_outage_sustained(world) && !quorum_rules::is_operator_partitioned(world);
    // The operator can't stop other members, which could go on as a second cluster. `cutOver` gives them up.
    let has_others = world.cluster.has_remote_members() && !world.cluster.spec.cut_over;
    if has_others || !has_consent(world) || !world.has_volumes() || !is_down {
        return None;
    }
    // Wait for starting members before choosing the member to recover from, because they may have the newest Raft log.
    // A member that still has no pod by now isn't worth waiting for: Kubernetes has refused to create that pod.
    if pods::starting(world).any(|member| member.pod.is_some()) {
        return None;
    }
    let named = world.cluster.spec.recovery.as_ref()?.survivor.as_ref();
    let survivor = match named {
        Some(_) => world.members.iter().find(|member| is_named(world, member) && has_data(member)),
        None => most_up_to_date(world, statuses),
    };
    let Some(survivor) = survivor else {
        let message = match named {
            Some(name) => format!("spec.recovery.survivor: {name} is not a member with data"),
            None => {
                let with_data = world.members.iter().filter(|member| has_data(member)).map(Member::name);
                format!(
                    "no member responds, so the operator can't tell which one has the newest Raft log: bring one \
                     back, or name the survivor in spec.recovery.survivor ({}); everything that only the others had is \
                     lost then",
                    with_data.collect::<Vec<_>>().join(", ")
                )
            }
        };
        return Some(Summary::new(Phase::Unavailable, Reason::QuorumLost, message).waiting());
    };
    if let Some(held) = super::comparison::hold_survivor(world, survivor, statuses) {
        return Some(held);
    }
    let name = survivor.name();
    let message = format!("{name} is the survivor, and will start a new cluster from its data");
    Some(recovering(message).with_step(Step::SelectSurvivor { member: name }))
}

/// Returns whether the operator has reported the cluster as unavailable for at least `QUORUM_GRACE_PERIOD`. A
/// hibernated cluster isn't unavailable.
pub fn is_outage_sustained(world: &World) -> bool {
    let status = world.cluster.status.as_ref().filter(|status| status.phase == Some(Phase::Unavailable));
    let is_sustained = |type_: &str| {
        let mut conditions = status.iter().flat_map(|status| &status.conditions);
        let found = conditions.find(|condition| condition.type_ == type_ && condition.status == "False");
        found.is_some_and(|found| world.now.duration_since(found.last_transition_time.0) >= QUORUM_GRACE_PERIOD)
    };
    // `Progressing` must be false too, so that planned downtime doesn't count towards the outage.
    is_sustained(condition::AVAILABLE) && is_sustained(condition::PROGRESSING)
}

/// Returns the voter whose Raft log ends with the highest term, and then with the highest index. Its log has every
/// acknowledged write that any of them has, even if it hasn't learned yet that the write is committed.
///
/// Falls back to the commit index if a server doesn't report its last entry, as with etcd's image. The current term only
/// breaks ties, because voting raises it regardless of the Raft log.
fn most_up_to_date<'a>(world: &'a World, statuses: &BTreeMap<u64, EndpointStatus>) -> Option<&'a Member> {
    let candidates = world.members.iter().filter(|member| has_data(member)).filter_map(|member| {
        let status = statuses.get(&member.id()?).filter(|status| !status.is_learner)?;
        Some((status, member))
    });
    let are_logs_known = candidates.clone().all(|(status, _)| status.last_entry.is_some());
    let rank = |status: &EndpointStatus| {
        (status.last_entry.filter(|_| are_logs_known), status.committed.max(status.applied), status.term)
    };
    candidates.max_by_key(|(status, _)| rank(status)).map(|(_, member)| member)
}

/// Stops all other members and restarts the survivor alone. Otherwise the others could form their own quorum (split
/// brain).
fn restart(world: &World, survivor: &Member) -> Decision {
    let name = survivor.name();
    let summary = |what: &str| recovering(format!("{name} starts a new cluster from its data: {what}"));
    let others =
        || world.members.iter().filter(|member| member.name() != name).filter_map(|member| member.pod.as_ref());
    if let Some(other) = others().find(|other| !pod::is_terminating(other)) {
        return summary(&format!("{} stops", other.name_any())).with_step(delete_pod(other));
    }
    if others().any(|other| !pod::is_on_dead_node(other, world.now)) {
        return summary("waiting for the others to stop").waiting();
    }
    match &survivor.pod {
        Some(own) if !desired::pod::forces_new_cluster(own) && !pod::is_terminating(own) => {
            summary("it restarts").with_step(delete_pod(own))
        }
        _ => {
            let blocker = survivor.blocked_suffix(world.now);
            summary(&format!("waiting for it to serve{blocker}{}", other_survivor_hint(world, survivor))).waiting()
        }
    }
}

/// Tells the user how to choose another survivor, if this one can't start.
fn other_survivor_hint(world: &World, survivor: &Member) -> String {
    let others = world.members.iter().filter(|member| member.name() != survivor.name() && has_data(member));
    let others: Vec<String> = others.map(Member::name).collect();
    let may_start = has_data(survivor) && survivor.blocked_reason(world.now).is_none();
    if may_start || others.is_empty() {
        return String::new();
    }
    format!("; if it can't, name another survivor in spec.recovery.survivor ({})", others.join(", "))
}

/// Restarts the survivor without `--force-new-cluster` before another member joins. With the flag, its next restart
/// would remove the other members.
pub fn clear_force_new_cluster(world: &World, _: &ClusterView) -> Option<Decision> {
    let forced = world
        .members
        .iter()
        .filter_map(|member| member.pod.as_ref())
        .find(|pod| desired::pod::forces_new_cluster(pod))?;
    let summary = recovering(format!("{} serves alone, and restarts as a normal member", forced.name_any()));
    Some(if pod::is_terminating(forced) { summary.waiting() } else { summary.with_step(delete_pod(forced)) })
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
    use proptest::prelude::*;
    use serde_json::json;

    use crate::crd::condition::{self, Reason};
    use crate::crd::member::Begins;
    use crate::crd::status::Phase;
    use crate::desired::pod::forces_new_cluster;
    use crate::observe::{EtcdState, ProbeFailure};
    use crate::plan::fixture::guards::*;
    use crate::plan::fixture::{CLUSTER_ID, Fault, Sim};
    use crate::plan::membership::pods;
    use crate::plan::next;
    use crate::plan::step::{Decision, Step};
    use crate::status;

    /// Returns a cluster of three in which two members have failed permanently, and the ids of all three.
    fn with_lost_quorum() -> (Sim, Vec<u64>) {
        let mut sim = Sim::converged(3);
        let ids: Vec<u64> = sim.entries.iter().map(|entry| entry.id).collect();
        sim.down = ids[1..].to_vec();
        sim.tick();
        (sim, ids)
    }

    fn consent(sim: &mut Sim, text: &str) {
        sim.cluster.spec.recovery = Some(serde_json::from_value(json!({"consent": text})).unwrap());
    }

    /// Reconciles with these faults until the cluster runs again.
    fn run(sim: &mut Sim, faults: impl IntoIterator<Item = Fault>) -> Decision {
        let mut faults = faults.into_iter();
        for _ in 0..200 {
            sim.tick();
            let decision = sim.reconcile(faults.next().unwrap_or(Fault::None));
            let forced = sim.pods.values().filter(|pod| forces_new_cluster(pod)).count();
            assert!(
                forced == 0 || sim.entries.len() == 1 || !sim.step_kinds().contains(&"Elect"),
                "scaled up with --force-new-cluster"
            );
            if decision.summary.phase == Phase::Running {
                return decision;
            }
        }
        panic!("the cluster didn't converge: {:#?}", sim.steps.iter().rev().take(10).collect::<Vec<_>>());
    }

    #[test]
    fn quorum_loss_waits_for_consent_and_reports_required_value() {
        let (mut sim, _) = with_lost_quorum();
        let (before, lost_at) = (sim.steps.len(), sim.now);
        for text in [None, Some("yes"), Some("c1"), Some("c2-1"), Some("c1-2")] {
            text.inspect(|text| consent(&mut sim, text));
            for _ in 0..60 {
                sim.tick();
                let decision = sim.reconcile(Fault::None);
                assert_eq!((decision.step, decision.summary.reason), (None, Reason::QuorumLost));
                // Recovery isn't offered in the first 30 s, because the members may only be restarting.
                let is_sustained = sim.now >= lost_at + SignedDuration::from_secs(31);
                let message = decision.summary.message;
                assert_eq!(message.contains("spec.recovery.consent to \"c1-1\""), is_sustained, "{message}");
            }
        }
        assert_eq!(sim.steps.len(), before);
    }

    #[test]
    fn recovery_selects_survivor_with_highest_commit_index() {
        let mut sim = Sim::converged(5);
        let ids: Vec<u64> = sim.entries.iter().map(|entry| entry.id).collect();
        sim.down = ids[2..].to_vec();
        sim.committed.insert(ids[1], 1500);
        let survivor = sim.name_of(ids[1]);
        consent(&mut sim, &format!("{CLUSTER_ID:x}-1"));
        sim.tick();
        // A quorum that was lost only a moment ago may come back by itself.
        assert_eq!(sim.reconcile(Fault::None).step, None);
        run(&mut sim, []);
        assert!(sim.steps.contains(&Step::SelectSurvivor { member: survivor.clone() }));
        assert_eq!(sim.entries.len(), 5);
        let left: Vec<u64> = sim.entries.iter().map(|entry| entry.id).filter(|id| ids.contains(id)).collect();
        assert_eq!(left, [ids[1]]);
        // The volumes of the replaced members are kept.
        assert_eq!(sim.pvcs.len(), 9);
        let recovery = sim.cluster.status.as_ref().unwrap().recovery.clone().unwrap();
        assert_eq!((recovery.number, recovery.survivor, recovery.is_done), (1, survivor, true));
    }

    /// A follower learns that an acknowledged write is committed only with the leader's next message.
    #[test]
    fn survivor_has_the_newest_log_if_all_logs_are_known() {
        let mut world = world_with(&[Voters(5), Down(2), Down(3), Down(4), NoQuorum]);
        status_mut(&mut world, 1).committed += 5;
        for (first, second, survivor) in [
            (Some("2:1010"), Some("2:1005"), 0),
            (Some("3:1006"), Some("2:1020"), 0),
            (Some("2:1010"), Some("2:1011"), 1),
            (Some("2:1002"), None, 1),
        ] {
            status_mut(&mut world, 0).last_entry = first.map(|position| position.parse().unwrap());
            status_mut(&mut world, 1).last_entry = second.map(|position| position.parse().unwrap());
            let statuses = failure_mut(&mut world).statuses.clone();
            let chosen = super::most_up_to_date(&world, &statuses).unwrap();
            assert_eq!(chosen.name(), world.members[survivor].name(), "{first:?} {second:?}");
        }
    }

    /// A learner without a log doesn't know that it is one.
    #[test]
    fn joining_member_is_never_the_survivor() {
        let mut world = world_with(&[Voters(3), Down(1), Down(2), NoQuorum]);
        world.members[0].object.spec.begins = crate::crd::member::Begins::Joining;
        let statuses = failure_mut(&mut world).statuses.clone();
        assert!(super::most_up_to_date(&world, &statuses).is_none());
    }

    /// A higher term doesn't imply newer data: merely voting in a failed election raises a member's term.
    #[test]
    fn survivor_selection_prefers_commit_index_to_term() {
        let mut sim = Sim::converged(5);
        let ids: Vec<u64> = sim.entries.iter().map(|entry| entry.id).collect();
        sim.down = ids[2..].to_vec();
        sim.committed.insert(ids[0], 1500);
        consent(&mut sim, "c1-1");
        sim.tick();
        sim.reconcile(Fault::None);
        sim.now += SignedDuration::from_secs(60);
        let mut world = sim.world();
        let EtcdState::Unavailable(failure) = &mut world.etcd else { panic!("a quorum responds") };
        failure.statuses.get_mut(&ids[1]).unwrap().term += 1;
        assert_eq!(next(&world).step, Some(Step::SelectSurvivor { member: sim.name_of(ids[0]) }));
    }

    /// If restarted, the removed members could form a second quorum with their old data (split brain).
    #[test]
    fn members_removed_by_recovery_never_restart() {
        let (mut sim, ids) = with_lost_quorum();
        let removed: Vec<String> = ids[1..].iter().map(|id| sim.name_of(*id)).collect();
        consent(&mut sim, "c1-1");
        while sim.entries.len() > 1 {
            sim.tick();
            sim.reconcile(Fault::None);
        }
        for _ in 0..60 {
            assert!(removed.iter().all(|name| !sim.pods.contains_key(name)), "{:?}", sim.step_kinds());
            sim.reconcile(Fault::None);
            sim.tick();
        }
        assert_eq!(sim.entries.len(), 3);
    }

    #[test]
    fn recovery_consent_is_single_use() {
        let (mut sim, _) = with_lost_quorum();
        consent(&mut sim, "c1-1");
        run(&mut sim, []);
        sim.down = sim.entries[1..].iter().map(|entry| entry.id).collect();
        let (before, lost_at) = (sim.steps.len(), sim.now);
        for _ in 0..60 {
            sim.tick();
            let decision = sim.reconcile(Fault::None);
            assert_eq!((decision.step, decision.summary.reason), (None, Reason::QuorumLost));
            let is_sustained = sim.now >= lost_at + SignedDuration::from_secs(31);
            let message = decision.summary.message;
            assert_eq!(message.contains("\"c1-2\" (it says \"c1-1\""), is_sustained, "{message}");
        }
        assert_eq!(sim.steps.len(), before);
    }

    #[test]
    fn recovery_consent_is_ignored_with_quorum() {
        let mut sim = Sim::converged(3);
        consent(&mut sim, "c1-1");
        let before = sim.steps.len();
        let decision = run(&mut sim, []);
        assert!(decision.summary.message.contains("spec.recovery is not needed"), "{}", decision.summary.message);
        assert_eq!(sim.steps.len(), before);
    }

    /// The operator is partitioned from the leader or from all members, but clients are not.
    #[test]
    fn recovery_consent_is_ignored_when_operator_is_partitioned() {
        for (replicas, is_partitioned) in [(2, false), (3, false), (3, true)] {
            let mut sim = Sim::converged(replicas);
            consent(&mut sim, "c1-1");
            for _ in 0..3 {
                sim.now += SignedDuration::from_secs(60);
                let mut world = sim.world();
                match &mut world.etcd {
                    etcd if is_partitioned => {
                        *etcd = EtcdState::Unavailable(ProbeFailure { is_partitioned, ..ProbeFailure::default() })
                    }
                    EtcdState::Available(view) => drop(view.statuses.remove(&sim.leader)),
                    _ => panic!("no quorum responds"),
                }
                let decision = next(&world);
                assert_eq!((&decision.step, decision.summary.reason), (&None, Reason::MembersUnreachable));
                let status = status::compute(&world, &decision);
                let is_available = |one: &Condition| one.type_ == condition::AVAILABLE && one.status == "True";
                assert!(status.conditions.iter().any(is_available), "{status:?}");
                sim.cluster.status = Some(status);
            }
        }
    }

    #[test]
    fn unreachable_members_with_unready_pods_mean_quorum_loss() {
        let mut sim = Sim::converged(3);
        let ids: Vec<u64> = sim.entries.iter().map(|entry| entry.id).collect();
        ids.iter().for_each(|id| sim.fail_node(*id));
        let mut world = sim.world();
        world.etcd = EtcdState::Unavailable(ProbeFailure { is_partitioned: true, ..ProbeFailure::default() });
        let summary = next(&world).summary;
        assert_eq!((summary.phase, summary.reason), (Phase::Unavailable, Reason::QuorumLost));
        assert!(summary.message.contains("Kubernetes considers no pod ready"), "{}", summary.message);
    }

    #[test]
    fn survivor_with_deleted_pvc_recovers_from_retained_pv() {
        let (mut sim, ids) = with_lost_quorum();
        sim.can_retain_pvs = true;
        let survivor = sim.name_of(ids[0]);
        let members: Vec<String> = sim.etcd_members.keys().cloned().collect();
        sim.delete_pvcs(&members);
        consent(&mut sim, "c1-1");
        run(&mut sim, []);
        assert!(sim.steps.contains(&Step::SelectSurvivor { member: survivor.clone() }));
        let pvc = &sim.pvcs[&format!("data-{survivor}")];
        assert_eq!(pvc.metadata.deletion_timestamp, None);
    }

    #[test]
    fn membership_is_unchanged_if_quorum_returns_during_recovery() {
        let (mut sim, ids) = with_lost_quorum();
        consent(&mut sim, "c1-1");
        while !sim.step_kinds().contains(&"Elect") {
            sim.tick();
            sim.reconcile(Fault::None);
        }
        sim.down.clear();
        run(&mut sim, []);
        assert_eq!(sim.entries.iter().map(|entry| entry.id).collect::<Vec<_>>(), ids);
    }

    #[test]
    fn user_must_name_survivor_if_no_member_responds() {
        let (mut sim, ids) = with_lost_quorum();
        sim.down.clone_from(&ids);
        consent(&mut sim, "c1-1");
        let mut messages = Vec::new();
        for _ in 0..60 {
            sim.tick();
            messages.push(sim.reconcile(Fault::None).summary.message);
        }
        assert!(messages.last().unwrap().contains("name the survivor in spec.recovery.survivor"), "{messages:?}");
        let name = sim.name_of(ids[2]);
        sim.cluster.spec.recovery.as_mut().unwrap().survivor = Some("a-other".to_owned());
        assert!(sim.reconcile(Fault::None).summary.message.contains("a-other is not a member with data"));
        sim.cluster.spec.recovery.as_mut().unwrap().survivor = Some(name.clone());
        sim.reconcile(Fault::None);
        assert_eq!(sim.steps.last(), Some(&Step::SelectSurvivor { member: name }));
    }

    #[test]
    fn user_can_replace_survivor_that_lost_its_pvc() {
        let (mut sim, ids) = with_lost_quorum();
        let names: Vec<String> = ids.iter().map(|id| sim.name_of(*id)).collect();
        consent(&mut sim, "c1-1");
        while !sim.step_kinds().contains(&"Elect") {
            sim.tick();
            sim.reconcile(Fault::None);
        }
        sim.pvcs.remove(&format!("data-{}", names[0]));
        let mut message = String::new();
        for _ in 0..20 {
            sim.tick();
            message = sim.reconcile(Fault::None).summary.message;
        }
        assert!(message.contains("name another survivor in spec.recovery.survivor"), "{message}");
        assert!(message.contains(&names[1]) && message.contains(&names[2]), "{message}");
        sim.cluster.spec.recovery.as_mut().unwrap().survivor = Some(names[1].clone());
        sim.down.clear();
        run(&mut sim, []);
        let left: Vec<u64> = sim.entries.iter().map(|entry| entry.id).filter(|id| ids.contains(id)).collect();
        assert_eq!((sim.entries.len(), left), (3, vec![ids[1]]));
        let recovery = sim.cluster.status.as_ref().unwrap().recovery.clone().unwrap();
        assert_eq!((recovery.number, &recovery.survivor, recovery.is_done), (1, &names[1], true));
    }

    #[test]
    fn naming_another_survivor_deselects_previous_survivor() {
        let (mut sim, ids) = with_lost_quorum();
        let names: Vec<String> = ids.iter().map(|id| sim.name_of(*id)).collect();
        for name in &names[..2] {
            sim.etcd_members.get_mut(name).unwrap().spec.begins = Begins::Recovering;
        }
        consent(&mut sim, "c1-1");
        sim.cluster.spec.recovery.as_mut().unwrap().survivor = Some(names[1].clone());
        assert_eq!(sim.reconcile(Fault::None).step, Some(Step::MarkJoined { member: names[0].clone() }));
    }

    /// Only member 0 has responded for an hour, and the user has consented to a recovery.
    const CONSENTED: Fact = With(|world| {
        let (mut sim, _) = with_lost_quorum();
        consent(&mut sim, "c1-1");
        sim.reconcile(Fault::None);
        sim.now += SignedDuration::from_hours(1);
        *world = sim.world();
    });

    #[test]
    fn recovery_does_not_start_if_cluster_may_serve_or_newer_data_may_appear() {
        let denied = With(|world| failure_mut(world).is_denied = true);
        let partitioned = With(|world| failure_mut(world).is_partitioned = true);
        assert_blocked_by(plans("Elect"), &[CONSENTED], &[denied, partitioned, Spanning, PodTerminating(1)]);
    }

    #[test]
    fn survivor_must_be_voter_with_data_on_pvc() {
        let learner = With(|world| status_mut(world, 0).is_learner = true);
        assert_blocked_by(plans("Elect"), &[CONSENTED], &[learner, InMemory]);
        let named =
            With(|world| world.cluster.spec.recovery.as_mut().unwrap().survivor = Some(world.members[1].name()));
        assert_blocked_by(plans("Elect"), &[CONSENTED, named], &[Joining(1), NoPvc(1)]);
        assert_blocked_by(plans("Elect"), &[CONSENTED, Survivor(0), named], &[Joining(1), NoPvc(1)]);
    }

    #[test]
    fn consent_is_not_assumed_without_cluster_id() {
        let withdrawn = With(|world| (world.cluster.spec.recovery, world.cluster.status) = (None, None));
        assert_blocked_by(super::has_consent, &[CONSENTED], &[withdrawn]);
    }

    #[test]
    fn survivor_restarts_once_after_others_have_stopped() {
        let restarts = plans("DeletePod");
        assert_allowed_by(restarts, &[NoQuorum, Survivor(0), NoPod(1), PodTerminating(2)], &[NoPod(2), HourLater]);
        let restarted = With(|world| world.members[0].pod = Some(pods::desired_pod(world, &world.members[0])));
        assert_blocked_by(restarts, &[NoQuorum, Survivor(0), NoPod(1), NoPod(2)], &[restarted, PodTerminating(0)]);
    }

    proptest! {
        #[test]
        fn recovery_runs_exactly_once_despite_operator_crashes(
            faults in prop::collection::vec(prop_oneof![Just(Fault::None), Just(Fault::CrashBefore), Just(Fault::CrashAfter)], 0..80),
        ) {
            let (mut sim, ids) = with_lost_quorum();
            consent(&mut sim, "c1-1");
            run(&mut sim, faults);
            prop_assert_eq!(sim.entries.len(), 3);
            prop_assert!(sim.entries.iter().any(|entry| entry.id == ids[0]));
            prop_assert_eq!(sim.cluster.status.as_ref().unwrap().recovery.as_ref().unwrap().number, 1);
        }
    }
}
