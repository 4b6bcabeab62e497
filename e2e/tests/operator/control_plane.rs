//! Runs a kube-apiserver on an EtcdCluster, with the manifest and the flags from docs/operator/control-plane.md.

use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use quorate_e2e::binaries::{repository, tool};
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Kubernetes, OperatorEnv, api_server};
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use serde_json::Value;

use crate::support::etcdctl;
use crate::support::namespace::Namespace;

/// Timeout for the first start, in which the API server writes a few hundred objects.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const PORT: u16 = 16443;
const TOKEN: &str = "token-of-the-tenant";

/// Returns the page's first code block that contains `text`.
fn block(page: &str, text: &str) -> String {
    page.split("```").find(|block| block.contains(text)).unwrap().trim_start_matches("yaml\n").to_owned()
}

/// Runs kubectl with the API server under test.
async fn tenant_kubectl(kubernetes: &Kubernetes, port: u16, arguments: &[&str]) -> Result<String, quorate_e2e::Error> {
    let (server, token) = (format!("--server=https://127.0.0.1:{port}"), format!("--token={TOKEN}"));
    let mut all = vec!["--kubeconfig=/dev/null", "--insecure-skip-tls-verify", &server, &token];
    all.extend(arguments);
    kubernetes.kubectl(&all).await?.success()
}

/// Writes the client Secret's files to `dir`, which stands in for the documented mount path.
async fn write_client_certs(env: &OperatorEnv, secret: &str, dir: &Path) {
    std::fs::create_dir(dir).unwrap();
    let secret = env.path(&format!("secrets/{secret}"));
    let secret = env.kubernetes.api().expect(Method::GET, &secret, None).await.unwrap();
    for file in ["ca.crt", "tls.crt", "tls.key"] {
        let bytes = STANDARD.decode(secret["data"][file].as_str().unwrap()).unwrap();
        std::fs::write(dir.join(file), bytes).unwrap();
    }
}

/// Starts an API server with the `--etcd-` flags in `args` and the certificates in `secret`, and waits until it is ready.
async fn start(env: &OperatorEnv, args: &str, secret: &str, port: u16) -> Process {
    let dir = &env.kubernetes.dir().join(secret);
    write_client_certs(env, secret, dir).await;
    let flags =
        args.lines().filter_map(|line| line.trim().strip_prefix("- ")).filter(|line| line.starts_with("--etcd-"));
    let here = |flag: &str| {
        flag.replace(".tenants.svc", &format!(".{}.svc", env.namespace))
            .replace("/etc/kubernetes/etcd", &dir.display().to_string())
    };
    let flags: Vec<String> = flags.map(here).collect();
    assert!(flags.len() >= 4, "{flags:?}");
    let key = dir.join("service-account.key");
    api_server::generate_key(&key).unwrap();
    let tokens = dir.join("tokens.csv");
    std::fs::write(&tokens, format!("{TOKEN},admin,admin,system:masters\n")).unwrap();
    let mut command = env.kubernetes.command(&tool("kube-apiserver").unwrap());
    command.args(flags);
    command.args([
        "--bind-address=127.0.0.1",
        "--advertise-address=10.0.0.1",
        &format!("--secure-port={port}"),
        &format!("--cert-dir={}", dir.display()),
        &format!("--token-auth-file={}", tokens.display()),
        "--service-account-issuer=https://kubernetes.default.svc",
        &format!("--service-account-key-file={}", key.display()),
        &format!("--service-account-signing-key-file={}", key.display()),
        "--service-cluster-ip-range=10.97.0.0/24",
        "--authorization-mode=RBAC",
        "--disable-admission-plugins=ServiceAccount",
    ]);
    let log = env.kubernetes.dir().join(format!("logs/{secret}.log"));
    let mut server = Process::start("the tenant's kube-apiserver", command, &log).unwrap();
    wait::slowly_until("the tenant's API server", READY_TIMEOUT, async || {
        server.check_running()?;
        Ok(match tenant_kubectl(&env.kubernetes, port, &["get", "--raw", "/readyz"]).await {
            Ok(_) => Check::Ready(()),
            Err(error) => Check::Pending(format!("{error:?}")),
        })
    })
    .await
    .unwrap();
    server
}

pub async fn kube_apiserver_on_etcdcluster_survives_leader_loss(env: &mut OperatorEnv) {
    let page = std::fs::read_to_string(repository().join("docs/operator/control-plane.md")).unwrap();
    let manifest = block(&page, "kind: EtcdCluster").replace("spec:\n", "spec:\n  image: {pullPolicy: Never}\n");
    env.apply(&manifest).await.unwrap();
    let cluster = env.wait_running("tenant", 3).await.unwrap();
    assert_eq!(cluster["status"]["clientEndpoint"], format!("https://tenant-client.{}.svc:2379", env.namespace));
    assert_eq!(cluster["status"]["clientSecret"], "tenant-client-tls");

    let mut server = start(env, &block(&page, "--etcd-servers="), "tenant-client-tls", PORT).await;
    tenant_kubectl(&env.kubernetes, PORT, &["create", "namespace", "before"]).await.unwrap();

    let leader = cluster["status"]["leader"].as_str().unwrap();
    env.kubectl(&["delete", "pod", leader, "--now"]).await.unwrap().success().unwrap();
    tenant_kubectl(&env.kubernetes, PORT, &["create", "namespace", "after"]).await.unwrap();
    env.wait_running("tenant", 3).await.unwrap();
    let names = tenant_kubectl(&env.kubernetes, PORT, &["get", "namespaces", "--output", "json"]).await.unwrap();
    let names: Value = serde_json::from_str(&names).unwrap();
    let names: Vec<&str> =
        names["items"].as_array().unwrap().iter().map(|one| one["metadata"]["name"].as_str().unwrap()).collect();
    assert!(names.contains(&"before") && names.contains(&"after"), "{names:?}");
    server.check_running().unwrap();
}

pub async fn two_kube_apiservers_share_cluster_with_their_own_prefixes(env: &mut OperatorEnv) {
    let page = std::fs::read_to_string(repository().join("docs/operator/control-plane.md")).unwrap();
    let manifest = block(&page, "kind: EtcdUser").replace("retention: 5m", "retention: 10s");
    let manifest = manifest.replacen("spec:\n", "spec:\n  replicas: 1\n  image: {pullPolicy: Never}\n", 1);
    let args =
        block(&page, "--etcd-servers=").replace("tenant-client", "shared-client") + &block(&page, "--etcd-prefix=");
    let tenants = [("blue", PORT + 1), ("green", PORT + 2)];
    let mut servers = Vec::new();
    for (name, port) in tenants {
        env.apply(&manifest.replace("blue", name)).await.unwrap();
        Namespace::of(env).ready(&format!("etcdusers/{name}")).await;
        servers.push(start(env, &args.replace("blue", name), name, port).await);
    }
    wait::slowly_until("a compaction", CONVERGE_TIMEOUT, async || {
        let output = etcdctl::run(&env.kubernetes, "shared", env.namespace, &["get", "any", "--rev=2"]).await;
        Ok(if output.stderr.contains("compacted") { Check::Ready(()) } else { Check::Pending(output.stderr) })
    })
    .await
    .unwrap();
    for (name, port) in tenants {
        tenant_kubectl(&env.kubernetes, port, &["create", "namespace", name]).await.unwrap();
    }
    for (name, port) in tenants {
        let names = tenant_kubectl(&env.kubernetes, port, &["get", "namespaces", "--output=name"]).await.unwrap();
        assert_eq!(
            tenants.map(|(tenant, _)| names.contains(tenant)),
            tenants.map(|(tenant, _)| tenant == name),
            "{names}"
        );
        let log = std::fs::read_to_string(env.kubernetes.dir().join(format!("logs/{name}.log"))).unwrap();
        assert_eq!(log.lines().find(|line| line.contains("permission denied")), None);
    }
}
