//! `backups`: lists what the store of a schedule can restore. After a disaster, no EtcdBackup shows that.
//!
//! Only the worker's pods can read the store. So the operator runs `quorate-backup list` in a Job when the schedule gets
//! an annotation, and this command reads the Job's log.

use std::cell::RefCell;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{ListParams, LogParams};
use quorate_operator::crd::label;
use quorate_operator::crd::v1alpha1::EtcdBackupSchedule;
use quorate_operator::desired::backup::job::list_job_name;
use quorate_operator::desired::backup::worker::CONTAINER;
use quorate_operator::observe::job::{self, JOB_NAME_LABEL, JobOutcome};
use serde_json::{Value, json};

use super::schedule;
use crate::Error;
use crate::command::follow::{self, Progress};
use crate::command::stdout;
use crate::kube_client::KubeClient;
use crate::report::{humanize, text};

pub async fn run(
    access: &KubeClient,
    name: &str,
    schedule: Option<&str>,
    timeout: SignedDuration,
) -> Result<(), Error> {
    let schedule = schedule::choose(access, name, schedule).await?.name_any();
    let request = Timestamp::now().to_string();
    let patch = json!({"metadata": {"annotations": {label::LIST: request}}});
    access.patch_object::<EtcdBackupSchedule>(&schedule, patch).await?;
    stdout::text(&render(&read_log(access, &list_job_name(&schedule, &request), timeout).await?))
}

/// Waits until the Job has succeeded, and returns its log.
async fn read_log(access: &KubeClient, name: &str, timeout: SignedDuration) -> Result<String, Error> {
    let last_pod = RefCell::new(String::new());
    let poll = async || {
        let job = access.api::<Job>().get_opt(name).await.map_err(|error| access.api_error::<Job>("get", error))?;
        let pods = access.list::<Pod>(&ListParams::default().labels(&format!("{JOB_NAME_LABEL}={name}"))).await?;
        last_pod.replace(pods.first().map(ResourceExt::name_any).unwrap_or_default());
        match job::outcome(job.as_ref(), &pods) {
            JobOutcome::Failed(failure) => Err(Error::precondition(
                format!("the store can't be listed: {}", failure.message),
                "check the schedule",
            )),
            JobOutcome::Running { problem, .. } => {
                Ok(Progress { message: problem.unwrap_or_default(), is_done: false })
            }
            outcome => Ok(Progress { message: String::new(), is_done: outcome != JobOutcome::Absent }),
        }
    };
    follow::progress("the list of backups", timeout, poll).await?;
    let parameters = LogParams { container: Some(CONTAINER.to_owned()), ..LogParams::default() };
    let log = access.api::<Pod>().logs(&last_pod.take(), &parameters).await;
    log.map_err(|error| access.subresource_error("get", "pods/log", error))
}

/// The log has a line of JSON for each backup, and one for the summary.
fn render(log: &str) -> String {
    let lines = Vec::from_iter(log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()));
    let cell = |value: &Value| match value.as_str() {
        Some(text) => text.parse::<Timestamp>().map_or_else(|_| text.to_owned(), |time| format!("{time:.0}")),
        None => value.to_string(),
    };
    let backups = Vec::from_iter(lines.iter().filter(|line| line["storedBytes"].is_u64()).map(|line| {
        let size = humanize::size(line["storedBytes"].as_u64().unwrap_or_default());
        ["id", "taken", "revision", "timeline"].iter().map(|field| cell(&line[field])).chain([size]).collect()
    }));
    let mut output = match backups.is_empty() {
        true => "The store has no backup.\n".to_owned(),
        false => format!("Backups\n{}", text::table(&["ID", "TAKEN", "REVISION", "TIMELINE", "SIZE"], backups)),
    };
    let ends = lines.iter().filter_map(|line| line["recorded"].as_array()).flatten();
    let ends = Vec::from_iter(ends.map(|end| ["timeline", "time", "revision"].map(|field| cell(&end[field])).into()));
    if !ends.is_empty() {
        output += &format!("\nRecorded changes\n{}", text::table(&["TIMELINE", "UNTIL", "REVISION"], ends));
    }
    for warning in lines.iter().filter(|line| line["level"] == "WARN").filter_map(|line| line["message"].as_str()) {
        output += &format!("\nWarning: {warning}\n");
    }
    output
}
