//! Tests certificate rotation (renewal) and CA rotation while clients and members use TLS. No connection may be
//! refused.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::{CertSpec, TestCa};
use quorate_e2e::history::{Committed, Dialer, Traffic, check};
use quorate_e2e::kubernetes::{NetnsRuntime, OperatorEnv};
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, condition_fields, text};
use crate::support::writer::THINK_TIME;

const CLUSTER: &str = "etcdclusters/sample";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const CERTIFICATES: &str = "/apis/cert-manager.io/v1/namespaces/default/certificates";
/// Time between two new connections.
const CONNECT_INTERVAL: Duration = Duration::from_millis(50);
/// Errors that a put may return during a leader election or a member's shutdown.
const TRANSIENT_ERRORS: [&str; 3] =
    ["etcdserver: request timed out", "etcdserver: no leader", "etcdserver: server stopped"];
const MANIFEST: &str = "
apiVersion: quorate.io/v1alpha1
kind: EtcdCluster
metadata: {name: sample}
spec:
  image: {pullPolicy: Never}
  storage: {size: 1Gi}
  tls: {clientGraceSeconds: 6}
";

/// A client that opens one connection after another and writes through each of them.
struct ConnectionProbe {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<(u64, Vec<String>)>,
}

impl ConnectionProbe {
    fn start(netns: &NetnsRuntime, dial: Dialer) -> ConnectionProbe {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let probe_loop = async move {
            let (mut successes, mut refusals) = (0, Vec::new());
            while !stopped.load(Ordering::Relaxed) {
                let begin = Instant::now();
                let attempt = async {
                    let mut client = dial.connect(0).await.map_err(|error| format!("{error:?}"))?;
                    client.put("k", "v", None).await.map_err(|error| error.to_string())
                };
                match attempt.await {
                    Ok(_) => successes += 1,
                    // The first connections may fail, because the Service has no member yet.
                    Err(_) if successes == 0 => {}
                    // Not a TLS failure: the member accepted the connection, but the put failed in an election or
                    // shutdown.
                    Err(error) if TRANSIENT_ERRORS.iter().any(|text| error.contains(text)) => {}
                    Err(error) => {
                        refusals.push(format!("after {successes} connections, in {:?}: {error}", begin.elapsed()))
                    }
                }
                tokio::time::sleep(CONNECT_INTERVAL).await;
            }
            (successes, refusals)
        };
        ConnectionProbe { stop, task: netns.enter(|| tokio::spawn(probe_loop)) }
    }

    /// Stops the client. Returns the number of successful connections and all errors.
    async fn finish(self) -> (u64, Vec<String>) {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap()
    }
}

async fn pods(env: &OperatorEnv) -> Vec<Value> {
    let pods = env.kubernetes.api().expect(Method::GET, &env.path("pods"), None).await.unwrap();
    pods["items"].as_array().unwrap().iter().map(|pod| pod["metadata"]["uid"].clone()).collect()
}

fn trusted_cas(status: &Value) -> Vec<Value> {
    let all = status["certificates"].as_array().into_iter().flatten();
    all.flat_map(|one| one["authorities"].as_array().cloned().unwrap_or_default()).collect()
}

/// Returns whether a CA rotation has finished: each of the cluster's three TLS Secrets (server, client and peer) has a
/// single CA that isn't in `before`, and the certificates are reported as valid.
fn has_changed(status: &Value, before: &[Value]) -> bool {
    let now = trusted_cas(status);
    now.len() == 3
        && !now.iter().any(|one| before.contains(one))
        && condition_fields(status, "TLSReady").1 == "CertificatesValid"
}

pub async fn ca_rotation_rejects_no_client_connection(env: &mut OperatorEnv) {
    env.apply(MANIFEST).await.unwrap();
    let cluster = env.wait_running("sample", 3).await.unwrap();
    let (netns, before) = (env.netns_runtime().unwrap(), trusted_cas(&cluster["status"]));
    assert!(matches!(&before[..], [server, client, peer] if server == client && peer != client), "{cluster:#}");
    let (members, former) = (pods(env).await, env.dial("sample").await.unwrap());
    let (dial, _reloader) = env.dial_with_reload("sample").await.unwrap();
    let probe = ConnectionProbe::start(&netns, dial);

    // A user requests a CA rotation. Meanwhile the operator is killed repeatedly.
    let rotate = json!({"metadata": {"annotations": {"quorate.io/rotate-ca": "1"}}});
    env.kubernetes.api().expect(Method::PATCH, &env.path(CLUSTER), Some(&rotate)).await.unwrap();
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_millis(rand::random_range(500..4000))).await;
        env.kill().await.unwrap();
        env.launch().unwrap();
    }
    let cluster = env.until("sample", "a second CA", |status| has_changed(status, &before)).await.unwrap();

    // A user deletes the Secrets of the CAs.
    let second = trusted_cas(&cluster["status"]);
    env.kill().await.unwrap();
    env.kubectl(&["delete", "secrets", "sample-ca", "sample-ca-peer"]).await.unwrap().success().unwrap();
    env.launch().unwrap();
    env.until("sample", "a third CA", |status| has_changed(status, &second)).await.unwrap();

    let (successes, refusals) = probe.finish().await;
    println!("{successes} connections");
    if Flavour::under_test() == Flavour::Quorate {
        assert!(successes > 100 && refusals.is_empty(), "{successes} connections: {refusals:#?}");
        assert_eq!(pods(env).await, members, "members must reload certificates without a restart");
    }
    let refused =
        netns.run(async move { former.connect(0).await.unwrap().get("k", None).await.map(drop) }).await.unwrap();
    assert!(refused.is_err(), "the first CA must no longer be trusted");
    env.wait_running("sample", 3).await.unwrap();
}

/// Issues all requested certificates, as cert-manager does.
async fn issue(env: &OperatorEnv, ca: &mut TestCa) {
    let list = env.kubernetes.api().expect(Method::GET, CERTIFICATES, None).await.unwrap();
    for certificate in list["items"].as_array().unwrap() {
        let spec = &certificate["spec"];
        let names =
            ["dnsNames", "ipAddresses"].into_iter().flat_map(|key| spec[key].as_array().cloned().unwrap_or_default());
        let names: Vec<String> = names.map(|name| name.as_str().unwrap().to_owned()).collect();
        write_tls_secret(env, spec["secretName"].as_str().unwrap(), ca, spec["commonName"].as_str().unwrap(), names)
            .await;
    }
}

/// Returns a Secret with a new certificate.
pub fn tls_secret(secret: &str, ca: &mut TestCa, common_name: &str, names: Vec<String>) -> Value {
    let spec = CertSpec { common_name: common_name.to_owned(), names, expired: false };
    let signed = ca.sign(secret, &spec).unwrap();
    let file = |path: &Path| STANDARD.encode(std::fs::read(path).unwrap());
    let data = json!({"tls.crt": file(&signed.cert), "tls.key": file(&signed.key), "ca.crt": file(&ca.certificate())});
    json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls", "metadata": {"name": secret}, "data": data})
}

async fn write_tls_secret(env: &OperatorEnv, secret: &str, ca: &mut TestCa, common_name: &str, names: Vec<String>) {
    env.apply(&tls_secret(secret, ca, common_name, names).to_string()).await.unwrap();
}

/// Asserts that the peer port of the cluster `sample` refuses the certificate in the Secret `client` during the
/// handshake, although the client port admits it.
pub async fn assert_only_client_port_admits(namespace: Namespace<'_>, client: &Value) {
    let member = namespace.get(CLUSTER).await["status"]["leader"].take();
    let host = format!("{}.sample-peers.{}.svc", text(&member), namespace.name);
    for (port, secret, is_admitted) in [(2379, "sample-client-tls", true), (2380, "sample-peer-tls", false)] {
        let trusted = namespace.get(&format!("secrets/{secret}")).await;
        let mut curl = namespace.kubernetes.command("curl".as_ref());
        for (flag, from, key) in
            [("--cacert", &trusted, "ca.crt"), ("--cert", client, "tls.crt"), ("--key", client, "tls.key")]
        {
            let file = namespace.kubernetes.dir().join(format!("{}.port-check.{key}", namespace.name));
            std::fs::write(&file, STANDARD.decode(text(&from["data"][key])).unwrap()).unwrap();
            curl.arg(flag).arg(file);
        }
        curl.args(["--noproxy", "*", "--fail", "--max-time", "30", &format!("https://{host}:{port}/version")]);
        let output = tokio::task::spawn_blocking(move || curl.output().unwrap()).await.unwrap();
        assert_eq!(output.status.success(), is_admitted, "port {port}: {output:?}");
        // These are curl's codes for a connection that the server has ended.
        assert!(is_admitted || matches!(output.status.code(), Some(16 | 35 | 52 | 55 | 56)), "{output:?}");
    }
}

/// Returns the CRD that cert-manager installs, reduced to the parts that the operator uses.
fn certificate_crd() -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "certificates.cert-manager.io"},
        "spec": {
            "group": "cert-manager.io", "scope": "Namespaced",
            "names": {"kind": "Certificate", "listKind": "CertificateList", "plural": "certificates", "singular": "certificate"},
            "versions": [{
                "name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
            }],
        },
    })
}

#[tokio::test]
async fn certificates_switch_between_cert_manager_secrets_and_auto() {
    let mut env = OperatorEnv::start(1).await.unwrap();
    let dir = env.kubernetes.dir().join("authorities");
    std::fs::create_dir(&dir).unwrap();
    let (mut first, mut second) = (TestCa::new(&dir, "first").unwrap(), TestCa::new(&dir, "second").unwrap());
    let issuer = json!({"mode": "CertManager", "issuerRef": {"name": "ours"}});
    let spec = format!("replicas: 1\n  tls: {{client: {issuer}, peer: {issuer}, ");
    env.apply(&MANIFEST.replace("tls: {", &spec)).await.unwrap();
    let mentions = |words: &'static str| {
        move |status: &Value| status["message"].as_str().is_some_and(|message| message.contains(words))
    };
    env.until("sample", "a message about cert-manager", mentions("cert-manager is not installed")).await.unwrap();

    env.kill().await.unwrap();
    env.apply(&certificate_crd().to_string()).await.unwrap();
    let established = |crd: &Value| quorate_e2e::kubernetes::api::is_true(crd, "Established");
    let path = format!("{CRDS}/certificates.cert-manager.io");
    env.kubernetes.api().until("the kind", Duration::from_secs(60), &path, established).await.unwrap();
    let other =
        json!({"apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": {"name": "sample-server-tls"}});
    env.apply(&other.to_string()).await.unwrap();
    env.launch().unwrap();
    env.until("sample", "a message about the name", mentions("needs that name")).await.unwrap();
    env.kubernetes.api().expect(Method::DELETE, &format!("{CERTIFICATES}/sample-server-tls"), None).await.unwrap();
    env.until("sample", "a message about the issuer", mentions("is not issued")).await.unwrap();
    issue(&env, &mut first).await;
    let cluster = env.wait_running("sample", 1).await.unwrap();
    let before = trusted_cas(&cluster["status"]);
    assert_only_client_port_admits(Namespace::of(&env), &tls_secret("app", &mut first, "app", Vec::new())).await;

    // Changes the source of the certificates while the cluster runs.
    let members = pods(&env).await;
    let (dial, _reloader) = env.dial_with_reload("sample").await.unwrap();
    let netns = env.netns_runtime().unwrap();
    let probe = ConnectionProbe::start(&netns, dial);
    let names = |hosts: &[&str]| hosts.iter().map(|host| format!("{host}.default.svc")).collect::<Vec<_>>();
    write_tls_secret(&env, "client", &mut second, "root", Vec::new()).await;
    write_tls_secret(&env, "peer", &mut second, "peer", names(&["*.sample-peers", "sample-peers"])).await;
    write_tls_secret(&env, "server", &mut second, "server", names(&["*.sample-peers"])).await;
    let tls = json!({
        "client": {"mode": "Secret", "serverSecret": "server", "clientSecret": "client", "issuerRef": null},
        "peer": {"mode": "Secret", "secret": "peer", "issuerRef": null},
    });
    env.patch_spec("sample", json!({"tls": tls})).await.unwrap();
    let is_pending = |status: &Value| condition_fields(status, "TLSReady").1 == "CertificatesPending";
    let cluster = env.until("sample", "a message about the Secret", is_pending).await.unwrap();
    let (status, _, message) = condition_fields(&cluster["status"], "TLSReady");
    assert_eq!(status, "False");
    assert!(message.starts_with("Secret server: tls.crt isn't accepted for sample-client.default.svc"), "{message}");
    assert_eq!(cluster["status"]["ready"], "1/1", "the member must keep serving with its old certificate: {cluster:#}");
    write_tls_secret(&env, "client", &mut second, "root", names(&["sample-peers"])).await;
    write_tls_secret(&env, "server", &mut second, "server", names(&["*.sample-peers", "sample-client"])).await;
    let is_refused = |status: &Value| condition_fields(status, "TLSReady").2.contains("also works as a peer's");
    let cluster = env.until("sample", "a message about the client's certificate", is_refused).await.unwrap();
    assert_eq!(trusted_cas(&cluster["status"]), before);
    write_tls_secret(&env, "client", &mut second, "root", Vec::new()).await;
    let cluster = env.until("sample", "the other source", |status| has_changed(status, &before)).await.unwrap();

    // Returns to certificates that the operator issues itself.
    let before = trusted_cas(&cluster["status"]);
    let tls = json!({
        "client": {"mode": "Auto", "serverSecret": null, "clientSecret": null},
        "peer": {"mode": "Auto", "secret": null},
    });
    env.patch_spec("sample", json!({"tls": tls})).await.unwrap();
    env.until("sample", "the operator's own", |status| has_changed(status, &before)).await.unwrap();
    let (successes, refusals) = probe.finish().await;
    println!("{successes} connections");
    if Flavour::under_test() == Flavour::Quorate {
        assert!(successes > 100 && refusals.is_empty(), "{successes} connections: {refusals:#?}");
        assert_eq!(pods(&env).await, members);
    }
    let left = env.kubernetes.api().expect(Method::GET, CERTIFICATES, None).await.unwrap();
    assert_eq!(left["items"].as_array().unwrap().len(), 0, "{left:#}");
}

/// Returns the scheme of each member's peer URL, from the EtcdMembers.
async fn schemes(env: &OperatorEnv) -> Vec<String> {
    let records = env.kubernetes.api().expect(Method::GET, &env.path("etcdmembers"), None).await.unwrap();
    let url = |record: &Value| record["spec"]["peerUrl"].as_str().unwrap().split(':').next().unwrap().to_owned();
    records["items"].as_array().unwrap().iter().map(url).collect()
}

pub async fn tls_is_enabled_and_disabled_under_load(env: &mut OperatorEnv) {
    let off = json!({"mode": "Disabled"});
    let manifest = MANIFEST.replace("clientGraceSeconds: 6", &format!("client: {off}, peer: {off}"));
    env.apply(&manifest).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    assert_eq!(schemes(env).await, ["http"; 3]);
    let (netns, plain) = (env.netns_runtime().unwrap(), env.plain_dial("sample").await.unwrap());
    let traffic =
        netns.enter(|| Traffic::start_with_pause(plain.clone(), "history/", 2, 4, rand::random(), Some(THINK_TIME)));

    env.patch_spec("sample", json!({"tls": {"peer": {"mode": "Auto"}}})).await.unwrap();
    tokio::time::sleep(Duration::from_millis(rand::random_range(500..20_000))).await;
    env.kill().await.unwrap();
    env.launch().unwrap();
    env.wait_running("sample", 3).await.unwrap();
    assert_eq!(schemes(env).await, ["https"; 3]);

    env.patch_spec("sample", json!({"tls": {"client": {"mode": "Auto", "allowPlaintext": true}}})).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    let secured = env.dial("sample").await.unwrap();
    let put = |dial: Dialer| async move {
        dial.connect(0)
            .await?
            .put("k", "v", None)
            .await
            .map(drop)
            .map_err(|error| Error::Unexpected { what: "a put".into(), detail: error.to_string() })
    };
    netns.run(put(secured.clone())).await.unwrap().unwrap();
    netns.run(put(plain.clone())).await.unwrap().unwrap();

    // Disables TLS between peers. Some clients still use TLS.
    env.patch_spec("sample", json!({"tls": {"peer": off}})).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    assert_eq!(schemes(env).await, ["http"; 3]);
    let operations = traffic.stop().await.unwrap();
    let read = async move { Committed::read(&mut secured.connect(0).await.unwrap(), "history/").await.unwrap() };
    let result = check(&operations, &netns.run(read).await.unwrap()).unwrap();
    println!("{result:?}");
    assert!(result.writes > 500, "{result:?}");

    env.patch_spec("sample", json!({"tls": {"client": {"allowPlaintext": false}}})).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    assert!(netns.run(put(plain)).await.unwrap().is_err(), "plain text is refused");
}
