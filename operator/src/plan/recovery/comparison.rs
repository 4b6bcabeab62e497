//! Holds back a recovery from retained PVCs or from a survivor while the store may have more. A Job runs
//! `quorate-backup compare`, because only the worker's pods can read the store.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use quorate_backup_report::comparison::{Best, Comparison, Progress};

use super::{from_pvcs, quorum_loss};
use crate::crd::condition::Reason;
use crate::crd::label;
use crate::crd::status::Phase;
use crate::desired::backup::origin::BootstrapSource;
use crate::observe::job::JobOutcome;
use crate::observe::{EndpointStatus, EtcdState, Member, World};
use crate::plan::step::{Decision, Summary};

/// Returns the [`label::LINEAGE`] of the PVCs from which `bootstrap.auto` starts, until the cluster has formed. Its
/// members serve no clients until then.
pub fn lineage_of_pvcs(world: &World) -> Option<&str> {
    world.cluster.spec.auto_bootstrap().filter(|_| from_pvcs::is_in_progress(world))?;
    lineage_of_members(world).or_else(|| from_pvcs::chosen(world).into_iter().find_map(lineage))
}

pub fn lineage_of_members(world: &World) -> Option<&str> {
    world.members.iter().filter_map(|member| member.pvc.as_ref()).find_map(lineage)
}

fn lineage(pvc: &PersistentVolumeClaim) -> Option<&str> {
    pvc.annotations().get(label::LINEAGE).map(String::as_str)
}

/// Returns the members on retained PVCs, once they have a quorum or no other one is starting.
fn on_pvcs(world: &World) -> Option<&BTreeMap<u64, EndpointStatus>> {
    match &world.etcd {
        EtcdState::Available(view) => Some(&view.statuses),
        EtcdState::Unavailable(failure) if from_pvcs::id_without_quorum(world).is_some() => Some(&failure.statuses),
        EtcdState::Unavailable(_) | EtcdState::NoMembers => None,
    }
}

fn newest_on_pvcs(world: &World) -> Option<&EndpointStatus> {
    on_pvcs(world)?.values().max_by_key(|status| (status.revision, status.auth_revision))
}

/// Returns the revision that the retained PVCs had. Leases expire while their members wait, so the current revision would
/// pass that of the store. A member forgets the earlier one when it restarts, so the PVCs get it as an annotation.
pub fn revision_of_pvcs(world: &World) -> Option<i64> {
    let statuses = lineage_of_pvcs(world).and(on_pvcs(world))?;
    let current = newest_on_pvcs(world).map(|status| status.revision);
    let reported = statuses.values().filter_map(|status| status.revision_before_expiry);
    let pvcs = world.members.iter().filter_map(|member| member.pvc.as_ref());
    let annotated = pvcs.filter_map(|pvc| pvc.annotations().get(label::FOUND_AT_REVISION)?.parse().ok());
    annotated.chain(reported).chain(current).min()
}

/// Returns the user's consent, if the operator is about to choose a survivor by itself.
pub fn consent_without_survivor(world: &World) -> Option<&str> {
    let recovery = world.cluster.spec.recovery.as_ref().filter(|recovery| recovery.survivor.is_none())?;
    let is_due = matches!(world.etcd, EtcdState::Unavailable(_))
        && quorum_loss::has_consent(world)
        && quorum_loss::survivor(world).is_none();
    is_due.then_some(&recovery.consent)
}

/// Reports why the cluster doesn't form from its retained PVCs yet. Before any member starts, the store must have no
/// successor. Once they run, it must have no later change, as it does if the PVCs are from volume snapshots.
pub fn hold_pvcs(world: &World) -> Option<Decision> {
    lineage_of_pvcs(world).filter(|_| world.members.is_empty() || newest_on_pvcs(world).is_some())?;
    let compared = match &world.bootstrap_source {
        BootstrapSource::Missing(missing) => Err(format!("they can't be compared with the store: {}", missing.why)),
        _ => result(world.pvc_comparison.as_ref().unwrap_or(&JobOutcome::Absent)),
    };
    let keep = "To use the store and keep these PVCs, create this EtcdCluster again with bootstrap.restore";
    let advice = match compared {
        Ok(Comparison { best: Best::Member, store, .. }) => {
            let newest = newest_on_pvcs(world)?;
            let revision = revision_of_pvcs(world).unwrap_or(newest.revision);
            let progress = Progress { revision, ..progress(newest) };
            let end = store.filter(|end| end.compare(progress) != Best::Member)?;
            format!("{}. {keep}", end.describe("the newest of them", progress))
        }
        // Only for this result has the Job checked that the store can be restored.
        Ok(Comparison { best: Best::Store, why, .. }) => {
            format!("{why}. To start from the store, discard their data: {}", from_pvcs::delete_command(world))
        }
        Ok(Comparison { best: Best::Unclear, why, .. }) => format!("{why}. {keep}"),
        Err(why) => why,
    };
    let message = format!(
        "the retained PVCs aren't used yet, because {advice}. To use them regardless, create this EtcdCluster again with \
         bootstrap.volumes"
    );
    Some(Summary::new(Phase::Forming, Reason::Restoring, message).waiting())
}

/// Reports why `survivor` doesn't force a new cluster yet.
pub(super) fn hold_survivor(
    world: &World,
    survivor: &Member,
    statuses: &BTreeMap<u64, EndpointStatus>,
) -> Option<Decision> {
    let status = statuses.get(&survivor.id()?).filter(|status| status.revision > 0)?;
    let progress = progress(status);
    let why = world.survivor_comparisons.iter().find_map(|(schedule, outcome)| {
        let why = match result(outcome) {
            Ok(Comparison { best: Best::Member, store, .. }) => {
                store.filter(|end| end.compare(progress) != Best::Member)?.describe("it", progress)
            }
            Ok(Comparison { best: Best::Store, why, .. }) => why,
            Ok(Comparison { best: Best::Unclear, why, .. }) | Err(why) => {
                return Some(format!("{why} (schedule {schedule})"));
            }
        };
        Some(format!("{why}. To restore that state, create an EtcdRestore with origin.scheduleName: {schedule}"))
    })?;
    let name = survivor.name();
    let message = format!(
        "{name} doesn't start a new cluster yet, because {why}. To continue with its data regardless, set \
         spec.recovery.survivor to {name}"
    );
    Some(Summary::new(Phase::Unavailable, Reason::QuorumLost, message).waiting())
}

fn progress(status: &EndpointStatus) -> Progress {
    let unapplied = status.last_entry.map_or(status.committed, |last| last.index).saturating_sub(status.applied);
    Progress { revision: status.revision, auth_revision: status.auth_revision, unapplied }
}

/// Returns the Job's result, or why there is none. Kubernetes deletes a finished Job soon, and it then runs again.
fn result(outcome: &JobOutcome) -> Result<Comparison, String> {
    let pending = "a Job checks whether the store has newer data";
    match outcome {
        JobOutcome::Succeeded(Some(report)) => serde_json::from_value(report["compared"].clone())
            .map_err(|error| format!("the comparison with the store has an unknown report: {error}")),
        JobOutcome::Failed(failure) => Err(format!("the store can't be read: {}", failure.message)),
        JobOutcome::Running { problem: Some(problem), .. } => Err(format!("{pending} ({problem})")),
        JobOutcome::Absent | JobOutcome::Running { .. } | JobOutcome::Succeeded(None) => Err(pending.to_owned()),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::fixture::guards::*;

    pub fn compared(best: &str, revision: i64) -> JobOutcome {
        let store = json!({"timeline": "c1", "revision": revision, "authRevision": 2, "time": "2026-01-01T00:00:00Z"});
        JobOutcome::Succeeded(Some(json!({"compared": {"best": best, "why": "the reason", "store": store}})))
    }

    #[test]
    fn survivor_waits_while_a_store_has_more_than_it_has_applied() {
        let mut world = world_with(&[Voters(3), Down(1), Down(2), NoQuorum]);
        let status = status_mut(&mut world, 0);
        (status.revision, status.applied, status.last_entry) = (10, 20, "2:22".parse().ok());
        let statuses = failure_mut(&mut world).statuses.clone();
        for (outcomes, expected) in [
            (vec![], None),
            (vec![compared("member", 10)], None),
            (vec![compared("member", 11)], Some("10 and 2 unapplied log entries, and the store has revision 11")),
            (vec![compared("member", 10), compared("member", 13)], Some("origin.scheduleName: second")),
            (vec![compared("store", 5)], Some("the reason")),
            (vec![JobOutcome::Absent], Some("a Job checks")),
            (vec![JobOutcome::Failed(Default::default())], Some("can't be read")),
        ] {
            world.survivor_comparisons = ["first", "second"].map(str::to_owned).into_iter().zip(outcomes).collect();
            let message = hold_survivor(&world, &world.members[0], &statuses).map(|held| held.summary.message);
            assert_eq!(message.as_ref().map(|text| text.contains(expected.unwrap())), expected.map(|_| true));
        }
    }
}
