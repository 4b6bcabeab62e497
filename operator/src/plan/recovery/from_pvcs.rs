//! Bootstraps a cluster from the retained PVCs of a deleted EtcdCluster of the same name (`bootstrap.volumes`). Members
//! keep their names and data. If a quorum of them has PVCs, no write is lost. Otherwise the user can consent to
//! [disaster recovery](super::quorum_loss).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;

use crate::crd::bootstrap::Volumes;
use crate::crd::condition::Reason;
use crate::crd::label;
use crate::crd::member::Begins;
use crate::crd::status::Phase;
use crate::desired::{self, name};
use crate::observe::{EndpointStatus, EtcdState, Member, World};
use crate::plan::membership::pods;
use crate::plan::step::{Decision, Step, Summary};

/// Advice for when the PVCs belong to several clusters.
const CHOOSE_PVCS_ADVICE: &str = "Delete this EtcdCluster, which has no data yet, and create it again with the names of the PVCs that it should start from \
                      in bootstrap.volumes.claims";

fn bootstrapping(message: String) -> Summary {
    Summary::new(Phase::Forming, Reason::Restoring, message)
}

/// Returns `bootstrap.volumes`, or what `bootstrap.auto` implies, unless the cluster has already formed.
fn pending_spec(world: &World) -> Option<&Volumes> {
    static ALL: Volumes = Volumes { claims: Vec::new() };
    let has_pvcs = match world.members.first() {
        Some(member) => !pods::may_start_empty(member),
        None => world.has_volumes() && candidates(world).next().is_some(),
    };
    let implied = world.cluster.spec.auto_bootstrap().filter(|_| has_pvcs).map(|_| &ALL);
    world.cluster.spec.kept_volumes().or(implied).filter(|_| world.cluster.formed_id().is_none())
}

/// Returns whether the cluster is forming from retained PVCs.
pub fn is_in_progress(world: &World) -> bool {
    pending_spec(world).is_some()
}

/// Returns the retained PVCs. `bootstrap.auto` skips those of removed members, and those that Kubernetes is about to
/// delete with their owner.
fn candidates(world: &World) -> impl Iterator<Item = &PersistentVolumeClaim> {
    let is_auto = world.cluster.spec.auto_bootstrap().is_some();
    let is_stale = |pvc: &PersistentVolumeClaim| {
        let has = |annotation| pvc.annotations().contains_key(annotation);
        has(label::REMOVED) && !has(label::DATA_OF) || !pvc.owner_references().is_empty()
    };
    world.retained_pvcs.iter().filter(move |pvc| !is_auto || !is_stale(pvc))
}

/// Returns the retained PVCs to mark as [`label::SUPERSEDED`], in the reconcile in which the cluster forms.
pub fn left_behind(world: &World) -> impl Iterator<Item = &PersistentVolumeClaim> {
    let has_formed = world.etcd.view().is_some();
    world.retained_pvcs.iter().filter(move |pvc| has_formed && !is_superseded(pvc))
}

fn is_superseded(pvc: &PersistentVolumeClaim) -> bool {
    pvc.annotations().contains_key(label::SUPERSEDED)
}

/// Creates the EtcdMember for the next retained PVC, or reports why that isn't possible.
pub fn next(world: &World) -> Option<Decision> {
    match select(world, pending_spec(world)?) {
        Ok(pvcs) => {
            let member = pvcs.first()?.labels().get(label::MEMBER)?;
            let etcd_member = desired::member::from_retained_pvc(&world.cluster, member);
            Some(
                bootstrapping(format!("{member} is recreated from its PVC"))
                    .with_step(Step::CreateMember(Box::new(etcd_member))),
            )
        }
        Err(why) if world.members.is_empty() => {
            let message = match world.cluster.spec.auto_bootstrap() {
                Some(_) => format!("bootstrap.auto: {why}. Or delete these PVCs, to start from the store"),
                None => format!("bootstrap.volumes: {why}"),
            };
            Some(Summary::new(Phase::Invalid, Reason::Restoring, message).waiting())
        }
        Err(_) => None,
    }
}

/// Returns whether some PVCs still lack an EtcdMember. No member starts until all exist, or the operator would find
/// unmanaged members in the member list.
pub fn is_creating_members(world: &World) -> bool {
    pending_spec(world).is_some_and(|spec| select(world, spec).is_ok_and(|pvcs| !pvcs.is_empty()))
}

/// Returns the PVCs that have no EtcdMember yet. Fails if it is ambiguous which PVCs belong together.
fn select<'a>(world: &'a World, spec: &Volumes) -> Result<Vec<&'a PersistentVolumeClaim>, String> {
    let cluster = world.cluster.name_any();
    if !spec.claims.is_empty() {
        let has_member = |pvc: &&String| world.members.iter().any(|member| name::pvc(&member.name()) == **pvc);
        let find = |pvc: &String| {
            let found = world.retained_pvcs.iter().find(|retained| retained.name_any() == *pvc);
            found.ok_or_else(|| format!("no earlier EtcdCluster {cluster} has left a PVC {pvc} in this namespace"))
        };
        return spec.claims.iter().filter(|pvc| !has_member(pvc)).map(find).collect();
    }
    let mut origins: BTreeMap<Option<&String>, Vec<&PersistentVolumeClaim>> = BTreeMap::new();
    for pvc in candidates(world) {
        origins.entry(pvc.annotations().get(label::DATA_OF)).or_default().push(pvc);
    }
    // The `DATA_OF` annotation names the cluster whose data a PVC holds. Ignore PVCs without it, such as those of
    // members that were removed from their cluster.
    let known: Vec<_> = origins.iter().filter(|(origin, _)| origin.is_some()).map(|(_, pvcs)| pvcs).collect();
    match known.as_slice() {
        [pvcs] if world.cluster.spec.auto_bootstrap().is_some() && pvcs.iter().any(|pvc| is_superseded(pvc)) => {
            Err(format!(
                "a later EtcdCluster {cluster} has run without the PVCs {}, so the store may be newer. To use them, \
                 create this EtcdCluster again with bootstrap.volumes",
                pvcs.iter().map(|pvc| pvc.name_any()).collect::<Vec<_>>().join(", ")
            ))
        }
        [pvcs] => Ok(pvcs.to_vec()),
        [] if !world.members.is_empty() => Ok(Vec::new()),
        _ if origins.is_empty() => Err(format!("no earlier EtcdCluster {cluster} has left PVCs in this namespace")),
        _ => Err(ambiguous(&origins)),
    }
}

/// Builds an error message that lists the PVCs by their original cluster.
fn ambiguous(origins: &BTreeMap<Option<&String>, Vec<&PersistentVolumeClaim>>) -> String {
    let lists = origins.iter().map(|(origin, pvcs)| {
        let names: Vec<String> = pvcs.iter().map(|pvc| pvc.name_any()).collect();
        let what = if origin.is_some() { "of one cluster" } else { "of unknown clusters" };
        let newest = pvcs.iter().filter_map(|pvc| pvc.creation_timestamp()).max();
        let since = newest.map(|time| format!(" (the newest was created at {})", time.0)).unwrap_or_default();
        format!("{what}: {}{since}", names.join(", "))
    });
    format!(
        "it isn't clear which PVCs belong together. {CHOOSE_PVCS_ADVICE} ({})",
        lists.collect::<Vec<_>>().join("; ")
    )
}

/// Returns whether the member was recreated from a PVC and its id isn't known yet. The cluster may have removed it.
pub fn is_unidentified(member: &Member) -> bool {
    member.object.spec.begins == Begins::Joined && member.id().is_none()
}

/// Records the id of a recreated member as soon as it responds.
pub fn identify(world: &World, statuses: &BTreeMap<u64, EndpointStatus>) -> Option<Decision> {
    let (member, id) = world.members.iter().filter(|member| is_unidentified(member)).find_map(|member| {
        let (id, _) = statuses.iter().find(|(_, status)| status.member == member.name())?;
        Some((member, *id))
    })?;
    let initial_cluster = member.object.spec.initial_cluster.clone()?;
    let summary = bootstrapping(format!("{} is back", member.name()));
    Some(summary.with_step(Step::RecordMemberId { member: member.name(), id, initial_cluster }))
}

/// Reports that the recreated members have no quorum yet.
pub fn wait(world: &World, why: &str) -> Option<Decision> {
    pending_spec(world)?;
    let blocker = world.members.iter().find_map(|member| member.blocked_reason(world.now));
    let why = blocker.map_or_else(|| why.to_owned(), |blocker| format!(" ({blocker})"));
    let mut message = format!("waiting for a quorum of the earlier members{why}");
    if cluster_ids(world).len() > 1 {
        message += &format!(". Their PVCs have the data of different clusters. {CHOOSE_PVCS_ADVICE}");
    } else if world.cluster.spec.auto_bootstrap().is_some() {
        message += ". If their volumes are lost, delete this EtcdCluster, then its PVCs, and create it again";
    }
    Some(bootstrapping(message).waiting())
}

/// Returns the cluster ids that the members report.
fn cluster_ids(world: &World) -> BTreeSet<u64> {
    match &world.etcd {
        // A status that was scraped from a member's metrics has no cluster id.
        EtcdState::Unavailable(failure) => {
            failure.statuses.values().map(|status| status.cluster_id).filter(|id| *id != 0).collect()
        }
        EtcdState::NoMembers | EtcdState::Available(_) => BTreeSet::new(),
    }
}

/// Returns the cluster id if the members recreated from PVCs have started but have no quorum. Recording the id in the
/// status enables disaster recovery.
pub fn cluster_id(world: &World) -> Option<u64> {
    let (_, ids) = (pending_spec(world)?, cluster_ids(world));
    let is_final = ids.len() == 1 && !is_creating_members(world) && pods::starting(world).next().is_none();
    ids.first().copied().filter(|_| is_final)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use jiff::SignedDuration;
    use kube::ResourceExt;
    use serde_json::{Value, json};

    use crate::crd::label;
    use crate::crd::status::Phase;
    use crate::crd::v1alpha1::EtcdClusterStatus;
    use crate::observe::{EndpointStatus, EtcdState, ProbeFailure, World};
    use crate::plan::fixture::guards::*;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::membership::pods;
    use crate::plan::recovery::from_pvcs;

    /// Deletes the EtcdCluster with its EtcdMembers and pods, and creates another one of the same name with this
    /// `bootstrap`.
    fn recreate_cluster(sim: &mut Sim, bootstrap: Value) {
        sim.etcd_members.clear();
        sim.pods.clear();
        sim.cluster.metadata.uid = Some("another".to_owned());
        sim.cluster.spec.bootstrap = serde_json::from_value(bootstrap).unwrap();
        sim.cluster.status = Some(EtcdClusterStatus::default());
    }

    fn names(sim: &Sim) -> BTreeSet<String> {
        sim.etcd_members.keys().cloned().collect()
    }

    #[test]
    fn members_are_recreated_from_retained_pvcs() {
        let mut sim = Sim::converged(3);
        let (before, entries, step_count) = (names(&sim), sim.entries.clone(), sim.steps.len());
        recreate_cluster(&mut sim, json!({"volumes": {}}));
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!((names(&sim), &sim.entries), (before, &entries));
        assert_eq!(sim.step_kinds()[step_count..], ["Intend", "Intend", "Intend", "Record", "Record", "Record"]);
        let id = sim.cluster.status.as_ref().unwrap().cluster_id.clone();
        assert_eq!(id, Some(format!("{:x}", sim.cluster_id)));
        // After bootstrap, the cluster scales normally.
        sim.scale(5);
        sim.converge();
        assert_eq!(sim.entries.len(), 5);
    }

    #[test]
    fn auto_ignores_pvcs_of_removed_members() {
        let mut sim = Sim::converged(3);
        recreate_cluster(&mut sim, json!({"auto": {"store": {"s3": {"bucket": "b"}}}}));
        assert!(from_pvcs::is_in_progress(&sim.world()));
        for pvc in sim.pvcs.values_mut() {
            *pvc.annotations_mut() = BTreeMap::from([(label::REMOVED.to_owned(), "true".to_owned())]);
        }
        assert!(!from_pvcs::is_in_progress(&sim.world()));
    }

    #[test]
    fn replaced_member_does_not_rejoin_from_retained_pvc() {
        let mut sim = Sim::converged(3);
        let gone = sim.follower();
        let (name, retained) = (sim.name_of(gone), sim.pvcs.clone());
        sim.delete_pvcs(std::slice::from_ref(&name));
        sim.converge();
        let members = names(&sim);
        assert!(!members.contains(&name));
        // The user has kept the replaced member's PVC. Without the annotation, it isn't selected.
        let mut pvc = retained[&format!("data-{name}")].clone();
        pvc.annotations_mut().remove(label::DATA_OF);
        sim.pvcs.insert(pvc.name_any(), pvc.clone());
        recreate_cluster(&mut sim, json!({"volumes": {}}));
        sim.converge();
        assert_eq!(names(&sim), members);

        // Even if the user lists that PVC, its member doesn't rejoin, because it isn't in etcd's member list.
        let pvcs: Vec<String> = sim.pvcs.keys().cloned().collect();
        assert_eq!(pvcs.len(), 4);
        recreate_cluster(&mut sim, json!({"volumes": {"claims": pvcs}}));
        sim.converge();
        assert_eq!((names(&sim), sim.entries.len()), (members, 3));
        assert!(sim.pvcs.contains_key(&pvc.name_any()), "its volume stays");
    }

    #[test]
    fn bootstrap_from_minority_of_pvcs_requires_recovery_consent() {
        let mut sim = Sim::converged(3);
        let survivor = sim.name_of(sim.follower());
        sim.pvcs.retain(|pvc, _| *pvc == format!("data-{survivor}"));
        recreate_cluster(&mut sim, json!({"volumes": {}}));
        for _ in 0..10 {
            sim.tick();
            assert_eq!(sim.reconcile(Fault::None).summary.phase, Phase::Forming);
        }
        for _ in 0..5 {
            sim.now += SignedDuration::from_secs(100);
            sim.reconcile(Fault::None);
        }
        let summary = sim.reconcile(Fault::None).summary;
        let consent = format!("{:x}-1", sim.cluster_id);
        assert!(summary.phase == Phase::Unavailable && summary.message.contains(&consent), "{}", summary.message);
        sim.cluster.spec.recovery = serde_json::from_value(json!({"consent": consent})).unwrap();
        for _ in 0..100 {
            sim.tick();
            sim.reconcile(Fault::None);
        }
        assert!(sim.entries.len() == 3 && names(&sim).contains(&survivor), "{:?}", sim.step_kinds());
    }

    #[test]
    fn bootstrap_from_missing_pvcs_never_starts_empty() {
        for (volumes, expected) in [
            (json!({"claims": ["data-a-other"]}), "has left a PVC data-a-other"),
            (json!({}), "has left PVCs in this namespace"),
        ] {
            let mut sim = Sim::converged(1);
            sim.pvcs.clear();
            recreate_cluster(&mut sim, json!({"volumes": volumes}));
            let decision = sim.reconcile(Fault::None);
            assert_eq!((decision.step, decision.summary.phase), (None, Phase::Invalid));
            assert!(decision.summary.message.contains(expected), "{}", decision.summary.message);
        }
    }

    #[test]
    fn auto_waits_if_a_later_cluster_has_run_without_the_pvcs() {
        let mut sim = Sim::converged(3);
        let mut later = World { retained_pvcs: sim.pvcs.values().cloned().collect(), ..Sim::converged(1).world() };
        for pvc in from_pvcs::left_behind(&later) {
            let marked = sim.pvcs.get_mut(&pvc.name_any()).unwrap();
            marked.annotations_mut().insert(label::SUPERSEDED.to_owned(), "true".to_owned());
        }
        later.etcd = EtcdState::NoMembers;
        assert_eq!(from_pvcs::left_behind(&later).count(), 0);
        recreate_cluster(&mut sim, json!({"auto": {"store": {"s3": {"bucket": "b"}}}}));
        let decision = sim.reconcile(Fault::None);
        assert!(decision.step.is_none() && decision.summary.message.contains("may be newer"), "{decision:?}");
        recreate_cluster(&mut sim, json!({"volumes": {}}));
        assert!(sim.reconcile(Fault::None).step.is_some());
    }

    /// PVCs of two clusters exist if the EtcdCluster was deleted and then recreated empty.
    #[test]
    fn pvcs_of_two_clusters_are_never_mixed() {
        let mut sim = Sim::converged(3);
        let first: Vec<String> = sim.pvcs.keys().cloned().collect();
        let mut pvc = sim.pvcs[&first[0]].clone();
        pvc.annotations_mut().insert(label::DATA_OF.to_owned(), "second".to_owned());
        pvc.metadata.name = Some("data-a-second".to_owned());
        sim.pvcs.insert(pvc.name_any(), pvc);
        recreate_cluster(&mut sim, json!({"volumes": {}}));
        let decision = sim.reconcile(Fault::None);
        let message = decision.summary.message;
        assert!(decision.step.is_none() && message.contains(&first.join(", ")), "{message}");
        recreate_cluster(&mut sim, json!({"volumes": {"claims": first}}));
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!(sim.etcd_members.len(), 3);
    }

    #[test]
    fn cluster_id_mismatch_between_pvcs_is_reported() {
        let mut sim = Sim::converged(3);
        recreate_cluster(&mut sim, json!({"volumes": {}}));
        let mut world = sim.world();
        let statuses =
            [1, 2].map(|cluster_id| (cluster_id, EndpointStatus { cluster_id, ..EndpointStatus::default() }));
        world.etcd =
            EtcdState::Unavailable(ProbeFailure { statuses: BTreeMap::from(statuses), ..ProbeFailure::default() });
        let message = from_pvcs::wait(&world, "").unwrap().summary.message;
        assert!(message.contains("different clusters. Delete this EtcdCluster"), "{message}");
    }

    const FROM_PVCS: Fact = With(|world| world.cluster.spec.bootstrap = from_json(json!({"volumes": {}})));
    const PVC_WITHOUT_MEMBER: Fact = With(|world| world.retained_pvcs.extend(world.members.pop().unwrap().pvc));

    #[test]
    fn members_are_recreated_only_before_cluster_has_formed() {
        assert_allowed_by(plans("Intend"), &[FROM_PVCS, PVC_WITHOUT_MEMBER], &[Unformed]);
    }

    #[test]
    fn no_pod_starts_until_every_pvc_has_member() {
        assert_blocked_by(for_member(0, pods::needs_pod), &[FROM_PVCS, Unformed, NoPod(0)], &[PVC_WITHOUT_MEMBER]);
    }

    #[test]
    fn cluster_id_is_recorded_only_if_all_members_exist_and_agree() {
        let records = |world: &World| from_pvcs::cluster_id(world).is_some();
        let unknown = With(|world| status_mut(world, 0).cluster_id = 0);
        let other = With(|world| status_mut(world, 1).cluster_id += 1);
        assert_blocked_by(records, &[FROM_PVCS, Unformed, NoQuorum, HourLater, unknown], &[other, PVC_WITHOUT_MEMBER]);
    }
}
