//! Derives the result of a `quorate-backup` Job from the termination message of its newest pod.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use quorate_format::secret;
use serde::Deserialize;
use serde_json::Value;

use super::pod;
use crate::desired::backup::worker::CONTAINER;

/// Label that Kubernetes adds to the pods of a Job.
pub const JOB_NAME_LABEL: &str = "batch.kubernetes.io/job-name";

#[derive(Clone, Debug, PartialEq)]
pub enum JobOutcome {
    /// The Job doesn't exist.
    Absent,
    Running {
        failed: i32,
        /// Why the pod can't run, or why the previous pod failed.
        problem: Option<String>,
    },
    /// The Job succeeded, with this JSON report. The report is `None` if the pod is gone.
    Succeeded(Option<Value>),
    Failed(Failure),
}

/// A failure as `quorate-backup` reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Failure {
    /// Machine-readable error name.
    #[serde(rename = "error")]
    pub reason: String,
    pub message: String,
    /// Number of pods that failed.
    #[serde(skip)]
    pub tries: i32,
}

pub fn outcome(job: Option<&Job>, pods: &[Pod]) -> JobOutcome {
    let Some(job) = job else { return JobOutcome::Absent };
    let status = job.status.clone().unwrap_or_default();
    let condition = |type_: &str| {
        let mut conditions = status.conditions.iter().flatten();
        conditions.find(|condition| condition.type_ == type_ && condition.status == "True").cloned()
    };
    let output =
        pods.iter().filter_map(|pod| Some((created_at(pod), worker_message(pod)?))).max_by_key(|(created, _)| *created);
    let output = output.map(|(_, output)| output);
    if condition("Complete").is_some() || pods.iter().any(|pod| exit_code_beside_sidecar(pod) == Some(0)) {
        let report = output.and_then(|output| serde_json::from_str(&output).ok());
        return JobOutcome::Succeeded(report);
    }
    let failed = status.failed.unwrap_or_default();
    if let Some(end) = condition("Failed") {
        let own = output.as_deref().and_then(parse_failure);
        let job_message = end.message.unwrap_or_else(|| "its pods failed".to_owned());
        let reason = end.reason.unwrap_or_else(|| "Failed".to_owned());
        let message = |message| Failure { reason: reason.clone(), message, tries: failed };
        return JobOutcome::Failed(match own {
            Some(own) if reason == "DeadlineExceeded" => {
                message(format!("{job_message}; the last attempt failed with: {}", own.message))
            }
            Some(own) => Failure { tries: failed, ..own },
            None => {
                let blocker = pods.iter().find_map(pod::blocked_reason);
                let output = output.map(|output| pod::last_line(&output));
                let why = blocker.or(output).map(|why| format!(" ({why})")).unwrap_or_default();
                message(format!("{job_message}{why}"))
            }
        });
    }
    let blocker = pods.iter().filter(|pod| !pod::has_terminated(pod)).find_map(pod::blocked_reason);
    // Detect a Job whose pod can't be created, for example because of a quota. Kubernetes sets `startTime` and `active`
    // in the same update, so a start time without an active pod means that creation failed.
    let lacks_pod = pods.is_empty() && status.start_time.is_some() && status.active.unwrap_or_default() == 0;
    let output = output.as_deref().and_then(parse_failure).map(|failure| failure.message);
    let problem = blocker.or(output).or_else(|| lacks_pod.then(|| no_pod_message(job)));
    JobOutcome::Running { failed, problem }
}

/// Returns the exit code of `quorate-backup` if it has exited while a sidecar keeps the pod running.
pub fn exit_code_beside_sidecar(pod: &Pod) -> Option<i32> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    let ended = statuses.iter().find(|status| status.name == CONTAINER)?.state.as_ref()?.terminated.as_ref()?;
    let runs = |status: &ContainerStatus| status.state.as_ref().is_some_and(|state| state.terminated.is_none());
    (!pod::has_terminated(pod) && statuses.iter().any(runs)).then_some(ended.exit_code)
}

/// Describes a Job without a pod. Only the Job's events show whether a quota or an admission policy rejects the pod.
fn no_pod_message(job: &Job) -> String {
    let name = job.metadata.name.as_deref().unwrap_or_default();
    format!("Kubernetes doesn't create it; `kubectl describe job {name}` shows why")
}

/// Parses the last JSON error report in a termination message, skipping log lines.
pub fn parse_failure(output: &str) -> Option<Failure> {
    output.lines().rev().find_map(|line| serde_json::from_str(line).ok())
}

fn created_at(pod: &Pod) -> Option<jiff::Timestamp> {
    pod.metadata.creation_timestamp.as_ref().map(|time| time.0)
}

fn worker_message(pod: &Pod) -> Option<String> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    termination_message(statuses.iter().find(|status| status.name == CONTAINER)?)
}

/// Returns the container's latest termination message. Passwords in URLs are redacted, because it appears in conditions
/// and events.
pub fn termination_message(status: &ContainerStatus) -> Option<String> {
    let ended = |state: &Option<k8s_openapi::api::core::v1::ContainerState>| {
        state.as_ref().and_then(|state| state.terminated.as_ref()?.message.clone())
    };
    ended(&status.state).or_else(|| ended(&status.last_state)).map(|message| secret::urls(&message))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn job(status: Value) -> Job {
        serde_json::from_value(json!({"metadata": {"name": "a-take"}, "status": status})).unwrap()
    }

    fn pod(created: &str, output: &str) -> Pod {
        let state = json!({"terminated": {"exitCode": 1, "message": output}});
        let status = json!({"phase": "Failed", "containerStatuses": [
            {"name": "quorate-backup", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state}]});
        serde_json::from_value(json!({"metadata": {"name": created, "creationTimestamp": created}, "status": status}))
            .unwrap()
    }

    #[test]
    fn job_outcome_comes_from_newest_pod() {
        let first = pod("2026-01-01T00:00:00Z", r#"{"error": "StoreDenied", "message": "no"}"#);
        let last = pod("2026-01-01T00:01:00Z", "{\"a\":1}\n{\"error\": \"StoreMissing\", \"message\": \"gone\"}");
        let ended = job(json!({"failed": 2, "conditions": [{"type": "Failed", "status": "True"}]}));
        let JobOutcome::Failed(failure) = outcome(Some(&ended), &[last.clone(), first.clone()]) else { unreachable!() };
        assert_eq!((failure.reason.as_str(), failure.message.as_str(), failure.tries), ("StoreMissing", "gone", 2));
        let retrying = job(json!({"failed": 1}));
        let problem = Some("no".to_owned());
        assert_eq!(outcome(Some(&retrying), &[first]), JobOutcome::Running { failed: 1, problem });
        let done = job(json!({"conditions": [{"type": "Complete", "status": "True"}]}));
        let report = pod("2026-01-01T00:02:00Z", r#"{"backup": {}}"#);
        assert_eq!(outcome(Some(&done), &[report, last]), JobOutcome::Succeeded(Some(json!({"backup": {}}))));
        assert_eq!(outcome(None, &[]), JobOutcome::Absent);
    }

    #[test]
    fn running_sidecar_does_not_hide_job_result() {
        let beside_sidecar = |code: i32| {
            let status = |name: &str, state: Value| json!({"name": name, "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
            let ended = status(CONTAINER, json!({"terminated": {"exitCode": code, "message": "{}"}}));
            let statuses = [status("proxy", json!({"running": {}})), ended];
            let pod = serde_json::from_value(json!({"status": {"phase": "Running", "containerStatuses": statuses}}));
            outcome(Some(&job(json!({"active": 1}))), &[pod.unwrap()])
        };
        assert_eq!(beside_sidecar(0), JobOutcome::Succeeded(Some(json!({}))));
        assert!(matches!(beside_sidecar(1), JobOutcome::Running { .. }));
    }

    #[test]
    fn termination_message_redacts_url_passwords() {
        let pod = pod("2026-01-01T00:00:00Z", "http://me:hunter2@a.test is away");
        assert_eq!(worker_message(&pod).as_deref(), Some("http://***@a.test is away"));
    }

    #[test]
    fn job_without_pod_points_to_job_events() {
        let problem = |status: Value, pods: &[Pod]| match outcome(Some(&job(status)), pods) {
            JobOutcome::Running { problem, .. } => problem,
            _ => unreachable!(),
        };
        let started = json!({"startTime": "2026-01-01T00:00:00Z"});
        assert!(problem(started, &[]).unwrap().contains("kubectl describe job a-take"));
        assert_eq!(problem(json!({"startTime": "2026-01-01T00:00:00Z", "active": 1}), &[]), None);
        assert_eq!(problem(json!({}), &[]), None);
    }

    #[test]
    fn exceeded_deadline_includes_last_error() {
        let late = json!({"conditions": [{"type": "Failed", "status": "True", "reason": "DeadlineExceeded", "message": "too long"}]});
        let output = pod("2026-01-01T00:00:00Z", r#"{"error": "StoreUnavailable", "message": "silence"}"#);
        let JobOutcome::Failed(failure) = outcome(Some(&job(late)), &[output]) else { unreachable!() };
        assert_eq!(failure.reason, "DeadlineExceeded");
        assert_eq!(failure.message, "too long; the last attempt failed with: silence");
    }
}
