//! `report`: writes a support bundle. It is a single plain file, so that users can review it before sharing it.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use k8s_openapi::api::core::v1::{Event, Pod};
use kube::api::{Api, ListParams, LogParams};
use kube::{Resource, ResourceExt};
use quorate_format::secret;
use quorate_operator::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdRestore};
use quorate_operator::desired::pod::CONTAINER;
use serde::Serialize;

use super::stdout;
use crate::kube_client::{Kind, KubeClient};
use crate::observe::{ClusterObjects, objects};
use crate::report::contents::{self, EventSummary};
use crate::report::{report, text};
use crate::{Error, redact};

/// Maximum log lines per container.
const TAIL_LINES: i64 = 2000;
const OPERATOR_SELECTOR: &str = "app.kubernetes.io/name=quorate-operator";

/// A section's title and body.
type Section = (String, String);

pub async fn run(access: &KubeClient, name: &str, file: Option<PathBuf>) -> Result<(), Error> {
    let found = objects::read(access, name).await?;
    let file = file.unwrap_or_else(|| format!("{name}-report.txt").into());
    let mut sections = vec![versions(access).await, ("Status".to_owned(), text::render(&report(&found)))];
    sections.push(("Events".to_owned(), events(&found.events, name)));
    sections.extend(logs_of_members(access, &found).await);
    sections.extend(logs_of_operator(access, name).await);
    sections.push(object(&found.cluster));
    sections.extend(found.members.iter().map(object));
    sections.extend(found.pods.iter().map(object));
    sections.extend(found.pvcs.iter().map(object));
    sections.extend(list::<EtcdBackupSchedule>(access, |one| one.spec.cluster_name == name).await);
    sections.extend(list::<EtcdBackup>(access, |one| one.spec.cluster_name == name).await);
    sections.extend(list::<EtcdRestore>(access, |one| one.spec.cluster_name == name).await);
    // Logs can name keys.
    let opened = File::options().write(true).create(true).truncate(true).mode(0o600).open(&file);
    opened.and_then(|mut out| out.write_all(secret::urls(&write(&sections)).as_bytes())).map_err(Error::Output)?;
    stdout::line(&format!(
        "{} has the state of {name} and the last lines of all logs. Secrets are left out, but logs can name keys of \
         your data: read the file before you publish it",
        file.display()
    ))
}

fn write(sections: &[Section]) -> String {
    sections.iter().map(|(title, text)| format!("===== {title}\n\n{}\n\n", text.trim_end())).collect()
}

async fn versions(access: &KubeClient) -> Section {
    let kubernetes = match access.client.apiserver_version().await {
        Ok(version) => version.git_version,
        Err(error) => format!("unknown: {error}"),
    };
    let text = format!("kubectl-quorate {}\nKubernetes {kubernetes}", env!("CARGO_PKG_VERSION"));
    ("Versions".to_owned(), text)
}

/// Renders an object with secrets redacted.
fn object<K: Resource<DynamicType = ()> + Serialize>(object: &K) -> Section {
    let title = format!("{} {}", K::kind(&()), object.name_any());
    let mut value = serde_json::to_value(object).unwrap_or_default();
    redact::object(&mut value);
    (title, format!("{value:#}"))
}

async fn list<K: Kind + Serialize>(access: &KubeClient, is_relevant: impl Fn(&K) -> bool) -> Vec<Section> {
    match access.list::<K>(&ListParams::default()).await {
        Ok(all) => all.iter().filter(|one| is_relevant(one)).map(object).collect(),
        Err(error) => vec![(K::plural(&()).into_owned(), format!("not shown: {error}"))],
    }
}

/// Renders, in time order, the events of objects whose names contain the cluster's name.
fn events(all: &[Event], cluster: &str) -> String {
    let is_relevant =
        |event: &&Event| event.involved_object.name.as_ref().is_some_and(|object| object.contains(cluster));
    let mut events: Vec<EventSummary> = all.iter().filter(is_relevant).map(contents::summarize_event).collect();
    events.sort_by_key(|event| event.time.as_ref().map(|time| time.0));
    let line = |event: &EventSummary| {
        let EventSummary { time, type_, object, reason, message, count } = event;
        let time = time.as_ref().map(|time| time.0.to_string()).unwrap_or_default();
        let count = if *count > 1 { format!(" (x{count})") } else { String::new() };
        format!("{time} {type_} {object} {reason}{count}: {message}\n")
    };
    events.iter().map(line).collect()
}

async fn logs_of_members(access: &KubeClient, found: &ClusterObjects) -> Vec<Section> {
    let mut sections = Vec::new();
    for pod in &found.pods {
        let name = pod.name_any();
        sections.push((format!("Log of {name}"), log(&access.api(), &name, CONTAINER, false).await));
        if contents::restarts(pod).is_some_and(|restarts| restarts > 0) {
            let before = log(&access.api(), &name, CONTAINER, true).await;
            sections.push((format!("Log of {name} before its last restart"), before));
        }
    }
    sections
}

/// Returns the lines of the operator's logs that name the cluster. The operator runs in another namespace, which the
/// user may not see.
async fn logs_of_operator(access: &KubeClient, cluster: &str) -> Vec<Section> {
    let pods: Api<Pod> = Api::all(access.client.clone());
    let pods = match pods.list(&ListParams::default().labels(OPERATOR_SELECTOR)).await {
        Ok(pods) => pods.items,
        Err(error) => return vec![("Log of the operator".to_owned(), format!("not shown: {error}"))],
    };
    let mut sections = Vec::new();
    for pod in pods {
        let own: Api<Pod> = Api::namespaced(access.client.clone(), &pod.namespace().unwrap_or_default());
        let text = log(&own, &pod.name_any(), "operator", false).await;
        let lines: Vec<&str> = text.lines().filter(|line| line.contains(cluster)).collect();
        sections.push((format!("Log of {}, about {cluster}", pod.name_any()), lines.join("\n")));
    }
    sections
}

async fn log(pods: &Api<Pod>, pod: &str, container: &str, previous: bool) -> String {
    let parameters = LogParams {
        container: Some(container.to_owned()),
        previous,
        tail_lines: Some(TAIL_LINES),
        timestamps: true,
        ..LogParams::default()
    };
    pods.logs(pod, &parameters).await.unwrap_or_else(|error| format!("not shown: {error}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn report_redacts_env_values() {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "a-1"}, "spec": {"containers": [
            {"name": "etcd", "env": [{"name": "PASSWORD", "value": "hunter2"}]}]}}))
        .unwrap();
        let text = write(&[object(&pod)]);
        assert!(text.starts_with("===== Pod a-1\n\n{") && !text.contains("hunter2"), "{text}");
    }

    /// Kubernetes aggregates repeated events into one object with a first and a last timestamp.
    #[test]
    fn repeated_event_uses_last_observed_time() {
        let event = |object: &str, fields: Value| {
            let mut event = json!({"metadata": {"name": "e"}, "involvedObject": {"kind": "Pod", "name": object},
                "type": "Warning", "reason": "BackOff", "message": "again "});
            event.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            serde_json::from_value::<Event>(event).unwrap()
        };
        let series = json!({"count": 3, "lastObservedTime": "2026-11-23T11:59:30.000000Z"});
        let all = [
            event("a-1", json!({"eventTime": "2026-11-23T11:00:00.000000Z", "series": series})),
            event("a-2", json!({"lastTimestamp": "2026-11-23T11:30:00Z"})),
            event("other", json!({"lastTimestamp": "2026-11-23T11:30:00Z"})),
        ];
        let lines = "2026-11-23T11:30:00Z Warning Pod/a-2 BackOff: again\n\
            2026-11-23T11:59:30Z Warning Pod/a-1 BackOff (x3): again\n";
        assert_eq!(events(&all, "a-"), lines);
    }
}
