//! Live migration from another etcd cluster. A mirror copies writes from the source cluster until the user sets
//! `spec.cutOver`.

use crate::crd::condition::Reason;
use crate::crd::status::{MigrationPhase, MigrationStatus, Phase};
use crate::crd::v1alpha1::EtcdCluster;
use crate::observe::{ClusterView, World};
use crate::plan::step::{Decision, Step, Summary};

/// Returns whether the migration is in progress. Until the cut-over, the client Service has no endpoints and only the
/// mirror writes to this cluster.
pub fn is_in_progress(cluster: &EtcdCluster) -> bool {
    cluster.spec.migrate().is_some()
        && previous_status(cluster).is_none_or(|status| status.phase != MigrationPhase::Done)
}

fn previous_status(cluster: &EtcdCluster) -> Option<&MigrationStatus> {
    cluster.status.as_ref()?.migration.as_ref()
}

fn migrating(message: String) -> Summary {
    Summary::new(Phase::Changing, Reason::Migrating, message)
}

/// Plans the cut-over once the user has requested it and the mirror has nearly caught up.
pub fn cut_over(world: &World, _: &ClusterView) -> Option<Decision> {
    let is_requested = is_in_progress(&world.cluster) && world.cluster.spec.cut_over;
    let is_following =
        world.mirror.as_ref()?.as_ref().is_ok_and(|report| report.phase == "Following" || report.phase == "Cut");
    (is_requested && is_following)
        .then(|| migrating("this cluster takes over from the other etcd".to_owned()).with_step(Step::CutOver))
}

/// Reports the migration's progress when no other step is pending.
pub fn report_progress(world: &World) -> Option<Decision> {
    is_in_progress(&world.cluster).then(|| migrating(message(world)).waiting())
}

fn message(world: &World) -> String {
    match &world.mirror {
        None => "waiting for the mirror of the other etcd to start".to_owned(),
        Some(Err(why)) => format!("waiting for the mirror of the other etcd: {why}"),
        Some(Ok(report)) => match (report.phase.as_str(), &report.trouble) {
            ("Diverged", problem) => format!(
                "the data of this cluster differs from the other etcd's ({}). Save the keys that only this cluster \
                 has, if any: they are lost when you delete this EtcdCluster and its PVCs. Then create it again",
                problem.as_deref().unwrap_or("no reason given")
            ),
            (_, Some(problem)) => format!("the mirror of the other etcd reports a problem: {problem}"),
            (_, None) if report.lag_revisions >= 10 => {
                "this cluster follows the other etcd, and is catching up".to_owned()
            }
            (_, None) => "this cluster follows the other etcd. To take over, stop all clients that write to the other etcd, and set \
                          spec.cutOver to true"
                .to_owned(),
        },
    }
}

/// Computes `status.migration`.
pub fn status(world: &World) -> Option<MigrationStatus> {
    world.cluster.spec.migrate()?;
    let before = previous_status(&world.cluster).cloned();
    if before.as_ref().is_some_and(|before| before.phase == MigrationPhase::Done) {
        return before;
    }
    let empty =
        || MigrationStatus { phase: MigrationPhase::Copying, message: None, lag: None, revision: None, hash_kv: None };
    let Some(Ok(report)) = &world.mirror else {
        return Some(before.unwrap_or_else(empty));
    };
    let phase = match report.phase.as_str() {
        "Diverged" => MigrationPhase::Diverged,
        _ => MigrationPhase::Following,
    };
    let lag = if report.lag_revisions < 10 { 0 } else { 10_i64.pow(report.lag_revisions.ilog10()) };
    Some(MigrationStatus { phase, message: report.trouble.clone(), lag: Some(lag), ..empty() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::fixture::guards::*;

    const FOLLOWING: Fact = With(|world| report(world, "Following"));
    const DONE: Fact =
        With(|world| world.cluster.status.as_mut().unwrap().migration = from_json(json!({"phase": "Done"})));

    fn report(world: &mut World, phase: &str) {
        world.mirror = Some(Ok(from_json(json!({"phase": phase, "lagRevisions": 0}))));
    }

    #[test]
    fn cut_over_happens_once_on_request_while_mirror_follows() {
        let requested = With(|world| world.cluster.spec.cut_over = true);
        let diverged = With(|world| report(world, "Diverged"));
        assert_allowed_by(plans("CutOver"), &[Migrating, FOLLOWING], &[requested]);
        assert_blocked_by(plans("CutOver"), &[Migrating, FOLLOWING, requested], &[diverged, DONE]);
    }

    #[test]
    fn finished_migration_never_resumes() {
        let follows = |world: &World| status(world).unwrap().phase == MigrationPhase::Following;
        assert_blocked_by(follows, &[Migrating, FOLLOWING], &[DONE]);
    }
}
