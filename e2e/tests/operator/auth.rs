//! Checks the users and roles that an `EtcdCluster` declares. Each client must have exactly its declared permissions
//! across membership changes, password changes and restores.

use std::path::PathBuf;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use quorate_e2e::client::ctl::Output;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Kubernetes, OperatorEnv, bucket};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use crate::support::etcdctl;
use crate::support::namespace::{Namespace, condition_fields, is_current, items, resource, single_member_spec, text};

const CLUSTER: &str = "etcdclusters/sample";

fn cluster(name: &str, more: Value) -> Value {
    resource("EtcdCluster", name, single_member_spec(more))
}

fn role(prefix: &str) -> Value {
    json!([{"name": "app", "permissions": [{"access": "ReadWrite", "prefix": prefix}, {"access": "Read", "key": "shared"}]}])
}

async fn apply(env: &OperatorEnv, object: &Value) {
    env.apply(&object.to_string()).await.unwrap();
}

async fn set_password(env: &OperatorEnv, secret: &str, password: &str) {
    let object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": secret}, "stringData": {"password": password}});
    apply(env, &object).await;
}

async fn secret(env: &OperatorEnv, name: &str, key: &str) -> Vec<u8> {
    let secret = env.kubernetes.api().expect(Method::GET, &env.path(&format!("secrets/{name}")), None).await.unwrap();
    STANDARD.decode(secret["data"][key].as_str().unwrap()).unwrap()
}

async fn until_auth(env: &mut OperatorEnv, name: &str, reason: &str) -> Value {
    env.until(name, reason, |status| condition_fields(status, "AuthReady").1 == reason).await.unwrap()
}

/// Creates a client certificate for this user with the cluster's own CA, as docs/operator/auth.md describes.
async fn certificate(env: &OperatorEnv, cluster: &str, user: &str) -> (PathBuf, PathBuf) {
    let file = |kind: &str| env.kubernetes.dir().join(format!("{}.{cluster}-{user}.{kind}", env.namespace));
    for (key, kind) in [("tls.crt", "ca.crt"), ("tls.key", "ca.key")] {
        std::fs::write(file(kind), secret(env, &format!("{cluster}-ca"), key).await).unwrap();
    }
    std::fs::write(file("ext"), "extendedKeyUsage=clientAuth").unwrap();
    let openssl = |arguments: &str| {
        let names = ["ca.crt", "ca.key", "ext", "csr", "crt", "key"];
        let arguments = arguments.split(' ').map(|word| match names.iter().find(|name| **name == word) {
            Some(name) => file(name).display().to_string(),
            None => word.to_owned(),
        });
        let output = Command::new("openssl").args(arguments).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    openssl(&format!(
        "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={user} -keyout key -out csr"
    ));
    openssl("x509 -req -in csr -CA ca.crt -CAkey ca.key -days 30 -extfile ext -out crt");
    (file("crt"), file("key"))
}

/// Runs etcdctl with a certificate for this user.
async fn as_user(env: &OperatorEnv, cluster: &str, user: &str, arguments: &[&str]) -> Output {
    let (cert, key) = certificate(env, cluster, user).await;
    let ca = env.kubernetes.dir().join(format!("{}.{cluster}-{user}.ca.crt", env.namespace));
    let mut etcdctl = crate::support::etcdctl::at_service(&env.kubernetes, cluster, env.namespace);
    for (flag, file) in [("cacert", ca), ("cert", cert), ("key", key)] {
        etcdctl = etcdctl.argument(format!("--{flag}={}", file.display()));
    }
    etcdctl.run(arguments).await.unwrap()
}

async fn assert_allowed(env: &OperatorEnv, cluster: &str, user: &str, arguments: &[&str]) -> String {
    as_user(env, cluster, user, arguments)
        .await
        .success()
        .unwrap_or_else(|error| panic!("{user} {arguments:?}: {error:?}"))
}

async fn assert_denied(env: &OperatorEnv, cluster: &str, user: &str, arguments: &[&str], words: &str) {
    let Output { stdout, stderr, code } = as_user(env, cluster, user, arguments).await;
    assert!(code != 0 && stderr.contains(words), "{user} {arguments:?}: {code} {stdout}{stderr}");
}

/// Retries an etcdctl command until `predicate` accepts its output.
async fn until(env: &OperatorEnv, cluster: &str, user: &str, arguments: &[&str], predicate: impl Fn(&Output) -> bool) {
    wait::slowly_until(&format!("{user} {arguments:?}"), CONVERGE_TIMEOUT, async || {
        let output = as_user(env, cluster, user, arguments).await;
        Ok(if predicate(&output) { Check::Ready(()) } else { Check::Pending(format!("{output:?}")) })
    })
    .await
    .unwrap();
}

/// Runs the kubectl plugin's commands that must authenticate.
async fn plugin_acts_as_root(env: &OperatorEnv, cluster: &Value) {
    let plugin = env.kubernetes.plugin(&env.kubernetes.kubeconfig()).unwrap();
    let plugin = plugin.argument("--namespace").argument(env.namespace);
    plugin.run_with_input(&["ctl", "sample", "put", "piped"], "value").await.unwrap().success().unwrap();
    assert_eq!(plugin.run(&["ctl", "sample", "get", "piped"]).await.unwrap().success().unwrap(), "piped\nvalue\n");
    // On a saturated node, the member needs seconds to hash the password.
    let limited = ["ctl", "sample", "--user=app:one", "--command-timeout=60s", "get", "piped"];
    let limited = plugin.run(&limited).await.unwrap();
    assert!(limited.code == 1 && limited.stderr.contains("permission denied"), "{limited:?}");
    let members = cluster["status"]["members"].as_array().unwrap();
    let transferee = members.iter().find(|member| member["role"] == "Follower").unwrap()["name"].as_str().unwrap();
    let output = plugin.run(&["promote-leader", "sample", transferee]).await.unwrap().success().unwrap();
    assert!(output.starts_with(&format!("{transferee} leads")), "{output}");
}

/// The members refuse a password of more than 72 bytes, for the existing user `app` and for a new one, which has the
/// name of a role.
async fn refused_passwords_delay_no_revocation(env: &mut OperatorEnv) {
    let user = |name: &str| json!({"name": name, "passwordSecret": {"name": "app-password"}, "roles": ["added"]});
    let roles = |key: &str| json!([{"name": "added", "permissions": [{"access": "Read", "key": key}]}]);
    let users = json!([user("app"), {"name": "robot", "roles": ["added"]}]);
    env.patch_spec("sample", json!({"auth": {"roles": roles("old"), "users": users}})).await.unwrap();
    until(env, "sample", "robot", &["get", "old"], |output| output.code == 0).await;

    set_password(env, "app-password", &"x".repeat(73)).await;
    let users = json!([user("added"), user("app")]);
    env.patch_spec("sample", json!({"auth": {"roles": roles("new"), "users": users}})).await.unwrap();
    let refused = until_auth(env, "sample", "AuthRefused").await;
    assert!(condition_fields(&refused["status"], "AuthReady").2.contains("72"), "{refused:#}");
    let denied = |output: &Output| output.stderr.contains("permission denied");
    until(env, "sample", "robot", &["get", "new"], denied).await;
    until(env, "sample", "outsider", &["--user=app:two", "get", "old"], denied).await;
    assert_allowed(env, "sample", "outsider", &["--user=app:two", "get", "new"]).await;

    set_password(env, "app-password", "three").await;
    until_auth(env, "sample", "AuthAsDeclared").await;
    assert_allowed(env, "sample", "outsider", &["--user=added:three", "get", "new"]).await;
}

pub async fn clients_get_exactly_their_declared_permissions(env: &mut OperatorEnv) {
    set_password(env, "app-password", "one").await;
    let by_password = json!({"name": "app", "passwordSecret": {"name": "app-password"}, "roles": ["app"]});
    let by_certificate = json!({"name": "robot", "roles": ["app"]});
    let late = json!({"name": "late", "passwordSecret": {"name": "late-password"}, "roles": ["app"]});
    let users = json!([by_password, by_certificate, late]);
    apply(env, &cluster("sample", json!({"auth": {"enabled": true, "roles": role("app/"), "users": users}}))).await;

    // The password Secret of the user `late` is missing. This must not block the other users.
    env.wait_running("sample", 1).await.unwrap();
    let waiting = until_auth(env, "sample", "PasswordMissing").await;
    let (auth_status, _, words) = condition_fields(&waiting["status"], "AuthReady");
    assert!(auth_status == "False" && words.contains("there is no Secret late-password"), "{words}");
    assert_allowed(env, "sample", "robot", &["put", "app/a", "1"]).await;
    assert_denied(env, "sample", "late", &["get", "app/a"], "permission denied").await;
    set_password(env, "late-password", "later").await;
    let ready = until_auth(env, "sample", "AuthAsDeclared").await;

    // Each user is authenticated and has only its own permissions.
    assert_denied(env, "sample", "outsider", &["get", "app/a"], "permission denied").await;
    assert_denied(env, "sample", "robot", &["put", "other", "1"], "permission denied").await;
    assert_denied(env, "sample", "robot", &["put", "shared", "1"], "permission denied").await;
    assert_allowed(env, "sample", "robot", &["get", "shared"]).await;
    assert_allowed(env, "sample", "outsider", &["--user=app:one", "put", "app/b", "2"]).await;
    assert_denied(env, "sample", "outsider", &["--user=app:two", "get", "app/b"], "authentication failed").await;
    assert_allowed(env, "sample", "outsider", &["--user=late:later", "get", "app/a"]).await;
    assert_eq!(ready["status"]["auth"]["rootSecret"], "sample-root", "{ready:#}");
    let root = String::from_utf8(secret(env, "sample-root", "password").await).unwrap();
    assert_allowed(env, "sample", "outsider", &[&format!("--user=root:{root}"), "put", "other", "1"]).await;

    // Scaling and leader failover must still work with authentication enabled.
    env.patch_spec("sample", json!({"replicas": 3})).await.unwrap();
    let grown = env.wait_running("sample", 3).await.unwrap();
    let leader = grown["status"]["leader"].as_str().unwrap();
    env.kubernetes.api().expect(Method::DELETE, &env.path(&format!("pods/{leader}")), None).await.unwrap();
    let is_led = |status: &Value| status["leader"].as_str().is_some_and(|name| name != leader);
    env.until("sample", "another leader", is_led).await.unwrap();
    let healthy = env.wait_running("sample", 3).await.unwrap();
    plugin_acts_as_root(env, &healthy).await;
    assert!(assert_allowed(env, "sample", "robot", &["get", "app/", "--prefix"]).await.contains("app/b"));

    // Changes of passwords, roles and users take effect.
    set_password(env, "app-password", "two").await;
    until(env, "sample", "outsider", &["--user=app:two", "get", "app/b"], |output| output.code == 0).await;
    assert_denied(env, "sample", "outsider", &["--user=app:one", "get", "app/b"], "authentication failed").await;
    env.patch_spec("sample", json!({"auth": {"roles": role("app/a"), "users": [by_password, by_certificate]}}))
        .await
        .unwrap();
    let denied = |output: &Output| output.stderr.contains("permission denied");
    until(env, "sample", "robot", &["get", "app/b"], denied).await;
    assert_allowed(env, "sample", "robot", &["put", "app/a", "3"]).await;
    until_auth(env, "sample", "AuthAsDeclared").await;
    assert_denied(env, "sample", "late", &["get", "app/a"], "permission denied").await;

    refused_passwords_delay_no_revocation(env).await;

    // The operator reverts manual changes to declared settings, but keeps users that were added manually.
    let by_hand = async |arguments: &[&str]| etcdctl::etcdctl_in(env, "sample", arguments).await;
    by_hand(&["user", "add", "mine", "--no-password"]).await;
    by_hand(&["auth", "disable"]).await;
    until(env, "sample", "outsider", &["get", "app/a"], |output| output.stderr.contains("permission denied")).await;
    assert!(by_hand(&["user", "list"]).await.contains("mine"));

    // Authentication can be disabled through the spec.
    env.patch_spec("sample", json!({"auth": {"enabled": false}})).await.unwrap();
    until_auth(env, "sample", "AuthOff").await;
    assert_allowed(env, "sample", "outsider", &["get", "app/b"]).await;
}

pub async fn restore_keeps_users_and_secrets_override_their_passwords(env: &mut OperatorEnv) {
    set_password(env, "app-password", "one").await;
    let user = json!({"name": "app", "passwordSecret": {"name": "app-password"}, "roles": ["app"]});
    let declared = json!({"enabled": true, "roles": role("app/"), "users": [user]});
    apply(env, &cluster("sample", json!({"auth": declared}))).await;
    env.wait_running("sample", 1).await.unwrap();
    until_auth(env, "sample", "AuthAsDeclared").await;
    assert_allowed(env, "sample", "outsider", &["--user=app:one", "put", "app/a", "1"]).await;
    let backup = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup", "metadata": {"name": "good"},
        "spec": {"clusterName": "sample", "store": bucket::store(), "retries": 0}});
    apply(env, &backup).await;
    let path = env.path("etcdbackups/good");
    let is_over = |backup: &Value| ["Completed", "Failed"].map(Value::from).contains(&backup["status"]["phase"]);
    let good = env.kubernetes.api().until("a backup", CONVERGE_TIMEOUT, &path, is_over).await.unwrap();
    assert_eq!(good["status"]["phase"], "Completed", "{good:#}");

    // The restored data has authentication enabled, although the spec doesn't declare it. The operator must be able to
    // manage the members anyway.
    let restored = cluster("again", json!({"bootstrap": {"restore": {"backupName": "good"}}}));
    apply(env, &restored).await;
    env.wait_running("again", 1).await.unwrap();
    assert_denied(env, "again", "outsider", &["get", "app/a"], "permission denied").await;
    assert!(assert_allowed(env, "again", "outsider", &["--user=app:one", "get", "app/a"]).await.contains('1'));

    // When users are declared, the passwords in the Secrets replace those from the backup.
    set_password(env, "app-password", "two").await;
    env.patch_spec("again", json!({"auth": declared})).await.unwrap();
    until_auth(env, "again", "AuthAsDeclared").await;
    assert!(assert_allowed(env, "again", "outsider", &["--user=app:two", "get", "app/a"]).await.contains('1'));
    assert_denied(env, "again", "outsider", &["--user=app:one", "get", "app/a"], "authentication failed").await;
    let root = String::from_utf8(secret(env, "again-root", "password").await).unwrap();
    assert_allowed(env, "again", "outsider", &[&format!("--user=root:{root}"), "user", "list"]).await;
}

/// Checks that the operator can manage a cluster without client TLS after a user has enabled authentication by hand.
/// The Helm charts of several applications expect this setup: a `root` password and no TLS.
pub async fn plaintext_cluster_survives_manual_auth_enable(kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "password").await;
    let cluster = namespace.cluster("sample", json!({"tls": {"client": {"mode": "Disabled"}}})).await;
    let etcdctl = async |arguments: &[&str]| plain_etcdctl(namespace, "sample", arguments).await.success().unwrap();
    etcdctl(&["put", "greeting", "hello"]).await;
    etcdctl(&["user", "add", "root:secret"]).await;
    etcdctl(&["auth", "enable"]).await;

    let member = text(&cluster["status"]["members"][0]["name"]);
    namespace.delete(&format!("pods/{member}")).await;
    let is_refused = |cluster: &Value| condition_fields(&cluster["status"], "Progressing").1 == "NotRoot";
    let rejected = namespace.until("members that refuse the operator", CLUSTER, is_refused).await;
    assert!(text(&rejected["status"]["message"]).contains("spec.auth.rootSecret"), "{rejected:#}");
    let status = rejected["status"].to_string();
    assert!(!status.contains("QuorumLost") && !status.contains("recovery.consent"), "{rejected:#}");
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
    namespace.patch_spec(CLUSTER, json!({"replicas": 2, "auth": {"rootSecret": "root"}})).await;
    let has_grown = |cluster: &Value| is_current(cluster) && cluster["status"]["ready"] == "2/2";
    namespace.until("two members", CLUSTER, has_grown).await;
    namespace.ready(CLUSTER).await;
    assert_eq!(namespace.back_up("now").await["status"]["revision"], 2);
    let status = etcdctl(&["--user=root:secret", "auth", "status"]).await;
    assert!(status.contains("Authentication Status: true"), "{status}");

    root_password_follows_its_secret(namespace).await;
    restore_replaces_root_password_of_backup(namespace).await;
    migration_logs_in_by_password(namespace).await;
    for objects in ["pods", "jobs", "events", "etcdclusters", "etcdrestores"] {
        let list = namespace.get(objects).await;
        assert!(!list.to_string().contains("hush"), "{list:#}");
    }
}

async fn plain_etcdctl(namespace: Namespace<'_>, cluster: &str, arguments: &[&str]) -> Output {
    let endpoints = format!("--endpoints=http://{cluster}-client.{}.svc:2379", namespace.name);
    let arguments = [&[&endpoints, "--dial-timeout=60s", "--command-timeout=60s"], arguments].concat();
    namespace.kubernetes.tool("etcdctl").unwrap().run(&arguments).await.unwrap()
}

/// Waits until `root` can read the key `greeting` with this password.
async fn until_root_reads(namespace: Namespace<'_>, cluster: &str, password: &str) {
    let arguments = [&format!("--user=root:{password}"), "get", "greeting"];
    let read = async || Ok(Check::from_result(plain_etcdctl(namespace, cluster, &arguments).await.success()));
    assert_eq!(wait::slowly_until("a login as root", CONVERGE_TIMEOUT, read).await.unwrap(), "greeting\nhello\n");
}

async fn root_password_follows_its_secret(namespace: Namespace<'_>) {
    namespace.patch_spec(CLUSTER, json!({"auth": {"enabled": true}})).await;
    namespace.ready(CLUSTER).await;

    // Without the Secret, the operator and the plugin still know the password in effect.
    namespace.delete("secrets/root").await;
    namespace.patch_spec(CLUSTER, json!({"replicas": 1})).await;
    let has_shrunk = |cluster: &Value| {
        let status = &cluster["status"];
        condition_fields(status, "AuthReady").1 == "PasswordMissing"
            && status["phase"] == "Running"
            && status["ready"] == "1/1"
    };
    namespace.until("one member and a missing password", CLUSTER, has_shrunk).await;
    let plugin = namespace.kubernetes.plugin(&namespace.kubernetes.kubeconfig()).unwrap();
    let users = plugin.run(&["--namespace", namespace.name, "ctl", "sample", "user", "list"]).await.unwrap();
    assert_eq!(users.success().unwrap(), "root\n");

    namespace.post("secrets", json!({"metadata": {"name": "root"}, "stringData": {"password": "hush:$(1)\n"}})).await;
    namespace.ready(CLUSTER).await;
    until_root_reads(namespace, "sample", "hush:$(1)").await;
}

async fn restore_replaces_root_password_of_backup(namespace: Namespace<'_>) {
    let id = namespace.get(CLUSTER).await["status"]["clusterId"].take();
    let restore = json!({"clusterName": "sample", "origin": {"backupName": "now", "bumpRevision": 0}, "confirm": id});
    namespace.add("EtcdRestore", "back", restore).await;
    namespace.ready("etcdrestores/back").await;
    let has_set_passwords = |cluster: &Value| {
        let auth = &cluster["status"]["auth"];
        auth["clusterId"] != id && auth["users"][0]["password"].is_string()
    };
    namespace.until("the passwords of the restored cluster", CLUSTER, has_set_passwords).await;
    namespace.ready(CLUSTER).await;
    until_root_reads(namespace, "sample", "hush:$(1)").await;
    let refused = plain_etcdctl(namespace, "sample", &["--user=root:secret", "get", "greeting"]).await;
    assert!(refused.stderr.contains("authentication failed"), "{refused:?}");
}

async fn migration_logs_in_by_password(namespace: Namespace<'_>) {
    namespace.post("secrets", json!({"metadata": {"name": "moved"}, "stringData": {"password": "hush-2"}})).await;
    let login = json!([
        {"name": "ETCDCTL_USER", "value": "root"},
        {"name": "ETCDCTL_PASSWORD", "valueFrom": {"secretKeyRef": {"name": "root", "key": "password"}}},
    ]);
    let migrate = json!({"endpoints": ["http://sample-client.password.svc:2379"], "worker": {"extraEnv": login}});
    let spec = json!({
        "tls": {"client": {"mode": "Disabled"}}, "auth": {"enabled": true, "rootSecret": "moved"},
        "bootstrap": {"migrate": migrate}, "cutOver": true,
    });
    let moved = namespace.cluster("moved", spec).await;
    assert_eq!(moved["status"]["migration"]["message"], "both clusters had the same data at revision 2");
    until_root_reads(namespace, "moved", "hush-2").await;
}
