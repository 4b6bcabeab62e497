//! Checks that kstatus, the library that Flux and Helm use to wait for readiness, computes the statuses documented in
//! docs/operator/conditions.md.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_e2e::binaries::tool;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::kubernetes::{Kubernetes, OperatorEnv};
use quorate_e2e::process::Process;
use serde_json::Value;

/// All kinds that have a status.
const KINDS: [&str; 4] = ["etcdclusters", "etcdbackups", "etcdbackupschedules", "etcdrestores"];
/// The status that kstatus, the readiness library of Flux and Helm, reports for a resource that is being deleted. Tests
/// can list it among the expected phases in [`KstatusChecker::check`].
pub const TERMINATING: &str = "Terminating";

/// Watches that write each state of the operator's resources to files.
pub struct KstatusChecker {
    watches: Vec<Process>,
    files: Vec<PathBuf>,
}

impl KstatusChecker {
    /// Watches all namespaces.
    pub fn start(kubernetes: &Kubernetes) -> KstatusChecker {
        KstatusChecker::watch(kubernetes, "all", |kind| format!("/apis/quorate.io/v1alpha1/{kind}"))
    }

    /// Watches one namespace, so that the phases of other scenarios don't count as observed.
    pub fn in_namespace(env: &OperatorEnv) -> KstatusChecker {
        KstatusChecker::watch(&env.kubernetes, env.namespace, |kind| env.path(kind))
    }

    fn watch(kubernetes: &Kubernetes, scope: &str, path: impl Fn(&str) -> String) -> KstatusChecker {
        let kubectl = tool("kubectl").unwrap();
        let files = KINDS.map(|kind| kubernetes.dir().join(format!("{scope}.{kind}.json"))).to_vec();
        let watch = |(kind, file): (&str, &PathBuf)| {
            let mut command = kubernetes.command(Path::new("sh"));
            command.args(["-c", r#"exec "$0" get --raw "$1" >"$2""#]).arg(&kubectl);
            command.arg(format!("{}?watch=true", path(kind))).arg(file);
            let log = kubernetes.dir().join("logs/watches.log");
            Process::start(&format!("the watch of {kind}"), command, &log).unwrap()
        };
        let watches = KINDS.into_iter().zip(&files).map(watch).collect();
        KstatusChecker { watches, files }
    }

    /// Asserts that kstatus agrees with the docs on every recorded state, and that each `(kind, phase)` was observed.
    pub async fn check(self, phases: &[(&str, &str)]) {
        drop(self.watches);
        let events: String = self.files.iter().map(|file| std::fs::read_to_string(file).unwrap()).collect();
        // The last line may be incomplete.
        let events = events.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let changes = events.filter(|event| event["type"] == "ADDED" || event["type"] == "MODIFIED");
        let states: Vec<Value> = changes.map(|mut event| event["object"].take()).collect();
        let input: String = states.iter().map(|state| format!("{state}\n")).collect();
        let kstatus = Ctl::new(tool("kstatus").unwrap());
        let statuses = kstatus.run_with_input::<&str>(&[], &input).await.unwrap().success().unwrap();
        assert_eq!(statuses.lines().count(), states.len());
        let mut seen = BTreeSet::new();
        for (state, result) in states.iter().zip(statuses.lines()) {
            let is_right = expected(state).is_none_or(|expected| expected == result);
            assert!(is_right, "{result}, but {:?} is expected of {state:#}", expected(state));
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let phase = if result == TERMINATING { result.to_owned() } else { text(&state["status"]["phase"]) };
            seen.insert((text(&state["kind"]), phase));
        }
        for (kind, phase) in phases {
            assert!(seen.contains(&((*kind).to_owned(), (*phase).to_owned())), "no {kind} was {phase}: {seen:?}");
        }
    }
}

/// Returns the documented kstatus result, or `None` if the resource alone doesn't determine it.
fn expected(resource: &Value) -> Option<&'static str> {
    let (metadata, status) = (&resource["metadata"], &resource["status"]);
    if !metadata["deletionTimestamp"].is_null() {
        return Some(TERMINATING);
    }
    if status["observedGeneration"] != metadata["generation"] {
        return Some("InProgress");
    }
    let find = |type_: &str| {
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        conditions.find(|condition| condition["type"] == type_)
    };
    let is_true = |type_: &str| find(type_).is_some_and(|condition| condition["status"] == "True");
    let is_usable =
        || is_true("Available") && is_true("TLSReady") && (find("AuthReady").is_none() || is_true("AuthReady"));
    let reason = find("Ready").and_then(|ready| ready["reason"].as_str()).unwrap_or_default();
    let is_current = match (resource["kind"].as_str().unwrap(), status["phase"].as_str().unwrap()) {
        _ if reason == "Failing" => return None,
        ("EtcdCluster", "Paused") => return None,
        ("EtcdCluster", "Running") => is_usable(),
        ("EtcdCluster", "Hibernated") => status["replicas"] == 0 && reason == "Hibernated",
        ("EtcdCluster", "Invalid") if reason == "ObjectRefused" => false,
        ("EtcdBackupSchedule", "Waiting" | "Running" | "Failing") => is_true("Scheduled"),
        (_, "Invalid" | "Failed") => return Some("Failed"),
        (_, phase) => matches!(phase, "Completed" | "Suspended"),
    };
    Some(if is_current { "Current" } else { "InProgress" })
}
