//! Starts the bucket of the tests, and reads it with `quorate-backup`.

use std::collections::BTreeSet;

use hyper::Method;
use quorate_e2e::binaries;
use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::{Kubernetes, bucket};
use serde_json::Value;

use crate::support::namespace::Namespace;

/// Starts the bucket's pod, which all namespaces share, and waits until it is ready.
pub async fn start(kubernetes: &Kubernetes) {
    kubernetes.apply(bucket::MANIFEST).await.unwrap();
    let default = Namespace { kubernetes, name: "default" };
    default.until("the store", "pods/store", |pod| is_true(pod, "Ready")).await;
}

/// Runs `quorate-backup` for a prefix of the bucket and returns its output, which has a JSON object on each line.
pub async fn run_backup_tool(kubernetes: &Kubernetes, prefix: &str, arguments: &[&str]) -> Vec<Value> {
    let service = "/api/v1/namespaces/default/services/store";
    let service = kubernetes.api().expect(Method::GET, service, None).await.unwrap();
    let address = service["spec"]["clusterIP"].as_str().unwrap().to_owned();
    let mut command = kubernetes.command(&binaries::backup().unwrap());
    command.args(arguments).arg(format!("--store=s3://backups/{prefix}"));
    for option in [format!("aws_endpoint=http://{address}:7070"), "aws_allow_http=true".to_owned()] {
        command.arg(format!("--store-option={option}"));
    }
    command.env("AWS_ACCESS_KEY_ID", bucket::KEY_ID).env("AWS_SECRET_ACCESS_KEY", bucket::KEY);
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Returns the ids of the backups below a prefix. Panics if one is listed twice.
pub async fn ids(kubernetes: &Kubernetes, prefix: &str) -> BTreeSet<String> {
    let listed = run_backup_tool(kubernetes, prefix, &["list"]).await;
    let mut ids = BTreeSet::new();
    for id in listed.iter().filter_map(|line| line["id"].as_str()) {
        assert!(ids.insert(id.to_owned()), "{listed:#?}");
    }
    ids
}
