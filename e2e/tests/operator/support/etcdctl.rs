//! Runs upstream's etcdctl with the client certificate that the operator has created.

use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use quorate_e2e::client::ctl::{Ctl, Output};
use quorate_e2e::kubernetes::{Kubernetes, OperatorEnv};

/// Runs etcdctl, which must succeed, and returns its standard output.
pub async fn etcdctl(kubernetes: &Kubernetes, cluster: &str, namespace: &str, arguments: &[&str]) -> String {
    run(kubernetes, cluster, namespace, arguments).await.success().unwrap()
}

/// Like [`etcdctl`], for a cluster in the namespace of `env`.
pub async fn etcdctl_in(env: &OperatorEnv, cluster: &str, arguments: &[&str]) -> String {
    etcdctl(&env.kubernetes, cluster, env.namespace, arguments).await
}

/// Runs etcdctl and returns its output and exit code.
pub async fn run(kubernetes: &Kubernetes, cluster: &str, namespace: &str, arguments: &[&str]) -> Output {
    let path = format!("/api/v1/namespaces/{namespace}/secrets/{cluster}-client-tls");
    let secret = kubernetes.api().expect(Method::GET, &path, None).await.unwrap();
    let file = |key: &str| -> PathBuf {
        // The file name is unique per cluster, because scenarios run concurrently.
        let path = kubernetes.dir().join(format!("{namespace}.{cluster}.{key}"));
        std::fs::write(&path, STANDARD.decode(secret["data"][key].as_str().unwrap()).unwrap()).unwrap();
        path
    };
    let mut etcdctl = at_service(kubernetes, cluster, namespace);
    for (flag, key) in [("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")] {
        etcdctl = etcdctl.argument(format!("--{flag}={}", file(key).display()));
    }
    etcdctl.run(arguments).await.unwrap()
}

/// Returns etcdctl for the cluster's Service. Its timeouts are long, because the Service gets its endpoints after the
/// status has changed.
pub fn at_service(kubernetes: &Kubernetes, cluster: &str, namespace: &str) -> Ctl {
    let endpoints = format!("--endpoints=https://{cluster}-client.{namespace}.svc:2379");
    kubernetes
        .tool("etcdctl")
        .unwrap()
        .argument(endpoints)
        .argument("--dial-timeout=60s")
        .argument("--command-timeout=60s")
}
