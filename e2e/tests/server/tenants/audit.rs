//! The audit log and `etcdctl audit`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use etcd_client::{
    Client, Compare, CompareOp, GetOptions, LockOptions, MemberAddOptions, Permission, PutOptions, Txn, TxnOp,
    WatchOptions,
};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::gateway::Gateway;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use crate::proxy::grpc_proxy::open_watch;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Every value and password.
const SECRET: &str = "secret";
const SECRET_BASE64: &str = "c2VjcmV0";
const TENANT: &str = "a\"\n\x1b[2J\u{9b}\u{202e}z";

/// Lets [`TENANT`] use `/app/a/`.
async fn enable_auth(client: &mut Client) {
    for (user, role) in [("root", "root"), (TENANT, "a")] {
        client.user_add(user, SECRET, None).await.unwrap();
        client.role_add(role).await.unwrap();
        client.user_grant_role(user, role).await.unwrap();
    }
    client.role_grant_permission("a", Permission::read_write("/app/a/").with_prefix()).await.unwrap();
    client.auth_enable().await.unwrap();
}

fn etcdctl(member: &Member) -> Ctl {
    Ctl::etcdctl(Flavour::Quorate, &[member.endpoint()]).unwrap().argument("--command-timeout=60s")
}

fn etcdctl_as(member: &Member, user: &str) -> Ctl {
    etcdctl(member).argument(format!("--user={user}:{SECRET}"))
}

/// Repeats the search until no member has timed out.
async fn search(ctl: &Ctl, arguments: &[&str]) -> Vec<Value> {
    let complete = async || {
        let text = ctl.run(&[&["audit", "-w", "json"], arguments].concat()).await?.success()?;
        let found: Value = serde_json::from_str(&text).unwrap();
        let records = found["records"].as_array().unwrap().clone();
        Ok(if found["missing"] == json!([]) { Check::Ready(records) } else { Check::Pending(text) })
    };
    wait::slowly_until("a complete search", TIMEOUT, complete).await.unwrap()
}

#[track_caller]
fn assert_has(records: &[Value], fields: Value) {
    let is_match = |record: &Value| fields.as_object().unwrap().iter().all(|(name, value)| record[name] == *value);
    assert!(records.iter().any(is_match), "{fields} in {}", json!(records));
}

#[tokio::test]
async fn any_member_tells_who_deleted_a_prefix_without_an_audit_log() {
    let cluster = Cluster::builder(Flavour::Quorate, 2).flag("--bcrypt-cost=4").start().await.unwrap();
    let (used, searched) = (&cluster.members()[0], &cluster.members()[1]);
    let mut client = used.client().await.unwrap();
    for key in ["/app/a/1", "/app/b/1", "/app/b/2", "/other"] {
        client.put(key, SECRET, None).await.unwrap();
    }
    enable_auth(&mut client).await;
    for prefix in ["/app/", "/app/", "/other"] {
        etcdctl_as(used, "root").run(&["del", "--prefix", prefix]).await.unwrap().success().unwrap();
    }

    let records = search(&etcdctl_as(searched, "root"), &["--prefix", "/app/a/", "--kind=delete", "--since=1d"]).await;
    assert_eq!(records.len(), 1, "{records:?}");
    assert_has(&records, json!({"member": used.name(), "user": "root", "deleted": 3, "revision": 6}));

    let tenant = etcdctl_as(searched, TENANT);
    let own_part = json!([{"access": "delete", "key": "/app/a/", "range_end": "/app/a0"}]);
    assert_has(&search(&tenant, &["/app/a/"]).await, json!({"user": "root", "keys": own_part, "deleted": null}));
    assert!(search(&tenant, &["/app/b/", "--prefix"]).await.is_empty());
    assert!(search(&tenant, &[]).await.is_empty());
    assert!(etcdctl(searched).run(&["audit"]).await.unwrap().stderr.contains("user name is empty"));

    let shown = etcdctl_as(used, "root").run(&["audit"]).await.unwrap();
    assert!(shown.stdout.contains("deleted 3 keys  delete prefix /app/\n"), "{shown:?}");
    assert!(shown.stdout.contains("UserAdd") && !shown.stdout.contains(['\x1b', '\u{9b}', '\u{202e}']), "{shown:?}");
    assert!(shown.stderr.contains("--audit-log-path"), "{shown:?}");
}

#[tokio::test]
async fn audit_log_has_every_kind_of_request_but_no_values_or_passwords() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag("--bcrypt-cost=4").prepare().unwrap();
    let path = cluster.dir().join("audit.log");
    cluster.member(0).flag(format!("--audit-log-path={}", path.display()));
    cluster.launch_all().await.unwrap();
    let mut client = cluster.client().await.unwrap();

    let lease = client.lease_grant(600, None).await.unwrap().id();
    client.put(b"\xff".to_vec(), SECRET, Some(PutOptions::new().with_lease(lease))).await.unwrap();
    client.lease_keep_alive(lease).await.unwrap();
    client.lease_revoke(lease).await.unwrap();
    let txn = Txn::new().when([Compare::value("if", CompareOp::Equal, SECRET)]);
    client.txn(txn.and_then([TxnOp::delete("then", None)]).or_else([TxnOp::put("else", SECRET, None)])).await.unwrap();
    let learner = Member::prepare(Flavour::Quorate, "learner", cluster.dir()).unwrap();
    let added = client.member_add([learner.peer_url()], Some(MemberAddOptions::new().with_is_learner())).await.unwrap();
    let id = added.member().unwrap().id();
    client.member_remove(id).await.unwrap();
    client.member_add([format!("http://user:{SECRET}@localhost")], None).await.unwrap_err();
    client.put("else", "", Some(PutOptions::new().with_prev_key())).await.unwrap();
    client.get("else", Some(GetOptions::new().with_revision(4).with_count_only())).await.unwrap();
    enable_auth(&mut client).await;

    let gateway = Gateway::new(&cluster.member(0).endpoint());
    let log_in = |password: &str| {
        gateway.send("POST", "/v3/auth/authenticate", json!({"name": TENANT, "password": password}).to_string())
    };
    log_in("wrong secret").await.unwrap();
    let login: Value = serde_json::from_str(&log_in(SECRET).await.unwrap().body).unwrap();
    let token = login["token"].as_str().unwrap();
    let put = json!({"key": "eA==", "value": SECRET_BASE64}).to_string();
    gateway.send_with_headers("POST", "/v3/kv/put", &[("authorization", token)], put).await.unwrap();
    for path in ["/v3/lock/lock", "/v3/election/observe"] {
        let name = json!({"name": "eQ=="}).to_string();
        gateway.send_with_headers("POST", path, &[("authorization", token)], name).await.unwrap();
    }
    let root = etcdctl_as(cluster.member(0), "root");
    root.run(&["quota", "set", "q", "--max-keys=7"]).await.unwrap().success().unwrap();
    assert_has(&search(&root, &["x", "--by-user", TENANT]).await, json!({"result": "PermissionDenied"}));
    root.run(&["get", "last"]).await.unwrap().success().unwrap();
    drop(client);
    cluster.member(0).terminate().await.unwrap();

    let text = fs::read_to_string(path).unwrap();
    assert!(text.is_ascii() && [SECRET, SECRET_BASE64, token, "\x1b"].iter().all(|bad| !text.contains(bad)), "{text}");
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(lines.iter().all(|line| line["address"].is_string() || line["method"] == "AuditLog"), "{text}");
    let key = |access: &str, key: &str| json!({"access": access, "key": key});
    let binary = json!({"access": "delete", "key": "\u{fffd}", "key_base64": "/w=="});
    for fields in [
        json!({"kind": "renewal", "lease": format!("{lease:016x}")}),
        json!({"method": "LeaseRevoke", "kind": "delete", "keys": [binary], "deleted": 1, "revision": 3}),
        json!({"method": "Txn", "kind": "write", "keys": [key("read", "if"), key("put", "else")], "revision": 4}),
        json!({"method": "MemberRemove", "kind": "admin", "subject": format!("{id:x}")}),
        json!({"method": "UserAdd", "kind": "admin", "subject": TENANT}),
        json!({"kind": "login", "subject": TENANT, "result": "InvalidArgument"}),
        json!({"kind": "login", "subject": TENANT, "result": "OK"}),
        json!({"method": "Put", "user": TENANT, "keys": [key("put", "x")], "result": "PermissionDenied"}),
        json!({"method": "Range", "user": "root", "keys": [key("read", "last")]}),
        json!({"method": "Put", "keys": [key("put", "else"), key("read", "else")]}),
        json!({"method": "Range", "subject": "revision:4 count_only"}),
        json!({"method": "Lock", "result": "PermissionDenied"}),
        json!({"method": "Observe", "result": "PermissionDenied"}),
        json!({"method": "Update", "subject": "set quota \"q\" max-keys:7"}),
    ] {
        assert_has(&lines, fields);
    }
}

#[tokio::test]
async fn member_refuses_only_writes_while_its_audit_log_fails() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag("--audit-log-on-failure=refuse").prepare().unwrap();
    let path = cluster.dir().join("audit.log");
    cluster.member(0).flag(format!("--audit-log-path={}", path.display()));
    cluster.launch_all().await.unwrap();
    // The usual client would time out before the member does.
    let mut client = Client::connect([cluster.member(0).client_url()], None).await.unwrap();
    let lease = client.lease_grant(600, None).await.unwrap().id();
    // The writer is idle after an acknowledged write.
    let saved = cluster.dir().join("saved");
    fs::rename(&path, &saved).unwrap();
    std::os::unix::fs::symlink(cluster.dir(), &path).unwrap();

    let unrecorded = client.lock("lock", Some(LockOptions::new().with_lease(lease))).await.unwrap_err();
    assert!(unrecorded.to_string().contains("was applied"), "{unrecorded}");
    let released = async || {
        let holders = client.get("lock", Some(GetOptions::new().with_prefix())).await.unwrap().count();
        Ok(Check::from_result((holders == 0).then_some(()).ok_or("held")))
    };
    wait::until("the release of the lock", TIMEOUT, released).await.unwrap();
    let refused = async || Ok(Check::from_result(client.put("k", "", None).await.err().ok_or("accepted")));
    let refusal = wait::until("a refusal", TIMEOUT, refused).await.unwrap();
    assert!(refusal.to_string().contains("--audit-log-path"), "{refusal}");
    client.get("k", None).await.unwrap();
    client.lease_keep_alive(lease).await.unwrap();
    cluster.member(0).ready().await.unwrap();
    assert!(cluster.member(0).get("/metrics").await.unwrap().1.contains("\nquorate_audit_stalled 1\n"));

    fs::rename(saved, &path).unwrap();
    let accepted = async || Ok(Check::from_result(client.put("k", "", None).await));
    let last = wait::until("the recovery", TIMEOUT, accepted).await.unwrap().header().unwrap().revision();
    let records = search(&etcdctl(cluster.member(0)), &["--kind=write,lease", "--limit=10000"]).await;
    assert_has(&records, json!({"method": "LeaseGrant", "result": "OK"}));
    assert_has(&records, json!({"method": "Lock", "revision": 2}));
    // Revision 3 is the release of the lock.
    assert!(last > 3);
    (4..=last).for_each(|revision| assert_has(&records, json!({"method": "Put", "revision": revision})));
}

#[tokio::test]
async fn acknowledged_write_survives_kill_and_search_reports_gaps() {
    let builder = Cluster::builder(Flavour::Quorate, 1).flag("--audit-log-on-failure=refuse");
    let mut cluster = builder.flag("--audit-log-maxsize=1").flag("--audit-log-maxbackup=1").prepare().unwrap();
    let path = cluster.dir().join("audit.log");
    cluster.member(0).flag(format!("--audit-log-path={}", path.display()));
    cluster.launch_all().await.unwrap();
    cluster.member(0).terminate().await.unwrap();
    cluster.launch_all().await.unwrap();
    let ctl = etcdctl(cluster.member(0));
    assert!(search(&ctl, &["last"]).await.is_empty());

    cluster.client().await.unwrap().put("last", "", None).await.unwrap();
    cluster.kill_all().unwrap();
    cluster.launch_all().await.unwrap();
    let shown = ctl.run(&["audit", "last"]).await.unwrap();
    assert!(shown.stdout.contains("put last") && shown.stderr.contains("without closing"), "{shown:?}");

    let mut client = cluster.client().await.unwrap();
    for _ in 0..30 {
        client.put(vec![b'k'; 90_000], "", None).await.unwrap();
    }
    let shown = ctl.run(&["audit", "last"]).await.unwrap();
    assert!(shown.stdout.is_empty() && shown.stderr.contains("oldest audit log file begins at"), "{shown:?}");
    assert!(!shown.stderr.contains("moved or emptied"), "{shown:?}");
    fs::remove_file(path).unwrap();
    assert!(ctl.run(&["audit", "last"]).await.unwrap().stderr.contains("moved or emptied"));
}

#[tokio::test]
async fn unlock_and_lease_expiry_are_known_without_an_audit_log() {
    let cluster = Cluster::builder(Flavour::Quorate, 1).start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let lock = client.lock("lock", None).await.unwrap();
    client.unlock(lock.key()).await.unwrap();
    let lease = client.lease_grant(5, None).await.unwrap().id();
    client.put("leased", "", Some(PutOptions::new().with_lease(lease))).await.unwrap();

    let ctl = etcdctl(&cluster.members()[0]);
    assert_has(&search(&ctl, &["lock"]).await, json!({"method": "Unlock", "deleted": 1, "revision": 3}));
    let expired = async || Ok(Check::from_result(search(&ctl, &["leased"]).await.pop().ok_or("no record")));
    let record = wait::slowly_until("the expiry", TIMEOUT, expired).await.unwrap();
    assert_has(
        &[record],
        json!({"method": "LeaseExpiry", "lease": format!("{lease:016x}"), "deleted": 1, "revision": 5}),
    );
}

/// Returns a member in `refuse` mode that hasn't started, and the path of its audit log.
fn prepare_refusing() -> (Cluster, PathBuf) {
    let builder = Cluster::builder(Flavour::Quorate, 1).flag("--audit-log-on-failure=refuse");
    let mut cluster = builder.flag("--bcrypt-cost=4").prepare().unwrap();
    let path = cluster.dir().join("audit.log");
    cluster.member(0).flag(format!("--audit-log-path={}", path.display()));
    (cluster, path)
}

#[tokio::test]
async fn refused_put_of_long_key_has_short_line() {
    let (mut cluster, path) = prepare_refusing();
    cluster.launch_all().await.unwrap();
    etcdctl(cluster.member(0)).run(&["quota", "set", "q", "--max-keys=0"]).await.unwrap().success().unwrap();
    let (mut client, key) = (cluster.client().await.unwrap(), vec![b'q'; 90_000]);
    let put = json!({"key": BASE64_STANDARD.encode(&key)}).to_string();
    client.put(key, "", None).await.unwrap_err();
    enable_auth(&mut client).await;
    let gateway = Gateway::new(&cluster.member(0).endpoint());
    // The deadline may expire before the refusal. With this token it does, because the member waits for its index.
    for deadline in ["1m", "10m", "200m"] {
        let headers = [("grpc-timeout", deadline), ("authorization", "abcdefghijklmnop.999999")];
        for headers in [&headers[..1], &headers[..]] {
            assert_ne!(gateway.send_with_headers("POST", "/v3/kv/put", headers, put.clone()).await.unwrap().code, 200);
        }
    }
    drop(client);
    cluster.member(0).terminate().await.unwrap();

    let text = fs::read_to_string(path).unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (line, record) in text.lines().zip(&lines) {
        assert!(line.len() < 20_000, "{} has {} bytes", record["result"], line.len());
    }
    assert_has(&lines, json!({"method": "Put", "result": "ResourceExhausted"}));
}

#[tokio::test]
async fn write_is_acknowledged_only_after_its_line_is_read_from_pipe() {
    let (mut cluster, path) = prepare_refusing();
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    cluster.launch_all().await.unwrap();
    // The usual client would time out before the member does.
    let mut client = Client::connect([cluster.member(0).client_url()], None).await.unwrap();
    let refusal = tokio::time::timeout(TIMEOUT, client.put("unread", "", None)).await.unwrap().unwrap_err();
    assert!(refusal.to_string().contains("audit"), "{refusal}");

    let mut cat = Command::new("cat");
    cat.arg(path);
    let mut collector = Process::start("collector", cat, &cluster.dir().join("collected")).unwrap();
    let accepted = async || Ok(Check::from_result(client.put("k", "", None).await));
    wait::until("the recovery", TIMEOUT, accepted).await.unwrap();
    client.put("precious", "", None).await.unwrap();
    cluster.kill_all().unwrap();
    collector.wait_for_exit().await.unwrap();
    assert!(collector.log().contains("precious"), "{}", collector.log());
}

#[tokio::test]
async fn lock_fails_if_its_lease_expires_while_audit_log_fails() {
    let (mut cluster, path) = prepare_refusing();
    cluster.launch_all().await.unwrap();
    let mut client = Client::connect([cluster.member(0).client_url()], None).await.unwrap();
    let mut watch = open_watch(&mut client, "lock", Some(WatchOptions::new().with_prefix())).await;
    // The lease must expire within the 5 s for which a request waits for its line.
    let lease = client.lease_grant(2, None).await.unwrap().id();
    let saved = cluster.dir().join("saved");
    fs::rename(&path, &saved).unwrap();
    std::os::unix::fs::symlink(cluster.dir(), &path).unwrap();

    let repair = tokio::time::timeout(TIMEOUT, async {
        // The lock's key is put, and then deleted.
        let mut events = 0;
        while events < 2 {
            events += watch.message().await.unwrap().unwrap().events().len();
        }
        fs::rename(saved, path).unwrap();
    });
    let (locked, repaired) = tokio::join!(client.lock("lock", Some(LockOptions::new().with_lease(lease))), repair);
    let error = locked.unwrap_err();
    assert!(error.to_string().contains("mutex: session is expired"), "{error}");
    repaired.unwrap();
}

#[tokio::test]
async fn quota_set_and_limit_set_are_recorded_as_update() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let ctl = etcdctl(&cluster.members()[0]);
    for line in [["quota", "set", "q", "--max-keys=1"], ["limit", "set", "a", "--max-leases=1"]] {
        ctl.run(&line).await.unwrap().success().unwrap();
    }
    let records = search(&ctl, &["--kind=admin"]).await;
    assert_eq!(records.iter().filter(|record| record["method"] == "Update").count(), 2, "{records:?}");
}
