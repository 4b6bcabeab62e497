//! Plans the adoption of orphaned objects after a restore from a Kubernetes backup, or after `kubectl delete
//! --cascade=orphan`.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource, ResourceExt};

use crate::crd::tls::Mode;
use crate::crd::{EtcdCluster, EtcdMember, label};
use crate::desired::member::{self, is_own};
use crate::desired::name;
use crate::observe::saved::Saved;

/// Time allowed for a tool such as Velero to restore the namespace. It would report a conflict if the operator created
/// an object first.
const ALL_OBJECTS: SignedDuration = SignedDuration::from_secs(60);
/// Time allowed for restoring the objects that the operator doesn't check for, such as pods and Services.
const OTHER_OBJECTS: SignedDuration = SignedDuration::from_secs(5);

/// Returns the saved state of a cluster that was restored without its status. In another namespace, the members would have other DNS names,
/// so the resource counts as a new cluster there.
pub fn original(cluster: &EtcdCluster) -> Option<Saved> {
    let is_usable = |saved: &Saved| {
        saved.status.contains_key("clusterId") && Some(&saved.namespace) == cluster.metadata.namespace.as_ref()
    };
    Saved::of_original(cluster).filter(|saved| cluster.formed_id().is_none() && is_usable(saved))
}

/// The cluster's objects that have been restored so far.
pub struct Restored<'a> {
    pub records: &'a [EtcdMember],
    pub claims: &'a [PersistentVolumeClaim],
    pub has_client_secret: bool,
    pub now: Timestamp,
}

#[derive(Debug, PartialEq)]
pub enum Return {
    /// Keep waiting, with this status message.
    Wait(String),
    /// Create these EtcdMembers, and then write the saved status.
    Resume(Vec<EtcdMember>),
}

/// Decides whether a restored cluster can resume. It never starts without its data.
pub fn resume(cluster: &EtcdCluster, saved: &Saved, found: &Restored<'_>) -> Return {
    let age = found.now.duration_since(cluster.creation_timestamp().map_or(found.now, |time| time.0));
    let has_record = |member: &String| found.records.iter().any(|record| record.name_any() == *member);
    let has_claim = |member: &String| found.claims.iter().any(|claim| claim.name_any() == name::volume(member));
    if !saved.members.keys().any(has_claim) {
        let claims: Vec<String> = saved.members.keys().map(|member| name::volume(member)).collect();
        return Return::Wait(format!(
            "restore the PVCs {}: this resource is a copy of a cluster whose data is on them. To start without that data, delete it and the \
             objects with the label {}={}, and create it without the annotation {}",
            claims.join(", "),
            label::CLUSTER,
            cluster.name_any(),
            label::SAVED
        ));
    }
    let is_complete = saved.members.keys().all(|member| has_record(member) && has_claim(member))
        && (found.has_client_secret || !saved.status.contains_key("clientSecret"));
    if age < if is_complete { OTHER_OBJECTS } else { ALL_OBJECTS } {
        return Return::Wait("waiting for the other objects of this restored cluster".to_owned());
    }
    let missing = saved.members.iter().filter(|(member, _)| !has_record(member));
    Return::Resume(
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

/// Returns the EtcdMembers that the cluster adopts. A cluster that has formed with members of its own doesn't adopt those of an
/// earlier one: they have other data.
pub fn records<'a>(cluster: &EtcdCluster, records: &'a [EtcdMember]) -> Vec<&'a EtcdMember> {
    let own_token = member::first(cluster, "").spec.token;
    let own: Vec<&EtcdMember> = records.iter().filter(|record| is_own(cluster, record)).collect();
    let is_related = |record: &EtcdMember| {
        record.spec.token == own_token || own.is_empty() || own.iter().any(|own| own.spec.token != own_token)
    };
    let is_reachable = |record: &EtcdMember| {
        [Mode::Auto, Mode::Disabled]
            .into_iter()
            .any(|mode| name::peer_url(cluster, &record.name_any(), mode) == record.spec.peer_url)
    };
    records.iter().filter(|record| is_orphan(cluster, *record) && is_reachable(record) && is_related(record)).collect()
}

/// Returns the owner for an orphaned pod, Service or PDB: its EtcdMember, or else the EtcdCluster.
pub fn owner(cluster: &EtcdCluster, records: &[EtcdMember], object: &impl Resource) -> Option<OwnerReference> {
    if !is_orphan(cluster, object) {
        return None;
    }
    let mut own = records.iter().filter(|record| is_own(cluster, record));
    match object.labels().get(label::MEMBER) {
        Some(member) => own.find(|record| record.name_any() == *member)?.controller_owner_ref(&()),
        None => member::owner(cluster),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;
    use crate::plan::fixture::Sim;

    /// Returns a cluster, its EtcdMembers and its PVCs as restored from a Kubernetes backup.
    fn restored() -> (EtcdCluster, Vec<EtcdMember>, Vec<PersistentVolumeClaim>) {
        let sim = Sim::settled(3);
        let mut saved = Saved::new(&sim.cluster, &sim.cluster.status, None);
        saved.members = sim.records.iter().map(|(name, record)| (name.clone(), record.spec.clone())).collect();
        let mut cluster = EtcdCluster { status: None, ..sim.cluster.clone() };
        cluster.metadata.uid = Some("restored".to_owned());
        cluster.metadata.creation_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        cluster.annotations_mut().insert(label::SAVED.to_owned(), json!(saved).to_string());
        let mut records: Vec<EtcdMember> = sim.records.values().cloned().collect();
        records.iter_mut().for_each(|record| record.metadata.owner_references = None);
        (cluster, records, sim.volumes.values().cloned().collect())
    }

    #[test]
    fn restored_cluster_waits_for_objects_and_requires_pvcs() {
        let (cluster, records, claims) = restored();
        let saved = original(&cluster).unwrap();
        let after = |seconds, records: &[EtcdMember], claims: &[PersistentVolumeClaim]| {
            let now = Timestamp::from_second(seconds).unwrap();
            resume(&cluster, &saved, &Restored { records, claims, has_client_secret: true, now })
        };
        assert_eq!(after(10, &records, &claims), Return::Resume(Vec::new()));
        assert!(matches!(after(10, &records[1..], &claims), Return::Wait(_)));
        let Return::Resume(made) = after(60, &records[1..], &claims) else { unreachable!() };
        assert!(made.len() == 1 && made[0].spec == records[0].spec && is_own(&cluster, &made[0]));
        assert!(matches!(after(3600, &records, &[]), Return::Wait(why) if why.starts_with("restore the PVCs data-")));
    }

    #[test]
    fn adoption_requires_same_namespace_and_no_conflicting_members() {
        let (mut cluster, mut found, _) = restored();
        assert_eq!(records(&cluster, &found).len(), 3);
        found[0].metadata.owner_references = Some(member::owner(&cluster).into_iter().collect());
        assert_eq!(records(&cluster, &found).len(), 2, "an interrupted adoption continues");
        found[0] = member::first(&cluster, "a-new");
        assert!(records(&cluster, &found).is_empty());
        cluster.metadata.namespace = Some("another".to_owned());
        assert!(records(&cluster, &found[1..]).is_empty() && original(&cluster).is_none());
    }
}
