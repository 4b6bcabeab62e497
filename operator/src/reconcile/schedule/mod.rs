//! Reconciles an `EtcdBackupSchedule`. It creates EtcdBackups when they are due, and runs the PITR recorder.

mod drill;
mod hashes;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use hashes::DrillHashes;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{Api, DeleteParams, PostParams};
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};

use super::saved::{original_status, write_and_save};
use super::{Context, Error, POLL_INTERVAL, RETRY_INTERVAL, STEP_DELAY, backups_of, refetch, sync_deployment};
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdCluster};
use crate::crd::{condition, label};
use crate::desired::backup::deployment;
use crate::desired::backup::job;
use crate::desired::backup::worker::{self, BackupCommand};
use crate::desired::database;
use crate::observe::{follower as observed, pod, secrets, source};
use crate::plan::backup::drill::newest;
use crate::plan::backup::schedule::{self, ObservedSchedule, ScheduleDecision, key_change};
use crate::plan::backup::{REFERENCE_MISSING, auto_bootstrap, recovery_point};
use crate::{act, digest, events};

pub async fn reconcile(schedule: Arc<EtcdBackupSchedule>, context: Arc<Context>) -> Result<Action, Error> {
    if schedule.metadata.deletion_timestamp.is_some() || !context.caches_synced().await {
        return Ok(Action::await_change());
    }
    let namespace = schedule.namespace().unwrap_or_default();
    let Some(schedule) = refetch(&context.client, &*schedule).await? else { return Ok(Action::await_change()) };
    let has_status = schedule.status.as_ref().is_some_and(|status| status.phase.is_some());
    if let Some(saved) = original_status(&schedule).filter(|_| !has_status) {
        write_and_save(&context, &schedule, schedule.status.as_ref(), &schedule::restored(saved)).await?;
        return Ok(Action::requeue(STEP_DELAY));
    }
    if let Some(request) = schedule.annotations().get(label::LIST) {
        start_listing(&schedule, request, &namespace, &context).await?;
        return Ok(Action::requeue(STEP_DELAY));
    }
    // The alert must also fire if every reconcile fails from here on.
    let before = schedule.status.clone().unwrap_or_default();
    context.metrics.record_schedule(&schedule, &before, recovery_point::deadline(&schedule, &before), None);
    let cluster = context.cluster(&namespace, &schedule.spec.cluster_name);
    let backups = scheduled_backups(&schedule, &namespace, &context);
    // A failure to create the PITR recorder or a restore drill must not block backups.
    let recorder_pods = observed::find_pods(&context.caches.pods, &namespace, label::SCHEDULE, &schedule.name_any());
    let sized = newest(backups.iter().filter(|backup| database::backup_bytes(backup).is_some()));
    let recorder = sync_recorder(&schedule, cluster.as_deref(), sized, &namespace, &context).await;
    // After a rejection, the outdated recorder may run for good.
    let is_rejected = matches!(&recorder, Err(Error::Kubernetes(error)) if act::is_rejection(error));
    let key_change = key_change::blocker(&schedule, &recorder_pods, Timestamp::now()).filter(|_| !is_rejected);
    let recorder = recorder.unwrap_or_else(|error| Some(Err(log_error(&schedule, &error))));
    let (drill, drill_delay) = match drill::run(&schedule, cluster.as_deref(), &backups, &context).await {
        Ok(result) => result,
        Err(error) => {
            log_error(&schedule, &error);
            (schedule.status.as_ref().and_then(|status| status.rehearsal.clone()), Some(RETRY_INTERVAL))
        }
    };
    let observed = ObservedSchedule {
        schedule: &schedule,
        blocker: blocked_reason(&schedule, cluster.as_deref(), &namespace, &context).await?.or(key_change),
        cluster_id: cluster.as_deref().and_then(EtcdCluster::formed_id).map(|id| format!("{id:x}")),
        auto_since: cluster.as_deref().and_then(|one| Some(one.spec.auto_bootstrap().and(one.creation_timestamp())?.0)),
        recovered_at: cluster.as_deref().and_then(recovered_at),
        auto_mismatch: (cluster.as_deref())
            .and_then(|one| auto_bootstrap::mismatch(one, context.schedules.state().iter().map(Arc::as_ref))),
        settings_hash: settings_hash(&schedule, cluster.as_deref(), &namespace, &context).await?,
        backups,
        recorder,
        drill,
        now: Timestamp::now(),
    };
    let ScheduleDecision { create, delete, status, wait } = schedule::next(&observed);
    let wait = drill_delay.map_or(wait, |drill_delay| drill_delay.min(wait));
    context.metrics.record_schedule(
        &schedule,
        &status,
        recovery_point::deadline(&schedule, &status),
        observed.recorder.as_ref().and_then(|report| report.as_ref().ok()),
    );
    let backups: Api<EtcdBackup> = Api::namespaced(context.client.clone(), &namespace);
    for name in &delete {
        act::ignore_gone(backups.delete(name, &DeleteParams::default()).await)?;
    }
    let has_started = create.is_some();
    if let Some(backup) = create {
        start_backup(&schedule, &backup, &backups, &context).await?;
    }
    publish_warnings(&schedule, &status, &context).await;
    write_and_save(&context, &schedule, schedule.status.as_ref(), &status).await?;
    Ok(Action::requeue(if has_started { POLL_INTERVAL } else { wait }))
}

/// Creation is idempotent, because the EtcdBackup's name contains its scheduled time. `AlreadyExists` means that an
/// earlier reconcile created it but didn't get to update the schedule's status.
async fn start_backup(
    schedule: &EtcdBackupSchedule,
    backup: &EtcdBackup,
    backups: &Api<EtcdBackup>,
    context: &Context,
) -> kube::Result<()> {
    match backups.create(&PostParams::default(), backup).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => return Ok(()),
        created => created?,
    };
    let note = format!("EtcdBackup {} was created", backup.name_any());
    let event = events::event(EventType::Normal, "BackupDue", "Schedule", &note, None);
    context.events.publish_for(&schedule.object_ref(&()), vec![event]).await;
    Ok(())
}

/// Removes the request even if Kubernetes refuses the Job, because it must not hold up backups.
async fn start_listing(
    schedule: &EtcdBackupSchedule,
    request: &str,
    namespace: &str,
    context: &Context,
) -> kube::Result<()> {
    let job = context.platform.apply(job::list(schedule, request, &context.worker_image));
    if let Err(error) = act::ensure(&context.client, namespace, &job).await {
        log_error(schedule, &error.into());
    }
    let metadata =
        serde_json::json!({"resourceVersion": schedule.resource_version(), "annotations": {label::LIST: null}});
    act::patch_metadata(&context.client, schedule, metadata).await
}

fn recovered_at(cluster: &EtcdCluster) -> Option<Timestamp> {
    let recovery = cluster.status.as_ref()?.recovery.as_ref()?;
    recovery.is_done.then_some(recovery.started.0)
}

/// Logs an error of the PITR recorder or a restore drill, and returns its message.
fn log_error(schedule: &EtcdBackupSchedule, error: &Error) -> String {
    let message = act::format_error(error);
    tracing::warn!(schedule = schedule.name_any(), namespace = schedule.namespace(), "{message}");
    message
}

/// Keeps the PITR recorder running, and returns its status.
async fn sync_recorder(
    schedule: &EtcdBackupSchedule,
    cluster: Option<&EtcdCluster>,
    newest: Option<&EtcdBackup>,
    namespace: &str,
    context: &Context,
) -> Result<Option<Result<observed::RecorderReport, String>>, Error> {
    let name = schedule.name_any();
    let wanted = match (&schedule.spec.recorder, cluster, cluster.and_then(EtcdCluster::formed_id)) {
        (Some(recorder), Some(cluster), Some(id)) if !schedule.spec.suspend => {
            let branch = context.branch(cluster).await?;
            Some(context.platform.apply(deployment::recorder(
                schedule,
                recorder,
                cluster,
                (id, branch.as_deref()),
                newest,
                &context.worker_image,
            )))
        }
        _ => None,
    };
    let pod = observed::find_pod(&context.caches.pods, namespace, label::SCHEDULE, &name);
    let uid = schedule.uid().unwrap_or_default();
    let deployment = deployment::recorder_name(&name);
    sync_deployment(context, &uid, namespace, &deployment, wanted.as_ref(), pod.is_some()).await?;
    let Some(pod) = wanted.and(pod) else { return Ok(None) };
    Ok(Some(observed::status(&pod).await.map_err(|why| pod::blocked_reason(&pod).unwrap_or(why))))
}

async fn settings_hash(
    schedule: &EtcdBackupSchedule,
    cluster: Option<&EtcdCluster>,
    namespace: &str,
    context: &Context,
) -> kube::Result<String> {
    let spec = &schedule.spec;
    let mut command = BackupCommand::default();
    command.store(&spec.store, namespace, &spec.cluster_name);
    command.identity(spec.encryption.as_ref());
    let pod = command.pod(command.container("", &spec.worker), &spec.worker, BTreeMap::new());
    let secrets = secrets::versions::hash(&context.client, namespace, worker::startup_secrets(&pod)).await?;
    let cluster = cluster.map(|cluster| (cluster.uid(), cluster.formed_id(), cluster.spec.replicas == 0));
    Ok(digest::short(format!("{:?} {secrets} {cluster:?}", schedule.metadata.generation)))
}

async fn blocked_reason(
    schedule: &EtcdBackupSchedule,
    cluster: Option<&EtcdCluster>,
    namespace: &str,
    context: &Context,
) -> Result<Option<(&'static str, String)>, Error> {
    let spec = &schedule.spec;
    if cluster.is_none() {
        let message = format!("there is no EtcdCluster {} in this namespace", spec.cluster_name);
        return Ok(Some(("ClusterMissing", message)));
    }
    let missing = source::missing_reference(&context.client, namespace, &spec.store, spec.encryption.as_ref()).await?;
    Ok(missing.map(|missing| (REFERENCE_MISSING, missing)))
}

fn scheduled_backups(schedule: &EtcdBackupSchedule, namespace: &str, context: &Context) -> Vec<EtcdBackup> {
    let name = schedule.name_any();
    let backups = backups_of(context, namespace, &schedule.spec.cluster_name);
    let created = backups.into_iter().filter(|backup| backup.labels().get(label::SCHEDULE) == Some(&name));
    created.map(Arc::unwrap_or_clone).collect()
}

/// Publishes a warning for each condition that has become false, for example after a recording gap. Skips `Ready`,
/// which duplicates another condition.
async fn publish_warnings(
    schedule: &EtcdBackupSchedule,
    status: &crate::crd::v1alpha1::EtcdBackupScheduleStatus,
    context: &Context,
) {
    let before = schedule.status.as_ref();
    let is_failing = |one: &&Condition| one.status == "False" && one.type_ != condition::READY;
    for condition in status.conditions.iter().filter(is_failing) {
        let previous = before.and_then(|before| before.conditions.iter().find(|one| one.type_ == condition.type_));
        if previous.is_none_or(|previous| previous.status != condition.status || previous.reason != condition.reason) {
            let event = events::event(EventType::Warning, &condition.reason, "Schedule", &condition.message, None);
            context.events.publish_for(&schedule.object_ref(&()), vec![event]).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;
    use crate::crd::v1alpha1::EtcdClusterStatus;
    use crate::reconcile::fixture;

    /// Returns whether a reconcile starts a backup, if requests for the recorder's Deployment fail with `code`.
    async fn starts_backup(code: u16, pods: Vec<Pod>) -> bool {
        let spec = json!({"clusterName": "a", "schedule": "0 * * * *", "store": {"s3": {"bucket": "c"}}, "immediate": true, "recorder": {}});
        let metadata =
            json!({"name": "s", "namespace": "ns", "uid": "s-uid", "creationTimestamp": Time(Timestamp::now())});
        let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackupSchedule", "metadata": metadata, "spec": spec});
        let schedule: EtcdBackupSchedule = serde_json::from_value(object.clone()).unwrap();
        let failure = json!({"status": "Failure", "code": code, "message": "failed"});
        let (client, requests) = fixture::api(move |request, sent| match request.contains("/deployments/") {
            true => (code, failure.clone()),
            false if request.starts_with("POST") => (201, sent),
            false => (200, object.clone()),
        });
        let mut cluster = EtcdCluster::new("a", serde_json::from_value(json!({})).unwrap());
        cluster.metadata.namespace = Some("ns".to_owned());
        cluster.status = Some(EtcdClusterStatus { cluster_id: Some("c1".to_owned()), ..EtcdClusterStatus::default() });
        let mut context = fixture::context(client, fixture::cache(vec![cluster]));
        Arc::get_mut(&mut context).unwrap().caches.pods = fixture::cache(pods);
        reconcile(Arc::new(schedule), context).await.unwrap();
        requests.lock().iter().any(|request| request == "POST /apis/quorate.io/v1alpha1/namespaces/ns/etcdbackups")
    }

    #[tokio::test]
    async fn scheduled_backups_run_when_pitr_recorder_deployment_fails() {
        assert!(starts_backup(403, Vec::new()).await && starts_backup(500, Vec::new()).await);
    }

    #[tokio::test]
    async fn recorder_with_old_key_holds_back_backups_unless_its_update_is_rejected() {
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r"});
        let metadata =
            json!({"name": "p", "namespace": "ns", "labels": {label::SCHEDULE: "s"}, "ownerReferences": [owner]});
        let spec = json!({"containers": [{"name": "recorder", "args": ["--recipient=age1old"]}]});
        let outdated: Pod = serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
        assert!(!starts_backup(500, vec![outdated.clone()]).await);
        assert!(starts_backup(403, vec![outdated]).await);
    }
}
