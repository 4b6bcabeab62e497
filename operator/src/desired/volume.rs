//! A member's PVC.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{Resource, ResourceExt};

use super::backup::origin::BootstrapSource;
use super::{database, flags, inherited, member, name, quantity, requested_storage};
use crate::crd::label;
use crate::crd::member::Begins;
use crate::crd::storage::{Medium, Policy};
use crate::crd::v1alpha1::{EtcdCluster, EtcdMember, EtcdRestore};

const MIB: f64 = 1_048_576.0;
/// A file system's own data and reserved blocks take up to a tenth of what it offers.
pub const FILE_SYSTEM_FACTOR: f64 = 1.1;
/// What `quorate-backup restore` needs besides two copies of the snapshot.
const RESTORE_RESERVE_BYTES: f64 = 160.0 * MIB;

/// Returns a PVC's owner references: the EtcdCluster if `reclaim.onDelete` is `Delete`. Otherwise there are none, so
/// the PVC outlives its member and the cluster.
pub fn owners(cluster: &EtcdCluster) -> Vec<OwnerReference> {
    cluster.owner_ref(&()).filter(|_| cluster.spec.storage.reclaim.on_delete == Policy::Delete).into_iter().collect()
}

/// Like [`owners`], but the cluster also owns its first member's PVC until that member serves. Otherwise a recreated
/// cluster would wait for the data of a member that never started.
pub fn initial_owners(cluster: &EtcdCluster, member: &EtcdMember) -> Vec<OwnerReference> {
    let is_unformed =
        member.spec.begins == Begins::Forming && cluster.formed_id().is_none() && cluster.spec.spanning().is_none();
    if is_unformed { cluster.owner_ref(&()).into_iter().collect() } else { owners(cluster) }
}

/// A label that PVCs must not have: Argo CD prunes ownerless objects that carry it.
pub const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";

/// Returns the PVC for the first member of an EtcdRestore, before that member exists. Until then, the EtcdRestore owns
/// the PVC. Returns `None` if the data is kept in memory.
pub fn pvc_for_restore(
    restore: &EtcdRestore,
    cluster: &EtcdCluster,
    member: &EtcdMember,
    source: &BootstrapSource,
) -> Option<PersistentVolumeClaim> {
    let mut pvc = pvc_for_source(cluster, member, source);
    pvc.labels_mut().insert(label::RESTORE.to_owned(), name::shortened(&restore.name_any(), name::MAX_LABEL_LEN));
    pvc.metadata.owner_references = Some(restore.owner_ref(&()).into_iter().collect());
    (cluster.spec.storage.medium == Medium::Disk).then_some(pvc)
}

/// Returns whether the PVC would be deleted together with the EtcdRestore that created it.
pub fn is_owned_by_restore(pvc: &PersistentVolumeClaim) -> bool {
    pvc.owner_references().iter().any(|owner| owner.kind == EtcdRestore::kind(&()))
}

/// Returns whether the PVC has the operator's finalizer, which preserves its data after a delete request.
pub fn has_finalizer(pvc: &PersistentVolumeClaim) -> bool {
    pvc.finalizers().iter().any(|finalizer| finalizer == label::HELD)
}

/// Returns the size of a new PVC. With automatic expansion, it is at least as large as the existing ones.
pub fn size(cluster: &EtcdCluster) -> Quantity {
    let storage = &cluster.spec.storage;
    let present = cluster.status.as_ref().and_then(|status| status.volume_size.clone()).map(Quantity);
    let grown = present
        .zip(storage.max_size.clone())
        .map(|(present, limit)| if quantity::bytes(&present) <= quantity::bytes(&limit) { present } else { limit });
    let sizes = size_for_data(cluster).into_iter().chain(grown).chain([storage.size.clone()]);
    quantity::largest(sizes).unwrap_or_else(|| storage.size.clone())
}

/// Returns a size that allows the same quota as the existing PVCs, if the data has outgrown `storage.size`.
fn size_for_data(cluster: &EtcdCluster) -> Option<Quantity> {
    let bytes = |size: &Option<String>| quantity::bytes(&Quantity(size.clone()?));
    let (status, raised) = (cluster.status.as_ref()?, flags::raised_quota(cluster).map(|quota| quota as f64));
    // The rule for an edit of the size.
    let fits = bytes(&status.database_size).map(|data| 4.0 * data) <= quantity::bytes(&cluster.spec.storage.size);
    let present = bytes(&status.volume_size).filter(|_| !fits).map(flags::default_quota);
    present
        .into_iter()
        .chain(raised)
        .reduce(f64::max)
        .map(|quota| quantity::from_bytes((2.0 * quota / MIB).floor() * MIB))
}

/// Returns the operator's own annotations of a PVC.
pub fn annotations(cluster: &EtcdCluster, member: &EtcdMember) -> BTreeMap<String, String> {
    let pairs = [
        ("argocd.argoproj.io/sync-options", Some("Prune=false".to_owned())),
        (label::DATA_OF, member.spec.incarnation.clone().or_else(|| cluster.uid())),
        (label::REQUESTED_STORAGE, Some(requested_storage::annotation(cluster))),
        (label::STARTED_FROM, started_from(cluster)),
    ];
    pairs.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

/// Returns the value of the annotation [`label::STARTED_FROM`].
pub fn started_from(cluster: &EtcdCluster) -> Option<String> {
    let bootstrap = cluster.spec.bootstrap.as_ref().filter(|one| one.restore.is_some() || one.migrate.is_some())?;
    Some(crate::digest::short(serde_json::to_string(bootstrap).ok()?))
}

pub fn pvc(cluster: &EtcdCluster, member: &EtcdMember) -> PersistentVolumeClaim {
    pvc_for_source(cluster, member, &BootstrapSource::Empty)
}

/// Returns the size that the member needs to restore its backup. That can be more than the volumes that held the data.
/// Returns `None` if the later members' volumes can't hold it, so that the restore fails before it replaces a cluster.
fn size_for_restore(cluster: &EtcdCluster, member: &EtcdMember, source: &BootstrapSource) -> Option<Quantity> {
    let (BootstrapSource::Backup(source), Begins::Forming) = (source, member.spec.begins) else { return None };
    let max_bytes = cluster.spec.storage.max_size.as_ref().and_then(quantity::bytes);
    // The data may take half of a volume.
    let held_bytes = database::USUAL_SNAPSHOT_FACTOR * max_bytes.or_else(|| quantity::bytes(&size(cluster)))? / 2.0;
    let bytes = source.snapshot_bytes.filter(|bytes| *bytes <= held_bytes)?;
    let needed_bytes = (FILE_SYSTEM_FACTOR * (2.0 * bytes + RESTORE_RESERVE_BYTES)).floor();
    Some(quantity::from_bytes(max_bytes.map_or(needed_bytes, |max_bytes| max_bytes.min(needed_bytes))))
}

/// Like [`pvc`], but a first member's PVC is large enough to restore `source`.
pub fn pvc_for_source(cluster: &EtcdCluster, member: &EtcdMember, source: &BootstrapSource) -> PersistentVolumeClaim {
    let sizes = size_for_restore(cluster, member, source).into_iter().chain([size(cluster)]);
    let size = quantity::largest(sizes).unwrap_or_else(|| size(cluster));
    let storage = &cluster.spec.storage;
    let mut labels = member::labels(&cluster.name_any(), &member.name_any());
    labels.remove(INSTANCE_LABEL);
    let mut metadata = ObjectMeta {
        name: Some(name::pvc(&member.name_any())),
        namespace: cluster.namespace(),
        labels: Some(labels),
        annotations: Some(annotations(cluster, member)),
        owner_references: Some(initial_owners(cluster, member)).filter(|owners| !owners.is_empty()),
        ..ObjectMeta::default()
    };
    inherited::add(cluster, &mut metadata);
    PersistentVolumeClaim {
        metadata,
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            storage_class_name: storage.storage_class_name.clone(),
            resources: Some(VolumeResourceRequirements {
                requests: Some(BTreeMap::from([("storage".to_owned(), size)])),
                limits: None,
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::crd::tls::Mode;
    use crate::desired::backup::origin::RestoreSource;

    #[test]
    fn only_first_member_gets_pvc_that_fits_the_restore() {
        for case @ (backup_size, max_size, expected) in [
            (Some("10.0Gi"), None, "22704Mi"),
            (Some("10.0Gi"), Some("20Gi"), "20Gi"),
            (Some("11.0Gi"), None, "16Gi"),
            (Some("1.0Gi"), None, "16Gi"),
            (None, None, "16Gi"),
        ] {
            let spec = json!({"storage": {"size": "16Gi", "maxSize": max_size}});
            let status = json!({"databaseSize": "8192Mi"});
            let cluster: EtcdCluster = from_value(json!({"metadata": {}, "spec": spec, "status": status})).unwrap();
            let spec = json!({"clusterName": "a", "store": {"s3": {"bucket": "c"}}});
            let status = json!({"id": "b", "finished": "2026-11-28T05:00:00Z", "databaseSize": backup_size});
            let backup = from_value(json!({"metadata": {}, "spec": spec, "status": status})).unwrap();
            let origin = from_value(json!({"backupName": "b"})).unwrap();
            let source = RestoreSource::from_origin(&origin, &cluster, Some(&backup)).unwrap();
            let source = BootstrapSource::Backup(Box::new(source));
            let sizes = [member::first(&cluster, "a"), member::joining(&cluster, "b", Mode::Auto)].map(|member| {
                json!(pvc_for_source(&cluster, &member, &source))["spec"]["resources"]["requests"]["storage"].clone()
            });
            assert_eq!(sizes, [expected, "16Gi"], "{case:?}");
        }
    }
}
