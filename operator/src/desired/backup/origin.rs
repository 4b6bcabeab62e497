//! The bootstrap source: where a cluster's first member gets its initial data.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{EnvVar, VolumeMount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use super::worker::{self, BackupCommand};
use crate::crd::backup::{DeletionPolicy, Phase};
use crate::crd::bootstrap::Migrate;
use crate::crd::store::{Encryption, Store, Worker};
use crate::crd::v1alpha1::{
    EtcdBackup, EtcdBackupSchedule, EtcdBackupSpec, EtcdBackupStatus, EtcdCluster, EtcdMember, EtcdRestore, Origin,
};
use crate::desired::auth::{RootAccess, restores_with_auth};
use crate::desired::database;
use crate::desired::pod::{DATA_MOUNT, cluster_state_env};

const SOURCE_TLS_DIR: &str = "/etc/quorate/other-tls";
/// The kubelet expands it in the arguments, at each start of the container.
const STATE_VARIABLE: &str = "QUORATE_MEMBER_STATE";

/// Location of a backup, and the PITR target.
#[derive(Clone, Debug, PartialEq)]
pub struct RestoreSource {
    pub store: Store,
    pub encryption: Option<Encryption>,
    pub namespace: String,
    /// Name of the cluster that was backed up.
    pub cluster: String,
    pub id: Option<String>,
    pub revision: Option<i64>,
    pub time: Option<Timestamp>,
    pub is_latest: bool,
    /// Restricts the choice to the backups of this cluster.
    pub cluster_id: Option<String>,
    /// Whether an empty store yields an empty cluster.
    pub allows_empty: bool,
    /// Name of a snapshot file to restore in place of a backup.
    pub snapshot: Option<String>,
    pub bump_revision: i64,
    /// The revision at which the running cluster began, if it was restored. Its clients must not see a lower one.
    pub bumped_before: Option<i64>,
    /// Size of the snapshot, if an EtcdBackup reports it.
    pub snapshot_bytes: Option<f64>,
    pub worker: Worker,
}

/// The source of a migration.
#[derive(Clone, Debug, PartialEq)]
pub struct SourceEtcd {
    pub spec: Migrate,
    /// Whether `spec.tls_secret` has no client certificate.
    pub has_only_ca: bool,
}

/// Source of the first member's data.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum BootstrapSource {
    /// The member starts empty.
    #[default]
    Empty,
    Backup(Box<RestoreSource>),
    Etcd(Box<SourceEtcd>),
    Missing(MissingSource),
}

/// Why the bootstrap source is unavailable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingSource {
    pub why: String,
    /// How long to wait before the failure is permanent. `None` waits indefinitely.
    timeout: Option<SignedDuration>,
}

/// Grace period for a referenced resource to appear, because it may come later in the same `kubectl apply`.
const APPLY_GRACE: SignedDuration = SignedDuration::from_mins(1);

impl MissingSource {
    /// A reference to a missing resource, which fails permanently after a minute. The resource may be part of the same
    /// `kubectl apply`; otherwise its name is probably wrong.
    pub fn not_found(why: String) -> Self {
        Self { why, timeout: Some(APPLY_GRACE) }
    }

    pub fn pending(why: String) -> Self {
        Self { why, timeout: None }
    }

    /// Returns whether to stop waiting for the missing backup source and fail permanently. `since` is the creation time
    /// of the resource that needs the backup.
    pub fn is_final(&self, since: Option<&Time>, now: Timestamp) -> bool {
        let waited = since.map_or(SignedDuration::ZERO, |since| now.duration_since(since.0));
        self.timeout.is_some_and(|timeout| waited >= timeout)
    }
}

/// Returns the parts of an EtcdBackup that are needed to fetch its data, as JSON. [`saved_backup`] reads them if the
/// EtcdBackup was deleted.
pub fn save_backup(backup: &EtcdBackup) -> Option<String> {
    let mut saved = EtcdBackup::new(&backup.name_any(), backup.spec.clone());
    saved.status = backup.status.as_ref().map(|status| EtcdBackupStatus {
        phase: status.phase,
        id: status.id.clone(),
        finished: status.finished.clone(),
        database_size: status.database_size.clone(),
        ..EtcdBackupStatus::default()
    });
    serde_json::to_string(&saved).ok()
}

pub fn saved_backup(restore: &EtcdRestore) -> Option<EtcdBackup> {
    serde_json::from_str(restore.status.as_ref()?.source.as_ref()?).ok()
}

/// Returns the settings of the backups that a schedule takes.
pub fn backup_spec(schedule: &EtcdBackupSchedule) -> EtcdBackupSpec {
    let spec = schedule.spec.clone();
    EtcdBackupSpec {
        cluster_name: spec.cluster_name,
        store: spec.store,
        compression: spec.compression,
        encryption: spec.encryption,
        worker: spec.worker,
        deadline_seconds: spec.deadline_seconds,
        retries: spec.retries,
        deletion_policy: DeletionPolicy::Retain,
    }
}

impl RestoreSource {
    /// Returns a schedule's store, for a Job that only reads it.
    pub fn from_schedule(schedule: &EtcdBackupSchedule) -> Self {
        let spec = schedule.spec.clone();
        Self {
            store: spec.store,
            encryption: spec.encryption,
            namespace: schedule.namespace().unwrap_or_default(),
            cluster: spec.cluster_name,
            id: None,
            revision: None,
            time: None,
            is_latest: false,
            cluster_id: None,
            allows_empty: false,
            snapshot: None,
            bump_revision: 0,
            bumped_before: None,
            snapshot_bytes: None,
            worker: spec.worker,
        }
    }

    /// Returns the source that `origin` describes. `found` is the EtcdBackup that it names, or one with the settings of
    /// the schedule that it names, if that exists.
    pub fn from_origin(
        origin: &Origin,
        cluster: &EtcdCluster,
        found: Option<&EtcdBackup>,
    ) -> Result<Self, MissingSource> {
        let select = origin.select.clone().unwrap_or_default();
        let (store, encryption, name, id) = match (&origin.backup_name, found, &origin.store) {
            (Some(_), Some(backup), _) => {
                let id = backup.status.as_ref().and_then(|status| status.id.clone());
                let is_complete = backup.status.as_ref().is_some_and(|status| status.finished.is_some());
                let name = backup.name_any();
                if backup.status.as_ref().is_some_and(|status| status.phase == Some(Phase::Failed)) {
                    let why = format!("EtcdBackup {name} has failed, and there is nothing to restore");
                    return Err(MissingSource { why, timeout: Some(SignedDuration::ZERO) });
                }
                let Some(id) = id.filter(|_| is_complete) else {
                    let message = backup.status.as_ref().and_then(|status| status.message.as_ref());
                    let message = message.map(|message| format!(" ({message})")).unwrap_or_default();
                    return Err(MissingSource::pending(format!(
                        "EtcdBackup {name} is not complete{message}; waiting for it"
                    )));
                };
                let spec = &backup.spec;
                (spec.store.clone(), spec.encryption.clone(), spec.cluster_name.clone(), Some(id))
            }
            (Some(name), None, _) => {
                let why = format!("there is no EtcdBackup {name} in this namespace");
                return Err(MissingSource::not_found(why));
            }
            (None, _, Some(store)) => (store.clone(), origin.encryption.clone(), cluster.name_any(), select.id),
            (None, Some(EtcdBackup { spec, .. }), None) => {
                (spec.store.clone(), spec.encryption.clone(), spec.cluster_name.clone(), select.id)
            }
            (None, None, None) => {
                let name = origin.schedule_name.as_deref().unwrap_or_default();
                return Err(MissingSource::not_found(format!(
                    "there is no EtcdBackupSchedule {name} in this namespace"
                )));
            }
        };
        Ok(Self {
            store,
            encryption: origin.encryption.clone().or(encryption),
            namespace: cluster.namespace().unwrap_or_default(),
            cluster: name,
            id,
            revision: select.revision,
            time: select.time.map(|time| time.0),
            is_latest: select.latest.unwrap_or_default(),
            cluster_id: None,
            allows_empty: false,
            snapshot: origin.snapshot.clone(),
            bump_revision: origin.bump_revision,
            bumped_before: cluster.status.as_ref().and_then(|status| status.restored.as_ref()?.bumped_to),
            snapshot_bytes: found.and_then(database::backup_bytes),
            worker: found
                .into_iter()
                .fold(origin.worker.clone(), |own, backup| with_identity(own, &backup.spec.worker)),
        })
    }

    pub fn add_store_args(&self, command: &mut BackupCommand) {
        command.store(&self.store, &self.namespace, &self.cluster);
        command.identity(self.encryption.as_ref());
    }

    pub fn add_selection_args(&self, command: &mut BackupCommand) {
        self.id.iter().for_each(|id| command.flag("id", id));
        self.revision.iter().for_each(|revision| command.flag("at-revision", revision));
        self.time.iter().for_each(|time| command.flag("at", time));
        self.snapshot.iter().for_each(|name| command.flag("snapshot", name));
        self.cluster_id.iter().for_each(|id| command.flag("cluster-id", id));
        command.arguments.extend(self.is_latest.then(|| "--latest".to_owned()));
        command.arguments.extend(self.allows_empty.then(|| "--allow-empty".to_owned()));
    }
}

/// Adds what gave the backup's pod access to the store. Scheduling isn't inherited, because the first member's pod
/// would get it too.
fn with_identity(mut own: Worker, backup: &Worker) -> Worker {
    let backup = backup.clone();
    own.service_account_name = own.service_account_name.or(backup.service_account_name);
    own.labels = backup.labels.into_iter().chain(own.labels).collect();
    own.annotations = backup.annotations.into_iter().chain(own.annotations).collect();
    let is_new = |variable: &EnvVar| own.extra_env.iter().all(|known| known.name != variable.name);
    own.extra_env = backup.extra_env.into_iter().filter(is_new).chain(own.extra_env.clone()).collect();
    if own.image_pull_secrets.is_empty() {
        own.image_pull_secrets = backup.image_pull_secrets;
    }
    own
}

/// Returns the command that fetches a member's data into its volume. Returns `None` if the member starts empty.
pub fn fetch_command(
    from: &BootstrapSource,
    cluster: &EtcdCluster,
    member: &EtcdMember,
) -> Option<(BackupCommand, Worker)> {
    let (mut command, worker) = match from {
        BootstrapSource::Empty | BootstrapSource::Missing(_) => return None,
        BootstrapSource::Backup(source) => {
            let mut command = BackupCommand::new("restore");
            source.add_store_args(&mut command);
            source.add_selection_args(&mut command);
            if source.allows_empty {
                // Kubernetes guarantees that a volume is mounted, and only the first backup creates the directory.
                command.switch("allow-missing-store");
            }
            command.flag("bump-revision", source.bump_revision);
            source.bumped_before.iter().for_each(|revision| command.flag("bump-above", revision));
            if restores_with_auth(cluster) {
                command.switch("enable-authentication");
            }
            (command, source.worker.clone())
        }
        BootstrapSource::Etcd(source) => {
            let mut command = BackupCommand::new("copy");
            add_source_etcd(&mut command, source, "endpoints", "");
            (command, source.spec.worker.clone())
        }
    };
    // The data may have authentication enabled, which must not lock out the operator.
    match RootAccess::of(cluster) {
        RootAccess::Certificate => {}
        RootAccess::Password { secret } => command.password_file("root-password-file", &secret),
        RootAccess::None => command.arguments.push("--refuse-authentication".to_owned()),
    }
    command.flag("data-dir", format!("{DATA_MOUNT}/data"));
    command.flag("name", member.name_any());
    command.flag("initial-cluster", member.spec.initial_cluster.clone().unwrap_or_default());
    command.flag("initial-cluster-token", &member.spec.token);
    command.flag("initial-advertise-peer-urls", &member.spec.peer_url);
    command.flag("report", worker::TERMINATION_LOG);
    // The command runs again in a retry, in the member's init container, and after a reboot of the node.
    command.switch("idempotent");
    command.environment.push(cluster_state_env(STATE_VARIABLE));
    command.flag("member-state", format!("$({STATE_VARIABLE})"));
    let mount = VolumeMount { name: "data".to_owned(), mount_path: DATA_MOUNT.to_owned(), ..VolumeMount::default() };
    command.mounts.push(mount);
    // Users may delete the download's credential Secrets once the data is fetched. A node reboot reruns this init
    // container, so the Secrets must be optional or the pod couldn't start again. The operator itself checks that they
    // exist before the first run.
    command.make_secrets_optional();
    Some((command, worker))
}

/// Adds the endpoints and certificates of the source etcd to the command line.
pub fn add_source_etcd(command: &mut BackupCommand, source: &SourceEtcd, endpoints: &str, flag_prefix: &str) {
    command.flag(endpoints, source.spec.endpoints.join(","));
    if let Some(secret) = &source.spec.tls_secret {
        command.secret("other-tls", secret, SOURCE_TLS_DIR);
        let key_pair = [("cert", "tls.crt"), ("key", "tls.key")].into_iter().filter(|_| !source.has_only_ca);
        for (flag, file) in std::iter::once(("cacert", "ca.crt")).chain(key_pair) {
            command.flag(&format!("{flag_prefix}{flag}"), format!("{SOURCE_TLS_DIR}/{file}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn restore_by_name_has_identity_of_its_backup_but_not_its_scheduling() {
        let worker = json!({"serviceAccountName": "backups", "labels": {"a": "1", "b": "1"}, "nodeSelector": {"n": "1"},
            "extraEnv": [{"name": "A", "value": "1"}, {"name": "B", "value": "1"}]});
        let spec = json!({"clusterName": "a", "store": {"s3": {"bucket": "c"}}, "worker": worker});
        let status = json!({"id": "b", "finished": "2026-11-28T05:00:00Z"});
        let backup = from_value(json!({"metadata": {"name": "b"}, "spec": spec, "status": status})).unwrap();
        let own = json!({"labels": {"b": "2"}, "extraEnv": [{"name": "B", "value": "2"}]});
        let origin = from_value(json!({"backupName": "b", "worker": own})).unwrap();
        let cluster = EtcdCluster::new("a", from_value(json!({})).unwrap());
        let expected = json!({"serviceAccountName": "backups", "labels": {"a": "1", "b": "2"}, "resources": {},
            "extraEnv": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]});
        assert_eq!(json!(RestoreSource::from_origin(&origin, &cluster, Some(&backup)).unwrap().worker), expected);
    }
}
