#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test is its report")]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use super::*;
use crate::plan::fixture::Sim;

/// Returns a cluster, its EtcdMembers and its claims as a backup of Kubernetes restores them.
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
fn a_restored_cluster_waits_for_its_objects_and_never_resumes_without_volumes() {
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
fn members_are_adopted_only_in_their_namespace_and_not_beside_other_data() {
    let (mut cluster, mut found, _) = restored();
    assert_eq!(records(&cluster, &found).len(), 3);
    found[0].metadata.owner_references = Some(member::owner(&cluster).into_iter().collect());
    assert_eq!(records(&cluster, &found).len(), 2, "an interrupted adoption continues");
    found[0] = member::first(&cluster, "a-new");
    assert!(records(&cluster, &found).is_empty());
    cluster.metadata.namespace = Some("another".to_owned());
    assert!(records(&cluster, &found[1..]).is_empty() && original(&cluster).is_none());
}
