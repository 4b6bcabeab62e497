//! Checks the users and roles that an `EtcdCluster` declares. Each client must have exactly its declared permissions across membership changes, password changes and restores.

use std::path::PathBuf;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use quorate_e2e::client::ctl::Output;
use quorate_e2e::kubernetes::operated::LIMIT;
use quorate_e2e::kubernetes::{Kubernetes, Operated, bucket};
use quorate_e2e::wait::{self, Look};
use serde_json::{Value, json};

use crate::support::etcdctl;
use crate::support::namespace::{Namespace, is_current, items, resource, single, state, text};

const API: &str = "/apis/quorate.io/v1alpha1/namespaces/default";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn cluster(name: &str, more: Value) -> Value {
    resource("EtcdCluster", name, single(more))
}

fn role(prefix: &str) -> Value {
    json!([{"name": "app", "permissions": [{"access": "ReadWrite", "prefix": prefix}, {"access": "Read", "key": "shared"}]}])
}

async fn apply(site: &Operated, object: &Value) {
    site.kubernetes.apply(&object.to_string()).await.unwrap();
}

async fn set_password(site: &Operated, secret: &str, password: &str) {
    let object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": secret}, "stringData": {"password": password}});
    apply(site, &object).await;
}

async fn secret(site: &Operated, name: &str, key: &str) -> Vec<u8> {
    let secret = site.kubernetes.api().expect(Method::GET, &format!("{SECRETS}/{name}"), None).await.unwrap();
    STANDARD.decode(secret["data"][key].as_str().unwrap()).unwrap()
}

async fn until_auth(site: &mut Operated, name: &str, reason: &str) -> Value {
    site.until(name, reason, |status| state(status, "AuthReady").1 == reason).await.unwrap()
}

/// Creates a client certificate for this user with the cluster's own CA, as docs/operator/auth.md describes.
async fn certificate(site: &Operated, cluster: &str, user: &str) -> (PathBuf, PathBuf) {
    let file = |kind: &str| site.kubernetes.folder().join(format!("{cluster}-{user}.{kind}"));
    for (key, kind) in [("tls.crt", "ca.crt"), ("tls.key", "ca.key")] {
        std::fs::write(file(kind), secret(site, &format!("{cluster}-ca"), key).await).unwrap();
    }
    std::fs::write(file("ext"), "extendedKeyUsage=clientAuth").unwrap();
    let openssl = |arguments: &str| {
        let names = ["ca.crt", "ca.key", "ext", "csr", "crt", "key"];
        let arguments = arguments.split(' ').map(|word| match names.iter().find(|name| **name == word) {
            Some(name) => file(name).display().to_string(),
            None => word.to_owned(),
        });
        let said = Command::new("openssl").args(arguments).output().unwrap();
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
    };
    openssl(&format!(
        "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={user} -keyout key -out csr"
    ));
    openssl("x509 -req -in csr -CA ca.crt -CAkey ca.key -days 30 -extfile ext -out crt");
    (file("crt"), file("key"))
}

/// Runs etcdctl with a certificate for this user.
async fn as_user(site: &Operated, cluster: &str, user: &str, arguments: &[&str]) -> Output {
    let (cert, key) = certificate(site, cluster, user).await;
    let authority = site.kubernetes.folder().join(format!("{cluster}-{user}.ca.crt"));
    let mut etcdctl = crate::support::etcdctl::at_service(&site.kubernetes, cluster, "default");
    for (flag, file) in [("cacert", authority), ("cert", cert), ("key", key)] {
        etcdctl = etcdctl.argument(format!("--{flag}={}", file.display()));
    }
    etcdctl.run(arguments).await.unwrap()
}

async fn allowed(site: &Operated, cluster: &str, user: &str, arguments: &[&str]) -> String {
    as_user(site, cluster, user, arguments)
        .await
        .success()
        .unwrap_or_else(|error| panic!("{user} {arguments:?}: {error:?}"))
}

async fn refused(site: &Operated, cluster: &str, user: &str, arguments: &[&str], words: &str) {
    let Output { stdout, stderr, code } = as_user(site, cluster, user, arguments).await;
    assert!(code != 0 && stderr.contains(words), "{user} {arguments:?}: {code} {stdout}{stderr}");
}

/// Retries an etcdctl command until `is_wanted` accepts its output.
async fn until(site: &Operated, cluster: &str, user: &str, arguments: &[&str], is_wanted: impl Fn(&Output) -> bool) {
    wait::until(&format!("{user} {arguments:?}"), LIMIT, async || {
        let output = as_user(site, cluster, user, arguments).await;
        Ok(if is_wanted(&output) { Look::Yes(()) } else { Look::NotYet(format!("{output:?}")) })
    })
    .await
    .unwrap();
}

/// Runs the kubectl plugin's commands that must authenticate.
async fn plugin_acts_as_root(site: &Operated, cluster: &Value) {
    let plugin = site.kubernetes.plugin(&site.kubernetes.kubeconfig()).unwrap();
    plugin.run_with_input(&["ctl", "sample", "put", "piped"], "value").await.unwrap().success().unwrap();
    assert_eq!(plugin.run(&["ctl", "sample", "get", "piped"]).await.unwrap().success().unwrap(), "piped\nvalue\n");
    let limited = plugin.run(&["ctl", "sample", "--user=app:one", "get", "piped"]).await.unwrap();
    assert!(limited.code == 1 && limited.stderr.contains("permission denied"), "{limited:?}");
    let members = cluster["status"]["members"].as_array().unwrap();
    let heir = members.iter().find(|member| member["role"] == "Follower").unwrap()["name"].as_str().unwrap();
    let said = plugin.run(&["promote-leader", "sample", heir]).await.unwrap().success().unwrap();
    assert!(said.starts_with(&format!("{heir} leads")), "{said}");
}

#[tokio::test]
async fn clients_get_exactly_their_declared_permissions() {
    let mut site = Operated::start(1).await.unwrap();
    set_password(&site, "app-password", "one").await;
    let by_password = json!({"name": "app", "passwordSecret": {"name": "app-password"}, "roles": ["app"]});
    let by_certificate = json!({"name": "robot", "roles": ["app"]});
    let late = json!({"name": "late", "passwordSecret": {"name": "late-password"}, "roles": ["app"]});
    let users = json!([by_password, by_certificate, late]);
    apply(&site, &cluster("sample", json!({"auth": {"enabled": true, "roles": role("app/"), "users": users}}))).await;

    // The Secret for one of the passwords is missing. Only the user with this password must wait.
    site.running("sample", 1).await.unwrap();
    let waits = until_auth(&mut site, "sample", "PasswordMissing").await;
    let (holds, _, words) = state(&waits["status"], "AuthReady");
    assert!(holds == "False" && words.contains("there is no Secret late-password"), "{words}");
    allowed(&site, "sample", "robot", &["put", "app/a", "1"]).await;
    refused(&site, "sample", "late", &["get", "app/a"], "permission denied").await;
    set_password(&site, "late-password", "later").await;
    let ready = until_auth(&mut site, "sample", "AuthAsDeclared").await;

    // Each user is authenticated and has only its own permissions.
    refused(&site, "sample", "stranger", &["get", "app/a"], "permission denied").await;
    refused(&site, "sample", "robot", &["put", "other", "1"], "permission denied").await;
    refused(&site, "sample", "robot", &["put", "shared", "1"], "permission denied").await;
    allowed(&site, "sample", "robot", &["get", "shared"]).await;
    allowed(&site, "sample", "stranger", &["--user=app:one", "put", "app/b", "2"]).await;
    refused(&site, "sample", "stranger", &["--user=app:two", "get", "app/b"], "authentication failed").await;
    allowed(&site, "sample", "stranger", &["--user=late:later", "get", "app/a"]).await;
    assert_eq!(ready["status"]["auth"]["rootSecret"], "sample-root", "{ready:#}");
    let root = String::from_utf8(secret(&site, "sample-root", "password").await).unwrap();
    allowed(&site, "sample", "stranger", &[&format!("--user=root:{root}"), "put", "other", "1"]).await;

    // Members can still be added and removed.
    site.change("sample", json!({"replicas": 3})).await.unwrap();
    let grown = site.running("sample", 3).await.unwrap();
    let leader = grown["status"]["leader"].as_str().unwrap();
    site.kubernetes.api().expect(Method::DELETE, &format!("{PODS}/{leader}"), None).await.unwrap();
    let is_led = |status: &Value| status["leader"].as_str().is_some_and(|name| name != leader);
    site.until("sample", "another leader", is_led).await.unwrap();
    let whole = site.running("sample", 3).await.unwrap();
    plugin_acts_as_root(&site, &whole).await;
    assert!(allowed(&site, "sample", "robot", &["get", "app/", "--prefix"]).await.contains("app/b"));

    // Changes of passwords, roles and users take effect.
    set_password(&site, "app-password", "two").await;
    until(&site, "sample", "stranger", &["--user=app:two", "get", "app/b"], |output| output.code == 0).await;
    refused(&site, "sample", "stranger", &["--user=app:one", "get", "app/b"], "authentication failed").await;
    site.change("sample", json!({"auth": {"roles": role("app/a"), "users": [by_password, by_certificate]}}))
        .await
        .unwrap();
    let denied = |output: &Output| output.stderr.contains("permission denied");
    until(&site, "sample", "robot", &["get", "app/b"], denied).await;
    allowed(&site, "sample", "robot", &["put", "app/a", "3"]).await;
    until_auth(&mut site, "sample", "AuthAsDeclared").await;
    refused(&site, "sample", "late", &["get", "app/a"], "permission denied").await;

    // The operator reverts manual changes to declared settings, but keeps users that were added manually.
    let by_hand = async |arguments: &[&str]| etcdctl::etcdctl(&site.kubernetes, "sample", "default", arguments).await;
    by_hand(&["user", "add", "mine", "--no-password"]).await;
    by_hand(&["auth", "disable"]).await;
    until(&site, "sample", "stranger", &["get", "app/a"], |output| output.stderr.contains("permission denied")).await;
    assert!(by_hand(&["user", "list"]).await.contains("mine"));

    // Authentication can be disabled through the spec.
    site.change("sample", json!({"auth": {"enabled": false}})).await.unwrap();
    until_auth(&mut site, "sample", "AuthOff").await;
    allowed(&site, "sample", "stranger", &["get", "app/b"]).await;
}

#[tokio::test]
async fn restore_keeps_users_and_secrets_override_their_passwords() {
    let mut site = Operated::with_images(1, &bucket::IMAGES).await.unwrap();
    site.kubernetes.apply(bucket::MANIFEST).await.unwrap();
    set_password(&site, "app-password", "one").await;
    let user = json!({"name": "app", "passwordSecret": {"name": "app-password"}, "roles": ["app"]});
    let declared = json!({"enabled": true, "roles": role("app/"), "users": [user]});
    apply(&site, &cluster("sample", json!({"auth": declared}))).await;
    site.running("sample", 1).await.unwrap();
    until_auth(&mut site, "sample", "AuthAsDeclared").await;
    allowed(&site, "sample", "stranger", &["--user=app:one", "put", "app/a", "1"]).await;
    let backup = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup", "metadata": {"name": "good"},
        "spec": {"clusterName": "sample", "store": bucket::store(), "retries": 0}});
    apply(&site, &backup).await;
    let path = format!("{API}/etcdbackups/good");
    let is_over = |backup: &Value| ["Completed", "Failed"].map(Value::from).contains(&backup["status"]["phase"]);
    let good = site.kubernetes.api().until("a backup", LIMIT, &path, is_over).await.unwrap();
    assert_eq!(good["status"]["phase"], "Completed", "{good:#}");

    // The restored data has authentication enabled, although the spec doesn't declare it. The operator must be able to manage the members
    // anyway.
    let restored = cluster("again", json!({"bootstrap": {"restore": {"backupName": "good"}}}));
    apply(&site, &restored).await;
    site.running("again", 1).await.unwrap();
    refused(&site, "again", "stranger", &["get", "app/a"], "permission denied").await;
    assert!(allowed(&site, "again", "stranger", &["--user=app:one", "get", "app/a"]).await.contains('1'));

    // When users are declared, the passwords in the Secrets replace those from the backup.
    set_password(&site, "app-password", "two").await;
    site.change("again", json!({"auth": declared})).await.unwrap();
    until_auth(&mut site, "again", "AuthAsDeclared").await;
    assert!(allowed(&site, "again", "stranger", &["--user=app:two", "get", "app/a"]).await.contains('1'));
    refused(&site, "again", "stranger", &["--user=app:one", "get", "app/a"], "authentication failed").await;
    let root = String::from_utf8(secret(&site, "again-root", "password").await).unwrap();
    allowed(&site, "again", "stranger", &[&format!("--user=root:{root}"), "user", "list"]).await;
}

/// The Helm charts of several applications expect a `root` password and no TLS.
pub async fn a_cluster_without_tls_serves_after_authentication_was_enabled_by_hand(kubernetes: &Kubernetes) {
    const CLUSTER: &str = "etcdclusters/sample";
    let namespace = Namespace::create(kubernetes, "password").await;
    let cluster = namespace.cluster("sample", json!({"tls": {"client": {"mode": "Disabled"}}})).await;
    let endpoints = "--endpoints=http://sample-client.password.svc:2379";
    let etcdctl = async |arguments: &[&str]| {
        let arguments = [&[endpoints, "--dial-timeout=60s", "--command-timeout=60s"], arguments].concat();
        kubernetes.tool("etcdctl").unwrap().run(&arguments).await.unwrap().success().unwrap()
    };
    etcdctl(&["put", "greeting", "hello"]).await;
    etcdctl(&["user", "add", "root:secret"]).await;
    etcdctl(&["auth", "enable"]).await;

    let member = text(&cluster["status"]["members"][0]["name"]);
    namespace.delete(&format!("pods/{member}")).await;
    let is_refused = |cluster: &Value| state(&cluster["status"], "Progressing").1 == "NotRoot";
    let told = namespace.until("members that refuse the operator", CLUSTER, is_refused).await;
    assert!(text(&told["status"]["message"]).contains("spec.auth.rootSecret"), "{told:#}");
    let status = told["status"].to_string();
    assert!(!status.contains("QuorumLost") && !status.contains("recovery.consent"), "{told:#}");
    let uid = namespace.until("a new pod", &format!("pods/{member}"), |_| true).await["metadata"]["uid"].take();
    let serves = |slices: &Value| {
        let mut endpoints = items(slices).iter().filter_map(|slice| slice["endpoints"].as_array()).flatten();
        endpoints.any(|endpoint| endpoint["targetRef"]["uid"] == uid && endpoint["conditions"]["ready"] == true)
    };
    let slices = "endpointslices?labelSelector=kubernetes.io%2Fservice-name%3Dsample-client";
    namespace.until("the new pod in the client Service", slices, serves).await;
    assert_eq!(etcdctl(&["--user=root:secret", "get", "greeting"]).await, "greeting\nhello\n");

    // With the password, the operator can add a member and take backups.
    namespace.post("secrets", json!({"metadata": {"name": "root"}, "stringData": {"password": "secret"}})).await;
    namespace.change(CLUSTER, json!({"replicas": 2, "auth": {"rootSecret": "root"}})).await;
    let has_grown = |cluster: &Value| is_current(cluster) && cluster["status"]["ready"] == "2/2";
    namespace.until("two members", CLUSTER, has_grown).await;
    namespace.ready(CLUSTER).await;
    assert_eq!(namespace.back_up("now").await["status"]["revision"], 2);
    let status = etcdctl(&["--user=root:secret", "auth", "status"]).await;
    assert!(status.contains("Authentication Status: true"), "{status}");
}
