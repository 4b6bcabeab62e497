//! Tests the chart's admission policy on a kube-apiserver without controllers.

use hyper::Method;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::kubernetes::api_server::ApiServer;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::wait::{self, Check};
use serde_json::json;

use super::chart::template;
use super::etcd_values::object;

const JOINED: &str = "quorate.io/leave-cluster";

/// Creates an `EtcdCluster` with these finalizers. Returns whether the policy refuses its deletion.
async fn is_refused(
    api: &ApiServer,
    namespace: &str,
    finalizers: &[&str],
    policy: Option<&str>,
) -> Result<bool, Error> {
    let path = format!("/apis/quorate.io/v1alpha1/namespaces/{namespace}/etcdclusters");
    let metadata = json!({"generateName": "a-", "finalizers": finalizers});
    let cluster = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdCluster", "metadata": metadata, "spec": {}});
    let created = api.expect(Method::POST, &path, Some(&cluster)).await?;
    let path = format!("{path}/{}", created["metadata"]["name"].as_str().unwrap());
    let (code, response) = api.call(Method::DELETE, &path, Some(&json!({"propagationPolicy": policy}))).await?;
    assert!(code == 200 || response.to_string().contains("propagation policy Background"), "{response}");
    Ok(code != 200)
}

#[tokio::test]
#[ignore = "needs tools"]
async fn policy_refuses_only_foreground_deletions_of_joined_clusters_in_the_watched_namespace() {
    let cluster = Cluster::builder(Flavour::Quorate, 1).start().await.unwrap();
    let api = ApiServer::start(&cluster.endpoints(), cluster.dir(), "kube-apiserver", &[]).await.unwrap();
    let rendered = template("quorate-operator", &["watchNamespace=default", "admissionPolicy=true"]).unwrap();
    let crd = rendered.split("\n---\n").find(|part| part.contains("name: etcdclusters.quorate.io")).unwrap();
    for (path, yaml) in [
        ("apiextensions.k8s.io/v1/customresourcedefinitions", crd),
        ("admissionregistration.k8s.io/v1/validatingadmissionpolicies", object(&rendered, "ValidatingAdmissionPolicy")),
        (
            "admissionregistration.k8s.io/v1/validatingadmissionpolicybindings",
            object(&rendered, "ValidatingAdmissionPolicyBinding"),
        ),
    ] {
        api.expect(Method::POST, &format!("/apis/{path}"), Some(&yaml.into())).await.unwrap();
    }
    wait::until("the policy", CONVERGE_TIMEOUT, async || {
        Ok(match is_refused(&api, "default", &[JOINED], Some("Foreground")).await {
            Ok(true) => Check::Ready(()),
            other => Check::Pending(format!("{other:?}")),
        })
    })
    .await
    .unwrap();
    for case @ (namespace, finalizers, policy, expected) in [
        ("default", &[JOINED][..], None, false),
        ("default", &[JOINED], Some("Background"), false),
        ("default", &[], Some("Foreground"), false),
        // This finalizer makes the foreground the default.
        ("default", &[JOINED, "foregroundDeletion"], None, true),
        ("default", &[JOINED, "foregroundDeletion"], Some("Background"), false),
        ("kube-public", &[JOINED], Some("Foreground"), false),
    ] {
        assert_eq!(is_refused(&api, namespace, finalizers, policy).await.unwrap(), expected, "{case:?}");
    }
}
