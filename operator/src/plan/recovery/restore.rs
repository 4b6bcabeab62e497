//! In-place restore. The old members are retired (stopped, with their data kept), a new first member starts from the
//! backup, and the old members are deleted once all new members serve. Until the new cluster has served, deleting the
//! EtcdRestore rolls back to the old members without data loss.

use crate::crd::condition::Reason;
use crate::crd::member::Begins;
use crate::crd::status::Phase;
use crate::crd::storage::Policy;
use crate::observe::{Member, World, pod};
use crate::plan::membership::pods;
use crate::plan::membership::replace::delete_pod;
use crate::plan::membership::scale_down::delete_objects;
use crate::plan::step::{Decision, Step, Summary};

fn restoring(message: impl Into<String>) -> Summary {
    Summary::new(Phase::Changing, Reason::Restoring, message)
}

/// Stops the old members, or rolls back a cancelled restore. These steps take precedence over all others.
pub fn next(world: &World) -> Option<Decision> {
    match &world.restore {
        Some(restore) => {
            let is_old = |member: &&Member| member.object.spec.incarnation.as_ref() != Some(&restore.uid);
            if let Some(old) = world.members.iter().find(is_old) {
                let message = format!("{} is stopped and replaced by EtcdRestore {}", old.name(), restore.name);
                let step = Step::Retire { member: old.name(), restore: restore.uid.clone() };
                return Some(restoring(message).with_step(step));
            }
            stop_old_members(world)
        }
        None if world.retired.is_empty() => None,
        None if has_served(world) => None,
        None => Some(roll_back(world)),
    }
}

/// Returns the uid of the most recent EtcdRestore that has replaced members.
///
/// Restores can form a chain: restore B replaces the members that restore A created. The most recent restore is
/// therefore the one whose own members haven't been replaced.
fn last_restore(world: &World) -> Option<&str> {
    let is_latest = |uid: &&str| world.retired.iter().all(|old| old.object.spec.incarnation.as_deref() != Some(*uid));
    world.retired.iter().filter_map(Member::retired_by).find(is_latest)
}

/// Returns the members that the latest restore has created. `world.members` can also contain pre-restore members, at
/// the start of a restore or during its rollback.
fn new_members(world: &World) -> impl Iterator<Item = &Member> {
    let restore = last_restore(world);
    world.members.iter().filter(move |member| restore.is_some() && member.object.spec.incarnation.as_deref() == restore)
}

/// Returns whether clients may have written to the new cluster.
fn has_served(world: &World) -> bool {
    new_members(world).any(|member| !pods::may_start_empty(member))
}

/// Returns whether this is the first member that an EtcdRestore created, and it hasn't served clients yet. Cancelling
/// the restore at this point deletes the member.
pub fn is_provisional(member: &Member) -> bool {
    member.object.spec.begins == Begins::Forming && member.object.spec.incarnation.is_some()
}

/// Returns whether the restore can no longer be rolled back. Only then does `status.clusterId` change. The EtcdRestore
/// may already be deleted.
pub fn is_committed(world: &World) -> bool {
    if world.retired.is_empty() { world.members.iter().any(is_provisional) } else { has_served(world) }
}

/// Returns whether the member was created for an EtcdRestore that was deleted before the new cluster served.
pub fn is_rolled_back(world: &World, member: &Member) -> bool {
    world.restore.is_none()
        && !has_served(world)
        && new_members(world).any(|new_member| new_member.name() == member.name())
}

/// Stops all old members before the first new one starts. Otherwise clients could reach two clusters.
fn stop_old_members(world: &World) -> Option<Decision> {
    let pods = || world.retired.iter().filter_map(|member| member.pod.as_ref());
    if let Some(running) = pods().find(|pod| !pod::is_terminating(pod)) {
        return Some(restoring("the old members stop; their PVCs are kept").with_step(delete_pod(running)));
    }
    let is_terminating = |terminating: &k8s_openapi::api::core::v1::Pod| !pod::is_on_dead_node(terminating, world.now);
    pods().any(is_terminating).then(|| restoring("waiting for the old members to stop").waiting())
}

/// Rolls back a restore that was cancelled before the new cluster served: deletes the new members and reinstates the
/// old members.
fn roll_back(world: &World) -> Decision {
    if let Some(new) = new_members(world).next() {
        let summary =
            restoring(format!("the restore was cancelled or interrupted: the new member {} is deleted", new.name()));
        // A pod on a dead node never terminates. The client Service has never selected it, so don't wait for it.
        if let Some(pod) = new.pod.as_ref().filter(|pod| !pod::is_on_dead_node(pod, world.now)) {
            return if pod::is_terminating(pod) { summary.waiting() } else { summary.with_step(delete_pod(pod)) };
        }
        return delete_objects(new, Policy::Delete, summary);
    }
    let summary = restoring("the restore was cancelled or interrupted: the old members serve again");
    let restore = last_restore(world);
    match world.retired.iter().find(|old| old.retired_by() == restore) {
        Some(old) => summary.with_step(Step::Reinstate { member: old.name() }),
        None => summary.waiting(),
    }
}

/// Deletes the pre-restore members when no other step is pending.
pub fn delete_retired(world: &World) -> Option<Decision> {
    let old = world.retired.first()?;
    // This EtcdRestore's PVC policy doesn't apply to members that an earlier restore has replaced.
    let restore = world.restore.as_ref().filter(|restore| old.retired_by().is_none_or(|uid| uid == restore.uid));
    let policy = restore.map_or(Policy::Retain, |restore| restore.old_volumes);
    if policy == Policy::Retain && old.retained_pv().is_some() && !old.has_live_pvc() {
        return Some(restoring(format!("the PVC of {} was deleted; its PV gets a new PVC", old.name())).waiting());
    }
    Some(delete_objects(
        old,
        policy,
        restoring(format!("the new members serve; the old member {} is removed", old.name())),
    ))
}

#[cfg(test)]
mod tests {
    use kube::ResourceExt;
    use proptest::prelude::*;
    use serde_json::json;

    use crate::crd::condition::{self, Reason};
    use crate::crd::label;
    use crate::crd::restore;
    use crate::crd::status::Phase;
    use crate::crd::storage::Policy;
    use crate::crd::v1alpha1::EtcdRestore;
    use crate::desired::backup::origin::{BootstrapSource, MissingSource};
    use crate::desired::{self, name, volume};
    use crate::observe::job::JobOutcome;
    use crate::observe::{ActiveRestore, Member, World};
    use crate::plan::fixture::guards::*;
    use crate::plan::fixture::{CLUSTER_ID, Fault, Sim};
    use crate::plan::membership::pods;
    use crate::plan::recovery::restore_request::{self, FetchAction, ObservedRestore, TargetPvc};
    use crate::plan::step::{Decision, Step};

    fn request(old_volumes: Policy) -> Option<ActiveRestore> {
        Some(ActiveRestore {
            name: "r".to_owned(),
            uid: "restore".to_owned(),
            replaces: CLUSTER_ID,
            old_volumes,
            restored: None,
            database_size: None,
        })
    }

    /// Reconciles with these faults until the new cluster runs and the old members are deleted.
    fn run(sim: &mut Sim, faults: impl IntoIterator<Item = Fault>) -> Decision {
        let mut faults = faults.into_iter();
        for _ in 0..300 {
            sim.tick();
            let decision = sim.reconcile(faults.next().unwrap_or(Fault::None));
            if decision.summary.phase == Phase::Running && sim.world().retired.is_empty() {
                return decision;
            }
        }
        panic!("the cluster didn't converge: {:#?}", sim.steps.iter().rev().take(10).collect::<Vec<_>>());
    }

    /// Returns a cluster that was restored from a backup earlier, and in which some members have been replaced since.
    fn restored_before(replicas: i32, replaced: usize) -> Sim {
        Sim::prepared(format!("restored {replicas} {replaced}"), || {
            let mut sim = Sim::converged(replicas);
            sim.restore = request(Policy::Delete).map(|request| ActiveRestore { uid: "earlier".to_owned(), ..request });
            run(&mut sim, []);
            sim.restore = None;
            let members: Vec<String> = sim.etcd_members.keys().take(replaced).cloned().collect();
            sim.delete_pvcs(&members);
            sim.converge();
            sim
        })
    }

    fn id(sim: &Sim) -> String {
        sim.cluster.status.as_ref().unwrap().cluster_id.clone().unwrap()
    }

    #[test]
    fn restore_stops_old_members_first_and_retains_their_pvcs() {
        let mut sim = Sim::converged(3);
        let old: Vec<String> = sim.etcd_members.keys().cloned().collect();
        let before = sim.steps.len();
        sim.restore = request(Policy::Retain);
        run(&mut sim, []);
        let kinds: Vec<&str> = sim.steps[before..].iter().map(Step::kind).collect();
        assert_eq!(kinds[..7], ["Retire", "Retire", "Retire", "DeletePod", "DeletePod", "DeletePod", "Intend"]);
        assert_eq!(kinds[kinds.len() - 3..], ["Forget", "Forget", "Forget"]);
        assert_eq!(id(&sim), format!("{:x}", CLUSTER_ID + 1));
        assert!(
            old.iter()
                .all(|name| !sim.etcd_members.contains_key(name) && sim.pvcs.contains_key(&format!("data-{name}")))
        );
        assert_eq!((sim.etcd_members.len(), sim.entries.len(), sim.pvcs.len()), (3, 3, 6));
        // After the restore, the cluster works without the EtcdRestore.
        sim.restore = None;
        let status = sim.cluster.status.clone();
        assert_eq!(sim.converge().summary.reason, Reason::AsWanted);
        assert_eq!(sim.cluster.status.unwrap().cluster_id, status.unwrap().cluster_id);
    }

    #[test]
    fn delete_policy_removes_old_pvcs_after_new_members_serve() {
        let mut sim = Sim::converged(3);
        sim.restore = request(Policy::Delete);
        run(&mut sim, []);
        assert_eq!(sim.pvcs.len(), 3);
        let first = sim.step_kinds().iter().position(|kind| *kind == "DeleteVolume").unwrap();
        assert_eq!(
            sim.step_kinds()[..first].iter().filter(|kind| **kind == "Promote").count(),
            4,
            "2 for each cluster"
        );
    }

    #[test]
    fn restore_cancelled_before_serving_rolls_back() {
        for (rounds, replaced) in
            (0..12).flat_map(|rounds| [(rounds, None), (rounds, Some(0)), (rounds, Some(1)), (rounds, Some(2))])
        {
            let mut sim = replaced.map_or_else(|| Sim::converged(3), |replaced| restored_before(3, replaced));
            let old: Vec<String> = sim.etcd_members.keys().cloned().collect();
            let before = id(&sim);
            sim.restore = request(Policy::Delete).map(|request| ActiveRestore { replaces: sim.cluster_id, ..request });
            for _ in 0..rounds {
                sim.reconcile(Fault::None);
                sim.tick();
                // The new members don't start, because the backup can't be fetched.
                sim.down =
                    sim.entries.iter().filter(|entry| !old.contains(&entry.name)).map(|entry| entry.id).collect();
            }
            sim.restore = None;
            let settled = sim.converge();
            assert_eq!((settled.summary.phase, id(&sim)), (Phase::Running, before), "after {rounds}, {replaced:?}");
            assert_eq!(sim.etcd_members.keys().cloned().collect::<Vec<_>>(), old, "after {rounds}, {replaced:?}");
        }
    }

    /// The second EtcdRestore starts after the first has restored the cluster, but before the original members are
    /// deleted.
    #[test]
    fn cancelled_second_restore_rolls_back_to_first_restore() {
        for rounds in 0..12 {
            let mut sim = Sim::converged(3);
            sim.restore = request(Policy::Retain).map(|request| ActiveRestore { uid: "earlier".to_owned(), ..request });
            while sim.step_kinds().iter().filter(|kind| **kind == "Promote").count() < 4 {
                sim.tick();
                sim.reconcile(Fault::None);
            }
            let (served, before) = (id(&sim), sim.world());
            assert_eq!((before.retired.len(), before.members.len()), (3, 3));
            sim.restore = request(Policy::Delete).map(|request| ActiveRestore { replaces: sim.cluster_id, ..request });
            for _ in 0..rounds {
                sim.reconcile(Fault::None);
                sim.tick();
                sim.down = sim
                    .entries
                    .iter()
                    .filter(|entry| before.members.iter().all(|old| old.name() != entry.name))
                    .map(|entry| entry.id)
                    .collect();
            }
            sim.restore = None;
            let settled = sim.converge();
            assert_eq!((settled.summary.phase, id(&sim)), (Phase::Running, served), "after {rounds}");
            assert!(
                sim.etcd_members.keys().eq(before.members.iter().map(Member::name).collect::<Vec<_>>().iter()),
                "after {rounds}"
            );
            assert!(before.retired.iter().all(|old| sim.pvcs.contains_key(&name::pvc(&old.name()))), "after {rounds}");
        }
    }

    /// Returns a simulation in which an EtcdRestore has just bootstrapped the new cluster. The status still has the old
    /// cluster id.
    fn just_restored(mut sim: Sim) -> Sim {
        sim.restore = request(Policy::Retain);
        while sim.cluster_id == CLUSTER_ID {
            sim.reconcile(Fault::None);
            sim.tick();
        }
        sim
    }

    /// The operator is killed before it writes the new cluster id to the status.
    #[test]
    fn restore_cancelled_after_serving_keeps_new_cluster() {
        let mut sim = just_restored(Sim::converged(3));
        let before = sim.cluster.status.clone();
        let serves_clients = |sim: &Sim| {
            let world = sim.world();
            pods::serves_clients(&world, &sim.view(), &world.members[0])
        };
        while !serves_clients(&sim) {
            assert_eq!(id(&sim), format!("{CLUSTER_ID:x}"));
            sim.reconcile(Fault::None);
            let conditions = &sim.cluster.status.as_ref().unwrap().conditions;
            assert!(conditions.iter().any(|one| one.type_ == condition::AVAILABLE && one.status == "False"));
        }
        sim.cluster.status = before;
        sim.restore = None;
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!(id(&sim), format!("{:x}", CLUSTER_ID + 1));
    }

    #[test]
    fn restore_cancelled_without_old_members_keeps_new_cluster() {
        let mut sim = Sim::converged(3);
        sim.etcd_members.clear();
        sim.pods.clear();
        let mut sim = just_restored(sim);
        sim.restore = None;
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!(id(&sim), format!("{:x}", CLUSTER_ID + 1));
    }

    /// A restore can be rolled back as long as no client has reached the new members. With `spec.paused`, the operator
    /// doesn't route clients to them, so its status updates must not make the restore final.
    #[test]
    fn restore_cancelled_while_paused_rolls_back() {
        let mut sim = just_restored(Sim::converged(3));
        sim.cluster.spec.paused = true;
        sim.reconcile(Fault::None);
        sim.restore = None;
        sim.cluster.spec.paused = false;
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!(id(&sim), format!("{CLUSTER_ID:x}"));
    }

    #[test]
    fn member_with_fetched_backup_starts_without_store_access() {
        let mut sim = Sim::converged(3);
        sim.restore = request(Policy::Retain);
        while sim.step_kinds().last() != Some(&"Intend") || sim.world().retired.is_empty() {
            sim.tick();
            sim.reconcile(Fault::None);
        }
        let mut world = sim.world();
        world.bootstrap_source = BootstrapSource::Missing(MissingSource::pending("there is no Secret".to_owned()));
        let mut new_member = world.members[0].clone();
        assert!(!pods::needs_pod(&world, &new_member) && !pods::needs_pvc(&world, &new_member));
        let mut pvc = volume::pvc(&world.cluster, &new_member.object);
        pvc.labels_mut().insert(label::RESTORE.to_owned(), "r".to_owned());
        new_member.pvc = Some(pvc);
        assert!(pods::needs_pod(&world, &new_member));
        assert_eq!(pods::desired_pod(&world, &new_member).spec.unwrap().init_containers, None);
    }

    #[test]
    fn new_cluster_forms_only_after_old_pods_have_stopped() {
        let state = [Voters(1), NoQuorum, Restore(Policy::Retain), Retired(0), PodTerminating(0)];
        assert_allowed_by(plans("Intend"), &state, &[NoPod(0), HourLater]);
    }

    #[test]
    fn rollback_waits_for_new_pod_unless_its_node_is_dead() {
        let state = [Voters(2), NoQuorum, Retired(1), NoPod(1), Restored(0), Forming(0), PodTerminating(0)];
        assert_allowed_by(plans("DeleteVolume"), &state, &[NoPod(0), HourLater]);
        assert_allowed_by(plans("Forget"), &[&state[..], &[PvcDeleted(0)]].concat(), &[HourLater]);
    }

    #[test]
    fn rollback_discards_only_members_that_restore_created() {
        let is_discarded = for_member(0, super::is_rolled_back);
        assert_allowed_by(is_discarded, &[Voters(2), Retired(1), Forming(0)], &[Restored(0)]);
    }

    #[test]
    fn delete_policy_spares_pvcs_that_earlier_restore_has_retained() {
        let deletes =
            |world: &World| matches!(super::delete_retired(world).unwrap().step, Some(Step::DeletePvc { .. }));
        let earlier = With(|world| annotate_member(&mut world.members[2], label::SUCCESSOR, "earlier"));
        assert_blocked_by(deletes, &[Restore(Policy::Delete), Retired(2), NoPod(2)], &[earlier]);
    }

    #[test]
    fn retired_member_stays_until_its_retained_pv_has_live_pvc() {
        let state = [Restore(Policy::Retain), Retired(2), NoPod(2), PvRetained(2)];
        assert_blocked_by(has_step(|world, _| super::delete_retired(world)), &state, &[NoPvc(2), PvcDeleted(2)]);
    }

    /// An EtcdRestore that is reconciled together with the simulated cluster.
    struct SimRestore {
        object: EtcdRestore,
        fetch: JobOutcome,
        /// Id of the cluster whose data is replaced.
        replaces: u64,
    }

    impl SimRestore {
        fn new(sim: &Sim) -> Self {
            let spec = json!({"clusterName": "a", "origin": {"backupName": "b"}, "confirm": id(sim)});
            let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdRestore", "metadata": {"name": "r", "uid": "restore"}, "spec": spec});
            Self {
                object: serde_json::from_value(object).unwrap(),
                fetch: JobOutcome::Absent,
                replaces: sim.cluster_id,
            }
        }

        fn phase(&self) -> Option<restore::Phase> {
            self.object.status.as_ref()?.phase
        }

        fn reconcile(&mut self, sim: &mut Sim) {
            let world = sim.world();
            let first = desired::member::first_for_restore(&sim.cluster, "restore");
            let volume = name::pvc(&first.name_any());
            let member = world.members.iter().find(|member| member.name() == first.name_any());
            let all = world.members.iter().chain(&world.retired);
            let terminating =
                all.filter(|one| one.object.spec.incarnation.as_deref() != Some("restore") && one.would_lose_data());
            let observed = ObservedRestore {
                restore: &self.object,
                cluster: Some(&sim.cluster),
                other: None,
                missing: None,
                source: None,
                fetch: self.fetch.clone(),
                target_pvc: TargetPvc::new(
                    sim.pvcs.get(&volume),
                    member,
                    restore_request::is_in_progress(&self.object),
                ),
                retired: world.retired.len(),
                terminating: terminating.map(Member::name).collect(),
                unused: Vec::new(),
                now: sim.now,
            };
            let restore_request::RestoreDecision { fetch, status } = restore_request::next(&observed);
            match fetch {
                FetchAction::Nothing => {}
                FetchAction::Start => {
                    let pvc =
                        volume::pvc_for_restore(&self.object, &sim.cluster, &first, &world.bootstrap_source).unwrap();
                    sim.pvcs.insert(volume, pvc);
                    self.fetch = JobOutcome::Succeeded(None);
                }
                FetchAction::Discard => self.fetch = JobOutcome::Absent,
            }
            self.object.status = Some(status);
            let request = request(Policy::Retain).map(|request| ActiveRestore { replaces: self.replaces, ..request });
            sim.restore = request.filter(|_| restore_request::is_in_progress(&self.object));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(60))]

        /// PVCs are deleted at random points. The simulation panics if the old data is lost.
        #[test]
        fn restore_completes_and_keeps_old_data_despite_deleted_pvcs(
            events in prop::collection::vec((0..14_usize, 0..6_usize), 1..6),
            replicas in 1..4i32,
            replaced in prop::option::of(0..3_usize),
        ) {
            let mut sim = replaced.map_or_else(|| Sim::converged(replicas), |replaced| restored_before(replicas, replaced));
            sim.can_retain_pvs = true;
            let next = format!("{:x}", sim.cluster_id + 1);
            let mut restore = SimRestore::new(&sim);
            let mut run_round = |sim: &mut Sim| {
                restore.reconcile(sim);
                for _ in 0..3 {
                    sim.tick();
                    let message = sim.reconcile(Fault::None).summary.message;
                    assert!(!message.contains("spec.recovery.consent"), "no disaster recovery is needed: {message}");
                }
                restore.phase()
            };
            for (rounds, which) in events {
                for _ in 0..rounds {
                    run_round(&mut sim);
                }
                let pvcs: Vec<String> = sim.pvcs.keys().map(|name| name.replacen("data-", "", 1)).collect();
                let one = pvcs.get(which).cloned();
                sim.delete_pvcs(&one.map_or(pvcs, |one| vec![one]));
            }
            let completes = (0..300).any(|_| run_round(&mut sim) == Some(restore::Phase::Completed));
            prop_assert!(completes, "{:?}", sim.steps.iter().rev().take(10).collect::<Vec<_>>());
            prop_assert_eq!(id(&sim), next);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn restore_completes_despite_operator_crashes(
            faults in prop::collection::vec(prop_oneof![Just(Fault::None), Just(Fault::CrashBefore), Just(Fault::CrashAfter)], 0..60),
            replicas in 1..5i32,
        ) {
            let mut sim = Sim::converged(replicas);
            sim.restore = request(Policy::Retain);
            run(&mut sim, faults);
            let wanted = usize::try_from(replicas).unwrap();
            prop_assert_eq!((sim.etcd_members.len(), sim.entries.len(), sim.pvcs.len()), (wanted, wanted, 2 * wanted));
            prop_assert_eq!(id(&sim), format!("{:x}", CLUSTER_ID + 1));
        }
    }
}
