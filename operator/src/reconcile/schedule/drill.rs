//! Runs a schedule's restore drills: restores a backup into a temporary cluster and verifies it with HashKV.

use std::time::Duration;

use jiff::Timestamp;
use kube::ResourceExt;
use kube::api::Api;

use crate::certificates::rotation;
use crate::crd::condition;
use crate::crd::rehearsal::{RehearsalPhase, RehearsalStatus};
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdCluster};
use crate::desired::database;
use crate::etcd_client::Client;
use crate::kubernetes::is_owned_by;
use crate::observe::kubernetes;
use crate::plan::backup::drill::{self, DrillDecision, ObservedDrill};
use crate::plan::backup::schedule;
use crate::reconcile::{Context, Error};
use crate::{act, desired};

/// Starts or continues a restore drill. Returns its status and an optional requeue delay.
pub async fn run(
    schedule: &EtcdBackupSchedule,
    cluster: Option<&EtcdCluster>,
    backups: &[EtcdBackup],
    context: &Context,
) -> Result<(Option<RehearsalStatus>, Option<Duration>), Error> {
    let before = schedule.status.as_ref().and_then(|status| status.rehearsal.clone());
    if schedule.spec.rehearsal.is_none() && before.is_none() {
        return Ok((None, None));
    }
    let namespace = schedule.namespace().unwrap_or_default();
    let clusters: Api<EtcdCluster> = Api::namespaced(context.client.clone(), &namespace);
    let name = desired::backup::drill::name(schedule);
    let found = clusters.get_opt(&name).await?;
    let uid = schedule.uid();
    let is_ours = |found: &EtcdCluster| is_owned_by(found, uid.as_deref());
    if found.as_ref().is_some_and(|found| !is_ours(found)) {
        tracing::warn!(
            cluster = name,
            "skipping the restore drill: another EtcdCluster has the name of the temporary cluster"
        );
        return Ok((before, None));
    }
    let is_running = before.as_ref().is_some_and(|before| before.phase == RehearsalPhase::Running);
    let tested_backup = before.as_ref().filter(|_| is_running).map(|before| before.backup.as_str());
    let backup = match tested_backup {
        Some(name) => backups.iter().find(|backup| backup.name_any() == name),
        None => drill::newest(backups),
    };
    let hash = match (&found, backup) {
        (Some(found), Some(backup)) if is_running => hash(found, backup, context).await?,
        _ => None,
    };
    let now = Timestamp::now();
    let due = schedule::drill_due(schedule, now);
    let drill_cluster = found.as_ref();
    let DrillDecision { create, delete, status, wait } =
        drill::next(&ObservedDrill { schedule, cluster, backup, drill_cluster, hash, due, now });
    if let Some(found) = found.filter(|found| delete && found.metadata.deletion_timestamp.is_none()) {
        let uid = found.uid().unwrap_or_default();
        act::delete::<EtcdCluster>(&context.client, &namespace, &name, &uid).await?;
    }
    if let Some(create) = create {
        act::ensure(&context.client, &namespace, create.as_ref()).await?;
    }
    Ok((status, wait))
}

/// Returns the hash of the restored cluster's keys, or `None` until it serves.
async fn hash(
    cluster: &EtcdCluster,
    backup: &EtcdBackup,
    context: &Context,
) -> Result<Option<Result<i64, String>>, Error> {
    let conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    let mut available = conditions.filter(|one| one.type_ == condition::AVAILABLE && one.status == "True");
    let Some(status) = backup.status.as_ref().filter(|_| available.next().is_some()) else { return Ok(None) };
    let Some((cluster, objects)) = kubernetes::read(&context.client, cluster).await? else { return Ok(None) };
    let secrets = context.secrets.get(&context.client, &cluster, true).await?;
    let tls = rotation::client_tls(&cluster, &secrets)?;
    let Some(target) = kubernetes::targets(&objects.members).into_iter().next() else { return Ok(None) };
    let (revision, compacted) = (status.revision.unwrap_or_default(), status.hash_compact_revision.unwrap_or_default());
    let read_time = database::read_time(database::backup_bytes(backup).unwrap_or_else(|| database::bytes(&cluster)));
    let request = async move { Client::connect(&target, tls).await?.hash_kv(revision, compacted, read_time).await };
    let request = async move { request.await.map_err(|error| act::format_error(&error)) };
    let hash = context.drill_hashes.poll(cluster.uid().unwrap_or_default(), request).await;
    Ok(Some(hash.unwrap_or_else(|| Err("it is still computing its hash".to_owned()))))
}
