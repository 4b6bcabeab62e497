//! Jobs that take, list, delete and fetch backups, and that bring a prefix back.

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt};

use super::fetch;
use super::origin::{BootstrapSource, RestoreSource};
use super::worker::{self, BackupCommand};
use crate::crd::auth::ROOT;
use crate::crd::backup::Compression;
use crate::crd::label;
use crate::crd::schedule::Retention;
use crate::crd::store::Worker;
use crate::crd::undo::{ExpiredLeases, LiveLeases, Newer, Undo};
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdCluster, EtcdMember, EtcdRestore};
use crate::desired::auth::RootAccess;
use crate::desired::{database, member, name, owned_by, pod};
use crate::digest;

/// How long a finished Job and its pods' logs are retained.
const TTL_SECONDS: i32 = 24 * 3600;
const CLUSTER_TLS: &str = "/etc/quorate/cluster-tls";

/// Returns the ID of the backup in the store: the time of its creation and eight characters of its UID.
pub fn id(backup: &EtcdBackup) -> String {
    let created = backup.metadata.creation_timestamp.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    format!("{}-{}", created.strftime("%Y%m%dT%H%M%SZ"), name::short_uid(backup))
}

pub fn backup_job_name(backup: &str) -> String {
    job_name(backup, "take")
}

pub fn delete_job_name(backup: &str) -> String {
    job_name(backup, "delete")
}

pub fn fetch_job_name(restore: &str) -> String {
    job_name(restore, "fetch")
}

/// Returns a Job name that fits in a label value, because Kubernetes copies it into the `job-name` label.
fn job_name(owner: &str, work: &str) -> String {
    format!("{}-{work}", name::shortened(owner, name::MAX_LABEL_LEN - work.len() - 1))
}

/// Adds the client URLs of the members and the credentials to the command line.
pub fn add_endpoints(command: &mut BackupCommand, cluster: &EtcdCluster, members: &[EtcdMember]) {
    let endpoints: Vec<String> = members.iter().map(|member| name::client_url(cluster, member)).collect();
    command.flag("endpoints", endpoints.join(","));
    add_credentials(command, cluster, "");
}

/// Adds the credentials of `root`. `flag_prefix` is a prefix for the names of the flags.
pub fn add_credentials(command: &mut BackupCommand, cluster: &EtcdCluster, flag_prefix: &str) {
    match RootAccess::of(cluster) {
        RootAccess::Certificate => {
            command.secret("cluster-tls", &name::client_secret(&cluster.name_any()), CLUSTER_TLS);
            for (flag, file) in [("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")] {
                command.flag(&format!("{flag_prefix}{flag}"), format!("{CLUSTER_TLS}/{file}"));
            }
        }
        RootAccess::Password { secret } => {
            command.flag(&format!("{flag_prefix}user"), ROOT);
            command.password_file(&format!("{flag_prefix}password-file"), &secret);
        }
        RootAccess::None => {}
    }
}

/// Identifies the source of a backup: the cluster ID and, if the cluster may be a clone with the same ID, a branch name
/// that keeps its backups apart from the original's.
pub type Lineage<'a> = (u64, Option<&'a str>);

pub fn add_lineage(command: &mut BackupCommand, (cluster_id, branch): Lineage<'_>) {
    command.flag("cluster-id", format!("{cluster_id:x}"));
    if let Some(branch) = branch {
        command.flag("branch", branch);
    }
}

pub fn take(
    backup: &EtcdBackup,
    cluster: &EtcdCluster,
    lineage: Lineage<'_>,
    members: &[EtcdMember],
    retention: Option<&Retention>,
    image: &str,
) -> Job {
    let spec = &backup.spec;
    let mut command = BackupCommand::new("take");
    command.flag("id", id(backup));
    // A Job is repeated if its result was lost.
    command.switch("idempotent");
    // Tag the backup with its schedule: schedules can share a store, and each has its own retention policy.
    if let Some(schedule) = backup.labels().get(label::SCHEDULE) {
        command.flag("series", schedule);
    }
    add_lineage(&mut command, lineage);
    add_endpoints(&mut command, cluster, members);
    command.destination(&spec.store, spec.encryption.as_ref(), cluster);
    command.spool(&spec.worker, database::snapshot_bytes(cluster));
    command.flag("spool", worker::SPOOL_DIR);
    command.flag("compression", if spec.compression == Compression::Zstd { "zstd" } else { "none" });
    if let Some(Retention { keep_last, keep_for }) = retention {
        keep_last.iter().for_each(|number| command.flag("keep-last", number));
        keep_for.iter().for_each(|time| command.flag("keep-for", time));
    }
    let metadata = job_metadata(backup, backup_job_name(&backup.name_any()), label::BACKUP);
    let bytes = database::bytes(cluster);
    let deadline_seconds = spec.deadline_seconds + database::extra_seconds(bytes);
    job(command, &BackupCommand::reserve_spool(&spec.worker, bytes), metadata, image, spec.retries, deadline_seconds)
}

/// Returns the Job that deletes a backup's data from the store.
pub fn delete(backup: &EtcdBackup, image: &str) -> Job {
    let spec = &backup.spec;
    let namespace = backup.namespace().unwrap_or_default();
    let mut command = BackupCommand::new("delete");
    // Prefer the backup ID in the status. The computed ID depends on the EtcdBackup's UID, which changes if a tool such
    // as Velero recreates the object.
    command.flag("id", backup.status.as_ref().and_then(|status| status.id.clone()).unwrap_or_else(|| id(backup)));
    command.store(&spec.store, &namespace, &spec.cluster_name);
    // The backup may have failed before it wrote anything.
    command.switch("idempotent");
    command.switch("allow-missing-store");
    let metadata = job_metadata(backup, delete_job_name(&backup.name_any()), label::BACKUP);
    job(command, &spec.worker, metadata, image, spec.retries, DELETE_DEADLINE_SECONDS)
}

/// Timeout of the delete Job including retries. It blocks deletion of the EtcdBackup, and possibly of its namespace.
const DELETE_DEADLINE_SECONDS: i64 = 300;
const FETCH_DEADLINE_SECONDS: i64 = 24 * 3600;
const FETCH_RETRIES: i32 = 3;

/// Returns the Job that downloads the backup for an EtcdRestore while the cluster's old members still run. The Job runs
/// a copy of the init container of `member`, the restored cluster's first member.
pub fn fetch(
    restore: &EtcdRestore,
    cluster: &EtcdCluster,
    member: &EtcdMember,
    source: RestoreSource,
    image: &str,
) -> Job {
    let from = BootstrapSource::Backup(Box::new(source));
    let params = pod::PodParams {
        image,
        restart_hash: None,
        certificates_hash: None,
        has_peer_certificates: false,
        has_external_peer: false,
        bootstrap_source: &from,
        worker_image: image,
        volume_bytes: None,
    };
    let metadata = job_metadata(restore, fetch_job_name(&restore.name_any()), label::RESTORE);
    let pod = fetch::standalone_pod(pod::pod(cluster, member, &params), metadata.labels.clone().unwrap_or_default());
    job_from_pod(pod, metadata, FETCH_RETRIES, FETCH_DEADLINE_SECONDS)
}

/// Returns the Job that tells whether the store has more than the timeline `lineage`. Another `occasion` gives another
/// Job.
pub fn compare(cluster: &EtcdCluster, source: &RestoreSource, lineage: &str, occasion: &str, image: &str) -> Job {
    let mut command = BackupCommand::new("compare");
    command.flag("stopped", lineage);
    let hash = digest::short(format!("{:?} {source:?} {lineage} {occasion}", cluster.uid()));
    read_store(command, source, cluster, job_name(&cluster.name_any(), &format!("compare-{hash}")), image)
}

/// `request` is the value of the annotation [`label::LIST`].
pub fn list_job_name(schedule: &str, request: &str) -> String {
    job_name(schedule, &format!("list-{}", digest::short(request)))
}

/// Returns the Job that lists a schedule's store in its log.
pub fn list(schedule: &EtcdBackupSchedule, request: &str, image: &str) -> Job {
    let (source, name) = (RestoreSource::from_schedule(schedule), list_job_name(&schedule.name_any(), request));
    read_store(BackupCommand::new("list"), &source, schedule, name, image)
}

/// The Job has one pod. It is deleted soon after it ends, so that a failed or outdated result isn't final.
fn read_store(
    mut command: BackupCommand,
    source: &RestoreSource,
    owner: &impl Resource<DynamicType = ()>,
    name: String,
    image: &str,
) -> Job {
    const DEADLINE_SECONDS: i64 = 1800;
    const TTL_SECONDS: i32 = 120;
    source.add_store_args(&mut command);
    command.switch("allow-missing-store");
    let mut job = job(command, &source.worker, job_metadata(owner, name, label::READS_FOR), image, 0, DEADLINE_SECONDS);
    job.spec.iter_mut().for_each(|spec| spec.ttl_seconds_after_finished = Some(TTL_SECONDS));
    job
}

/// One of the two Jobs of an undo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoStage {
    Preview,
    Write,
}

impl UndoStage {
    pub fn job_name(self, restore: &str) -> String {
        job_name(restore, if self == Self::Preview { "preview" } else { "undo" })
    }
}

/// Somebody waits for a preview, and its usual failure is a wrong prefix or time.
const PREVIEW_RETRIES: i32 = 1;
/// Maximum number of differences in a pod's log.
const LISTED_KEYS: usize = 1000;

/// Returns the Job that shows or writes the differences between a prefix and its last good state.
pub fn undo(
    restore: &EtcdRestore,
    spec: &Undo,
    stage: UndoStage,
    mut source: RestoreSource,
    cluster: &EtcdCluster,
    members: &[EtcdMember],
    image: &str,
) -> Job {
    let mut command = BackupCommand::new("undo");
    // Write what the user has confirmed, even if the store or the cluster has changed since.
    let previewed = restore.status.as_ref().and_then(|status| status.undo.as_ref());
    if let Some(previewed) = previewed {
        source.id = Some(previewed.backup.clone());
        source.revision = source.time.take().map(|_| previewed.revision).or(source.revision);
        command.flag("previewed-revision", previewed.cluster_revision);
    }
    command.flag("limit", LISTED_KEYS);
    // The kubelet expands `$(NAME)` and `$$` in arguments.
    command.flag("prefix", spec.prefix.replace('$', "$$"));
    source.add_store_args(&mut command);
    source.add_selection_args(&mut command);
    if let Some(until) = &spec.until {
        until.revision.iter().for_each(|revision| command.flag("until-revision", revision));
        until.time.iter().for_each(|time| command.flag("until", time.0));
    }
    command.flag("newer", if spec.newer == Newer::Overwrite { "overwrite" } else { "keep" });
    command.flag("expired-leases", if spec.expired_leases == ExpiredLeases::Detach { "detach" } else { "skip" });
    if spec.live_leases == LiveLeases::Overwrite {
        command.flag("live-leases", "overwrite");
    } else if previewed.is_some() {
        command.flag("live-leases", "keep");
    }
    command.arguments.extend(spec.delete_added.then(|| "--delete-added".to_owned()));
    command.arguments.extend(spec.allow_other_cluster.then(|| "--allow-other-cluster".to_owned()));
    let (mode, retries) = match stage {
        UndoStage::Preview => ("--dry-run", PREVIEW_RETRIES),
        UndoStage::Write => ("--yes", FETCH_RETRIES),
    };
    command.arguments.push(mode.to_owned());
    add_endpoints(&mut command, cluster, members);
    // The values under the prefix are spooled next to the snapshot.
    let snapshot_bytes = source.snapshot_bytes.unwrap_or_else(|| database::snapshot_bytes(cluster));
    command.spool(&source.worker, 2.0 * snapshot_bytes);
    command.flag("spool", worker::SPOOL_DIR);
    let metadata = job_metadata(restore, stage.job_name(&restore.name_any()), label::RESTORE);
    job(command, &source.worker, metadata, image, retries, FETCH_DEADLINE_SECONDS)
}

/// `label` is the key of a label whose value is the owner's name.
fn job_metadata(owner: &impl Resource<DynamicType = ()>, name: String, label: &str) -> ObjectMeta {
    owned_by(owner, name, worker::labels(label, &owner.name_any()))
}

fn job(
    mut command: BackupCommand,
    worker: &Worker,
    metadata: ObjectMeta,
    image: &str,
    retries: i32,
    deadline_seconds: i64,
) -> Job {
    command.flag("report", worker::TERMINATION_LOG);
    let pod = command.pod(command.container(image, worker), worker, metadata.labels.clone().unwrap_or_default());
    job_from_pod(pod, metadata, retries, deadline_seconds)
}

fn job_from_pod(mut pod: PodTemplateSpec, metadata: ObjectMeta, retries: i32, deadline_seconds: i64) -> Job {
    if let Some(spec) = &mut pod.spec {
        spec.restart_policy = Some("Never".to_owned());
    }
    Job {
        metadata,
        spec: Some(JobSpec {
            backoff_limit: Some(retries),
            active_deadline_seconds: Some(deadline_seconds),
            ttl_seconds_after_finished: Some(TTL_SECONDS),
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
        .filter(|record| {
            member::belongs_to(cluster, record) && record.spec.leaves.is_none() && record.spec.id.is_some()
        })
        .collect();
    members.sort_by_key(|record| (record.metadata.creation_timestamp.as_ref().map(|time| time.0), record.name_any()));
    members
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::PodSpec;
    use serde_json::{Value, from_value, json};

    use super::*;

    fn cluster(spec: Value, database_size: &str) -> EtcdCluster {
        from_value(json!({"metadata": {"name": "a"}, "spec": spec, "status": {"databaseSize": database_size}})).unwrap()
    }

    fn backup(encryption: Value) -> EtcdBackup {
        let spec = json!({"clusterName": "a", "store": {"volume": {"claimName": "c"}}, "encryption": encryption});
        EtcdBackup::new("b", from_value(spec).unwrap())
    }

    fn pod_of(job: Job) -> PodSpec {
        job.spec.unwrap().template.spec.unwrap()
    }

    fn switches(pod: &PodSpec) -> String {
        let arguments = pod.containers[0].args.iter().flatten();
        arguments.filter(|argument| !argument.contains('=')).cloned().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn jobs_state_what_they_accept() {
        let cluster = cluster(json!({}), "1Mi");
        let take = |encryption| switches(&pod_of(take(&backup(encryption), &cluster, (1, None), &[], None, "i")));
        assert_eq!(take(json!({"identitySecret": "s"})), "take --idempotent --create-store");
        assert_eq!(take(json!({"allowPlaintext": true})), "take --idempotent --create-store --allow-plaintext");
        let deletion = pod_of(delete(&backup(Value::Null), "i"));
        assert_eq!(switches(&deletion), "delete --idempotent --allow-missing-store");
    }

    #[test]
    fn members_with_another_user_read_volume_store_through_its_group() {
        for (context, groups) in [(Value::Null, None), (json!({"runAsUser": 1000}), Some(vec![65532]))] {
            let cluster = cluster(json!({"podTemplate": {"securityContext": context}}), "1Mi");
            let taking = pod_of(take(&backup(Value::Null), &cluster, (1, None), &[], None, "i"));
            assert_eq!(switches(&taking).contains("--group-readable"), groups.is_some());

            let spec = json!({"clusterName": "a", "origin": {"store": {"volume": {"claimName": "c"}}}});
            let restore = EtcdRestore::new("r", from_value(spec).unwrap());
            let source = RestoreSource::from_origin(restore.spec.origin.as_ref().unwrap(), &cluster, None).unwrap();
            let fetching = pod_of(fetch(&restore, &cluster, &member::first_for_restore(&cluster, "u"), source, "i"));
            assert_eq!(fetching.security_context.unwrap().supplemental_groups, groups);
        }
    }

    #[test]
    fn deadline_and_spool_grow_with_the_database() {
        for (size, seconds, request) in [("900Mi", 3600, Value::Null), ("20Gi", 9600, json!("20Gi"))] {
            let job = json!(take(&backup(Value::Null), &cluster(json!({}), size), (1, None), &[], None, "i"));
            assert_eq!(job["spec"]["activeDeadlineSeconds"], seconds);
            let resources = &job["spec"]["template"]["spec"]["containers"][0]["resources"];
            assert_eq!(resources["requests"]["ephemeral-storage"], request);
        }
    }
}
