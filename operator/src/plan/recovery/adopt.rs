//! Plans the adoption of orphaned objects after a restore from a Kubernetes backup, or after `kubectl delete
//! --cascade=orphan`.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource, ResourceExt};

use crate::crd::label;
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::{EtcdCluster, EtcdMember};
use crate::desired::member::{self, belongs_to};
use crate::desired::name;
use crate::observe::saved::SavedState;

/// Time allowed for a tool such as Velero to restore the namespace. It would report a conflict if the operator created
/// an object first.
const RESTORE_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);
/// Extra wait after a tool such as Velero has restored the EtcdMembers, PVCs and client Secret, so that it can also
/// restore the pods and Services.
const RESTORE_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(5);

/// Returns the state saved in the EtcdCluster's annotation, if a tool such as Velero recreated the resource without its
/// status. Returns `None` for a copy in another namespace: its members would have different DNS names, so it is a new
/// cluster.
pub fn original_state(cluster: &EtcdCluster) -> Option<SavedState> {
    let is_usable = |saved: &SavedState| {
        saved.status.contains_key("clusterId") && Some(&saved.namespace) == cluster.metadata.namespace.as_ref()
    };
    SavedState::from_original(cluster).filter(|saved| cluster.formed_id().is_none() && is_usable(saved))
}

/// The cluster's objects that have been restored so far.
pub struct RestoredObjects<'a> {
    pub etcd_members: &'a [EtcdMember],
    pub pvcs: &'a [PersistentVolumeClaim],
    pub has_client_secret: bool,
    pub now: Timestamp,
}

#[derive(Debug, PartialEq)]
pub enum ResumeDecision {
    /// Keep waiting, with this status message.
    Wait(String),
    /// Create these EtcdMembers, and then write the saved status.
    Resume(Vec<EtcdMember>),
}

/// Decides whether a restored cluster can resume. It never starts without its data.
pub fn resume(cluster: &EtcdCluster, saved: &SavedState, found: &RestoredObjects<'_>) -> ResumeDecision {
    let age = found.now.duration_since(cluster.creation_timestamp().map_or(found.now, |time| time.0));
    let has_member = |member: &String| found.etcd_members.iter().any(|etcd_member| etcd_member.name_any() == *member);
    let has_pvc = |member: &String| found.pvcs.iter().any(|pvc| pvc.name_any() == name::pvc(member));
    if !saved.members.keys().any(has_pvc) {
        let pvcs: Vec<String> = saved.members.keys().map(|member| name::pvc(member)).collect();
        return ResumeDecision::Wait(format!(
            "restore the PVCs {}: this resource is a copy of a cluster whose data is on them. To start without that \
             data, delete it and the objects with the label {}={}, and create it without the annotation {}",
            pvcs.join(", "),
            label::CLUSTER,
            cluster.name_any(),
            label::SAVED
        ));
    }
    let is_complete = saved.members.keys().all(|member| has_member(member) && has_pvc(member))
        && (found.has_client_secret || !saved.status.contains_key("clientSecret"));
    if age < if is_complete { RESTORE_GRACE_PERIOD } else { RESTORE_TIMEOUT } {
        return ResumeDecision::Wait("waiting for the other objects of this restored cluster".to_owned());
    }
    let missing = saved.members.iter().filter(|(member, _)| !has_member(member));
    ResumeDecision::Resume(
        missing.map(|(name, spec)| EtcdMember { spec: spec.clone(), ..member::first(cluster, name) }).collect(),
    )
}

/// Returns whether the operator has created the object for a cluster of this name, and nothing owns it.
pub fn is_orphan(cluster: &EtcdCluster, object: &impl Resource) -> bool {
    let has = |key: &str, value: &str| object.labels().get(key).is_some_and(|found| found == value);
    object.owner_references().is_empty()
        && object.meta().deletion_timestamp.is_none()
        && has(label::MANAGED_BY.0, label::MANAGED_BY.1)
        && has(label::CLUSTER, &cluster.name_any())
}

/// Returns the orphaned EtcdMembers to adopt. A cluster that has bootstrapped its own members doesn't adopt an earlier
/// cluster's members, whose data differs.
pub fn adoptable_members<'a>(cluster: &EtcdCluster, etcd_members: &'a [EtcdMember]) -> Vec<&'a EtcdMember> {
    let own_token = member::first(cluster, "").spec.token;
    let own: Vec<&EtcdMember> = etcd_members.iter().filter(|etcd_member| belongs_to(cluster, etcd_member)).collect();
    let is_related = |etcd_member: &EtcdMember| {
        etcd_member.spec.token == own_token || own.is_empty() || own.iter().any(|own| own.spec.token != own_token)
    };
    let is_reachable = |etcd_member: &EtcdMember| {
        [Mode::Auto, Mode::Disabled]
            .into_iter()
            .any(|mode| name::peer_url(cluster, &etcd_member.name_any(), mode) == etcd_member.spec.peer_url)
    };
    etcd_members
        .iter()
        .filter(|etcd_member| is_orphan(cluster, *etcd_member) && is_reachable(etcd_member) && is_related(etcd_member))
        .collect()
}

/// Returns the owner for an orphaned pod, Service or PDB: its EtcdMember, or else the EtcdCluster.
pub fn owner(cluster: &EtcdCluster, etcd_members: &[EtcdMember], object: &impl Resource) -> Option<OwnerReference> {
    if !is_orphan(cluster, object) {
        return None;
    }
    let mut own = etcd_members.iter().filter(|etcd_member| belongs_to(cluster, etcd_member));
    match object.labels().get(label::MEMBER) {
        Some(member) => own.find(|etcd_member| etcd_member.name_any() == *member)?.controller_owner_ref(&()),
        None => member::owner(cluster),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;
    use crate::observe::World;
    use crate::plan::fixture::Sim;
    use crate::plan::fixture::guards::*;

    /// Returns a cluster, its EtcdMembers and its PVCs as restored from a Kubernetes backup.
    fn restored() -> (EtcdCluster, Vec<EtcdMember>, Vec<PersistentVolumeClaim>) {
        let sim = Sim::converged(3);
        let mut saved = SavedState::new(&sim.cluster, &sim.cluster.status, None);
        saved.members =
            sim.etcd_members.iter().map(|(name, etcd_member)| (name.clone(), etcd_member.spec.clone())).collect();
        let mut cluster = EtcdCluster { status: None, ..sim.cluster.clone() };
        cluster.metadata.uid = Some("restored".to_owned());
        cluster.metadata.creation_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        cluster.annotations_mut().insert(label::SAVED.to_owned(), json!(saved).to_string());
        let mut etcd_members: Vec<EtcdMember> = sim.etcd_members.values().cloned().collect();
        etcd_members.iter_mut().for_each(|etcd_member| etcd_member.metadata.owner_references = None);
        (cluster, etcd_members, sim.pvcs.values().cloned().collect())
    }

    #[test]
    fn restored_cluster_waits_for_objects_and_requires_pvcs() {
        let (cluster, etcd_members, pvcs) = restored();
        let saved = original_state(&cluster).unwrap();
        let after = |seconds, etcd_members: &[EtcdMember], pvcs: &[PersistentVolumeClaim]| {
            let now = Timestamp::from_second(seconds).unwrap();
            resume(&cluster, &saved, &RestoredObjects { etcd_members, pvcs, has_client_secret: true, now })
        };
        assert_eq!(after(10, &etcd_members, &pvcs), ResumeDecision::Resume(Vec::new()));
        assert!(matches!(after(10, &etcd_members[1..], &pvcs), ResumeDecision::Wait(_)));
        let ResumeDecision::Resume(created) = after(60, &etcd_members[1..], &pvcs) else { unreachable!() };
        assert!(created.len() == 1 && created[0].spec == etcd_members[0].spec && belongs_to(&cluster, &created[0]));
        assert!(
            matches!(after(3600, &etcd_members, &[]), ResumeDecision::Wait(why) if why.starts_with("restore the PVCs data-"))
        );
    }

    #[test]
    fn adoption_requires_same_namespace_and_no_conflicting_members() {
        let (mut cluster, mut found, _) = restored();
        assert_eq!(adoptable_members(&cluster, &found).len(), 3);
        found[0].metadata.owner_references = Some(member::owner(&cluster).into_iter().collect());
        assert_eq!(adoptable_members(&cluster, &found).len(), 2, "an interrupted adoption continues");
        found[0] = member::first(&cluster, "a-new");
        assert!(adoptable_members(&cluster, &found).is_empty());
        cluster.metadata.namespace = Some("another".to_owned());
        assert!(adoptable_members(&cluster, &found[1..]).is_empty() && original_state(&cluster).is_none());
    }

    #[test]
    fn saved_state_is_used_only_if_original_has_formed_and_copy_has_not() {
        let (mut cluster, ..) = restored();
        let mut saved = original_state(&cluster).unwrap();
        assert!(original_state(&EtcdCluster { status: Sim::converged(3).cluster.status, ..cluster.clone() }).is_none());
        saved.status.remove("clusterId");
        cluster.annotations_mut().insert(label::SAVED.to_owned(), json!(saved).to_string());
        assert!(original_state(&cluster).is_none());
    }

    #[test]
    fn restored_cluster_waits_for_last_pvc_and_client_secret() {
        let (cluster, etcd_members, pvcs) = &restored();
        let mut saved = original_state(cluster).unwrap();
        saved.status.insert("clientSecret".to_owned(), json!("a-client"));
        let now = Timestamp::from_second(10).unwrap();
        for (count, has_client_secret, resumes) in [(3, true, true), (2, true, false), (3, false, false)] {
            let found = RestoredObjects { etcd_members, pvcs: &pvcs[..count], has_client_secret, now };
            assert_eq!(matches!(resume(cluster, &saved, &found), ResumeDecision::Resume(_)), resumes, "{count} PVCs");
        }
    }

    #[test]
    fn pod_is_adopted_only_if_it_is_live_orphan_of_own_member() {
        fn pod(world: &mut World) -> &mut Pod {
            world.members[0].pod.as_mut().unwrap()
        }
        let adopts = for_member(0, |world, member| {
            owner(&world.cluster, std::slice::from_ref(&member.object), member.pod.as_ref().unwrap()).is_some()
        });
        let orphaned = With(|world| {
            world.members[0].object.metadata.uid = Some("member".to_owned());
            pod(world).owner_references_mut().clear();
        });
        let facts = [
            PodTerminating(0),
            With(|world| drop(pod(world).labels_mut().remove(label::MANAGED_BY.0))),
            With(|world| drop(pod(world).labels_mut().remove(label::CLUSTER))),
            With(|world| world.cluster.metadata.uid = Some("another".to_owned())),
        ];
        assert_blocked_by(adopts, &[orphaned], &facts);
    }
}
