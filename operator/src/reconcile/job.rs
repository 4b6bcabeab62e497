//! Tracks `quorate-backup` Jobs. An injected sidecar may never exit, in which case Kubernetes never marks the Job as
//! finished.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use crate::act;
use crate::kubernetes::is_owned_by;
use crate::observe::job::{self, Outcome};

pub(super) struct Followed {
    pub(super) outcome: Outcome,
    /// Name of the Job, if it has succeeded and only a sidecar still runs.
    lingers: Option<String>,
}

/// Returns the result of the named Job, if `owner` is its owner's uid. Terminates failed pods that only a sidecar keeps
/// running, so that the Job retries.
pub(super) async fn follow(client: &Client, namespace: &str, name: &str, owner: &str) -> kube::Result<Followed> {
    let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
    let is_ours = |job: &Job| is_owned_by(job, Some(owner));
    let Some(job) = jobs.get_opt(name).await?.filter(is_ours) else { return Ok(Followed::absent()) };
    let api: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let pods = api.list(&ListParams::default().labels(&format!("{}={name}", job::LABEL))).await?.items;
    let mut lingers = None;
    for pod in &pods {
        let has_deadline = pod.spec.as_ref().is_some_and(|spec| spec.active_deadline_seconds == Some(1));
        match job::exit_code_beside_sidecar(pod) {
            Some(0) => lingers = Some(name.to_owned()),
            // Unlike deleting the pod, a deadline preserves its termination message and log.
            Some(_) if !has_deadline => {
                let deadline = Patch::Merge(json!({"spec": {"activeDeadlineSeconds": 1}}));
                act::gone(api.patch(&pod.name_any(), &PatchParams::default(), &deadline).await)?;
            }
            Some(_) | None => {}
        }
    }
    Ok(Followed { outcome: job::outcome(Some(&job), &pods), lingers })
}

impl Followed {
    pub(super) fn absent() -> Self {
        Self { outcome: Outcome::Absent, lingers: None }
    }

    /// Deletes the Job if only a sidecar still runs. This discards the Job's report, so write it to the status first.
    pub(super) async fn end(self, client: &Client, namespace: &str) -> kube::Result<()> {
        let Some(name) = self.lingers else { return Ok(()) };
        let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
        act::gone(jobs.delete(&name, &DeleteParams::background()).await)
    }
}
