//! Counts a schedule's finished backups, and selects those to delete.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use super::{ObservedSchedule, ScheduleDecision};
use crate::crd::backup;
use crate::crd::schedule::{Failure, Success};
use crate::crd::store::{Encryption, Store};
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupStatus};
use crate::digest;
use crate::plan::backup::time_of;

/// Records the results of finished backups, and selects EtcdBackups for deletion: pruned backups, and failed backups
/// beyond `failedHistoryLimit`.
pub(super) fn update(observed: &ObservedSchedule<'_>, decision: &mut ScheduleDecision) {
    let status = &mut decision.status;
    let ended = |phase: backup::Phase| {
        let mut ended: Vec<(&Time, &EtcdBackup)> = observed
            .backups
            .iter()
            .filter(|backup| backup.status.as_ref().is_some_and(|status| status.phase == Some(phase)))
            .filter_map(|backup| Some((finished_at(backup)?, backup)))
            .collect();
        ended.sort_by_key(|(time, _)| time.0);
        ended
    };
    let (completed, failed) = (ended(backup::Phase::Completed), ended(backup::Phase::Failed));
    if let Some((finished, newest)) = completed.last()
        && let Some(reported) = &newest.status
        && status.last_success.as_ref().is_none_or(|last| last.finished.0 < finished.0)
    {
        (status.successes, status.consecutive_failures) = (status.successes + 1, 0);
        status.last_success = Some(Success {
            name: newest.name_any(),
            id: reported.id.clone().unwrap_or_default(),
            revision: reported.revision.unwrap_or_default(),
            finished: (*finished).clone(),
            duration_seconds: reported.duration_seconds.unwrap_or_default(),
            stored_size: reported.stored_size.clone().unwrap_or_default(),
        });
        if let Some(catalogue) = &reported.catalogue {
            status.backups = catalogue.count;
            status.stored_size = Some(catalogue.stored_size.clone());
            status.live_timelines = catalogue.live_timelines;
            // Delete the EtcdBackup resources whose data the retention policy has pruned. A backup was pruned if it
            // finished before the oldest backup that is still in the store.
            //
            // The store's catalogue covers one cluster id, so those of earlier clusters are known only by their ids.
            // Compare the finish time: the timestamp in a backup's id can be much earlier than its run.
            let oldest = time_of(&catalogue.oldest);
            let is_gone = |backup: &&EtcdBackup| {
                let is_listed = |status: &&EtcdBackupStatus| status.cluster_id == reported.cluster_id;
                let finished = backup.status.as_ref().filter(is_listed).and_then(|status| status.finished.as_ref());
                let id = backup.status.as_ref().and_then(|status| status.id.as_ref());
                backup.spec.store == newest.spec.store
                    && (finished.zip(oldest).is_some_and(|(finished, oldest)| finished.0 < oldest)
                        || id.is_some_and(|id| catalogue.pruned.contains(id)))
            };
            decision
                .delete
                .extend(completed.iter().map(|(_, backup)| *backup).filter(is_gone).map(ResourceExt::name_any));
        }
    }
    // The user may delete the EtcdBackup, and keep its data.
    let name = status.last_success.as_ref().map(|last| &last.name);
    if let Some((_, last)) = completed.iter().find(|(_, backup)| backup.metadata.name.as_ref() == name) {
        status.backed_up_cluster_id = last.status.as_ref().and_then(|status| status.cluster_id.clone());
        status.backed_up_store_hash = Some(store_hash(&last.spec.store, last.spec.encryption.as_ref()));
    }
    count_failures(observed, &failed, decision);
}

/// Returns a value of `status.backedUpStoreHash`.
pub(super) fn store_hash(store: &Store, encryption: Option<&Encryption>) -> String {
    let recipients = BTreeSet::from_iter(encryption.into_iter().flat_map(|one| &one.recipients));
    digest::short(serde_json::to_string(&(store, recipients)).unwrap_or_default())
}

/// Counts in the status, because `failedHistoryLimit` deletes the EtcdBackups. `failed` is sorted by time.
fn count_failures(observed: &ObservedSchedule<'_>, failed: &[(&Time, &EtcdBackup)], decision: &mut ScheduleDecision) {
    let status = &mut decision.status;
    let succeeded = status.last_success.as_ref().map(|success| &success.finished);
    let counted = status.last_failure.as_ref().map(|failure| &failure.time);
    let after = |since: Option<&Time>| failed.iter().filter(|(time, _)| Some(*time) > since).count();
    let number = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
    let total = status.consecutive_failures.saturating_add(number(after(succeeded.max(counted))));
    status.consecutive_failures = total.max(number(after(succeeded)));
    // A failure is deleted only once a written status has counted it.
    let limit = usize::try_from(observed.schedule.spec.failed_history_limit).unwrap_or_default();
    let surplus = failed.len().saturating_sub(limit).min(failed.len() - after(counted));
    decision.delete.extend(failed.iter().take(surplus).map(|(_, backup)| backup.name_any()));
    if let Some((time, newest)) = failed.last().filter(|(time, _)| Some(*time) >= counted) {
        let message = newest.status.as_ref().and_then(|status| status.message.clone()).unwrap_or_default();
        status.last_failure = Some(Failure { name: newest.name_any(), time: (*time).clone(), message });
    }
}

/// Returns the time at which the backup completed or failed.
fn finished_at(backup: &EtcdBackup) -> Option<&Time> {
    let status = backup.status.as_ref()?;
    let failed = status.conditions.iter().find(|one| one.type_ == backup::COMPLETE);
    status.finished.as_ref().or_else(|| failed.map(|one| &one.last_transition_time))
}
