//! Runs etcd client libraries for other languages against a three-member cluster with TLS and authentication. The test
//! applications are in `e2e/clients/`.

use std::time::Duration;

use quorate_e2e::binaries::{Flavour, client};
use quorate_e2e::certs::{CertSpec, TestCa};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use tokio::process::Command;

const RUN_TIMEOUT: Duration = Duration::from_secs(120);
/// Commands that create a user with a role for its own keys. The second prefix is for the Python library etcd3, which
/// stores locks under `/locks/`.
const AUTH_SETUP: &[&[&str]] = &[
    &["user", "add", "root:secret"],
    &["user", "grant-role", "root", "root"],
    &["role", "add", "app"],
    &["role", "grant-permission", "app", "readwrite", "app/", "--prefix"],
    &["role", "grant-permission", "app", "readwrite", "/locks/app/", "--prefix"],
    &["user", "add", "alice:wonder"],
    &["user", "grant-role", "alice", "app"],
    &["auth", "enable"],
];

#[tokio::test]
#[ignore = "needs go"]
async fn go_client_works_with_tls_and_auth() {
    run_client(&mut Command::new(client("go").unwrap().join("client"))).await;
}

#[tokio::test]
#[ignore = "needs python"]
async fn python_client_works_with_tls_and_auth() {
    let built = client("python").unwrap();
    run_client(Command::new(built.join("environment/bin/python")).arg(built.join("client.py"))).await;
}

#[tokio::test]
#[ignore = "needs node"]
async fn javascript_client_works_with_tls_and_auth() {
    run_client(Command::new("node").arg(client("javascript").unwrap().join("client.js"))).await;
}

#[tokio::test]
#[ignore = "needs java"]
async fn java_client_works_with_tls_and_auth() {
    let classes = format!("{0}/target/client.jar:{0}/target/lib/*", client("java").unwrap().display());
    run_client(Command::new("java").args(["-cp", &classes, "Client"])).await;
}

async fn run_client(command: &mut Command) {
    let flavour = Flavour::under_test();
    let dir = tempfile::tempdir().unwrap();
    let mut ca = TestCa::new(dir.path(), "ca").unwrap();
    let mut cluster = Cluster::builder(flavour, 3).prepare_secured().unwrap();
    for at in 0..3 {
        let server = ca.sign(&format!("server{at}"), &CertSpec::local("a server")).unwrap();
        for prefix in ["", "peer-"] {
            for (flag, file) in [("cert-file", &server.cert), ("key-file", &server.key)] {
                cluster.member(at).flag(format!("--{prefix}{flag}={}", file.display()));
            }
        }
        cluster.member(at).flag(format!("--peer-trusted-ca-file={}", ca.certificate().display()));
        cluster.member(at).flag("--peer-client-cert-auth");
    }
    cluster.launch_all().await.unwrap();
    let endpoints: Vec<String> = cluster.members().iter().map(|member| member.client_url()).collect();
    let certificate = format!("--cacert={}", ca.certificate().display());
    let ctl = Ctl::etcdctl(Flavour::Upstream, &endpoints).unwrap().argument(certificate);
    for step in AUTH_SETUP {
        ctl.run(step).await.unwrap().success().unwrap();
    }

    command.env("ETCD_ENDPOINTS", endpoints.join(",")).env("ETCD_CACERT", ca.certificate());
    command.env("ETCD_USER", "alice").env("ETCD_PASSWORD", "wonder").kill_on_drop(true);
    let output = tokio::time::timeout(RUN_TIMEOUT, command.output()).await.unwrap().unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{}\n{stdout}\n{stderr}", output.status);
    assert!(stdout.lines().filter(|line| line.starts_with("ok ")).count() >= 7, "{stdout}");
}
