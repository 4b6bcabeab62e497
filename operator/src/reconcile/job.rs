//! Tracks `quorate-backup` Jobs. An injected sidecar may never exit, in which case Kubernetes never marks the Job as
//! finished.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use crate::act;
use crate::kubernetes::is_owned_by;
use crate::observe::job::{self, JobOutcome};

pub(super) struct TrackedJob {
    pub(super) outcome: JobOutcome,
    /// Name of the Job, if it has succeeded and only a sidecar still runs.
    lingering_job: Option<String>,
}

/// Returns the state of the named Job. The Job counts as absent unless its owner has the uid `owner`.
///
/// If `quorate-backup` has failed but a sidecar keeps its pod running, terminates that pod so that the Job retries.
pub(super) async fn track(client: &Client, namespace: &str, name: &str, owner: &str) -> kube::Result<TrackedJob> {
    let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
    let is_ours = |job: &Job| is_owned_by(job, Some(owner));
    let Some(job) = jobs.get_opt(name).await?.filter(is_ours) else { return Ok(TrackedJob::absent()) };
    let api: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let mut pods = api.list(&ListParams::default().labels(&format!("{}={name}", job::JOB_NAME_LABEL))).await?.items;
    // The pods of an earlier Job of the same name have the same label, until they are garbage-collected.
    pods.retain(|pod| is_owned_by(pod, job.metadata.uid.as_deref()));
    let mut lingering_job = None;
    for pod in &pods {
        let has_deadline = pod.spec.as_ref().is_some_and(|spec| spec.active_deadline_seconds == Some(1));
        match job::exit_code_beside_sidecar(pod) {
            Some(0) => lingering_job = Some(name.to_owned()),
            // `quorate-backup` has failed, but a sidecar still runs. Stop the pod with `activeDeadlineSeconds`, because
            // deleting it would lose its termination message and log.
            Some(_) if !has_deadline => {
                let deadline = Patch::Merge(json!({"spec": {"activeDeadlineSeconds": 1}}));
                act::ignore_gone(api.patch(&pod.name_any(), &PatchParams::default(), &deadline).await)?;
            }
            Some(_) | None => {}
        }
    }
    Ok(TrackedJob { outcome: job::outcome(Some(&job), &pods), lingering_job })
}

impl TrackedJob {
    pub(super) fn absent() -> Self {
        Self { outcome: JobOutcome::Absent, lingering_job: None }
    }

    /// Deletes the Job if only a sidecar still runs. This discards the Job's report, so write it to the status first.
    pub(super) async fn clean_up(self, client: &Client, namespace: &str) -> kube::Result<()> {
        let Some(name) = self.lingering_job else { return Ok(()) };
        let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
        act::ignore_gone(jobs.delete(&name, &DeleteParams::background()).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::backup::worker::CONTAINER;
    use crate::reconcile::fixture;

    /// The pod has reported success, and its sidecar still runs.
    #[tokio::test]
    async fn pod_of_earlier_job_with_same_name_is_ignored() {
        let running = JobOutcome::Running { failed: 0, problem: None };
        for (owner, wanted) in [("job", JobOutcome::Succeeded(None)), ("earlier-job", running)] {
            let job = json!({"metadata": {"uid": "job", "ownerReferences": [{"uid": "backup"}]}});
            let pod = json!({"metadata": {"ownerReferences": [{"uid": owner}]}, "status": {"containerStatuses": [
                {"name": CONTAINER, "state": {"terminated": {"exitCode": 0}}},
                {"name": "proxy", "state": {"running": {}}},
            ]}});
            let (client, _) = fixture::api(move |line, _| {
                (200, if line.ends_with("/pods") { json!({"metadata": {}, "items": [pod]}) } else { job.clone() })
            });
            assert_eq!(track(&client, "ns", "b-take", "backup").await.unwrap().outcome, wanted);
        }
    }
}
