//! Plans membership changes. Interrupted changes come first, then repairs, then new changes.
//!
//! - [`grow`], [`shrink`], [`replace`], [`readdress`]: the steps of each change, which can resume after a crash.
//! - [`presence`]: which members need a pod and a PVC.
//! - [`quorum_rules`]: which steps preserve quorum.

pub mod grow;
pub mod presence;
pub mod quorum_rules;
pub mod readdress;
pub mod replace;
pub mod shrink;

use super::recovery::{advice, migrate, recover, restore, revive};
use super::rollout::{roll, update, version, window};
use super::step::{Decision, Situation, Step};
use super::storage::{claim, detach, quota, space, volume};
use crate::crd::condition::Reason;
use crate::crd::member::Begins;
use crate::crd::status::Phase;
use crate::desired::name;
use crate::observe::{Alarm, Etcd, Member, Row, Silence, View, World, pod};
use crate::quorum_size::quorum_size;

/// Returns the next step for a cluster that isn't being deleted.
pub fn next(world: &World) -> Decision {
    let mut decision = claim::report(world, claim::guard(world, first(world)));
    // A refused version is reported whatever else happens.
    if let Some(refusal) = version::choose(world).refusal
        && decision.situation.reason != Reason::VersionRefused
    {
        decision.situation.message += &format!("; {refusal}");
    }
    decision
}

fn first(world: &World) -> Decision {
    if world.cluster.spec.paused {
        let message = "spec.paused is set: everything is left as it is";
        return Situation::new(Phase::Paused, Reason::Paused, message).waiting();
    }
    if let Some(decision) = restore::next(world) {
        return decision;
    }
    if world.members.is_empty() {
        return without_members(world);
    }
    if world.wanted() == 0 {
        return hibernate(world);
    }
    let steps = [revive::next, update::rescue, replace::ended_pod, roll::unstick];
    if let Some(decision) = steps.iter().find_map(|step| step(world)) {
        return decision;
    }
    match &world.etcd {
        Etcd::Seen(view) => with_view(world, view),
        Etcd::NoMembers => silent(world, &Silence::default()),
        Etcd::Silent(silence) => silent(world, silence),
    }
}

fn without_members(world: &World) -> Decision {
    match world.cluster_id() {
        None if world.wanted() == 0 => {
            Situation::new(Phase::Hibernated, Reason::Hibernated, "spec.replicas is 0, and no member was ever created").waiting()
        }
        None if !world.left.is_empty() => Situation::new(
            Phase::Forming,
            Reason::UnknownMember,
            format!(
                "waiting until the EtcdMembers of another EtcdCluster of this name are gone ({}), because its members may still run. If you \
                 delete them, their pods are deleted, and this cluster starts without data",
                world.left.join(", ")
            ),
        )
        .waiting(),
        None => {
            revive::next(world).or_else(|| grow::form_spanning(world)).unwrap_or_else(|| grow::form(world))
        }
        Some(id) => Situation::new(
            Phase::Unavailable,
            Reason::QuorumLost,
            format!(
                "restore the EtcdMembers from a Kubernetes backup, or create this EtcdCluster again with bootstrap.volumes: all EtcdMembers \
                 of cluster {id:x} are gone, and the operator forms no empty cluster in its place"
            ),
        )
        .waiting(),
    }
}

fn hibernate(world: &World) -> Decision {
    if let Some(decision) = shrink::before_hibernation(world) {
        return decision;
    }
    let pods = || world.members.iter().filter_map(|member| member.pod.as_ref());
    let stopping = Situation::new(Phase::Changing, Reason::Hibernated, "the members stop; their PVCs are kept");
    match pods().find(|pod| !pod::is_leaving(pod)) {
        Some(pod) => stopping.with(replace::delete_pod(pod)),
        None if pods().any(|pod| !pod::is_out_of_reach(pod, world.now)) => stopping.waiting(),
        None => hibernated(world),
    }
}

/// Reports a hibernated cluster, and PVCs that were deleted while no pod used them. Ignores members that never joined
/// or are marked for removal, because their data isn't needed.
fn hibernated(world: &World) -> Decision {
    let is_missed = |member: &&Member| member.object.spec.leaves.is_none() && !presence::may_begin(member);
    let staying: Vec<&Member> = world.members.iter().filter(is_missed).collect();
    let held = staying.iter().filter(|member| member.is_held() && !member.has_claim());
    let held: Vec<String> = held.map(|member| name::volume(&member.name())).collect();
    if !held.is_empty() {
        let message = format!("the members are stopped; deleted PVCs ({}) {}", held.join(", "), claim::HELD);
        return Situation::new(Phase::Hibernated, Reason::VolumesLeaving, message).waiting();
    }
    let lost = staying.iter().filter(|member| claim::has_lost_data(world, member));
    let without: Vec<String> = lost.map(|member| member.name()).collect();
    if without.is_empty() {
        let message = "the members are stopped; their PVCs are kept";
        return Situation::new(Phase::Hibernated, Reason::Hibernated, message).waiting();
    }
    let message = format!(
        "the members are stopped, and the PVCs of {} of {} were deleted ({})",
        without.len(),
        staying.len(),
        without.join(", ")
    );
    Situation::new(Phase::Hibernated, Reason::VolumesLeaving, message).waiting()
}

/// Plans for a cluster whose member list is unavailable. Membership stays unchanged unless the user has consented to
/// disaster recovery.
fn silent(world: &World, silence: &Silence) -> Decision {
    let why = if silence.why.is_empty() { String::new() } else { format!(" ({})", silence.why) };
    if let Some(decision) = revive::identify(world, &silence.answers) {
        return decision;
    }
    if silence.is_denied {
        let message = format!(
            "put the password of root under the key `password` of a Secret, and name it in spec.auth.rootSecret: authentication is on, and \
             the members refuse the operator{why}. They serve clients, but nothing is repaired or backed up"
        );
        return Situation::new(Phase::Degraded, Reason::NotRoot, message).waiting();
    }
    if world.cluster_id().is_none() {
        let waiting = grow::form_spanning(world).or_else(|| revive::wait(world, &why));
        return waiting.unwrap_or_else(|| grow::begin(world, &why));
    }
    if let Some(decision) = recover::next(world, &silence.answers) {
        return decision;
    }
    if quorum_rules::is_cut_off(world) {
        let message = format!(
            "the operator reaches no member{why}, but Kubernetes considers their pods ready, so they probably serve clients. Nothing changes until \
             the operator reaches them: check NetworkPolicies and the network between the operator and the members"
        );
        return Situation::new(Phase::Degraded, Reason::MembersUnreachable, message).waiting();
    }
    let what = if silence.is_cut_off {
        format!("the operator reaches no member{why}, and Kubernetes considers no pod ready")
    } else {
        format!("no quorum of the members responds{why}")
    };
    without_quorum(world, &what)
}

fn with_view(world: &World, view: &View) -> Decision {
    let is_other = |latched: &u64| *latched != view.cluster_id && !restore::has_taken_over(world);
    if let Some(latched) = world.cluster_id().filter(is_other) {
        return Situation::new(
            Phase::Invalid,
            Reason::UnknownMember,
            format!(
                "the members report the cluster id {:x}, but this EtcdCluster has the id {latched:x}: the operator leaves them alone",
                view.cluster_id
            ),
        )
        .waiting();
    }
    let steps = [
        disarm,
        migrate::cut_over,
        recover::unforce,
        identify,
        grow::record,
        readdress::update,
        shrink::finish_departure,
        shrink::remove_strangers,
        shrink::depart,
        grow::settle_learner,
        grow::announce,
        replace::dismiss_broken,
        claim::replace,
        shrink::dismiss_surplus,
        grow::intend,
        // Volumes grow before the members restart, because the default quota depends on their size.
        volume::grow,
        quota::raise,
        roll::next,
        readdress::next,
        grow::hold,
        detach::wait,
    ];
    if !quorum_rules::can_change(view) {
        // A quorum has just served the member list, so a disaster recovery may continue but must not start.
        return recover::proceed(world).unwrap_or_else(|| lost_quorum(world, view));
    }
    steps.iter().find_map(|step| step(world, view)).unwrap_or_else(|| steady(world, view))
}

/// Lists what prevents members from running, so that the user can fix it. Members with the same problem share one entry.
fn obstacles(world: &World) -> String {
    let mut shared: Vec<(Vec<String>, String, String)> = Vec::new();
    let mut deleted = String::new();
    for member in &world.members {
        let Some(why) = member.obstacle(world.now) else {
            if member.object.spec.leaves.is_none() && claim::has_lost_data(world, member) {
                deleted += &format!("; the PVC of {} was deleted", member.name());
            }
            continue;
        };
        let cause = member.pod.as_ref().and_then(pod::cause).unwrap_or_else(|| why.clone());
        match shared.iter_mut().find(|(.., known)| *known == cause) {
            Some((names, ..)) => names.push(member.name()),
            None => shared.push((vec![member.name()], why, cause)),
        }
    }
    shared.iter().map(|(names, why, _)| format!("; {} can't run: {why}", names.join(", "))).chain([deleted]).collect()
}

/// Returns the voters that the operator can't reach, if they keep it from seeing the quorum that has just served the
/// member list. Ignores starting members, which may not have been listening yet when they were probed.
pub fn out_of_reach<'a>(world: &World, view: &'a View) -> Vec<&'a Row> {
    let stays = |row: &&Row| !view.leaving.contains(&row.id);
    if quorum_rules::can_change(view) || view.voters().filter(stays).count() < quorum_size(view.voters().count()) {
        return Vec::new();
    }
    let starting: Vec<u64> = presence::starting(world).filter_map(Member::id).collect();
    let is_silent = |row: &&Row| !view.answers.contains_key(&row.id) && !starting.contains(&row.id);
    view.voters().filter(stays).filter(is_silent).collect()
}

/// Reports that the member list was served, but the operator sees too few ready voters for a membership change.
fn lost_quorum(world: &World, view: &View) -> Decision {
    let silent: Vec<String> = out_of_reach(world, view).into_iter().map(|row| world.with_obstacle(row)).collect();
    if !silent.is_empty() {
        let message = format!(
            "a quorum of the members serves, but the operator can't reach {}, and changes nothing until it can: check NetworkPolicies and the \
             network between the operator and the members",
            silent.join(", ")
        );
        return Situation::new(Phase::Degraded, Reason::MembersUnreachable, message).waiting();
    }
    let (ready, voters) = (view.ready_voters().len(), view.voters().count());
    without_quorum(world, &format!("{ready} of {voters} voting members serve, too few for a quorum"))
}

/// Reports that the cluster is unavailable. `what` describes the probe result.
fn without_quorum(world: &World, what: &str) -> Decision {
    let (obstacles, advice) = (obstacles(world), advice::without_quorum(world));
    if let Some(reason) = roll::interruption(world) {
        let message = format!(
            "{advice}. The operator has stopped members, and no client is served until they are back{obstacles}"
        );
        return Situation::new(Phase::Changing, reason, message).waiting();
    }
    let message = format!("{advice}. The members are left as they are: {what}{obstacles}");
    // Full disks may be the cause, and expanding a PVC disrupts nothing.
    match volume::next_growth(world, None) {
        Some((step, growth)) => {
            Situation::new(Phase::Unavailable, Reason::QuorumLost, format!("{message}; {growth}")).with(step)
        }
        None => Situation::new(Phase::Unavailable, Reason::QuorumLost, message).waiting(),
    }
}

/// Records the id of a member that was recreated from a retained PVC.
fn identify(world: &World, view: &View) -> Option<Decision> {
    revive::identify(world, &view.answers)
}

/// Marks a serving member as joined, so that it can't bootstrap a second cluster on an empty volume.
fn disarm(world: &World, view: &View) -> Option<Decision> {
    let armed = world.members.iter().find(|member| {
        member.object.spec.begins != Begins::Joined
            && member.row(&view.rows).is_some_and(|row| !row.name.is_empty() && view.is_ready(row.id))
            && member.id().is_some()
    })?;
    // Prevent split brain: members that a disaster recovery has removed don't know it, and could form a quorum with
    // their old data. They have no pods while the survivor is recovering, so delete their EtcdMembers first.
    if armed.object.spec.begins == Begins::Recovering
        && let Some(decision) = shrink::finish_departure(world, view)
    {
        return Some(decision);
    }
    let (phase, reason) = match armed.object.spec.begins {
        Begins::Forming => (Phase::Forming, Reason::Forming),
        Begins::Recovering => (Phase::Changing, Reason::Recovering),
        Begins::Joining | Begins::Joined => (Phase::Changing, Reason::Growing),
    };
    let situation = Situation::new(phase, reason, format!("{} serves", armed.name()));
    Some(situation.with(Step::Disarm { member: armed.name() }))
}

/// Handles an alarm that the member `id` has raised. The operator doesn't choose between members whose data differs.
fn alarmed(world: &World, view: &View, alarm: Alarm, id: u64) -> Decision {
    let name = view.row(id).map_or_else(|| format!("{id:x}"), |row| row.name.clone());
    let (reason, message) = match alarm {
        Alarm::NoSpace => return space::relieve(world, view, id, &name),
        Alarm::FullDisk => {
            let cure = volume::progress(world)
                .unwrap_or_else(|| "raise spec.storage.size, or delete keys and compact".to_owned());
            let message = format!(
                "No space left on the disk of {name}: {cure}. The member takes part again as soon as there is space; writes are refused while \
                 most disks are full"
            );
            (Reason::NoSpace, message)
        }
        Alarm::Corrupt => (
            Reason::Corrupt,
            format!(
                "the data of {name} differs from the other members'. Have it replaced: set the reclaim policy of its PersistentVolume to Retain, which \
                 keeps the data, and run `kubectl delete pvc data-{name} --wait=false`. Then run `etcdctl alarm disarm`"
            ),
        ),
    };
    Situation::new(Phase::Degraded, reason, message).waiting()
}

fn steady(world: &World, view: &View) -> Decision {
    let (serving, away): (Vec<&Row>, Vec<&Row>) = world.own_voters(view).partition(|row| view.is_ready(row.id));
    let (ready, wanted) = (serving.len(), world.wanted());
    if ready < wanted {
        let names: Vec<String> = away.iter().map(|row| world.with_obstacle(row)).collect();
        let message = format!("{ready} of {wanted} members serve; waiting for {}", names.join(", "));
        let situation = match roll::unfinished(world, &away) {
            Some(reason) => Situation::new(Phase::Changing, reason, message),
            None => Situation::new(Phase::Degraded, Reason::MembersMissing, message),
        };
        return situation.waiting();
    }
    if let Some(left) = world.members.iter().find(|member| member.row(&view.rows).is_none()) {
        let message = format!("{}; waiting for the pod of the former member {} to terminate", all_serve(wanted), left.name());
        return Situation::new(Phase::Changing, Reason::Shrinking, message).waiting();
    }
    if let Some(decision) = migrate::follow(world) {
        return decision;
    }
    if let Some(decision) = restore::clear_retired(world) {
        return decision;
    }
    if let Some((alarm, id)) = view.alarms().first() {
        return alarmed(world, view, *alarm, *id);
    }
    if let Some(refusal) = version::choose(world).refusal {
        return Situation::new(Phase::Invalid, Reason::VersionRefused, refusal).waiting();
    }
    if let Err(wrong) = window::opening(&world.cluster.spec.maintenance, world.now) {
        return Situation::new(Phase::Invalid, Reason::InvalidSpec, wrong).waiting();
    }
    if let Some(decision) = volume::wait(world).or_else(|| space::tidy(world, view)).or_else(|| update::begin(world)) {
        return decision;
    }
    if recover::has_consent(world) {
        let message = format!(
            "{}; spec.recovery is not needed: remove it, or it takes effect if the quorum is lost",
            all_serve(wanted)
        );
        return Situation::new(Phase::Running, Reason::AsWanted, message).waiting();
    }
    let hint = if wanted.is_multiple_of(2) {
        format!(" ({wanted} tolerate no more failures than {})", wanted - 1)
    } else {
        String::new()
    };
    Situation::new(Phase::Running, Reason::AsWanted, all_serve(wanted) + &hint).waiting()
}

fn all_serve(members: usize) -> String {
    if members == 1 { "the only member serves".to_owned() } else { format!("all {members} members serve") }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use proptest::prelude::*;
    use serde_json::json;

    use crate::crd::condition::Reason;
    use crate::crd::member::{Begins, Leaves};
    use crate::crd::repair::Auto;
    use crate::crd::status::Phase;
    use crate::crd::storage::Policy;
    use crate::desired::backup::worker;
    use crate::desired::name;
    use crate::observe::Row;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::membership::presence;
    use crate::plan::next;
    use crate::plan::step::Step;

    #[test]
    fn unprovisioned_pvc_is_reported() {
        let mut sim = Sim::new(1);
        sim.reconcile(Fault::None);
        sim.breathe();
        let mut world = sim.world();
        world.etcd = crate::observe::Etcd::NoMembers;
        let claim = json!({"metadata": {"name": "data-a", "creationTimestamp": "2023-11-14T22:00:00Z"},
        "spec": {"storageClassName": "fast"}, "status": {"phase": "Pending"}});
        world.members[0].volume = serde_json::from_value(claim).unwrap();
        world.members[0].pod = None;
        let message = next(&world).situation.message;
        assert!(message.contains("its PVC data-a isn't provisioned") && message.contains("\"fast\""), "{message}");
    }

    #[test]
    fn failed_bootstrap_fetch_reports_error_and_remedy() {
        let mut sim = Sim::new(1);
        sim.reconcile(Fault::None);
        sim.breathe();
        let mut world = sim.world();
        world.etcd = crate::observe::Etcd::NoMembers;
        let said = json!({"error": "StoreMissing", "message": "create the bucket, or correct its name"}).to_string();
        let status = json!({"phase": "Pending", "initContainerStatuses": [{"name": worker::CONTAINER, "image": "", "imageID": "",
        "ready": false, "restartCount": 1, "state": {"terminated": {"exitCode": 1, "message": said}}}]});
        world.members[0].pod.as_mut().unwrap().status = serde_json::from_value(status).unwrap();
        world.cluster.status = None;
        let message = next(&world).situation.message;
        assert!(message.contains("create the bucket, or correct its name"), "{message}");
        assert!(
            message.contains("spec.bootstrap can't be changed: if it is wrong, delete this EtcdCluster"),
            "{message}"
        );
    }

    #[test]
    fn bootstrap_waits_for_members_of_earlier_cluster_to_be_deleted() {
        let mut world = Sim::new(3).world();
        world.left = vec!["a-old".to_owned()];
        let decision = next(&world);
        assert_eq!((decision.step, decision.situation.reason), (None, Reason::UnknownMember));
        assert!(decision.situation.message.contains("a-old"));
        world.left.clear();
        assert!(matches!(next(&world).step, Some(Step::Intend(_))));
    }

    #[test]
    fn cluster_bootstraps_from_one_member_and_adds_learners() {
        let sim = Sim::settled(3);
        let joining = ["Intend", "Announce", "Record", "Promote"];
        let expected = [&["Intend", "Record", "Disarm"][..], &joining, &["Disarm"], &joining, &["Disarm"]].concat();
        // A learner is marked as joined as soon as it serves, which can be before or after its promotion, so ignore the
        // order.
        let mut kinds = sim.kinds();
        let mut expected = expected;
        kinds.sort_unstable();
        expected.sort_unstable();
        assert_eq!(kinds, expected);
        assert_eq!(sim.rows.len(), 3);
        assert!(sim.records.values().all(|record| record.spec.begins == Begins::Joined && record.spec.id.is_some()));
    }

    #[test]
    fn first_pod_needs_cluster_state_existing_after_bootstrap() {
        let mut sim = Sim::new(3);
        sim.reconcile(Fault::None);
        sim.breathe();
        let could_form_again =
            |sim: &Sim| sim.world().members.iter().filter(|one| presence::could_form_again(one)).count();
        assert_eq!((sim.pods.len(), could_form_again(&sim)), (1, 0));
        sim.settle();
        assert_eq!((sim.pods.len(), could_form_again(&sim)), (3, 1));
    }

    #[test]
    fn converged_cluster_needs_no_steps() {
        let mut sim = Sim::settled(3);
        let before = sim.done.len();
        for _ in 0..10 {
            sim.breathe();
            let decision = sim.reconcile(Fault::None);
            assert_eq!((decision.step, decision.situation.phase), (None, Phase::Running));
        }
        assert_eq!(sim.done.len(), before);
    }

    #[test]
    fn scale_down_removes_newest_follower_and_keeps_leader() {
        let mut sim = Sim::settled(3);
        let newest = sim.rows[2].name.clone();
        sim.scale(2);
        sim.settle();
        assert!(!sim.records.contains_key(&newest));
        // The leader is the newer of the two members here, and still leaves last.
        sim.leader = sim.rows[1].id;
        let leader = sim.name_of(sim.leader);
        sim.scale(1);
        sim.settle();
        assert_eq!(sim.records.keys().cloned().collect::<Vec<_>>(), [leader]);
        assert!(!sim.kinds().contains(&"HandOver"));
    }

    #[test]
    fn leader_transfers_leadership_before_removal() {
        let mut sim = Sim::settled(3);
        let leader = sim.leader;
        let name = sim.name_of(leader);
        sim.records.get_mut(&name).unwrap().spec.leaves = Some(Leaves::Replaced);
        let before = sim.done.len();
        sim.settle();
        assert!(matches!(sim.done[before], Step::HandOver { from, .. } if from == leader), "{:?}", sim.done[before]);
        assert!(matches!(sim.done[before + 1], Step::Remove { id, .. } if id == leader));
        assert_eq!(sim.rows.len(), 3);
    }

    #[test]
    fn scale_down_applies_pvc_reclaim_policy() {
        for (policy, left) in [(Policy::Delete, 2), (Policy::Retain, 3)] {
            let mut sim = Sim::settled(3);
            sim.cluster.spec.storage.reclaim.on_scale_down = policy;
            sim.scale(2);
            sim.settle();
            assert_eq!(sim.volumes.len(), left);
            assert_eq!(sim.pods.len(), 2);
        }
    }

    #[test]
    fn cancelled_scale_up_removes_learner_without_promotion() {
        let mut sim = Sim::settled(2);
        sim.scale(3);
        while sim.done.last().map(Step::kind) != Some("Announce") {
            sim.breathe();
            sim.reconcile(Fault::None);
        }
        sim.scale(2);
        let promotions = sim.kinds().iter().filter(|kind| **kind == "Promote").count();
        sim.settle();
        assert_eq!(sim.rows.len(), 2);
        assert_eq!(sim.records.len(), 2);
        assert_eq!(sim.kinds().iter().filter(|kind| **kind == "Promote").count(), promotions);
    }

    #[test]
    fn cancelled_scale_up_deletes_member_not_yet_added() {
        let mut sim = Sim::settled(1);
        sim.scale(2);
        sim.breathe();
        sim.reconcile(Fault::None);
        assert_eq!(sim.done.last().map(Step::kind), Some("Intend"));
        sim.scale(1);
        sim.settle();
        assert_eq!((sim.records.len(), sim.rows.len()), (1, 1));
        assert_eq!(sim.done.last().map(Step::kind), Some("Forget"));
    }

    #[test]
    fn failed_member_list_is_not_treated_as_empty() {
        let mut sim = Sim::settled(3);
        sim.down = sim.rows.iter().map(|row| row.id).collect();
        sim.scale(1);
        let before = sim.done.len();
        let decision = sim.settle();
        assert_eq!((decision.situation.phase, decision.situation.reason), (Phase::Unavailable, Reason::QuorumLost));
        assert_eq!(sim.done.len(), before);
    }

    #[test]
    fn member_with_lost_pvc_is_replaced_under_new_name_and_id() {
        let mut sim = Sim::settled(3);
        let lost = sim.follower();
        let name = sim.name_of(lost);
        sim.volumes.remove(&format!("data-{name}"));
        sim.down.push(lost);
        sim.settle();
        assert_eq!(sim.rows.len(), 3);
        assert!(!sim.records.contains_key(&name) && sim.rows.iter().all(|row| row.id != lost));
    }

    /// A server that has lost part of its data rejoins with a new id, but the same name and peer URL.
    #[test]
    fn member_rejoining_with_new_id_keeps_pod_and_resource() {
        for has_started in [false, true] {
            let mut sim = Sim::settled(3);
            let (id, before) = (sim.follower(), sim.done.len());
            let name = sim.name_of(id);
            let row = sim.rows.iter_mut().find(|row| row.id == id).unwrap();
            row.id = 0xbeef;
            if !has_started {
                row.name.clear();
            }
            sim.reconcile(Fault::None);
            sim.settle();
            assert_eq!(sim.kinds().split_off(before), ["Record"]);
            assert_eq!(sim.records[&name].spec.id.as_deref(), Some("beef"));
        }
    }

    #[test]
    fn member_is_replaced_for_corruption_but_not_other_errors() {
        let mut sim = Sim::settled(3);
        let damaged = sim.follower();
        sim.says_at_its_end(damaged, "failed to start the member: the log of this member can't be used: it was cut");
        sim.settle();
        assert!(sim.rows.iter().all(|row| row.id != damaged));
        assert_eq!(sim.volumes.len(), 4, "the corrupt member's PVC is kept");

        for said in [
            "failed to start the member: address already in use",
            "the store of this member can't be used: IO error: No space left on device: While appending to a file",
            "the log of this member can't be used: write 0.tmp: no space left on device",
        ] {
            let mut sim = Sim::settled(3);
            let other = sim.follower();
            sim.says_at_its_end(other, said);
            sim.now += SignedDuration::from_hours(1);
            let decision = sim.settle();
            assert_eq!(decision.situation.phase, Phase::Degraded);
            assert!(sim.rows.iter().any(|row| row.id == other));
        }
    }

    #[test]
    fn member_on_unreachable_node_is_replaced_after_timeout() {
        let mut sim = Sim::settled(3);
        let gone = sim.follower();
        sim.loses_its_node(gone);
        sim.now += SignedDuration::from_secs(200);
        let decision = sim.settle();
        assert_eq!(decision.situation.phase, Phase::Degraded);
        assert!(sim.rows.iter().any(|row| row.id == gone), "five minutes are not over");
        sim.now += SignedDuration::from_secs(200);
        sim.settle();
        assert!(sim.rows.iter().all(|row| row.id != gone));
        assert_eq!(sim.rows.len(), 3);
    }

    /// All members are down for longer than the replacement timeout, and two of them recover first.
    #[test]
    fn replacement_timeout_restarts_when_quorum_returns() {
        let mut sim = Sim::settled(3);
        let ids: Vec<u64> = sim.rows.iter().map(|row| row.id).collect();
        ids.iter().for_each(|id| sim.loses_its_node(*id));
        sim.now += SignedDuration::from_secs(600);
        assert_eq!(sim.settle().situation.phase, Phase::Unavailable);
        // The members respond shortly before their pods are ready.
        sim.down = vec![ids[2]];
        sim.breathe();
        assert_eq!(sim.reconcile(Fault::None).step, None);
        ids[..2].iter().for_each(|id| sim.has_its_node_again(*id));
        assert_eq!(sim.settle().situation.phase, Phase::Degraded);
        assert!(sim.rows.iter().any(|row| row.id == ids[2]));
        sim.now += SignedDuration::from_secs(301);
        assert_eq!(sim.settle().situation.phase, Phase::Running);
        assert!(sim.rows.iter().all(|row| row.id != ids[2]));
    }

    /// Returns a cluster of three with a fourth member, a learner that runs but lags, and the learner's id.
    fn with_a_learner() -> (Sim, u64) {
        let mut sim = Sim::settled(3);
        sim.scale(4);
        while sim.rows.len() < 4 || sim.rows[3].name.is_empty() {
            sim.breathe();
            sim.reconcile(Fault::None);
        }
        let learner = sim.rows[3].id;
        sim.down.push(learner);
        (sim, learner)
    }

    #[test]
    fn learner_timeout_scales_with_database_size() {
        for (mib, seconds) in [(0, 600), (2000, 800)] {
            let (mut sim, learner) = with_a_learner();
            sim.database_bytes = mib << 20;
            sim.now += SignedDuration::from_secs(seconds - 100);
            let decision = sim.reconcile(Fault::None);
            assert_eq!(decision.step, None, "{mib} MiB are not copied yet");
            sim.now += SignedDuration::from_secs(101);
            let decision = sim.settle();
            assert_eq!(decision.situation.phase, Phase::Running, "{decision:?}");
            assert!(
                sim.rows.len() == 4 && sim.rows.iter().all(|row| row.id != learner && !row.is_learner),
                "{:?}",
                sim.rows
            );
        }
    }

    #[test]
    fn corrupt_learner_is_replaced_immediately() {
        let (mut sim, learner) = with_a_learner();
        sim.says_at_its_end(learner, "failed to start the member: the store of this member can't be used");
        let decision = sim.reconcile(Fault::None);
        assert!(matches!(decision.step, Some(Step::Dismiss { why: Leaves::Replaced, .. })), "{decision:?}");
    }

    #[test]
    fn replacement_requires_auto_repair_and_quorum() {
        let mut off = Sim::settled(3);
        off.cluster.spec.repair.auto = Auto::Disabled;
        let lost = off.follower();
        off.says_at_its_end(lost, "a part of the data folder is gone");
        assert_eq!(off.settle().situation.phase, Phase::Degraded);
        assert!(off.rows.iter().any(|row| row.id == lost));

        // If one of two members has lost its data, the other one has no quorum to replace it.
        let mut pair = Sim::settled(2);
        let lost = pair.follower();
        pair.says_at_its_end(lost, "a part of the data folder is gone");
        assert_eq!(pair.settle().situation.reason, Reason::QuorumLost);
        assert_eq!(pair.rows.len(), 2);
    }

    #[test]
    fn unmanaged_member_is_removed_only_if_never_started() {
        let mut sim = Sim::settled(3);
        let stranger = |name: &str| Row {
            id: 0xbad,
            name: name.to_owned(),
            peer_urls: vec!["http://elsewhere:2380".to_owned()],
            is_learner: true,
            ..Row::default()
        };
        sim.rows.push(stranger(""));
        sim.settle();
        assert_eq!(sim.rows.len(), 3);
        sim.rows.push(Row { is_learner: false, ..stranger("somebody") });
        sim.down.push(0xbad);
        let decision = sim.settle();
        assert_eq!(decision.situation.reason, Reason::UnknownMember);
        assert!(decision.situation.message.contains("somebody") && decision.situation.message.contains("bad"));
        assert_eq!(sim.rows.len(), 4);
    }

    #[test]
    fn cluster_id_mismatch_blocks_changes() {
        let mut sim = Sim::settled(3);
        sim.cluster.status.as_mut().unwrap().cluster_id = Some("ffff".to_owned());
        sim.scale(1);
        let decision = sim.settle();
        assert_eq!(decision.situation.phase, Phase::Invalid);
        assert_eq!(sim.rows.len(), 3);
    }

    #[test]
    fn deleting_all_members_does_not_bootstrap_empty_cluster() {
        let mut sim = Sim::settled(3);
        sim.records.clear();
        sim.pods.clear();
        let decision = sim.settle();
        assert_eq!(decision.situation.reason, Reason::QuorumLost);
        assert!(sim.records.is_empty());
    }

    #[test]
    fn hibernation_stops_pods_and_keeps_members_and_pvcs() {
        let mut sim = Sim::settled(3);
        let ids: Vec<u64> = sim.rows.iter().map(|row| row.id).collect();
        sim.scale(0);
        assert_eq!(sim.settle().situation.phase, Phase::Hibernated);
        assert_eq!((sim.pods.len(), sim.volumes.len(), sim.records.len()), (0, 3, 3));
        sim.scale(3);
        let starting = sim.reconcile(Fault::None).situation;
        assert_eq!((starting.phase, starting.reason), (Phase::Changing, Reason::Hibernated));
        assert_eq!(sim.settle().situation.phase, Phase::Running);
        assert_eq!(sim.rows.iter().map(|row| row.id).collect::<Vec<_>>(), ids);
    }

    /// The PVC was force-deleted while its pod runs. Once that pod stops, the other member would have no quorum.
    #[test]
    fn member_without_pvc_is_removed_before_hibernation() {
        let mut sim = Sim::settled(2);
        let lost = sim.name_of(sim.follower());
        sim.volumes.remove(&name::volume(&lost)).unwrap();
        sim.scale(0);
        assert_eq!(sim.settle().situation.phase, Phase::Hibernated);
        assert_eq!(sim.rows.len(), 1);
        sim.scale(2);
        assert_eq!(sim.settle().situation.phase, Phase::Running);
        assert!(sim.rows.len() == 2 && !sim.records.contains_key(&lost), "{:?}", sim.kinds());
    }

    #[test]
    fn evicted_pod_is_recreated_with_same_pvc() {
        let mut sim = Sim::settled(3);
        let evicted = sim.follower();
        let name = sim.name_of(evicted);
        sim.pods.get_mut(&name).unwrap().status.as_mut().unwrap().phase = Some("Failed".to_owned());
        let rows = sim.rows.clone();
        sim.settle();
        assert_eq!(sim.rows, rows);
        assert_eq!(sim.volumes.len(), 3);
    }

    proptest! {
        /// The operator crashes at random points while `replicas` keeps changing. The simulation panics if a step would
        /// lose quorum.
        #[test]
        fn scaling_converges_despite_operator_crashes(
            wishes in prop::collection::vec((1i32..6, 0usize..12), 1..6),
            faults in prop::collection::vec(prop_oneof![3 => Just(Fault::None), 1 => Just(Fault::Before), 1 => Just(Fault::After)], 72),
            first in 1i32..4,
        ) {
            let mut sim = Sim::new(first);
            let mut faults = faults.into_iter();
            for (wish, reconciles) in &wishes {
                for _ in 0..*reconciles {
                    sim.breathe();
                    sim.reconcile(faults.next().unwrap_or(Fault::None));
                }
                sim.scale(*wish);
            }
            sim.settle();
            let wanted = sim.world().wanted();
            prop_assert_eq!(sim.rows.len(), wanted);
            prop_assert_eq!(sim.records.len(), wanted);
            prop_assert_eq!(sim.pods.len(), wanted);
            prop_assert_eq!(sim.volumes.len(), wanted);
            prop_assert!(sim.rows.iter().all(|row| !row.is_learner));
        }
    }
}
