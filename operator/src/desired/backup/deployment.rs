//! Deployments that stream changes: the recorder for continuous backup, and the mirror for a migration.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, DeploymentStrategy};
use k8s_openapi::api::core::v1::{ContainerPort, Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::ResourceExt;

use super::worker::{self, BackupCommand};
use super::{job, origin};
use crate::crd::auth::ROOT;
use crate::crd::label;
use crate::crd::schedule::Recorder;
use crate::crd::store::Worker;
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdCluster, EtcdMember};
use crate::desired::auth::RootAccess;
use crate::desired::pod::probe;
use crate::desired::{database, name, owned_by, quantity, volume};

/// Port on which the PITR recorder and the migration mirror serve their status.
pub const STATUS_PORT: u16 = 8081;
const TOKEN_DIR: &str = "/etc/quorate/token";

/// Secret key of the bearer token with which the operator requests the cut-over from the migration mirror.
pub const TOKEN_KEY: &str = "token";

pub fn recorder_name(schedule: &str) -> String {
    format!("{schedule}-recorder")
}

pub fn mirror_name(cluster: &str) -> String {
    format!("{cluster}-mirror")
}

/// Returns the Deployment of the PITR recorder, which continuously uploads a cluster's changes.
///
/// The `newest` backup determines the spool's size. The size in the cluster's status changes too often.
pub fn recorder(
    schedule: &EtcdBackupSchedule,
    recorder: &Recorder,
    cluster: &EtcdCluster,
    lineage: job::Lineage<'_>,
    newest: Option<&EtcdBackup>,
    image: &str,
) -> Deployment {
    let spec = &schedule.spec;
    let mut command = BackupCommand::new("record");
    job::add_lineage(&mut command, lineage);
    command.flag("endpoints", name::client_endpoint(cluster));
    job::add_credentials(&mut command, cluster, "");
    command.destination(&spec.store, spec.encryption.as_ref(), cluster);
    command.flag("interval-ms", recorder.interval_ms);
    // Password hashes come from snapshots.
    command.spool(&spec.worker, newest.and_then(database::backup_bytes).unwrap_or_default());
    command.flag("spool", worker::SPOOL_DIR);
    let labels = worker::labels(label::SCHEDULE, &schedule.name_any());
    deployment(command, &spec.worker, owned_by(schedule, recorder_name(&schedule.name_any()), labels), image)
}

/// Returns the public keys for which a recorder's pod encrypts.
pub fn recipients(pod: &Pod) -> impl Iterator<Item = &str> {
    let arguments = pod.spec.iter().flat_map(|spec| &spec.containers).flat_map(|one| one.args.iter().flatten());
    arguments.filter_map(|argument| argument.strip_prefix("--recipient="))
}

/// Returns the Deployment that copies all writes from another etcd to this cluster.
pub fn mirror(cluster: &EtcdCluster, source: &origin::SourceEtcd, to: &EtcdMember, image: &str) -> Deployment {
    let mut command = BackupCommand::new("mirror");
    origin::add_source_etcd(&mut command, source, "from", "from-");
    command.flag("to", name::client_url(cluster, to));
    job::add_credentials(&mut command, cluster, "to-");
    if matches!(RootAccess::of(cluster), RootAccess::Password { .. }) {
        // The copy has given it the password with which the operator logs in.
        command.flag("keep-user", ROOT);
    }
    // Password hashes come from snapshots.
    command.spool(&source.spec.worker, quantity::bytes(&volume::size(cluster)).unwrap_or_default());
    command.flag("spool", worker::SPOOL_DIR);
    let name = mirror_name(&cluster.name_any());
    command.secret("token", &name, TOKEN_DIR);
    command.flag("token-file", format!("{TOKEN_DIR}/{TOKEN_KEY}"));
    deployment(command, &source.spec.worker, mirror_metadata(cluster), image)
}

fn mirror_metadata(cluster: &EtcdCluster) -> ObjectMeta {
    owned_by(cluster, mirror_name(&cluster.name_any()), worker::labels(label::MIGRATION, &cluster.name_any()))
}

/// Returns the Secret with the token that authorizes a cutover.
pub fn token_secret(cluster: &EtcdCluster, token: &str) -> Secret {
    Secret {
        metadata: mirror_metadata(cluster),
        data: Some(BTreeMap::from([(TOKEN_KEY.to_owned(), ByteString(token.as_bytes().to_vec()))])),
        ..Secret::default()
    }
}

fn deployment(mut command: BackupCommand, worker: &Worker, metadata: ObjectMeta, image: &str) -> Deployment {
    command.flag("listen", format!("0.0.0.0:{STATUS_PORT}"));
    command.flag("report", worker::TERMINATION_LOG);
    let mut container = command.container(image, worker);
    container.ports = Some(vec![ContainerPort {
        name: Some("status".to_owned()),
        container_port: i32::from(STATUS_PORT),
        ..ContainerPort::default()
    }]);
    container.liveness_probe = Some(probe("/livez", i32::from(STATUS_PORT), 10, 3));
    container.readiness_probe = Some(probe("/readyz", i32::from(STATUS_PORT), 2, 3));
    let selector = LabelSelector { match_labels: metadata.labels.clone(), ..LabelSelector::default() };
    let template = command.pod(container, worker, metadata.labels.clone().unwrap_or_default());
    Deployment {
        metadata,
        spec: Some(DeploymentSpec {
            replicas: Some(1),
            selector,
            // Stop the old pod before starting the new one. Running both would be safe, but would only duplicate work.
            strategy: Some(DeploymentStrategy { type_: Some("Recreate".to_owned()), rolling_update: None }),
            template,
            ..DeploymentSpec::default()
        }),
        status: None,
    }
}
