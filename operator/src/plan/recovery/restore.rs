//! In-place restore. The old members are retired (stopped, with their data kept), a new first member starts from the
//! backup, and the old members are deleted once all new members serve. Until the new cluster has served, deleting the
//! EtcdRestore rolls back to the old members without data loss.

use crate::crd::condition::Reason;
use crate::crd::member::Begins;
use crate::crd::status::Phase;
use crate::crd::storage::Policy;
use crate::observe::{Member, World, pod};
use crate::plan::membership::presence;
use crate::plan::membership::replace::delete_pod;
use crate::plan::membership::shrink::clear;
use crate::plan::step::{Decision, Situation, Step};

fn restoring(message: impl Into<String>) -> Situation {
    Situation::new(Phase::Changing, Reason::Restoring, message)
}

/// Stops the old members, or rolls back a cancelled restore. These steps take precedence over all others.
pub fn next(world: &World) -> Option<Decision> {
    match &world.restore {
        Some(restore) => {
            let is_old = |member: &&Member| member.object.spec.incarnation.as_ref() != Some(&restore.uid);
            if let Some(old) = world.members.iter().find(is_old) {
                let message = format!("{} is stopped and replaced by EtcdRestore {}", old.name(), restore.name);
                let step = Step::Retire { member: old.name(), restore: restore.uid.clone() };
                return Some(restoring(message).with(step));
            }
            stop(world)
        }
        None if world.retired.is_empty() => None,
        None if has_served(world) => None,
        None => Some(reinstate(world)),
    }
}

/// Returns the uid of the latest EtcdRestore that has retired members. Earlier restores are recognized by their own
/// members being retired.
fn last_restore(world: &World) -> Option<&str> {
    let has_old = |uid: &&str| world.retired.iter().all(|old| old.object.spec.incarnation.as_deref() != Some(*uid));
    world.retired.iter().filter_map(Member::successor).find(has_old)
}

/// Returns the members of the restored cluster. `world.members` can also contain old members that aren't retired yet or
/// were already reinstated.
fn newcomers(world: &World) -> impl Iterator<Item = &Member> {
    let restore = last_restore(world);
    // Release 82d7c89 didn't record for which EtcdRestore a member was retired. New members start only after all old ones have stopped.
    let unnoted = world.retired.first().filter(|_| world.retired.iter().all(|old| old.pod.is_none()));
    world.members.iter().filter(move |member| match (restore, &member.object.spec.incarnation) {
        (Some(restore), incarnation) => incarnation.as_deref() == Some(restore),
        (None, incarnation) => unnoted.is_some_and(|old| old.object.spec.incarnation != *incarnation),
    })
}

/// Returns whether clients may have written to the new cluster.
fn has_served(world: &World) -> bool {
    newcomers(world).any(|member| !presence::may_begin(member))
}

/// Returns whether this is the first member of a restored cluster that hasn't served yet. If the EtcdRestore is deleted now, so is this
/// member.
pub fn is_provisional(member: &Member) -> bool {
    member.object.spec.begins == Begins::Forming && member.object.spec.incarnation.is_some()
}

/// Returns whether the restore can no longer be rolled back. Only then does `status.clusterId` change. The EtcdRestore
/// may already be deleted.
pub fn has_taken_over(world: &World) -> bool {
    if world.retired.is_empty() { world.members.iter().any(is_provisional) } else { has_served(world) }
}

/// Returns whether the member was created for an EtcdRestore that was deleted before the new cluster served.
pub fn is_taken_back(world: &World, member: &Member) -> bool {
    world.restore.is_none()
        && !world.retired.is_empty()
        && !has_served(world)
        && newcomers(world).any(|newcomer| newcomer.name() == member.name())
}

/// Stops all old members before the first new one starts. Otherwise clients could reach two clusters.
fn stop(world: &World) -> Option<Decision> {
    let pods = || world.retired.iter().filter_map(|member| member.pod.as_ref());
    if let Some(running) = pods().find(|pod| !pod::is_leaving(pod)) {
        return Some(restoring("the old members stop; their PVCs are kept").with(delete_pod(running)));
    }
    let is_ending = |ending: &k8s_openapi::api::core::v1::Pod| !pod::is_out_of_reach(ending, world.now);
    pods().any(is_ending).then(|| restoring("waiting for the old members to stop").waiting())
}

/// Rolls back a restore that was cancelled before the new cluster served: deletes the new members and reinstates the
/// old members.
fn reinstate(world: &World) -> Decision {
    if let Some(new) = newcomers(world).next() {
        let situation =
            restoring(format!("the restore was cancelled or interrupted: the new member {} is deleted", new.name()));
        if let Some(pod) = &new.pod {
            return if pod::is_leaving(pod) { situation.waiting() } else { situation.with(delete_pod(pod)) };
        }
        return clear(new, Policy::Delete, situation);
    }
    let situation = restoring("the restore was cancelled or interrupted: the old members serve again");
    let restore = last_restore(world);
    match world.retired.iter().find(|old| old.successor() == restore) {
        Some(old) => situation.with(Step::Reinstate { member: old.name() }),
        None => situation.waiting(),
    }
}

/// Deletes the pre-restore members when no other step is pending.
pub fn clear_retired(world: &World) -> Option<Decision> {
    let old = world.retired.first()?;
    // The policy of this EtcdRestore doesn't apply to members that were retired for an earlier one.
    let restore = world.restore.as_ref().filter(|restore| old.successor().is_none_or(|uid| uid == restore.uid));
    let policy = restore.map_or(Policy::Retain, |restore| restore.old_volumes);
    if policy == Policy::Retain && old.kept_disk().is_some() && !old.has_claim() {
        return Some(
            restoring(format!("the PVC of {} was deleted; its PV gets a new PVC", old.name())).waiting(),
        );
    }
    Some(clear(old, policy, restoring(format!("the new members serve; the old member {} is removed", old.name()))))
}

#[cfg(test)]
mod tests {
    use kube::ResourceExt;
    use proptest::prelude::*;
    use serde_json::json;

    use crate::crd::condition::{self, Reason};
    use crate::crd::label;
    use crate::crd::restore::{self, EtcdRestore};
    use crate::crd::status::Phase;
    use crate::crd::storage::Policy;
    use crate::desired::backup::origin::{From, Lack};
    use crate::desired::{self, name, volume};
    use crate::observe::job::Outcome;
    use crate::observe::{Member, RestoreRequest};
    use crate::plan::fixture::{CLUSTER_ID, Fault, Sim};
    use crate::plan::membership::presence;
    use crate::plan::recovery::restore_request::{self, Copy, Fetch, Seen};
    use crate::plan::step::{Decision, Step};

    fn request(old_volumes: Policy) -> Option<RestoreRequest> {
        Some(RestoreRequest {
            name: "r".to_owned(),
            uid: "restore".to_owned(),
            replaces: CLUSTER_ID,
            old_volumes,
            restored: None,
        })
    }

    /// Reconciles with these faults until the new cluster runs and the old members are deleted.
    fn run(sim: &mut Sim, faults: impl IntoIterator<Item = Fault>) -> Decision {
        let mut faults = faults.into_iter();
        for _ in 0..300 {
            sim.breathe();
            let decision = sim.reconcile(faults.next().unwrap_or(Fault::None));
            if decision.situation.phase == Phase::Running && sim.world().retired.is_empty() {
                return decision;
            }
        }
        panic!("the cluster didn't converge: {:#?}", sim.done.iter().rev().take(10).collect::<Vec<_>>());
    }

    /// Returns a cluster that was restored from a backup earlier, and in which some members have been replaced since.
    fn restored_before(replicas: i32, replaced: usize) -> Sim {
        Sim::prepared(format!("restored {replicas} {replaced}"), || {
            let mut sim = Sim::settled(replicas);
            sim.restore =
                request(Policy::Delete).map(|request| RestoreRequest { uid: "earlier".to_owned(), ..request });
            run(&mut sim, []);
            sim.restore = None;
            let members: Vec<String> = sim.records.keys().take(replaced).cloned().collect();
            sim.delete_claims(&members);
            sim.settle();
            sim
        })
    }

    fn id(sim: &Sim) -> String {
        sim.cluster.status.as_ref().unwrap().cluster_id.clone().unwrap()
    }

    #[test]
    fn restore_stops_old_members_first_and_retains_their_pvcs() {
        let mut sim = Sim::settled(3);
        let old: Vec<String> = sim.records.keys().cloned().collect();
        let before = sim.done.len();
        sim.restore = request(Policy::Retain);
        run(&mut sim, []);
        let kinds: Vec<&str> = sim.done[before..].iter().map(Step::kind).collect();
        assert_eq!(kinds[..7], ["Retire", "Retire", "Retire", "DeletePod", "DeletePod", "DeletePod", "Intend"]);
        assert_eq!(kinds[kinds.len() - 3..], ["Forget", "Forget", "Forget"]);
        assert_eq!(id(&sim), format!("{:x}", CLUSTER_ID + 1));
        assert!(
            old.iter().all(|name| !sim.records.contains_key(name) && sim.volumes.contains_key(&format!("data-{name}")))
        );
        assert_eq!((sim.records.len(), sim.rows.len(), sim.volumes.len()), (3, 3, 6));
        // After the restore, the cluster works without the EtcdRestore.
        sim.restore = None;
        let status = sim.cluster.status.clone();
        assert_eq!(sim.settle().situation.reason, Reason::AsWanted);
        assert_eq!(sim.cluster.status.unwrap().cluster_id, status.unwrap().cluster_id);
    }

    #[test]
    fn delete_policy_removes_old_pvcs_after_new_members_serve() {
        let mut sim = Sim::settled(3);
        sim.restore = request(Policy::Delete);
        run(&mut sim, []);
        assert_eq!(sim.volumes.len(), 3);
        let first = sim.kinds().iter().position(|kind| *kind == "DeleteVolume").unwrap();
        assert_eq!(sim.kinds()[..first].iter().filter(|kind| **kind == "Promote").count(), 4, "2 for each cluster");
    }

    #[test]
    fn restore_cancelled_before_serving_rolls_back() {
        for (turns, replaced) in
            (0..12).flat_map(|turns| [(turns, None), (turns, Some(0)), (turns, Some(1)), (turns, Some(2))])
        {
            let mut sim = replaced.map_or_else(|| Sim::settled(3), |replaced| restored_before(3, replaced));
            let old: Vec<String> = sim.records.keys().cloned().collect();
            let before = id(&sim);
            sim.restore = request(Policy::Delete).map(|request| RestoreRequest { replaces: sim.cluster_id, ..request });
            for _ in 0..turns {
                sim.reconcile(Fault::None);
                sim.breathe();
                // The new members don't start, because the backup can't be fetched.
                sim.down = sim.rows.iter().filter(|row| !old.contains(&row.name)).map(|row| row.id).collect();
            }
            sim.restore = None;
            let settled = sim.settle();
            assert_eq!((settled.situation.phase, id(&sim)), (Phase::Running, before), "after {turns}, {replaced:?}");
            assert_eq!(sim.records.keys().cloned().collect::<Vec<_>>(), old, "after {turns}, {replaced:?}");
        }
    }

    /// The cluster of the first EtcdRestore has served, but its old members still exist when the second EtcdRestore starts.
    #[test]
    fn cancelled_second_restore_rolls_back_to_first_restore() {
        for turns in 0..12 {
            let mut sim = Sim::settled(3);
            sim.restore =
                request(Policy::Retain).map(|request| RestoreRequest { uid: "earlier".to_owned(), ..request });
            while sim.kinds().iter().filter(|kind| **kind == "Promote").count() < 4 {
                sim.breathe();
                sim.reconcile(Fault::None);
            }
            let (served, before) = (id(&sim), sim.world());
            assert_eq!((before.retired.len(), before.members.len()), (3, 3));
            sim.restore = request(Policy::Delete).map(|request| RestoreRequest { replaces: sim.cluster_id, ..request });
            for _ in 0..turns {
                sim.reconcile(Fault::None);
                sim.breathe();
                sim.down = sim
                    .rows
                    .iter()
                    .filter(|row| before.members.iter().all(|old| old.name() != row.name))
                    .map(|row| row.id)
                    .collect();
            }
            sim.restore = None;
            let settled = sim.settle();
            assert_eq!((settled.situation.phase, id(&sim)), (Phase::Running, served), "after {turns}");
            assert!(
                sim.records.keys().eq(before.members.iter().map(Member::name).collect::<Vec<_>>().iter()),
                "after {turns}"
            );
            assert!(
                before.retired.iter().all(|old| sim.volumes.contains_key(&name::volume(&old.name()))),
                "after {turns}"
            );
        }
    }

    /// Returns a cluster in which the first member of an EtcdRestore has just formed the new cluster. The status doesn't say that yet.
    fn formed_anew(mut sim: Sim) -> Sim {
        sim.restore = request(Policy::Retain);
        while sim.cluster_id == CLUSTER_ID {
            sim.reconcile(Fault::None);
            sim.breathe();
        }
        sim
    }

    /// The operator is killed before it writes the new cluster id to the status.
    #[test]
    fn restore_cancelled_after_serving_keeps_new_cluster() {
        let mut sim = formed_anew(Sim::settled(3));
        let before = sim.cluster.status.clone();
        let takes_clients = |sim: &Sim| {
            let world = sim.world();
            presence::takes_clients(&world, &sim.view(), &world.members[0])
        };
        while !takes_clients(&sim) {
            assert_eq!(id(&sim), format!("{CLUSTER_ID:x}"));
            sim.reconcile(Fault::None);
            let conditions = &sim.cluster.status.as_ref().unwrap().conditions;
            assert!(conditions.iter().any(|one| one.type_ == condition::AVAILABLE && one.status == "False"));
        }
        sim.cluster.status = before;
        sim.restore = None;
        assert_eq!(sim.settle().situation.phase, Phase::Running);
        assert_eq!(id(&sim), format!("{:x}", CLUSTER_ID + 1));
    }

    #[test]
    fn restore_cancelled_without_old_members_keeps_new_cluster() {
        let mut sim = Sim::settled(3);
        sim.records.clear();
        sim.pods.clear();
        let mut sim = formed_anew(sim);
        sim.restore = None;
        assert_eq!(sim.settle().situation.phase, Phase::Running);
        assert_eq!(id(&sim), format!("{:x}", CLUSTER_ID + 1));
    }

    /// While the cluster is paused, the operator routes no clients to the new members, but still writes the status.
    #[test]
    fn restore_cancelled_while_paused_rolls_back() {
        let mut sim = formed_anew(Sim::settled(3));
        sim.cluster.spec.paused = true;
        sim.reconcile(Fault::None);
        sim.restore = None;
        sim.cluster.spec.paused = false;
        assert_eq!(sim.settle().situation.phase, Phase::Running);
        assert_eq!(id(&sim), format!("{CLUSTER_ID:x}"));
    }

    #[test]
    fn member_with_fetched_backup_starts_without_store_access() {
        let mut sim = Sim::settled(3);
        sim.restore = request(Policy::Retain);
        while sim.kinds().last() != Some(&"Intend") || sim.world().retired.is_empty() {
            sim.breathe();
            sim.reconcile(Fault::None);
        }
        let mut world = sim.world();
        world.from = From::Missing(Lack::until_made("there is no Secret".to_owned()));
        let mut newcomer = world.members[0].clone();
        assert!(!presence::lacks_pod(&world, &newcomer) && !presence::wants_volume(&world, &newcomer));
        let mut claim = volume::claim(&world.cluster, &newcomer.object);
        claim.labels_mut().insert(label::RESTORE.to_owned(), "r".to_owned());
        newcomer.volume = Some(claim);
        assert!(presence::lacks_pod(&world, &newcomer));
        assert_eq!(presence::pod_of(&world, &newcomer).spec.unwrap().init_containers, None);
    }

    /// An EtcdRestore that is reconciled together with the simulated cluster.
    struct Restore {
        object: EtcdRestore,
        fetch: Outcome,
        /// Id of the cluster whose data is replaced.
        replaces: u64,
    }

    impl Restore {
        fn of(sim: &Sim) -> Self {
            let spec = json!({"clusterName": "a", "origin": {"backupName": "b"}, "confirm": id(sim)});
            let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdRestore", "metadata": {"name": "r", "uid": "restore"}, "spec": spec});
            Self { object: serde_json::from_value(object).unwrap(), fetch: Outcome::Absent, replaces: sim.cluster_id }
        }

        fn phase(&self) -> Option<restore::Phase> {
            self.object.status.as_ref()?.phase
        }

        fn reconcile(&mut self, sim: &mut Sim) {
            let world = sim.world();
            let first = desired::member::first_under(&sim.cluster, "restore");
            let volume = name::volume(&first.name_any());
            let member = world.members.iter().find(|member| member.name() == first.name_any());
            let all = world.members.iter().chain(&world.retired);
            let ending =
                all.filter(|one| one.object.spec.incarnation.as_deref() != Some("restore") && one.would_lose_data());
            let seen = Seen {
                restore: &self.object,
                cluster: Some(&sim.cluster),
                other: None,
                missing: None,
                source: None,
                fetch: self.fetch.clone(),
                copy: Copy::of(sim.volumes.get(&volume), member, restore_request::is_at_work(&self.object)),
                retired: world.retired.len(),
                ending: ending.map(Member::name).collect(),
                unused: Vec::new(),
                now: sim.now,
            };
            let restore_request::Decision { fetch, status } = restore_request::next(&seen);
            match fetch {
                Fetch::Leave => {}
                Fetch::Begin => {
                    let claim = volume::claim_under(&self.object, &sim.cluster, &first).unwrap();
                    sim.volumes.insert(volume, claim);
                    self.fetch = Outcome::Succeeded(None);
                }
                Fetch::Discard => self.fetch = Outcome::Absent,
            }
            self.object.status = Some(status);
            let request = request(Policy::Retain).map(|request| RestoreRequest { replaces: self.replaces, ..request });
            sim.restore = request.filter(|_| restore_request::is_at_work(&self.object));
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
            let mut sim = replaced.map_or_else(|| Sim::settled(replicas), |replaced| restored_before(replicas, replaced));
            sim.keeps_disks = true;
            let next = format!("{:x}", sim.cluster_id + 1);
            let mut restore = Restore::of(&sim);
            let mut turn = |sim: &mut Sim| {
                restore.reconcile(sim);
                for _ in 0..3 {
                    sim.breathe();
                    let message = sim.reconcile(Fault::None).situation.message;
                    assert!(!message.contains("spec.recovery.consent"), "no disaster recovery is needed: {message}");
                }
                restore.phase()
            };
            for (turns, which) in events {
                for _ in 0..turns {
                    turn(&mut sim);
                }
                let claims: Vec<String> = sim.volumes.keys().map(|name| name.replacen("data-", "", 1)).collect();
                let one = claims.get(which).cloned();
                sim.delete_claims(&one.map_or(claims, |one| vec![one]));
            }
            let ends = (0..300).any(|_| turn(&mut sim) == Some(restore::Phase::Completed));
            prop_assert!(ends, "{:?}", sim.done.iter().rev().take(10).collect::<Vec<_>>());
            prop_assert_eq!(id(&sim), next);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn restore_completes_despite_operator_crashes(
            faults in prop::collection::vec(prop_oneof![Just(Fault::None), Just(Fault::Before), Just(Fault::After)], 0..60),
            replicas in 1..5i32,
        ) {
            let mut sim = Sim::settled(replicas);
            sim.restore = request(Policy::Retain);
            run(&mut sim, faults);
            let wanted = usize::try_from(replicas).unwrap();
            prop_assert_eq!((sim.records.len(), sim.rows.len(), sim.volumes.len()), (wanted, wanted, 2 * wanted));
            prop_assert_eq!(id(&sim), format!("{:x}", CLUSTER_ID + 1));
        }
    }
}
