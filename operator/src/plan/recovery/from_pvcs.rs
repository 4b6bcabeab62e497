//! Bootstraps a cluster from the retained PVCs of a deleted EtcdCluster of the same name, unless `bootstrap` names
//! another source. Members keep their names and data. If a quorum of them has PVCs, no write is lost. Otherwise the user
//! can consent to [disaster recovery](super::quorum_loss).

use std::collections::{BTreeMap, BTreeSet};

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;

use super::{comparison, quorum_loss};
use crate::crd::bootstrap::Volumes;
use crate::crd::condition::Reason;
use crate::crd::label;
use crate::crd::member::Begins;
use crate::crd::status::{Phase, RecoveryStatus};
use crate::crd::storage::Policy;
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

/// Returns `bootstrap.volumes`, unless the cluster has already formed. It is implied if there are PVCs, and `bootstrap`
/// is `auto` or unset.
fn pending_spec(world: &World) -> Option<&Volumes> {
    static ALL: Volumes = Volumes { claims: Vec::new() };
    let spec = &world.cluster.spec;
    if world.cluster.formed_id().is_some() {
        return None;
    }
    let has_pvcs = match world.members.first() {
        // Adopted orphans have the token of an earlier EtcdCluster.
        Some(member) => {
            let recreated = desired::member::from_retained_pvc(&world.cluster, &member.name());
            !pods::may_start_empty(member) && member.object.spec.token == recreated.spec.token
        }
        None => world.has_volumes() && (candidates(world).next().is_some() || last_copies(world).next().is_some()),
    };
    let is_implied = has_pvcs && (spec.bootstrap.is_none() || spec.auto_bootstrap().is_some());
    spec.kept_volumes().or(is_implied.then_some(&ALL))
}

/// Returns whether the cluster is forming from retained PVCs.
pub fn is_in_progress(world: &World) -> bool {
    pending_spec(world).is_some()
}

/// Returns the retained PVCs. Without `bootstrap.volumes`, skips those of removed members, and those that Kubernetes is
/// about to delete with their owner.
fn candidates(world: &World) -> impl Iterator<Item = &PersistentVolumeClaim> {
    let is_explicit = world.cluster.spec.kept_volumes().is_some();
    world.retained_pvcs.iter().filter(move |pvc| is_explicit || !is_removed(pvc) && pvc.owner_references().is_empty())
}

fn is_removed(pvc: &PersistentVolumeClaim) -> bool {
    pvc.annotations().contains_key(label::REMOVED) && !pvc.annotations().contains_key(label::DATA_OF)
}

/// Returns the PVCs of removed members, if nothing else may have the data: there is no store to start from, and the
/// data wasn't meant to be deleted with the cluster.
fn last_copies(world: &World) -> impl Iterator<Item = &PersistentVolumeClaim> {
    let spec = &world.cluster.spec;
    let may_be_last = spec.bootstrap.is_none() && spec.storage.reclaim.on_delete == Policy::Retain;
    world.retained_pvcs.iter().filter(move |pvc| may_be_last && is_removed(pvc) && pvc.owner_references().is_empty())
}

fn names<'a>(pvcs: impl Iterator<Item = &'a PersistentVolumeClaim>) -> String {
    pvcs.map(ResourceExt::name_any).collect::<Vec<_>>().join(", ")
}

pub(super) fn delete_command(world: &World) -> String {
    let (namespace, name) = (world.cluster.namespace().unwrap_or_default(), world.cluster.name_any());
    format!("`kubectl delete pvc --namespace {namespace} --selector {}={name}`", label::CLUSTER)
}

/// Returns the retained PVCs to mark as [`label::SUPERSEDED`], in the reconcile in which the cluster forms.
pub fn left_behind(world: &World) -> impl Iterator<Item = &PersistentVolumeClaim> {
    let has_formed = world.etcd.view().is_some();
    world.retained_pvcs.iter().filter(move |pvc| has_formed && !is_superseded(pvc))
}

fn is_superseded(pvc: &PersistentVolumeClaim) -> bool {
    pvc.annotations().contains_key(label::SUPERSEDED)
}

/// Returns the PVCs that the cluster is about to start from.
pub(super) fn chosen(world: &World) -> Vec<&PersistentVolumeClaim> {
    pending_spec(world).and_then(|spec| select(world, spec).ok()).unwrap_or_default()
}

/// Creates the EtcdMember for the next retained PVC, or reports why that isn't possible.
pub fn next(world: &World) -> Option<Decision> {
    let Some(spec) = pending_spec(world) else { return refuse_repeated_bootstrap(world) };
    if let Some(held) = comparison::hold_pvcs(world) {
        return Some(held);
    }
    match select(world, spec) {
        Ok(pvcs) => {
            let member = pvcs.first()?.labels().get(label::MEMBER)?;
            let etcd_member = desired::member::from_retained_pvc(&world.cluster, member);
            Some(
                bootstrapping(format!("{member} is recreated from its PVC"))
                    .with_step(Step::CreateMember(Box::new(etcd_member))),
            )
        }
        Err(why) if world.members.is_empty() => {
            let message = match &world.cluster.spec.bootstrap {
                Some(bootstrap) if bootstrap.auto.is_some() => {
                    format!("bootstrap.auto: {why}. Or delete these PVCs, to start from the store")
                }
                Some(_) => format!("bootstrap.volumes: {why}"),
                None => format!("{why}. Or discard their data and start empty: {}", delete_command(world)),
            };
            Some(Summary::new(Phase::Invalid, Reason::Restoring, message).waiting())
        }
        Err(_) => None,
    }
}

/// A manifest keeps its `bootstrap.restore` or `bootstrap.migrate` long after the first start. Applied again, it would
/// take the clients back to that day, although the PVCs have everything since.
fn refuse_repeated_bootstrap(world: &World) -> Option<Decision> {
    let source = desired::volume::started_from(&world.cluster).filter(|_| world.members.is_empty())?;
    let is_newer = |pvc: &&PersistentVolumeClaim| {
        !is_superseded(pvc) && pvc.annotations().get(label::STARTED_FROM) == Some(&source)
    };
    let newer = Some(names(candidates(world).filter(is_newer))).filter(|names| !names.is_empty())?;
    let message = format!(
        "an earlier EtcdCluster has started from the same spec.bootstrap, and its PVCs have newer data: {newer}. To use \
         them, create this EtcdCluster again without bootstrap. Or discard their data: {}",
        delete_command(world)
    );
    Some(Summary::new(Phase::Invalid, Reason::Restoring, message).waiting())
}

/// Returns whether some PVCs still lack an EtcdMember. No member starts until all exist, or the operator would find
/// unmanaged members in the member list.
pub fn is_creating_members(world: &World) -> bool {
    !chosen(world).is_empty()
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
        [pvcs] if world.cluster.spec.kept_volumes().is_none() && pvcs.iter().any(|pvc| is_superseded(pvc)) => {
            Err(format!(
                "a later EtcdCluster {cluster} has run without the PVCs {}, so its data may be newer. To use them, \
                 create this EtcdCluster again with bootstrap.volumes",
                names(pvcs.iter().copied())
            ))
        }
        [pvcs] => Ok(pvcs.to_vec()),
        [] if !world.members.is_empty() => Ok(Vec::new()),
        _ if origins.is_empty() && last_copies(world).next().is_some() => Err(format!(
            "an earlier EtcdCluster {cluster} has left only PVCs of removed members, whose data is outdated: {}. To use \
             one, create this EtcdCluster again with its name in bootstrap.volumes.claims",
            names(last_copies(world))
        )),
        _ if origins.is_empty() => Err(format!("no earlier EtcdCluster {cluster} has left PVCs in this namespace")),
        _ => Err(ambiguous(&origins)),
    }
}

/// Builds an error message that lists the PVCs by their original cluster.
fn ambiguous(origins: &BTreeMap<Option<&String>, Vec<&PersistentVolumeClaim>>) -> String {
    let lists = origins.iter().map(|(origin, pvcs)| {
        let what = if origin.is_some() { "of one cluster" } else { "of unknown clusters" };
        let newest = pvcs.iter().filter_map(|pvc| pvc.creation_timestamp()).max();
        let since = newest.map(|time| format!(" (the newest was created at {})", time.0)).unwrap_or_default();
        format!("{what}: {}{since}", names(pvcs.iter().copied()))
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
    } else if let Some(id) = id_without_quorum(world) {
        message += &format!(". {}", quorum_loss::consent_instructions_for(world, id));
    } else if world.members.iter().all(|member| !member.has_live_pvc() && member.retained_pv().is_none()) {
        message += ". Their PVCs were deleted: to start without them, delete this EtcdCluster and create it again";
    } else if world.cluster.spec.kept_volumes().is_none() && is_overdue(world) {
        message += ". Only if their volumes are lost, delete this EtcdCluster, then its PVCs, and create it again: all \
                    data on them is lost then";
    }
    Some(bootstrapping(message).waiting())
}

/// Returns whether the recreated members have had the time to start, and none of them responds.
fn is_overdue(world: &World) -> bool {
    let timeout = SignedDuration::from_secs(world.cluster.spec.repair.member_unreachable_after_seconds);
    let created = world.members.iter().filter_map(|member| member.object.creation_timestamp()).max();
    created.is_some_and(|time| world.now.duration_since(time.0) > timeout)
        && pods::starting(world).next().is_none()
        && world.members.iter().all(is_unidentified)
}

/// Returns the last disaster recovery of the EtcdCluster that has left the members' PVCs behind.
pub fn last_recovery(world: &World) -> Option<RecoveryStatus> {
    let pvcs = world.members.iter().filter_map(|member| member.pvc.as_ref());
    let saved = pvcs.filter_map(|pvc| serde_json::from_str(pvc.annotations().get(label::RECOVERY)?).ok());
    saved.max_by_key(|recovery: &RecoveryStatus| recovery.number)
}

/// Returns the cluster ids that the members report.
fn cluster_ids(world: &World) -> BTreeSet<u64> {
    match &world.etcd {
        // etcd's metrics don't show the cluster id.
        EtcdState::Unavailable(failure) => {
            failure.statuses.values().map(|status| status.cluster_id).filter(|id| *id != 0).collect()
        }
        EtcdState::NoMembers | EtcdState::Available(_) => BTreeSet::new(),
    }
}

/// Returns the cluster id if the members recreated from PVCs have started but have no quorum.
pub(super) fn id_without_quorum(world: &World) -> Option<u64> {
    let (_, ids) = (pending_spec(world)?, cluster_ids(world));
    let is_final = ids.len() == 1 && !is_creating_members(world) && pods::starting(world).next().is_none();
    ids.first().copied().filter(|_| is_final)
}

/// Returns the cluster id to record in the status without a quorum, which enables disaster recovery. It also ends the
/// comparison of the PVCs with the store, so with a store, it waits for the user's consent.
pub fn cluster_id(world: &World) -> Option<u64> {
    let id = id_without_quorum(world)?;
    let is_released = || quorum_loss::has_consent_for(world, id) && comparison::hold_pvcs(world).is_none();
    (comparison::lineage_of_pvcs(world).is_none() || is_released()).then_some(id)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use jiff::SignedDuration;
    use kube::ResourceExt;
    use serde_json::{Value, json};

    use crate::crd::condition::Reason;
    use crate::crd::label;
    use crate::crd::status::Phase;
    use crate::crd::v1alpha1::EtcdClusterStatus;
    use crate::observe::{EndpointStatus, EtcdState, ProbeFailure, World};
    use crate::plan::Decision;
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
    fn auto_bootstrap_uses_pvcs_only_if_the_store_has_no_successor() {
        let mut sim = Sim::converged(3);
        for pvc in sim.pvcs.values_mut() {
            pvc.annotations_mut().insert(label::LINEAGE.to_owned(), "c1".to_owned());
        }
        recreate_cluster(&mut sim, json!({"auto": {"scheduleName": "nightly"}}));
        let mut world = sim.world();
        for (best, is_used) in [(None, false), (Some("store"), false), (Some("unclear"), false), (Some("member"), true)]
        {
            world.pvc_comparison = best.map(|best| super::comparison::tests::compared(best, 1));
            assert_eq!(crate::plan::next(&world).step.is_some(), is_used, "{best:?}");
        }
        recreate_cluster(&mut sim, json!({"volumes": {}}));
        assert_eq!(sim.converge().summary.phase, Phase::Running);

        // The members have just got a quorum, at a revision below or at the store's.
        let mut world = sim.world();
        world.cluster.spec.bootstrap = serde_json::from_value(json!({"auto": {"scheduleName": "nightly"}})).unwrap();
        world.cluster.status = Some(EtcdClusterStatus::default());
        let own = world.etcd.view().unwrap().statuses.values().map(|status| status.revision).max().unwrap();
        for (stored, has_formed) in [(own + 1, false), (own, true)] {
            world.pvc_comparison = Some(super::comparison::tests::compared("member", stored));
            let status = crate::status::compute(&world, &crate::plan::next(&world));
            assert_eq!(status.cluster_id.is_some(), has_formed, "{:?}", status.message);
            assert!(!pods::has_served_clients(&world, &world.members[0]));
        }

        // They lack a change of users.
        let mut lagging = world.clone();
        view_mut(&mut lagging).statuses.values_mut().for_each(|status| status.auth_revision = Some(1));
        assert!(super::comparison::hold_pvcs(&lagging).is_some());

        // Expired leases have raised the revision before the operator has seen it.
        let mut expired = world.clone();
        status_mut(&mut expired, 0).revision_before_expiry = Some(own - 1);
        assert!(super::comparison::hold_pvcs(&expired).is_some());

        // The member that knew it has restarted.
        let annotations = world.members[0].pvc.as_mut().unwrap().annotations_mut();
        annotations.insert(label::FOUND_AT_REVISION.to_owned(), (own - 1).to_string());
        assert!(super::comparison::hold_pvcs(&world).is_some());
        world.members[0].pvc.as_mut().unwrap().annotations_mut().remove(label::FOUND_AT_REVISION);

        // A loss of the quorum doesn't end the comparison, but the user's consent does.
        let statuses = world.etcd.view().unwrap().statuses.clone();
        world.etcd = EtcdState::Unavailable(ProbeFailure { statuses, ..ProbeFailure::default() });
        world.now += SignedDuration::from_hours(1);
        let consent = format!("{:x}-1", sim.cluster_id);
        assert!(from_pvcs::cluster_id(&world).is_none());
        assert!(from_pvcs::wait(&world, "").unwrap().summary.message.contains(&consent));
        world.cluster.spec.recovery = from_json(json!({"consent": consent}));
        assert_eq!(from_pvcs::cluster_id(&world), Some(sim.cluster_id));
        world.pvc_comparison = Some(super::comparison::tests::compared("member", own + 1));
        assert!(from_pvcs::cluster_id(&world).is_none());

        // Expired leases hide no lag without a quorum either.
        world.pvc_comparison = Some(super::comparison::tests::compared("member", own));
        let annotations = world.members[0].pvc.as_mut().unwrap().annotations_mut();
        annotations.insert(label::FOUND_AT_REVISION.to_owned(), (own - 1).to_string());
        assert!(from_pvcs::cluster_id(&world).is_none());
    }

    #[test]
    fn consent_of_an_earlier_etcd_cluster_stays_used() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.recovery = from_json(json!({"consent": format!("{:x}-1", sim.cluster_id)}));
        let mut world = sim.world();
        assert!(super::quorum_loss::has_consent(&world));
        let used = json!({"number": 1, "survivor": "a-1", "started": "2026-01-01T00:00:00Z", "isDone": true});
        world.members[0].pvc.as_mut().unwrap().annotations_mut().insert(label::RECOVERY.to_owned(), used.to_string());
        world.cluster.status = Some(crate::status::compute(&world, &crate::plan::next(&world)));
        assert!(!super::quorum_loss::has_consent(&world));
    }

    #[test]
    fn reapplied_manifest_returns_its_data_until_the_pvcs_are_deleted() {
        let mut sim = Sim::converged(3);
        let (before, entries) = (names(&sim), sim.entries.clone());
        recreate_cluster(&mut sim, Value::Null);
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!((names(&sim), &sim.entries), (before, &entries));
        recreate_cluster(&mut sim, Value::Null);
        sim.pvcs.clear();
        assert_eq!(sim.reconcile(Fault::None).summary.reason, Reason::Forming);
    }

    #[test]
    fn reapplied_manifest_waits_beside_pvcs_that_it_cannot_use() {
        for (key, value) in [(label::REMOVED, "true"), (label::SUPERSEDED, "true"), (label::DATA_OF, "")] {
            let mut sim = Sim::converged(3);
            for (name, pvc) in &mut sim.pvcs {
                let value = if value.is_empty() { name } else { value };
                pvc.annotations_mut().insert(key.to_owned(), value.to_owned());
                pvc.annotations_mut().retain(|other, _| key != label::REMOVED || other != label::DATA_OF);
            }
            recreate_cluster(&mut sim, Value::Null);
            let Decision { step, summary, .. } = sim.reconcile(Fault::None);
            assert!(step.is_none() && summary.message.contains("start empty: `kubectl delete pvc"), "{summary:?}");
        }
    }

    #[test]
    fn reapplied_manifest_does_not_repeat_its_restore_or_migration_beside_its_pvcs() {
        let restore = |name| json!({"restore": {"backupName": name}});
        let migrate = json!({"migrate": {"endpoints": ["http://old.test:2379"]}});
        for (first, second, waits) in
            [(restore("a"), restore("a"), true), (migrate.clone(), migrate, true), (restore("a"), restore("b"), false)]
        {
            let mut sim = Sim::converged(3);
            sim.cluster.spec.bootstrap = from_json(first);
            for (pvc, member) in sim.pvcs.values_mut().zip(sim.etcd_members.values()) {
                *pvc.annotations_mut() = crate::desired::volume::annotations(&sim.cluster, member);
            }
            recreate_cluster(&mut sim, second);
            let Decision { step, summary, .. } = crate::plan::next(&sim.world());
            assert_eq!(step.is_none() && summary.message.contains("newer data"), waits, "{summary:?}");
        }
    }

    #[test]
    fn pvc_of_a_first_member_that_never_started_is_deleted_with_its_cluster() {
        let mut sim = Sim::new(3);
        sim.set_image_missing(true);
        sim.reconcile(Fault::None);
        sim.tick();
        recreate_cluster(&mut sim, Value::Null);
        assert_eq!((sim.pvcs.len(), sim.reconcile(Fault::None).summary.reason), (1, Reason::Forming));
    }

    #[test]
    fn deleting_the_pvcs_is_suggested_only_after_no_member_has_started_for_long() {
        let suggests = |world: &World| from_pvcs::wait(world, "").unwrap().summary.message.contains("then its PVCs");
        let silent = [Voters(1), Unformed, Down(0), NoQuorum, NoId(0)];
        assert_allowed_by(suggests, &[&silent[..], &[PodStuck(0)]].concat(), &[HourLater]);
        assert!(!suggests(&world_with(&silent)) && !suggests(&world_with(&[Unformed, NoQuorum, HourLater])));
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
