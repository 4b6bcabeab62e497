//! Bootstraps a cluster from the retained PVCs of a deleted EtcdCluster of the same name (`bootstrap.volumes`). Members
//! keep their names and data. If a quorum of them has PVCs, no write is lost. Otherwise the user can consent to
//! [disaster recovery](super::recover).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;

use crate::crd::bootstrap::Volumes;
use crate::crd::condition::Reason;
use crate::crd::label;
use crate::crd::member::Begins;
use crate::crd::status::Phase;
use crate::desired::{self, name};
use crate::observe::{Answer, Etcd, Member, World};
use crate::plan::membership::presence;
use crate::plan::step::{Decision, Situation, Step};

/// Advice for when the PVCs belong to several clusters.
const CHOOSE: &str = "Delete this EtcdCluster, which has no data yet, and create it again with the names of the PVCs that it should start from \
                      in bootstrap.volumes.claims";

fn returning(message: String) -> Situation {
    Situation::new(Phase::Forming, Reason::Restoring, message)
}

/// Returns `bootstrap.volumes`, unless the cluster has already formed.
fn asked(world: &World) -> Option<&Volumes> {
    world.cluster.spec.kept_volumes().filter(|_| world.cluster.formed_id().is_none())
}

/// Creates the EtcdMember for the next retained PVC, or reports why that isn't possible.
pub fn next(world: &World) -> Option<Decision> {
    match select(world, asked(world)?) {
        Ok(claims) => {
            let member = claims.first()?.labels().get(label::MEMBER)?;
            let record = desired::member::returning(&world.cluster, member);
            Some(returning(format!("{member} is recreated from its PVC")).with(Step::Intend(Box::new(record))))
        }
        Err(why) if world.members.is_empty() => {
            let message = format!("bootstrap.volumes: {why}");
            Some(Situation::new(Phase::Invalid, Reason::Restoring, message).waiting())
        }
        Err(_) => None,
    }
}

/// Returns whether some PVCs still lack an EtcdMember. No member starts until all exist, or the operator would find
/// unmanaged members in the member list.
pub fn is_gathering(world: &World) -> bool {
    asked(world).is_some_and(|asked| select(world, asked).is_ok_and(|claims| !claims.is_empty()))
}

/// Returns the PVCs that have no EtcdMember yet. Fails if it is ambiguous which PVCs belong together.
fn select<'a>(world: &'a World, asked: &Volumes) -> Result<Vec<&'a PersistentVolumeClaim>, String> {
    let cluster = world.cluster.name_any();
    if !asked.claims.is_empty() {
        let is_back = |claim: &&String| world.members.iter().any(|member| name::volume(&member.name()) == **claim);
        let find = |claim: &String| {
            let found = world.kept.iter().find(|kept| kept.name_any() == *claim);
            found.ok_or_else(|| format!("no earlier EtcdCluster {cluster} has left a PVC {claim} in this namespace"))
        };
        return asked.claims.iter().filter(|claim| !is_back(claim)).map(find).collect();
    }
    let mut origins: BTreeMap<Option<&String>, Vec<&PersistentVolumeClaim>> = BTreeMap::new();
    for claim in &world.kept {
        origins.entry(claim.annotations().get(label::DATA_OF)).or_default().push(claim);
    }
    // The PVCs of removed members lack the `DATA_OF` annotation.
    let known: Vec<_> = origins.iter().filter(|(origin, _)| origin.is_some()).map(|(_, claims)| claims).collect();
    match known.as_slice() {
        [claims] => Ok(claims.to_vec()),
        [] if !world.members.is_empty() => Ok(Vec::new()),
        _ if origins.is_empty() => Err(format!("no earlier EtcdCluster {cluster} has left PVCs in this namespace")),
        _ => Err(ambiguous(&origins)),
    }
}

/// Builds an error message that lists the PVCs by their original cluster.
fn ambiguous(origins: &BTreeMap<Option<&String>, Vec<&PersistentVolumeClaim>>) -> String {
    let lists = origins.iter().map(|(origin, claims)| {
        let names: Vec<String> = claims.iter().map(|claim| claim.name_any()).collect();
        let what = if origin.is_some() { "of one cluster" } else { "of unknown clusters" };
        let newest = claims.iter().filter_map(|claim| claim.creation_timestamp()).max();
        let since = newest.map(|time| format!(" (the newest was created at {})", time.0)).unwrap_or_default();
        format!("{what}: {}{since}", names.join(", "))
    });
    format!("it isn't clear which PVCs belong together. {CHOOSE} ({})", lists.collect::<Vec<_>>().join("; "))
}

/// Returns whether the member was recreated from a PVC and its id isn't known yet. The cluster may have removed it.
pub fn is_unknown(member: &Member) -> bool {
    member.object.spec.begins == Begins::Joined && member.id().is_none()
}

/// Records the id of a recreated member as soon as it responds.
pub fn identify(world: &World, answers: &BTreeMap<u64, Answer>) -> Option<Decision> {
    let (member, id) = world.members.iter().filter(|member| is_unknown(member)).find_map(|member| {
        let (id, _) = answers.iter().find(|(_, answer)| answer.member == member.name())?;
        Some((member, *id))
    })?;
    let initial_cluster = member.object.spec.initial_cluster.clone()?;
    let situation = returning(format!("{} is back", member.name()));
    Some(situation.with(Step::Record { member: member.name(), id, initial_cluster }))
}

/// Reports that the recreated members have no quorum yet.
pub fn wait(world: &World, why: &str) -> Option<Decision> {
    asked(world)?;
    let obstacle = world.members.iter().find_map(|member| member.obstacle(world.now));
    let why = obstacle.map_or_else(|| why.to_owned(), |obstacle| format!(" ({obstacle})"));
    let mut message = format!("waiting for a quorum of the earlier members{why}");
    if cluster_ids(world).len() > 1 {
        message += &format!(". Their PVCs have the data of different clusters. {CHOOSE}");
    }
    Some(returning(message).waiting())
}

/// Returns the cluster ids that the members report.
fn cluster_ids(world: &World) -> BTreeSet<u64> {
    match &world.etcd {
        Etcd::Silent(silence) => silence.answers.values().map(|answer| answer.cluster_id).collect(),
        Etcd::NoMembers | Etcd::Seen(_) => BTreeSet::new(),
    }
}

/// Returns the cluster id if the recreated members have started but have no quorum. Once the id is in the status, this
/// is handled as quorum loss.
pub fn cluster_id(world: &World) -> Option<u64> {
    let (_, ids) = (asked(world)?, cluster_ids(world));
    let is_final = ids.len() == 1 && !is_gathering(world) && presence::starting(world).next().is_none();
    ids.first().copied().filter(|_| is_final)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use jiff::SignedDuration;
    use kube::ResourceExt;
    use serde_json::{Value, json};

    use crate::crd::label;
    use crate::crd::status::{EtcdClusterStatus, Phase};
    use crate::observe::{Answer, Etcd, Silence};
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::recovery::revive;

    /// Deletes the EtcdCluster with its EtcdMembers and pods, and creates another one of the same name with this `bootstrap`.
    fn replace(sim: &mut Sim, bootstrap: Value) {
        sim.records.clear();
        sim.pods.clear();
        sim.cluster.metadata.uid = Some("another".to_owned());
        sim.cluster.spec.bootstrap = serde_json::from_value(bootstrap).unwrap();
        sim.cluster.status = Some(EtcdClusterStatus::default());
    }

    fn names(sim: &Sim) -> BTreeSet<String> {
        sim.records.keys().cloned().collect()
    }

    #[test]
    fn members_are_recreated_from_retained_pvcs() {
        let mut sim = Sim::settled(3);
        let (before, rows, done) = (names(&sim), sim.rows.clone(), sim.done.len());
        replace(&mut sim, json!({"volumes": {}}));
        assert_eq!(sim.settle().situation.phase, Phase::Running);
        assert_eq!((names(&sim), &sim.rows), (before, &rows));
        assert_eq!(sim.kinds()[done..], ["Intend", "Intend", "Intend", "Record", "Record", "Record"]);
        let id = sim.cluster.status.as_ref().unwrap().cluster_id.clone();
        assert_eq!(id, Some(format!("{:x}", sim.cluster_id)));
        // After bootstrap, the cluster scales normally.
        sim.scale(5);
        sim.settle();
        assert_eq!(sim.rows.len(), 5);
    }

    #[test]
    fn replaced_member_does_not_rejoin_from_retained_pvc() {
        let mut sim = Sim::settled(3);
        let gone = sim.follower();
        let (name, kept) = (sim.name_of(gone), sim.volumes.clone());
        sim.delete_claims(std::slice::from_ref(&name));
        sim.settle();
        let members = names(&sim);
        assert!(!members.contains(&name));
        // The user has kept the replaced member's PVC. Without the annotation, it isn't selected.
        let mut claim = kept[&format!("data-{name}")].clone();
        claim.annotations_mut().remove(label::DATA_OF);
        sim.volumes.insert(claim.name_any(), claim.clone());
        replace(&mut sim, json!({"volumes": {}}));
        sim.settle();
        assert_eq!(names(&sim), members);

        // If the user lists that PVC explicitly, etcd's member list still decides.
        let claims: Vec<String> = sim.volumes.keys().cloned().collect();
        assert_eq!(claims.len(), 4);
        replace(&mut sim, json!({"volumes": {"claims": claims}}));
        sim.settle();
        assert_eq!((names(&sim), sim.rows.len()), (members, 3));
        assert!(sim.volumes.contains_key(&claim.name_any()), "its volume stays");
    }

    #[test]
    fn bootstrap_from_minority_of_pvcs_requires_recovery_consent() {
        let mut sim = Sim::settled(3);
        let survivor = sim.name_of(sim.follower());
        sim.volumes.retain(|claim, _| *claim == format!("data-{survivor}"));
        replace(&mut sim, json!({"volumes": {}}));
        for _ in 0..10 {
            sim.breathe();
            assert_eq!(sim.reconcile(Fault::None).situation.phase, Phase::Forming);
        }
        for _ in 0..5 {
            sim.now += SignedDuration::from_secs(100);
            sim.reconcile(Fault::None);
        }
        let told = sim.reconcile(Fault::None).situation;
        let consent = format!("{:x}-1", sim.cluster_id);
        assert!(told.phase == Phase::Unavailable && told.message.contains(&consent), "{}", told.message);
        sim.cluster.spec.recovery = serde_json::from_value(json!({"consent": consent})).unwrap();
        for _ in 0..100 {
            sim.breathe();
            sim.reconcile(Fault::None);
        }
        assert!(sim.rows.len() == 3 && names(&sim).contains(&survivor), "{:?}", sim.kinds());
    }

    #[test]
    fn bootstrap_from_missing_pvcs_never_starts_empty() {
        for (volumes, words) in [
            (json!({"claims": ["data-a-other"]}), "has left a PVC data-a-other"),
            (json!({}), "has left PVCs in this namespace"),
        ] {
            let mut sim = Sim::settled(1);
            sim.volumes.clear();
            replace(&mut sim, json!({"volumes": volumes}));
            let decision = sim.reconcile(Fault::None);
            assert_eq!((decision.step, decision.situation.phase), (None, Phase::Invalid));
            assert!(decision.situation.message.contains(words), "{}", decision.situation.message);
        }
    }

    /// This happens if a new cluster was created before the user noticed that the old one was gone.
    #[test]
    fn pvcs_of_two_clusters_are_never_mixed() {
        let mut sim = Sim::settled(3);
        let first: Vec<String> = sim.volumes.keys().cloned().collect();
        let mut claim = sim.volumes[&first[0]].clone();
        claim.annotations_mut().insert(label::DATA_OF.to_owned(), "second".to_owned());
        claim.metadata.name = Some("data-a-second".to_owned());
        sim.volumes.insert(claim.name_any(), claim);
        replace(&mut sim, json!({"volumes": {}}));
        let decision = sim.reconcile(Fault::None);
        let message = decision.situation.message;
        assert!(decision.step.is_none() && message.contains(&first.join(", ")), "{message}");
        replace(&mut sim, json!({"volumes": {"claims": first}}));
        assert_eq!(sim.settle().situation.phase, Phase::Running);
        assert_eq!(sim.records.len(), 3);
    }

    /// The PVCs that the user has named are of different clusters.
    #[test]
    fn cluster_id_mismatch_between_pvcs_is_reported() {
        let mut sim = Sim::settled(3);
        replace(&mut sim, json!({"volumes": {}}));
        let mut world = sim.world();
        let answers = [1, 2].map(|cluster_id| (cluster_id, Answer { cluster_id, ..Answer::default() }));
        world.etcd = Etcd::Silent(Silence { answers: BTreeMap::from(answers), ..Silence::default() });
        let message = revive::wait(&world, "").unwrap().situation.message;
        assert!(message.contains("different clusters. Delete this EtcdCluster"), "{message}");
    }
}
