//! Follows the Jobs that run `quorate-backup`. A sidecar that a webhook has injected may never exit, so that Kubernetes never sees the end
//! of such a Job's pod.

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

/// Returns the result of the Job with this name, if the object with the uid `owner` owns it. Ends the pods in which only a sidecar has
/// outlived a failure, so that the Job tries again.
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
            // Unlike a deletion, this keeps the pod's message and log.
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

    /// Deletes the Job if only a sidecar still runs. The Job's report is lost then, so it must be in a status first.
    pub(super) async fn end(self, client: &Client, namespace: &str) -> kube::Result<()> {
        let Some(name) = self.lingers else { return Ok(()) };
        let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
        act::gone(jobs.delete(&name, &DeleteParams::background()).await)
    }
}
