//! The bootstrap source: where a cluster's first member gets its initial data.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::VolumeMount;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use super::worker::{self, Errand};
use crate::crd::backup::{EtcdBackup, EtcdBackupStatus, Phase};
use crate::crd::bootstrap::{Migrate, Origin};
use crate::crd::store::{Encryption, Store, Worker};
use crate::crd::tls::Mode;
use crate::crd::{EtcdCluster, EtcdMember, EtcdRestore};
use crate::desired::pod::{DATA, state};

const OTHER_TLS: &str = "/etc/quorate/other-tls";

/// Location of a backup, and the PITR target.
#[derive(Clone, Debug, PartialEq)]
pub struct Source {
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
    /// Whether the new members serve clients in plain text.
    pub is_plain: bool,
    pub worker: Worker,
}

/// Source of the first member's data.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum From {
    /// The member starts empty.
    #[default]
    Nothing,
    Backup(Box<Source>),
    Etcd(Box<Migrate>),
    Missing(Lack),
}

/// Why the bootstrap source is unavailable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lack {
    pub why: String,
    /// How long to wait before the failure is permanent. `None` waits indefinitely.
    patience: Option<SignedDuration>,
}

/// Time within which all resources of one `kubectl apply` should exist.
const TOGETHER: SignedDuration = SignedDuration::from_mins(1);

impl Lack {
    /// A reference to a missing resource, which fails permanently after a minute. The resource may be part of the same
    /// `kubectl apply`; otherwise its name is probably wrong.
    pub fn misspelt(why: String) -> Self {
        Self { why, patience: Some(TOGETHER) }
    }

    pub fn until_made(why: String) -> Self {
        Self { why, patience: None }
    }

    /// Returns true once the timeout has expired. `since` is the creation time of the resource that needs the data.
    pub fn is_final(&self, since: Option<&Time>, now: Timestamp) -> bool {
        let waited = since.map_or(SignedDuration::ZERO, |since| now.duration_since(since.0));
        self.patience.is_some_and(|patience| waited >= patience)
    }
}

/// Returns the parts of an EtcdBackup that are needed to fetch its data, as JSON. [`recalled`] reads them if the EtcdBackup was deleted.
pub fn noted(backup: &EtcdBackup) -> Option<String> {
    let mut noted = EtcdBackup::new(&backup.name_any(), backup.spec.clone());
    noted.status = backup.status.as_ref().map(|status| EtcdBackupStatus {
        phase: status.phase,
        id: status.id.clone(),
        finished: status.finished.clone(),
        ..EtcdBackupStatus::default()
    });
    serde_json::to_string(&noted).ok()
}

pub fn recalled(restore: &EtcdRestore) -> Option<EtcdBackup> {
    serde_json::from_str(restore.status.as_ref()?.source.as_ref()?).ok()
}

impl Source {
    /// Returns the source that `origin` describes. `found` is the EtcdBackup that it names, if that exists.
    pub fn of(origin: &Origin, cluster: &EtcdCluster, found: Option<&EtcdBackup>) -> Result<Self, Lack> {
        let select = origin.select.clone().unwrap_or_default();
        let (store, encryption, name, id) = match (&origin.backup_name, found, &origin.store) {
            (Some(_), Some(backup), _) => {
                let id = backup.status.as_ref().and_then(|status| status.id.clone());
                let is_complete = backup.status.as_ref().is_some_and(|status| status.finished.is_some());
                let name = backup.name_any();
                if backup.status.as_ref().is_some_and(|status| status.phase == Some(Phase::Failed)) {
                    let why = format!("EtcdBackup {name} has failed, and there is nothing to restore");
                    return Err(Lack { why, patience: Some(SignedDuration::ZERO) });
                }
                let Some(id) = id.filter(|_| is_complete) else {
                    let said = backup.status.as_ref().and_then(|status| status.message.as_ref());
                    let said = said.map(|said| format!(" ({said})")).unwrap_or_default();
                    return Err(Lack::until_made(format!("EtcdBackup {name} is not complete{said}; waiting for it")));
                };
                let spec = &backup.spec;
                (spec.store.clone(), spec.encryption.clone(), spec.cluster_name.clone(), Some(id))
            }
            (Some(name), None, _) => {
                let why = format!("there is no EtcdBackup {name} in this namespace");
                return Err(Lack::misspelt(why));
            }
            (None, _, Some(store)) => (store.clone(), origin.encryption.clone(), cluster.name_any(), select.id),
            (None, _, None) => {
                let why = "neither backupName nor store is given".to_owned();
                return Err(Lack { why, patience: Some(SignedDuration::ZERO) });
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
            is_plain: cluster.spec.tls.client.mode == Mode::Disabled,
            worker: origin.worker.clone(),
        })
    }

    pub fn reach(&self, errand: &mut Errand) {
        errand.store(&self.store, &self.namespace, &self.cluster);
        errand.identity(self.encryption.as_ref());
    }

    pub fn select(&self, errand: &mut Errand) {
        self.id.iter().for_each(|id| errand.flag("id", id));
        self.revision.iter().for_each(|revision| errand.flag("at-revision", revision));
        self.time.iter().for_each(|time| errand.flag("at", time));
        self.snapshot.iter().for_each(|name| errand.flag("snapshot", name));
    }
}

/// Returns the command that fetches a member's data into its volume. Returns `None` if the member starts empty.
pub fn errand(from: &From, member: &EtcdMember) -> Option<(Errand, Worker)> {
    let (mut errand, worker) = match from {
        From::Nothing | From::Missing(_) => return None,
        From::Backup(source) => {
            let mut errand = Errand::new("restore");
            source.reach(&mut errand);
            source.select(&mut errand);
            if source.bump_revision > 0 {
                errand.flag("bump-revision", source.bump_revision);
                errand.arguments.push("--mark-compacted".to_owned());
            }
            if source.is_plain {
                errand.arguments.push("--refuse-authentication".to_owned());
            }
            (errand, source.worker.clone())
        }
        From::Etcd(migrate) => {
            let mut errand = Errand::new("copy");
            other(&mut errand, migrate, "endpoints", "");
            (errand, migrate.worker.clone())
        }
    };
    errand.flag("data-dir", format!("{DATA}/data"));
    errand.flag("name", member.name_any());
    errand.flag("initial-cluster", member.spec.initial_cluster.clone().unwrap_or_default());
    errand.flag("initial-cluster-token", &member.spec.token);
    errand.flag("initial-advertise-peer-urls", &member.spec.peer_url);
    errand.flag("report", worker::REPORT);
    errand.environment.push(state("QUORATE_MEMBER_STATE"));
    let mount = VolumeMount { name: "data".to_owned(), mount_path: DATA.to_owned(), ..VolumeMount::default() };
    errand.mounts.push(mount);
    // The init container reruns as a no-op after a node reboot, when the Secrets may be gone. The operator checks that
    // they exist before the first run.
    errand.make_secrets_optional();
    Some((errand, worker))
}

/// Adds the endpoints and certificates of the source etcd to the command line.
pub fn other(errand: &mut Errand, migrate: &Migrate, endpoints: &str, side: &str) {
    errand.flag(endpoints, migrate.endpoints.join(","));
    if let Some(secret) = &migrate.tls_secret {
        errand.secret("other-tls", secret, OTHER_TLS);
        for (flag, file) in [("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")] {
            errand.flag(&format!("{side}{flag}"), format!("{OTHER_TLS}/{file}"));
        }
    }
}
