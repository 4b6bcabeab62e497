//! Canary rollout of new operator defaults across clusters. One cluster updates first. Once it is healthy, the others
//! follow with limited concurrency. A failure halts the rollout until that cluster recovers or is paused.
//!
//! All state is in the clusters' statuses, so another operator instance can take over at any time.

use std::collections::HashMap;
use std::ops::Deref;

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

use crate::crd::maintenance::{UpdatePhase, UpdateStatus};
use crate::crd::v1alpha1::EtcdCluster;
use crate::observe::fleet::Fleet;

/// Time after which an update counts as failed.
const UPDATE_TIMEOUT: SignedDuration = SignedDuration::from_hours(1);

/// Why a cluster that is ready for an update can't start it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockedReason {
    #[error("the operator starts no update while updates.atOnce of its chart is 0")]
    Disabled,
    #[error(
        "it has failed for {namespace}/{name}. Repair that cluster or set its spec.paused, and the others continue"
    )]
    Failed { namespace: String, name: String },
    #[error("other clusters are first")]
    Busy,
}

/// Returns why the cluster has to wait, or `None` if its update may start.
pub fn blocked_reason(fleet: &Fleet, cluster: &EtcdCluster, now: Timestamp) -> Option<BlockedReason> {
    if fleet.max_concurrent == 0 {
        return Some(BlockedReason::Disabled);
    }
    // Paused clusters don't block the rollout: their users are responsible for them.
    let counts = |other: &&EtcdCluster| {
        other.uid() != cluster.uid() && other.metadata.deletion_timestamp.is_none() && !other.spec.paused
    };
    let others = || fleet.clusters.iter().map(Deref::deref).filter(counts);
    if let Some(failed) = others().find(|other| has_failed(fleet, other, now)) {
        return Some(BlockedReason::Failed {
            namespace: failed.namespace().unwrap_or_default(),
            name: failed.name_any(),
        });
    }
    let canary_passed = others().any(|other| is_done(fleet, other));
    let limit = if canary_passed { fleet.max_concurrent } else { 1 };
    let busy = others().filter(|other| is_busy(fleet, other)).count();
    (busy >= limit).then_some(BlockedReason::Busy)
}

/// Returns the clusters to reconcile because their turn in the rollout has come, or their reason for waiting has
/// changed. Both depend on other clusters, so no watch event triggers that reconcile. `blocked` maps each cluster's uid
/// to its previous reason for waiting.
pub fn to_wake<'a>(fleet: &'a Fleet, blocked: &HashMap<String, BlockedReason>, now: Timestamp) -> Vec<&'a EtcdCluster> {
    let waiting = fleet.clusters.iter().filter(|cluster| !cluster.spec.paused).filter_map(|cluster| {
        update_status(cluster).filter(|update| update.phase == Some(UpdatePhase::Waiting))?;
        Some((cluster.deref(), blocked.get(cluster.metadata.uid.as_ref()?)?))
    });
    // Waiting clusters don't block each other, so all are blocked for the same reason.
    let Some((first, _)) = waiting.clone().next() else { return Vec::new() };
    let blocker = blocked_reason(fleet, first, now);
    let limit = if blocker.is_some() { usize::MAX } else { fleet.max_concurrent };
    waiting.filter(|(_, why)| blocker.as_ref() != Some(why)).map(|(cluster, _)| cluster).take(limit).collect()
}

fn update_status(cluster: &EtcdCluster) -> Option<&UpdateStatus> {
    cluster.status.as_ref()?.update.as_ref()
}

pub fn is_updating(cluster: &EtcdCluster) -> bool {
    update_status(cluster)
        .is_some_and(|update| matches!(update.phase, Some(UpdatePhase::Running | UpdatePhase::Failed)))
}

fn is_done(fleet: &Fleet, cluster: &EtcdCluster) -> bool {
    update_status(cluster)
        .is_some_and(|update| update.id == fleet.defaults_id && update.phase == Some(UpdatePhase::Done))
}

fn is_busy(fleet: &Fleet, cluster: &EtcdCluster) -> bool {
    let has_just_started =
        cluster.uid().is_some_and(|uid| fleet.just_started.contains(&uid)) && !is_done(fleet, cluster);
    is_updating(cluster) || has_just_started
}

pub fn has_timed_out(update: &UpdateStatus, now: Timestamp) -> bool {
    update.started.as_ref().is_some_and(|started| now.duration_since(started.0) > UPDATE_TIMEOUT)
}

/// Returns whether this cluster's update has failed, which halts the rollout for other clusters. The phase `Failed`
/// counts only if it refers to the operator's current defaults. A timeout always counts, because a cluster that can't
/// be reconciled never reports `Failed` itself.
fn has_failed(fleet: &Fleet, cluster: &EtcdCluster, now: Timestamp) -> bool {
    let Some(update) = update_status(cluster).filter(|_| is_updating(cluster)) else { return false };
    has_timed_out(update, now) || update.id == fleet.defaults_id && update.phase == Some(UpdatePhase::Failed)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;
    use crate::crd::v1alpha1::EtcdClusterStatus;

    fn noon() -> Timestamp {
        "2026-11-28T12:00:00Z".parse().unwrap()
    }

    /// Returns a fleet of clusters that wait for the update `new`.
    fn fleet(clusters: usize, max_concurrent: usize) -> Fleet {
        let cluster = |number: usize| {
            let mut cluster = EtcdCluster::new("a", serde_json::from_value(json!({})).unwrap());
            cluster.metadata.uid = Some(number.to_string());
            cluster.metadata.namespace = Some(format!("ns-{number}"));
            Arc::new(cluster)
        };
        let clusters = (0..clusters).map(cluster).collect();
        Fleet { defaults_id: "new".to_owned(), max_concurrent, clusters, ..Fleet::default() }
    }

    fn set_phase(fleet: &mut Fleet, number: usize, phase: UpdatePhase) {
        let started = Some(Time(noon()));
        let update = UpdateStatus { id: "new".to_owned(), phase: Some(phase), started, ..UpdateStatus::default() };
        let status = EtcdClusterStatus { update: Some(update), ..EtcdClusterStatus::default() };
        Arc::make_mut(&mut fleet.clusters[number]).status = Some(status);
    }

    fn may_start(fleet: &Fleet, number: usize) -> Result<(), String> {
        blocked_reason(fleet, &fleet.clusters[number], noon()).map_or(Ok(()), |why| Err(why.to_string()))
    }

    #[test]
    fn fleet_updates_canary_first_then_in_batches() {
        let mut fleet = fleet(200, 10);
        let (mut waiting, mut rounds) = ((0..200).collect::<Vec<_>>(), Vec::new());
        while !waiting.is_empty() {
            let mut started = Vec::new();
            while let Some(next) = waiting.pop_if(|next| may_start(&fleet, *next).is_ok()) {
                set_phase(&mut fleet, next, UpdatePhase::Running);
                started.push(next);
            }
            started.iter().for_each(|done| set_phase(&mut fleet, *done, UpdatePhase::Done));
            rounds.push(started.len());
        }
        assert_eq!((rounds[0], rounds[1], rounds.len()), (1, 10, 21));
    }

    #[test]
    fn failed_update_halts_rollout_until_cluster_is_paused() {
        let mut fleet = fleet(3, 10);
        set_phase(&mut fleet, 0, UpdatePhase::Done);
        assert!(may_start(&fleet, 2).is_ok());
        set_phase(&mut fleet, 1, UpdatePhase::Failed);
        let why = may_start(&fleet, 2).unwrap_err();
        assert!(why.contains("failed for ns-1/a") && why.contains("spec.paused"), "{why}");
        assert!(may_start(&fleet, 1).is_ok(), "a failed cluster doesn't block itself");
        Arc::make_mut(&mut fleet.clusters[1]).spec.paused = true;
        assert!(may_start(&fleet, 2).is_ok());
    }

    /// A cluster that the operator can't reconcile keeps a stale status, so it never reports the failure itself.
    #[test]
    fn update_counts_as_failed_after_timeout() {
        let mut fleet = fleet(3, 10);
        set_phase(&mut fleet, 0, UpdatePhase::Done);
        set_phase(&mut fleet, 1, UpdatePhase::Running);
        let after = |minutes| blocked_reason(&fleet, &fleet.clusters[2], noon() + SignedDuration::from_mins(minutes));
        assert_eq!((after(59), after(61).is_some()), (None, true));
    }

    #[test]
    fn waiting_clusters_are_woken_when_canary_succeeds_or_fails() {
        let mut fleet = fleet(5, 2);
        set_phase(&mut fleet, 0, UpdatePhase::Running);
        (1..5).for_each(|number| set_phase(&mut fleet, number, UpdatePhase::Waiting));
        // Cluster 1 isn't blocked by the rollout. It waits for something else, such as the user's approval.
        let blocked = (2..5).map(|number| (number.to_string(), BlockedReason::Busy)).collect();
        let woken =
            |fleet: &Fleet| to_wake(fleet, &blocked, noon()).iter().filter_map(|one| one.uid()).collect::<Vec<_>>();
        assert_eq!(woken(&fleet), [""; 0]);
        set_phase(&mut fleet, 0, UpdatePhase::Done);
        assert_eq!(woken(&fleet), ["2", "3"]);
        set_phase(&mut fleet, 0, UpdatePhase::Failed);
        assert_eq!(woken(&fleet), ["2", "3", "4"]);
    }

    #[test]
    fn zero_concurrency_disables_updates() {
        assert!(may_start(&fleet(1, 0), 0).unwrap_err().contains("updates.atOnce"));
    }
}
