//! Jobs that take, delete and fetch backups.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{Resource, ResourceExt};

use super::fetch;
use super::origin::{From, Source};
use super::worker::{self, Errand};
use crate::crd::auth::{PASSWORD, ROOT};
use crate::crd::backup::{Compression, EtcdBackup};
use crate::crd::schedule::Retention;
use crate::crd::store::Worker;
use crate::crd::tls::Mode;
use crate::crd::{EtcdCluster, EtcdMember, EtcdRestore, label};
use crate::desired::{member, name, pod};

/// How long a finished Job and its pods' logs are retained.
const KEPT_SECONDS: i32 = 24 * 3600;
const CLUSTER_TLS: &str = "/etc/quorate/cluster-tls";

/// Returns the ID of the backup in the store: the time of its creation and eight characters of its UID.
pub fn id(backup: &EtcdBackup) -> String {
    let made = backup.metadata.creation_timestamp.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    format!("{}-{}", made.strftime("%Y%m%dT%H%M%SZ"), name::short_uid(backup))
}

pub fn name_of_take(backup: &str) -> String {
    name_of(backup, "take")
}

pub fn name_of_delete(backup: &str) -> String {
    name_of(backup, "delete")
}

pub fn name_of_fetch(restore: &str) -> String {
    name_of(restore, "fetch")
}

/// Returns a Job name that fits in a label value, because Kubernetes copies it into the `job-name` label.
fn name_of(owner: &str, work: &str) -> String {
    format!("{}-{work}", name::shortened(owner, name::LABEL_VALUE - work.len() - 1))
}

/// Adds the client URLs of the members and the client certificate to the command line.
pub fn reach(errand: &mut Errand, cluster: &EtcdCluster, members: &[EtcdMember]) {
    let endpoints: Vec<String> = members.iter().map(|member| name::client_url(cluster, member)).collect();
    errand.flag("endpoints", endpoints.join(","));
    credentials(errand, cluster);
}

/// Adds the client certificate. Without TLS, adds the password of `root` if authentication may have been enabled by hand.
pub fn credentials(errand: &mut Errand, cluster: &EtcdCluster) {
    certificates(errand, cluster, "");
    if let Some(secret) =
        crate::desired::auth::login_secret(cluster).filter(|_| cluster.spec.tls.client.mode == Mode::Disabled)
    {
        // If the Secret is missing, Kubernetes leaves `$(ROOT_PASSWORD)` unexpanded. A wrong password is harmless while
        // authentication is off.
        errand.secret_variable("ROOT_PASSWORD", secret, PASSWORD, true);
        errand.variable("ETCDCTL_USER", format!("{ROOT}:$(ROOT_PASSWORD)"));
    }
}

/// A cluster ID, and a branch name that tells this cluster's backups apart if it may be a clone with the same ID.
pub type Lineage<'a> = (u64, Option<&'a str>);

pub fn lineage(errand: &mut Errand, (cluster_id, branch): Lineage<'_>) {
    errand.flag("cluster-id", format!("{cluster_id:x}"));
    if let Some(branch) = branch {
        errand.flag("branch", branch);
    }
}

/// Adds the client certificate. `side` is a prefix for the names of the flags.
pub fn certificates(errand: &mut Errand, cluster: &EtcdCluster, side: &str) {
    if cluster.spec.tls.client.mode != Mode::Disabled {
        errand.secret("cluster-tls", &name::client_secret(&cluster.name_any()), CLUSTER_TLS);
        for (flag, file) in [("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")] {
            errand.flag(&format!("{side}{flag}"), format!("{CLUSTER_TLS}/{file}"));
        }
    }
}

pub fn take(
    backup: &EtcdBackup,
    cluster: &EtcdCluster,
    of: Lineage<'_>,
    members: &[EtcdMember],
    retention: Option<&Retention>,
    image: &str,
) -> Job {
    let spec = &backup.spec;
    let namespace = backup.namespace().unwrap_or_default();
    let mut errand = Errand::new("take");
    errand.flag("id", id(backup));
    // Several schedules of a cluster can have the same store, and each has its own retention.
    if let Some(schedule) = backup.labels().get(label::SCHEDULE) {
        errand.flag("series", schedule);
    }
    lineage(&mut errand, of);
    reach(&mut errand, cluster, members);
    errand.store(&spec.store, &namespace, &spec.cluster_name);
    errand.recipients(spec.encryption.as_ref());
    errand.identity(spec.encryption.as_ref());
    errand.spool(&spec.worker);
    errand.flag("spool", worker::SPOOL);
    errand.flag("compression", if spec.compression == Compression::Zstd { "zstd" } else { "none" });
    if let Some(Retention { keep_last, keep_for }) = retention {
        keep_last.iter().for_each(|number| errand.flag("keep-last", number));
        keep_for.iter().for_each(|time| errand.flag("keep-for", time));
    }
    let owner = backup.controller_owner_ref(&());
    let about = About { name: name_of_take(&backup.name_any()), namespace, owner, label: label::BACKUP };
    job(errand, &spec.worker, about, image, spec.retries, spec.deadline_seconds)
}

/// Returns the Job that deletes a backup's data from the store.
pub fn delete(backup: &EtcdBackup, image: &str) -> Job {
    let spec = &backup.spec;
    let namespace = backup.namespace().unwrap_or_default();
    let mut errand = Errand::new("delete");
    // Prefer the recorded ID: an EtcdBackup recreated from a backup of Kubernetes has a new UID.
    errand.flag("id", backup.status.as_ref().and_then(|status| status.id.clone()).unwrap_or_else(|| id(backup)));
    errand.store(&spec.store, &namespace, &spec.cluster_name);
    let owner = backup.controller_owner_ref(&());
    let about = About { name: name_of_delete(&backup.name_any()), namespace, owner, label: label::BACKUP };
    job(errand, &spec.worker, about, image, spec.retries, DELETE_SECONDS)
}

/// Timeout of the delete Job including retries. It blocks deletion of the EtcdBackup, and possibly of its namespace.
const DELETE_SECONDS: i64 = 300;
const FETCH_SECONDS: i64 = 24 * 3600;
const FETCH_RETRIES: i32 = 3;

/// Returns the Job that downloads a backup for the new bootstrap member before any old member is stopped. It runs the
/// same container as that member's init container.
pub fn fetch(restore: &EtcdRestore, cluster: &EtcdCluster, member: &EtcdMember, source: Source, image: &str) -> Job {
    let from = From::Backup(Box::new(source));
    let build = pod::Build {
        image,
        restart_for: None,
        certificates: None,
        has_peer_certificates: false,
        from: &from,
        worker_image: image,
        volume_bytes: None,
    };
    let namespace = restore.namespace().unwrap_or_default();
    let owner = restore.controller_owner_ref(&());
    let about = About { name: name_of_fetch(&restore.name_any()), namespace, owner, label: label::RESTORE };
    let pod = fetch::alone(pod::pod(cluster, member, &build), about.labels());
    job_of(pod, about, FETCH_RETRIES, FETCH_SECONDS)
}

struct About {
    name: String,
    namespace: String,
    owner: Option<OwnerReference>,
    /// Key of a label whose value is the owner's name.
    label: &'static str,
}

impl About {
    fn labels(&self) -> BTreeMap<String, String> {
        worker::labels(self.label, self.owner.as_ref().map_or("", |owner| &owner.name))
    }
}

fn job(mut errand: Errand, worker: &Worker, about: About, image: &str, retries: i32, deadline_seconds: i64) -> Job {
    errand.flag("report", worker::REPORT);
    let pod = errand.pod(errand.container(image, worker), worker, about.labels());
    job_of(pod, about, retries, deadline_seconds)
}

fn job_of(mut pod: PodTemplateSpec, about: About, retries: i32, deadline_seconds: i64) -> Job {
    let labels = about.labels();
    let About { name, namespace, owner, .. } = about;
    if let Some(spec) = &mut pod.spec {
        spec.restart_policy = Some("Never".to_owned());
    }
    Job {
        metadata: ObjectMeta {
            name: Some(name),
            namespace: Some(namespace),
            labels: Some(labels),
            owner_references: Some(owner.into_iter().collect()),
            ..ObjectMeta::default()
        },
        spec: Some(JobSpec {
            backoff_limit: Some(retries),
            active_deadline_seconds: Some(deadline_seconds),
            ttl_seconds_after_finished: Some(KEPT_SECONDS),
            template: pod,
            ..JobSpec::default()
        }),
        status: None,
    }
}

/// Returns the members from which a snapshot can be taken, the oldest first.
pub fn candidates(members: Vec<EtcdMember>, cluster: &EtcdCluster) -> Vec<EtcdMember> {
    let mut members: Vec<EtcdMember> = members
        .into_iter()
        .filter(|record| member::is_own(cluster, record) && record.spec.leaves.is_none() && record.spec.id.is_some())
        .collect();
    members.sort_by_key(|record| (record.metadata.creation_timestamp.as_ref().map(|time| time.0), record.name_any()));
    members
}
