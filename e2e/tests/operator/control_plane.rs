//! Runs a kube-apiserver on an EtcdCluster, with the manifest and the flags from docs/operator/control-plane.md.

use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use quorate_e2e::binaries::{repository, tool};
use quorate_e2e::kubernetes::{Kubernetes, OperatorEnv, api_server};
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use serde_json::Value;

/// Timeout for the first start, in which the API server writes a few hundred objects.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const PORT: &str = "16443";
const TOKEN: &str = "token-of-the-tenant";

/// Returns the page's first code block that contains `text`.
fn block(page: &str, text: &str) -> String {
    page.split("```").find(|block| block.contains(text)).unwrap().trim_start_matches("yaml\n").to_owned()
}

/// Runs kubectl with the API server under test.
async fn tenant_kubectl(kubernetes: &Kubernetes, arguments: &[&str]) -> Result<String, quorate_e2e::Error> {
    let (server, token) = (format!("--server=https://127.0.0.1:{PORT}"), format!("--token={TOKEN}"));
    let mut all = vec!["--kubeconfig=/dev/null", "--insecure-skip-tls-verify", &server, &token];
    all.extend(arguments);
    kubernetes.kubectl(&all).await?.success()
}

/// Writes the client Secret's files to `dir`, which stands in for the documented mount path.
async fn write_client_certs(env: &OperatorEnv, dir: &Path) {
    let secret = env.path("secrets/tenant-client-tls");
    let secret = env.kubernetes.api().expect(Method::GET, &secret, None).await.unwrap();
    for file in ["ca.crt", "tls.crt", "tls.key"] {
        let bytes = STANDARD.decode(secret["data"][file].as_str().unwrap()).unwrap();
        std::fs::write(dir.join(file), bytes).unwrap();
    }
}

fn start(env: &OperatorEnv, page: &str, dir: &Path) -> Process {
    let args = block(page, "--etcd-servers=");
    let flags =
        args.lines().filter_map(|line| line.trim().strip_prefix("- ")).filter(|line| line.starts_with("--etcd-"));
    let here = |flag: &str| {
        flag.replace(".tenants.svc", &format!(".{}.svc", env.namespace))
            .replace("/etc/kubernetes/etcd", &dir.display().to_string())
    };
    let flags: Vec<String> = flags.map(here).collect();
    assert_eq!(flags.len(), 4, "{flags:?}");
    let key = dir.join("service-account.key");
    api_server::generate_key(&key).unwrap();
    let tokens = dir.join("tokens.csv");
    std::fs::write(&tokens, format!("{TOKEN},admin,admin,system:masters\n")).unwrap();
    let mut command = env.kubernetes.command(&tool("kube-apiserver").unwrap());
    command.args(flags);
    command.args([
        "--bind-address=127.0.0.1",
        "--advertise-address=10.0.0.1",
        &format!("--secure-port={PORT}"),
        &format!("--cert-dir={}", dir.display()),
        &format!("--token-auth-file={}", tokens.display()),
        "--service-account-issuer=https://kubernetes.default.svc",
        &format!("--service-account-key-file={}", key.display()),
        &format!("--service-account-signing-key-file={}", key.display()),
        "--service-cluster-ip-range=10.97.0.0/24",
        "--authorization-mode=RBAC",
        "--disable-admission-plugins=ServiceAccount",
    ]);
    Process::start("the tenant's kube-apiserver", command, &env.kubernetes.dir().join("logs/tenant.log")).unwrap()
}

pub async fn kube_apiserver_on_etcdcluster_survives_leader_loss(env: &mut OperatorEnv) {
    let page = std::fs::read_to_string(repository().join("docs/operator/control-plane.md")).unwrap();
    let manifest = block(&page, "kind: EtcdCluster").replace("spec:\n", "spec:\n  image: {pullPolicy: Never}\n");
    env.apply(&manifest).await.unwrap();
    let cluster = env.wait_running("tenant", 3).await.unwrap();
    assert_eq!(cluster["status"]["clientEndpoint"], format!("https://tenant-client.{}.svc:2379", env.namespace));
    assert_eq!(cluster["status"]["clientSecret"], "tenant-client-tls");

    let dir = env.kubernetes.dir().join("tenant");
    std::fs::create_dir(&dir).unwrap();
    write_client_certs(env, &dir).await;
    let mut server = start(env, &page, &dir);
    wait::slowly_until("the tenant's API server", READY_TIMEOUT, async || {
        server.check_running()?;
        Ok(match tenant_kubectl(&env.kubernetes, &["get", "--raw", "/readyz"]).await {
            Ok(_) => Check::Ready(()),
            Err(error) => Check::Pending(format!("{error:?}")),
        })
    })
    .await
    .unwrap();
    tenant_kubectl(&env.kubernetes, &["create", "namespace", "before"]).await.unwrap();

    let leader = cluster["status"]["leader"].as_str().unwrap();
    env.kubectl(&["delete", "pod", leader, "--now"]).await.unwrap().success().unwrap();
    tenant_kubectl(&env.kubernetes, &["create", "namespace", "after"]).await.unwrap();
    env.wait_running("tenant", 3).await.unwrap();
    let names = tenant_kubectl(&env.kubernetes, &["get", "namespaces", "--output", "json"]).await.unwrap();
    let names: Value = serde_json::from_str(&names).unwrap();
    let names: Vec<&str> =
        names["items"].as_array().unwrap().iter().map(|one| one["metadata"]["name"].as_str().unwrap()).collect();
    assert!(names.contains(&"before") && names.contains(&"after"), "{names:?}");
    server.check_running().unwrap();
}
