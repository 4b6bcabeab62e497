//! Quotas and admission policies delay or change the pods that take backups. No backup may be lost or fail because of
//! them.

use hyper::Method;
use quorate_e2e::kubernetes::{Image, Kubernetes};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::support::namespace::{Namespace, backup_spec, condition, items, merged, one_shot_schedule, text};

const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1";
const SCHEDULE: &str = "etcdbackupschedules/nightly";

/// Checks that a backup schedule doesn't delete the EtcdBackup of a backup that a ResourceQuota has delayed.
///
/// Backup IDs are derived from the EtcdBackup's creation time. So the delayed backup looks like the oldest, although it
/// finished last.
pub async fn backup_delayed_by_quota_is_not_pruned(kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "delayed").await;
    namespace.cluster("sample", json!({})).await;
    // The ResourceQuota rejects pods without a CPU limit.
    namespace.set_quota(json!({"limits.cpu": "8"})).await;
    namespace.add("EtcdBackupSchedule", "nightly", one_shot_schedule(json!({}))).await;
    let is_held_up = |backup: &Value| condition(backup, "Complete")["reason"] == "HeldUp";
    let list =
        namespace.until("a backup without a pod", "etcdbackups", |list| items(list).iter().any(is_held_up)).await;
    let delayed = text(&items(&list)[0]["metadata"]["name"]);
    // Backup IDs have a resolution of one second.
    let created = OffsetDateTime::parse(text(&items(&list)[0]["metadata"]["creationTimestamp"]), &Rfc3339).unwrap();
    let has_passed = |_: &Value| OffsetDateTime::now_utc().unix_timestamp() > created.unix_timestamp();
    namespace.until("the next second", SCHEDULE, has_passed).await;

    let limited = json!({"worker": {"resources": {"requests": {"cpu": "10m"}, "limits": {"cpu": "2"}}}});
    namespace.add("EtcdBackup", "manual", backup_spec(limited)).await;
    namespace.completed("manual").await;
    namespace.delete("resourcequotas/quota").await;
    assert_eq!(namespace.last_success("nightly").await, delayed);

    // Take another backup and wait until the schedule's status shows it. By then, the operator has had its chance to
    // wrongly delete the delayed EtcdBackup.
    namespace.back_up_for("nightly", "next").await;
    namespace.until("the next success", SCHEDULE, |found| found["status"]["lastSuccess"]["name"] == "next").await;
    assert_eq!(namespace.get(&format!("etcdbackups/{delayed}")).await["status"]["phase"], "Completed");
}

pub async fn backup_waits_for_admission_and_ignores_sidecar(kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "policies").await;
    namespace.cluster("sample", json!({})).await;
    inject_sidecars(namespace).await;
    refuse_jobs(namespace).await;

    namespace.add("EtcdBackup", "now", backup_spec(json!({}))).await;
    let names_the_policy = |backup: &Value| text(&backup["status"]["message"]).contains("no Jobs today");
    let held = namespace.until("a message about the policy", "etcdbackups/now", names_the_policy).await;
    assert_eq!(held["status"]["phase"], "Pending", "{held:#}");
    assert_eq!(condition(&held, "Complete")["reason"], "HeldUp", "{held:#}");
    let binding = format!("{POLICIES}/validatingadmissionpolicybindings/{}", namespace.name);
    kubernetes.api().expect(Method::DELETE, &binding, None).await.unwrap();

    namespace.completed("now").await;
    let has_started = |event: &Value| {
        event["reason"] == "Started" && event["involvedObject"]["fieldPath"] == "spec.containers{proxy}"
    };
    namespace.until("the start of the sidecar", "events", |events| items(events).iter().any(has_started)).await;
    let workers = "pods?labelSelector=quorate.io%2Fbackup&fieldSelector=status.phase%3DRunning";
    namespace.until("the exit of the sidecar", workers, |pods| items(pods).is_empty()).await;
}

/// Injects a sidecar that never exits into all new pods, as service meshes do.
async fn inject_sidecars(namespace: Namespace<'_>) {
    let image = Image::Pause.name();
    let sidecar = format!("Object.spec.containers{{name: 'proxy', image: '{image}', imagePullPolicy: 'Never'}}");
    let expression = format!("[JSONPatch{{op: 'add', path: '/spec/containers/-', value: {sidecar}}}]");
    let mutation = json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}});
    let policy =
        json!({"matchConstraints": match_create("", "pods"), "mutations": [mutation], "reinvocationPolicy": "Never"});
    enforce(namespace, "mutating", policy, json!({})).await;
    let has_sidecar = |_, pod: &Value| pod["spec"]["containers"][1]["name"] == "proxy";
    namespace.until_dry_run("pods", &trial_pod(), has_sidecar).await;
}

/// Rejects all new Jobs with 422 Invalid, the default of a ValidatingAdmissionPolicy.
async fn refuse_jobs(namespace: Namespace<'_>) {
    let validation = json!({"expression": "false", "message": "no Jobs today"});
    let policy = json!({"matchConstraints": match_create("batch", "jobs"), "validations": [validation]});
    enforce(namespace, "validating", policy, json!({"validationActions": ["Deny"]})).await;
    let job = json!({"metadata": {"name": "trial"}, "spec": {"template": trial_pod()}});
    let is_refused = |code, response: &Value| code == 422 && text(&response["message"]).contains("no Jobs today");
    namespace.until_dry_run("jobs", &job, is_refused).await;
}

fn trial_pod() -> Value {
    let container = json!({"name": "main", "image": Image::Pause.name()});
    json!({"metadata": {"name": "trial"}, "spec": {"restartPolicy": "Never", "containers": [container]}})
}

fn match_create(group: &str, plural: &str) -> Value {
    let rule = json!({"apiGroups": [group], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": [plural]});
    json!({"resourceRules": [rule]})
}

/// Creates a `mutating` or `validating` policy and binds it to the namespace. Both objects have the namespace's name.
async fn enforce(namespace: Namespace<'_>, type_: &str, policy: Value, binding: Value) {
    let selector = json!({"matchLabels": {"kubernetes.io/metadata.name": namespace.name}});
    let binding =
        merged(binding, json!({"policyName": namespace.name, "matchResources": {"namespaceSelector": selector}}));
    for (plural, spec) in [("admissionpolicies", policy), ("admissionpolicybindings", binding)] {
        let object = json!({"metadata": {"name": namespace.name}, "spec": spec});
        let path = format!("{POLICIES}/{type_}{plural}");
        namespace.kubernetes.api().expect(Method::POST, &path, Some(&object)).await.unwrap();
    }
}
