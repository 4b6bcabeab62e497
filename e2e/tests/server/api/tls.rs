//! Tests client and peer mTLS with valid, invalid and revoked certificates, and certificate rotation under load.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use etcd_client::{Certificate, Identity, TlsOptions};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::{CertSpec, IssuedCert, TestCa};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::tls_cluster::{TlsCluster, ctl, enable_mtls};
use quorate_e2e::wait::{self, Check};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

pub fn client_options(secured: &TlsCluster) -> TlsOptions {
    let [ca, cert, key] =
        [&secured.ca.certificate(), &secured.client.cert, &secured.client.key].map(|file| fs::read(file).unwrap());
    TlsOptions::new().ca_certificate(Certificate::from_pem(ca)).identity(Identity::from_pem(cert, key))
}

async fn can_connect(ctl: &Ctl) -> bool {
    ctl.run(&["get", "anything"]).await.unwrap().code == 0
}

#[tokio::test]
async fn mtls_accepts_valid_clients_and_rejects_others() {
    let mut secured = TlsCluster::prepare(Flavour::Quorate, 3, &[]).unwrap();
    secured.start().await.unwrap();
    for flavour in [Flavour::Quorate, Flavour::Upstream] {
        let ctl = secured.ctl(flavour, Some(&secured.client)).unwrap();
        ctl.run(&["put", "key", "value"]).await.unwrap().success().unwrap();
        assert_eq!(ctl.run(&["get", "key"]).await.unwrap().success().unwrap(), "key\nvalue\n");
        ctl.run(&["endpoint", "health", "--cluster"]).await.unwrap().success().unwrap();
        let list = ctl.run(&["member", "list"]).await.unwrap().success().unwrap();
        assert_eq!(list.matches("https://").count(), 6, "{list}");

        assert!(!can_connect(&secured.ctl(flavour, None).unwrap()).await, "a client without a certificate");
        let other_issuer = TestCa::new(secured.dir.path(), "other-ca").unwrap();
        let foreign = TestCa::sign(&mut { other_issuer }, "foreign", &CertSpec::local("x")).unwrap();
        assert!(!can_connect(&secured.ctl(flavour, Some(&foreign)).unwrap()).await, "a certificate from another CA");
        let expired = CertSpec { expired: true, ..CertSpec::local("x") };
        let expired = secured.ca.sign("expired", &expired).unwrap();
        assert!(!can_connect(&secured.ctl(flavour, Some(&expired)).unwrap()).await, "an expired certificate");
        let other_ca = secured.dir.path().join("other-ca.crt");
        let distrustful = ctl_with_ca(flavour, &secured, &other_ca);
        assert!(!can_connect(&distrustful).await, "a server that the client does not trust");
        let plain: Vec<String> =
            secured.cluster.endpoints().iter().map(|address| format!("http://{address}")).collect();
        let plain = Ctl::etcdctl(flavour, &plain).unwrap().argument("--command-timeout=3s");
        assert!(!can_connect(&plain).await, "plain text");
    }
    let log = secured.cluster.member(0).running().unwrap().log();
    assert!(log.contains("rejected connection on client endpoint"), "{log}");
}

/// Runs openssl with these arguments, which can't contain spaces.
fn openssl(dir: &Path, line: &str) {
    let output = Command::new("openssl").args(line.split(' ')).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

fn cert_files(dir: &Path, name: &str) -> IssuedCert {
    IssuedCert { cert: dir.join(format!("{name}.crt")), key: dir.join(format!("{name}.key")), serial: 0 }
}

/// Starts three members that share the `server` certificate, and checks that our etcdctl and upstream's work with the
/// `client` certificate.
async fn assert_serves(ca: &Path, server: &IssuedCert, client: &IssuedCert) {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).prepare_secured().unwrap();
    for at in 0..3 {
        enable_mtls(cluster.member(at), server, ca);
    }
    cluster.launch_all().await.unwrap();
    for flavour in [Flavour::Quorate, Flavour::Upstream] {
        let ctl = ctl(flavour, &cluster, Some(ca), Some(client)).unwrap();
        ctl.run(&["put", "key", "value"]).await.unwrap().success().unwrap();
        ctl.run(&["endpoint", "health", "--cluster"]).await.unwrap().success().unwrap();
    }
}

#[tokio::test]
async fn single_self_signed_cert_works_for_peers_and_clients() {
    let dir = tempfile::tempdir().unwrap();
    let names = "-addext subjectAltName=IP:127.0.0.1,DNS:localhost";
    let line =
        format!("req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=localhost {names} -keyout own.key -out own.crt");
    openssl(dir.path(), &line);
    let own = cert_files(dir.path(), "own");
    assert_serves(&own.cert, &own, &own).await;
}

#[tokio::test]
async fn x509_v1_and_ca_certs_are_accepted_as_leaf_certs() {
    let dir = tempfile::tempdir().unwrap();
    openssl(dir.path(), "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=ca -keyout ca.key -out ca.crt");
    let extensions = "basicConstraints=CA:TRUE\nsubjectAltName=IP:127.0.0.1,DNS:localhost\n";
    fs::write(dir.path().join("extensions"), extensions).unwrap();
    for (name, more) in [("server", "-extfile extensions"), ("client", "-sha256")] {
        let request = format!("req -newkey rsa:2048 -nodes -subj /CN={name} -keyout {name}.key -out {name}.csr");
        openssl(dir.path(), &request);
        let sign =
            format!("x509 -req -in {name}.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 2 {more} -out {name}.crt");
        openssl(dir.path(), &sign);
    }
    let (server, client) = (cert_files(dir.path(), "server"), cert_files(dir.path(), "client"));
    assert_serves(&dir.path().join("ca.crt"), &server, &client).await;
}

fn ctl_with_ca(flavour: Flavour, secured: &TlsCluster, ca: &Path) -> Ctl {
    ctl(flavour, &secured.cluster, Some(ca), Some(&secured.client)).unwrap()
}

#[tokio::test]
async fn allowed_hostname_and_reloaded_crl_reject_client_certs() {
    let mut secured =
        TlsCluster::prepare(Flavour::Quorate, 1, &["--client-cert-allowed-hostname=friend.example"]).unwrap();
    let list = secured.ca.revoke("revoked.pem", &[]).unwrap();
    secured.cluster.member(0).flag(format!("--client-crl-file={}", list.display()));
    secured.start().await.unwrap();
    let named = CertSpec { names: vec!["friend.example".to_owned()], ..CertSpec::local("a friend") };
    let friend = secured.ca.sign("friend", &named).unwrap();
    let other = secured.ca.sign("other", &named).unwrap();
    let ctl = |certificate| secured.ctl(Flavour::Quorate, Some(certificate)).unwrap();
    assert!(can_connect(&ctl(&friend)).await && can_connect(&ctl(&other)).await);
    assert!(!can_connect(&ctl(&secured.client)).await, "a certificate without the name");

    secured.ca.revoke("revoked.pem", &[other.serial]).unwrap();
    assert!(can_connect(&ctl(&friend)).await);
    assert!(!can_connect(&ctl(&other)).await, "a revoked certificate");
    let log = secured.cluster.member(0).running().unwrap().log();
    assert!(log.contains("client certificate authentication failed"), "{log}");
}

#[tokio::test]
async fn peer_with_unknown_ca_or_wrong_san_is_rejected() {
    let mut secured = TlsCluster::prepare(Flavour::Quorate, 3, &[]).unwrap();
    let mut other_issuer = TestCa::new(secured.dir.path(), "other-ca").unwrap();
    let foreign = other_issuer.sign("foreign", &CertSpec::local("x")).unwrap();
    let elsewhere = CertSpec { names: vec!["192.0.2.1".to_owned()], ..CertSpec::local("x") };
    let elsewhere = secured.ca.sign("elsewhere", &elsewhere).unwrap();
    for at in 0..2 {
        secured.cluster.launch(at).unwrap();
    }
    for at in 0..2 {
        secured.cluster.member(at).ready().await.unwrap();
    }
    for (wrong, reason) in [
        (&foreign, "x509: certificate signed by unknown authority"),
        (&elsewhere, "x509: certificate is valid for 192.0.2.1, not 127.0.0.1"),
    ] {
        secured.cluster.member(2).flag(format!("--peer-client-cert-file={}", wrong.cert.display()));
        secured.cluster.member(2).flag(format!("--peer-client-key-file={}", wrong.key.display()));
        secured.cluster.launch(2).unwrap();
        wait::until("a refused member in the log", WAIT_TIMEOUT, async || {
            let log = secured.cluster.member(0).running()?.log() + &secured.cluster.member(1).running()?.log();
            let mut refused = log.lines().filter(|line| line.contains("rejected connection on peer endpoint"));
            Ok(if refused.any(|line| line.contains(reason)) { Check::Ready(()) } else { Check::Pending(log) })
        })
        .await
        .unwrap();
        secured.cluster.member(2).kill().unwrap();
    }
}

#[tokio::test]
async fn auto_tls_generates_certs_and_reuses_them_after_restart() {
    let mut cluster =
        Cluster::builder(Flavour::Quorate, 3).flag("--auto-tls").flag("--peer-auto-tls").prepare_secured().unwrap();
    cluster.launch_all().await.unwrap();
    for flavour in [Flavour::Quorate, Flavour::Upstream] {
        let trusting = ctl(flavour, &cluster, None, None).unwrap();
        assert!(!can_connect(&trusting).await, "a certificate from an unknown CA");
        let trusting = trusting.argument("--insecure-skip-tls-verify").argument("--insecure-transport=false");
        trusting.run(&["put", "key", "value"]).await.unwrap().success().unwrap();
    }
    let cert = cluster.members()[0].data_dir().join("fixtures/client/cert.pem");
    let before = fs::read(&cert).unwrap();
    cluster.member(0).terminate().await.unwrap();
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    assert_eq!(fs::read(&cert).unwrap(), before);
}

/// Background clients that open a new connection for each request.
struct Workload {
    stop: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    tasks: Vec<tokio::task::JoinHandle<Vec<String>>>,
}

impl Workload {
    fn start(ctls: Vec<Ctl>) -> Self {
        let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let tasks = ctls
            .into_iter()
            .enumerate()
            .map(|(number, ctl)| {
                let (stop, done) = (stop.clone(), done.clone());
                tokio::spawn(async move {
                    let mut failures = Vec::new();
                    while !stop.load(Ordering::Relaxed) {
                        let count = done.fetch_add(1, Ordering::Relaxed).to_string();
                        let output = ctl.run(&["put", &format!("key {number}"), &count]).await.unwrap();
                        if output.code != 0 {
                            failures.push(output.stderr);
                        }
                    }
                    failures
                })
            })
            .collect();
        Self { stop, done, tasks }
    }

    async fn wait_for_requests(&self, calls: u64) {
        let goal = self.done.load(Ordering::Relaxed) + calls;
        wait::until("more calls", WAIT_TIMEOUT, async || {
            let now = self.done.load(Ordering::Relaxed);
            Ok(if now >= goal { Check::Ready(()) } else { Check::Pending(format!("{} to go", goal - now)) })
        })
        .await
        .unwrap();
    }

    async fn failures(self) -> Vec<String> {
        self.stop.store(true, Ordering::Relaxed);
        let mut failures = Vec::new();
        for task in self.tasks {
            failures.extend(task.await.unwrap());
        }
        failures
    }
}

#[tokio::test]
async fn cert_and_ca_rotation_fails_no_request() {
    let mut secured = TlsCluster::prepare(Flavour::Quorate, 3, &[]).unwrap();
    secured.start().await.unwrap();
    // The clients trust both CAs from the start, because only the servers' rotation is under test.
    let dir = secured.dir.path().to_owned();
    let mut next = TestCa::new(&dir, "next").unwrap();
    let both = dir.join("both.crt");
    let ca_pems = [secured.ca.certificate(), next.certificate()].map(|path| fs::read_to_string(path).unwrap());
    fs::write(&both, ca_pems.concat()).unwrap();
    let new_client = next.sign("new client", &CertSpec::local("a client")).unwrap();
    let ctls = [Flavour::Quorate, Flavour::Upstream, Flavour::Quorate]
        .map(|flavour| ctl(flavour, &secured.cluster, Some(&both), Some(&secured.client)).unwrap());
    let calls = Workload::start(ctls.into());
    calls.wait_for_requests(20).await;

    for at in 0..3 {
        secured.ca.sign(&format!("server{at}"), &CertSpec::local("renewed")).unwrap();
    }
    calls.wait_for_requests(20).await;

    // Rotate the CA in three steps: trust both CAs, reissue the certificates from the new CA, then drop the old CA.
    let trusted = secured.ca.certificate();
    replace_atomically(&trusted, &ca_pems.concat());
    calls.wait_for_requests(20).await;
    for at in 0..3 {
        next.sign(&format!("server{at}"), &CertSpec::local("from the next CA")).unwrap();
    }
    calls.wait_for_requests(20).await;
    let failures = calls.failures().await;
    assert!(failures.is_empty(), "{failures:?}");

    let new_clients =
        Workload::start(vec![ctl(Flavour::Upstream, &secured.cluster, Some(&both), Some(&new_client)).unwrap()]);
    new_clients.wait_for_requests(5).await;
    replace_atomically(&trusted, &ca_pems[1]);
    new_clients.wait_for_requests(10).await;
    let failures = new_clients.failures().await;
    assert!(failures.is_empty(), "{failures:?}");
    let old = ctl(Flavour::Quorate, &secured.cluster, Some(&both), Some(&secured.client)).unwrap();
    assert!(!can_connect(&old).await, "a certificate from the removed CA");

    // After a restart, the members must connect to each other with the current files.
    let leader = ctl(Flavour::Upstream, &secured.cluster, Some(&both), Some(&new_client)).unwrap();
    for at in 0..3 {
        secured.cluster.member(at).terminate().await.unwrap();
        secured.cluster.launch(at).unwrap();
        secured.cluster.member(at).ready().await.unwrap();
    }
    leader.run(&["put", "the", "end"]).await.unwrap().success().unwrap();
}

fn replace_atomically(path: &Path, text: &str) {
    let new = path.with_extension("new");
    fs::write(&new, text).unwrap();
    fs::rename(&new, path).unwrap();
}
