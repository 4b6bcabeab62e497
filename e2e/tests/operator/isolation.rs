//! Tests fault isolation in the operator: one custom resource with malformed or extreme values must not keep it from
//! reconciling the others.

use hyper::Method;
use quorate_e2e::kubernetes::Kubernetes;
use serde_json::{Value, json};

use crate::scenarios;
use crate::support::extremes::SpecMutator;
use crate::support::namespace::{
    Namespace, backup_spec, condition, is_current, items, one_shot_schedule, plural, resource, single_member_spec, text,
};

/// Default seed of the generated objects. `QUORATE_E2E_SEED` overrides it.
const SEED: u64 = 1;
const OBJECTS_PER_KIND: usize = 16;
/// Maximum number of extreme values per object. With more, the first value that the operator rejects would mask the
/// others.
const MAX_EXTREME_VALUES: usize = 4;
/// Maximum number of mutations tried per object. Half of an EtcdRestore's fields belong to its other form.
const ATTEMPTS: usize = 120;

/// Returns resources that the operator can't deserialize, each with the offending field. A cluster may have stored them
/// before the CRDs refused them.
fn unreadable() -> [(Value, &'static str); 4] {
    let latest = json!({"backupName": "absent", "select": {"time": "9999-12-31T23:59:59Z"}});
    let sidecar =
        json!({"name": "side", "image": "absent", "livenessProbe": {"tcpSocket": {"port": 99_999_999_999_i64}}});
    let port = json!({"name": "side", "image": "absent", "ports": [{"containerPort": 99_999_999_999_i64}]});
    let cluster = |name: &str, more: Value| resource("EtcdCluster", name, single_member_spec(more));
    [
        (cluster("latest", json!({"bootstrap": {"restore": latest}})), "select.time"),
        (cluster("port", json!({"podTemplate": {"containers": [port]}})), "containerPort"),
        (cluster("probe", json!({"podTemplate": {"containers": [sidecar]}})), "tcpSocket.port"),
        (resource("EtcdRestore", "back", json!({"clusterName": "absent", "origin": latest})), "select.time"),
    ]
}

/// Creates the resources of [`unreadable`], while their CRDs lack the rules and bounds that refuse them.
pub async fn store_unreadable_resources(namespace: Namespace<'_>) {
    let api = namespace.kubernetes.api();
    for (object, _) in unreadable() {
        // helm refuses to upgrade fields that belong to another manager.
        let path = format!("{}?fieldManager=helm", crd_path(text(&object["kind"])));
        let set = async |versions: Value| {
            api.expect(Method::PATCH, &path, Some(&json!({"spec": {"versions": versions}}))).await.unwrap();
        };
        let versions = api.expect(Method::GET, &path, None).await.unwrap()["spec"]["versions"].take();
        set(unbounded(&versions)).await;
        let plural = plural(text(&object["kind"]));
        namespace.until_dry_run(&plural, &object, |code, _| code == 201).await;
        namespace.post(&plural, object).await;
        set(versions).await;
    }
}

/// Returns a schema without validation rules and upper bounds.
fn unbounded(schema: &Value) -> Value {
    match schema {
        Value::String(format) if format == "int32" => json!("int64"),
        Value::Array(items) => items.iter().map(unbounded).collect(),
        Value::Object(fields) => {
            let kept =
                fields.iter().filter(|(name, _)| !["x-kubernetes-validations", "maximum"].contains(&name.as_str()));
            kept.map(|(name, field)| (name.clone(), unbounded(field))).collect()
        }
        other => other.clone(),
    }
}

fn crd_path(kind: &str) -> String {
    format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{}.quorate.io", plural(kind))
}

/// Checks that the resources of [`unreadable`] are reported in their own status, and that the current CRDs refuse them.
pub async fn unreadable_resources_name_their_fields(namespace: Namespace<'_>) {
    for (mut object, field) in unreadable() {
        let (plural, name) = (plural(text(&object["kind"])), text(&object["metadata"]["name"]).to_owned());
        let is_stalled = |found: &Value| condition(found, "Stalled")["status"] == "True";
        let found = namespace.until(&format!("a message about {field}"), &format!("{plural}/{name}"), is_stalled).await;
        let (ready, stalled) = (condition(&found, "Ready"), condition(&found, "Stalled"));
        assert_eq!([&ready["status"], &ready["reason"], &stalled["reason"]], ["False", "InvalidSpec", "InvalidSpec"]);
        assert!(is_current(&found) && text(&found["status"]["message"]).contains(field), "{found:#}");
        namespace.warning(&name, |event| text(&event["message"]).contains(field)).await;
        if object["kind"] == "EtcdCluster" {
            let status = namespace.status(&name).await;
            assert!(status.contains(field), "{status}");
        }

        object["metadata"]["name"] = json!("another");
        let (code, response) = dry_run(namespace, &object).await;
        assert!(code == 422 && text(&response["message"]).contains(field), "{field}: {code} {response}");
    }
}

async fn dry_run(namespace: Namespace<'_>, object: &Value) -> (u16, Value) {
    let path = namespace.path(&format!("{}?dryRun=All", plural(text(&object["kind"]))));
    namespace.kubernetes.api().call(Method::POST, &path, Some(object)).await.unwrap()
}

/// Creates objects of a kind by mutating valid specs with extreme values that the API server accepts.
async fn generate(namespace: Namespace<'_>, kind: &str, valid: &[Value], seed: u64) {
    let crd = namespace.kubernetes.api().expect(Method::GET, &crd_path(kind), None).await.unwrap();
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let mut extremes = SpecMutator::new(schema, seed);
    for (number, valid) in valid.iter().cycle().take(OBJECTS_PER_KIND).enumerate() {
        let (name, wanted) = (format!("generated-{number}"), 1 + number % MAX_EXTREME_VALUES);
        let (mut spec, mut accepted) = (valid.clone(), 0);
        for _ in 0..ATTEMPTS {
            let changed = extremes.mutate(&spec);
            if changed != spec && dry_run(namespace, &resource(kind, &name, changed.clone())).await.0 == 201 {
                (spec, accepted) = (changed, accepted + 1);
            }
            if accepted == wanted {
                break;
            }
        }
        assert_eq!(accepted, wanted, "the API server accepts too few extreme values in {kind}: {spec}");
        namespace.add(kind, &name, spec).await;
    }
}

/// Fills a namespace with generated objects. They refer to a running cluster and its backup, so that the operator acts
/// on them.
async fn fill(kubernetes: &Kubernetes, seed: u64) -> Namespace<'_> {
    let namespace = Namespace::create(kubernetes, "generated").await;
    let id = namespace.cluster("sample", json!({})).await["status"]["clusterId"].take();
    namespace.back_up("good").await;
    namespace.set_quota(json!({"pods": "0"})).await;
    let origin = json!({"backupName": "good"});
    let member =
        json!({"cluster": "generated-0", "begins": "Joined", "peerUrl": "https://a.invalid:2380", "token": "a"});
    for (kind, valid) in [
        (
            "EtcdCluster",
            vec![single_member_spec(json!({})), single_member_spec(json!({"bootstrap": {"restore": origin}}))],
        ),
        ("EtcdBackup", vec![backup_spec(json!({}))]),
        (
            "EtcdBackupSchedule",
            vec![
                one_shot_schedule(json!({})),
                one_shot_schedule(json!({"recorder": {}, "retention": {"keepLast": 1}})),
            ],
        ),
        ("EtcdRestore", vec![json!({"clusterName": "sample", "origin": origin, "confirm": id})]),
        ("EtcdMember", vec![member]),
    ] {
        generate(namespace, kind, &valid, seed).await;
    }
    namespace
}

/// Checks that the operator recreates a member's pod, and takes a backup.
async fn check_repair_and_backup(namespace: Namespace<'_>, backup: &str) {
    let cluster = namespace.get("etcdclusters/sample").await;
    let pod = format!("pods/{}", text(&cluster["status"]["members"][0]["name"]));
    namespace.delete(&pod).await;
    namespace.until("a new pod", &pod, |pod| condition(pod, "Ready")["status"] == "True").await;
    namespace.back_up(backup).await;
    assert_eq!(namespace.contents("sample").await, "greeting hello");
}

#[tokio::test]
async fn resources_with_extreme_values_do_not_affect_other_clusters() {
    let seed = std::env::var("QUORATE_E2E_SEED").map_or(SEED, |seed| seed.parse().unwrap());
    let mut env = scenarios::start().await;
    let other = Namespace::create(&env.kubernetes, "other").await;
    let (generated, _) = tokio::join!(fill(&env.kubernetes, seed), other.cluster("sample", json!({})));
    other.put("sample", "greeting", "hello").await;
    check_repair_and_backup(other, "before").await;
    for plural in ["etcdclusters", "etcdbackups", "etcdbackupschedules", "etcdrestores"] {
        generated.until(&format!("a status of all {plural}"), plural, |list| items(list).iter().all(is_current)).await;
    }

    // On startup the operator lists all objects of a kind at once, so one bad object could fail the whole list.
    env.kill().await.unwrap();
    env.launch().unwrap();
    check_repair_and_backup(Namespace { kubernetes: &env.kubernetes, name: "other" }, "after").await;
    let log = std::fs::read_to_string(env.kubernetes.dir().join("logs/operator-default.log")).unwrap();
    assert_eq!(log.lines().find(|line| line.contains("panicked")), None);
}
