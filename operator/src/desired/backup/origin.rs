//! The bootstrap source: where a cluster's first member gets its initial data.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::VolumeMount;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use super::worker::{self, BackupCommand};
use crate::crd::backup::Phase;
use crate::crd::bootstrap::{Migrate, Origin};
use crate::crd::store::{Encryption, Store, Worker};
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupStatus, EtcdCluster, EtcdMember, EtcdRestore};
use crate::desired::auth::RootAccess;
use crate::desired::pod::{DATA_MOUNT, cluster_state_env};

const SOURCE_TLS_DIR: &str = "/etc/quorate/other-tls";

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
    /// Name of a snapshot file to restore in place of a backup.
    pub snapshot: Option<String>,
    pub bump_revision: i64,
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
        ..EtcdBackupStatus::default()
    });
    serde_json::to_string(&saved).ok()
}

pub fn saved_backup(restore: &EtcdRestore) -> Option<EtcdBackup> {
    serde_json::from_str(restore.status.as_ref()?.source.as_ref()?).ok()
}

impl RestoreSource {
    /// Returns the source that `origin` describes. `found` is the EtcdBackup that it names, if that exists.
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
            (None, _, None) => {
                let why = "neither backupName nor store is given".to_owned();
                return Err(MissingSource { why, timeout: Some(SignedDuration::ZERO) });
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
            snapshot: origin.snapshot.clone(),
            bump_revision: origin.bump_revision,
            worker: origin.worker.clone(),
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
    }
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
            if source.bump_revision > 0 {
                command.flag("bump-revision", source.bump_revision);
                command.arguments.push("--mark-compacted".to_owned());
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
    command.environment.push(cluster_state_env("QUORATE_MEMBER_STATE"));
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
