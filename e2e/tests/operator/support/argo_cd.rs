//! Finds the objects that Argo CD would prune. Argo CD tracks every ownerless object whose `app.kubernetes.io/instance`
//! label is the application's name, which is also the Helm release name. It prunes tracked objects that the chart
//! doesn't render.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::install::chart::HelmEnv;

/// Returns the objects of a list, or the object itself.
fn objects(text: &str) -> Vec<Value> {
    let mut found: Value = serde_json::from_str(text).unwrap();
    match found["items"].take() {
        Value::Array(items) => items,
        _ => vec![found],
    }
}

fn uid(object: &Value) -> String {
    object["metadata"]["uid"].as_str().unwrap().to_owned()
}

/// Returns whether Argo CD may prune the object. It treats Endpoints as owned by their Service.
fn is_prunable(object: &Value) -> bool {
    let metadata = &object["metadata"];
    let has_option = |annotation: &str, word: &str| {
        metadata["annotations"][annotation].as_str().is_some_and(|value| value.split(',').any(|one| one.trim() == word))
    };
    metadata["ownerReferences"].is_null()
        && object["kind"] != "Endpoints"
        && !has_option("argocd.argoproj.io/sync-options", "Prune=false")
        && !has_option("helm.sh/resource-policy", "keep")
}

/// Panics if Argo CD would delete an object of this Helm release.
pub async fn assert_nothing_pruned(env: &HelmEnv, release: &str, namespace: &str) {
    let kinds = env.kubectl(&["api-resources", "--verbs=list", "--output=name"]).await;
    let kinds = kinds.split_whitespace().collect::<Vec<_>>().join(",");
    let selector = format!("--selector=app.kubernetes.io/instance={release}");
    let labelled = env.kubectl(&["get", &kinds, "--all-namespaces", &selector, "--output=json"]).await;

    let manifest = env.helm(&["get", "manifest", release, "--namespace", namespace]).await;
    let get = ["get", "--filename=-", "--namespace", namespace, "--output=json"];
    let wanted = env.kubernetes.kubectl_with_input(&get, &manifest).await.unwrap().success().unwrap();
    let wanted: BTreeSet<String> = objects(&wanted).iter().map(uid).collect();

    let labelled = objects(&labelled);
    assert!(labelled.iter().any(|object| wanted.contains(&uid(object))), "no object of {release} has the label");
    let pruned = labelled.iter().filter(|object| is_prunable(object) && !wanted.contains(&uid(object)));
    let pruned: Vec<String> =
        pruned.map(|object| format!("{} {}", object["kind"], object["metadata"]["name"])).collect();
    assert_eq!(pruned, [""; 0]);
}
