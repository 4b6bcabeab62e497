//! The temporary cluster of a restore drill.

use std::collections::BTreeMap;

use kube::ResourceExt;

use crate::crd::label;
use crate::crd::spec::settings::{AutoCompaction, Settings};
use crate::crd::storage::{Policy, Reclaim, Storage};
use crate::crd::v1alpha1::{Bootstrap, EtcdBackupSchedule, EtcdCluster, EtcdClusterSpec, Origin, PodTemplate};
use crate::desired::{owned_by, quantity, volume};
use crate::digest;

/// Name prefix of a restore drill's temporary cluster. Alerts ignore such clusters, so users should avoid the prefix.
const PREFIX: &str = "rehearsal-";

pub fn name(schedule: &EtcdBackupSchedule) -> String {
    format!("{PREFIX}{}", digest::short(schedule.uid().unwrap_or_default()))
}

/// Returns a one-member cluster modelled on the backed-up cluster `original`. Its PVC is deleted with it.
pub fn cluster(schedule: &EtcdBackupSchedule, backup: &str, original: &EtcdCluster) -> EtcdCluster {
    let spec = &original.spec;
    let delete_all = Reclaim { on_delete: Policy::Delete, on_scale_down: Policy::Delete, on_replace: Policy::Delete };
    let origin = Origin {
        backup_name: Some(backup.to_owned()),
        schedule_name: None,
        store: None,
        encryption: None,
        select: None,
        snapshot: None,
        // Don't bump the revision on restore. The drill compares the restored data with the backup at the backup's
        // revision.
        bump_revision: 0,
        worker: schedule.spec.worker.clone(),
    };
    let labels = BTreeMap::from([
        (label::MANAGED_BY.0.to_owned(), label::MANAGED_BY.1.to_owned()),
        (label::SCHEDULE.to_owned(), schedule.name_any()),
    ]);
    let size = volume::size(original);
    // The limit of a real restore, which would otherwise fail where the drill passes.
    let max_size = spec.storage.max_size.clone().and_then(|limit| quantity::largest([limit, size.clone()]));
    let spec = EtcdClusterSpec {
        replicas: 1,
        version: spec.version.clone(),
        image: spec.image.clone(),
        image_pull_secrets: spec.image_pull_secrets.clone(),
        storage: Storage { reclaim: delete_all, size, max_size, ..spec.storage.clone() },
        resources: spec.resources.clone(),
        bootstrap: Some(Bootstrap { restore: Some(origin), ..Bootstrap::default() }),
        // Omit the user's labels and sidecars, so that other tools don't mistake this for the real cluster.
        pod_template: PodTemplate {
            node_selector: spec.pod_template.node_selector.clone(),
            tolerations: spec.pod_template.tolerations.clone(),
            priority_class_name: spec.pod_template.priority_class_name.clone(),
            security_context: spec.pod_template.security_context.clone(),
            service_account_name: spec.pod_template.service_account_name.clone(),
            ..PodTemplate::default()
        },
        // A compaction would change the hash that the drill compares.
        etcd: Settings {
            auto_compaction: Some(AutoCompaction { mode: Default::default(), retention: "0".to_owned() }),
            ..Settings::default()
        },
        tls: Default::default(),
        auth: Default::default(),
        cut_over: false,
        services: Default::default(),
        disruption: Default::default(),
        monitoring: Default::default(),
        repair: Default::default(),
        maintenance: Default::default(),
        recovery: None,
        paused: false,
        policy: None,
        takeover: None,
        resize_in_place: false,
        inherited_metadata: None,
        allowed_namespaces: Vec::new(),
    };
    EtcdCluster { metadata: owned_by(schedule, name(schedule), labels), spec, status: None }
}
