//! Follows the console's links to find what fills a cluster, who loads it and who deleted keys, and restores them.

use etcd_client::{Client, DeleteOptions, LockOptions, PutOptions, Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;

use super::LONG_TTL_S;
use super::session::{Session, read_until};
use crate::tenants::quotas::Etcdctl;

const END: &str = "</html>";
const UNSUPPORTED: &str = "it is etcd or a gRPC proxy";

/// Returns a cluster, a client of the user `<i>eve`, and a console of root.
async fn start(flavour: Flavour) -> (Cluster, Client, Session) {
    let (cluster, client) = super::cluster_with_admin(flavour, "<i>eve").await;
    let console = Session::start(&cluster, "root:hush").await;
    (cluster, client, console)
}

/// Returns the last URL in this attribute before the label.
fn url(page: &str, attribute: &str, label: &str) -> String {
    let (before, _) = page.split_once(&format!(">{label}<")).unwrap_or_else(|| panic!("{label} is missing: {page}"));
    let (_, value) = before.rsplit_once(&format!("{attribute}=\"")).unwrap();
    value.split('"').next().unwrap().replace("&amp;", "&")
}

async fn click(console: &Session, page: &str, label: &str) -> String {
    console.shows(&url(page, "href", label), END).await
}

#[track_caller]
fn assert_shows(page: &str, texts: &[&str]) {
    for text in texts {
        assert!(page.contains(text), "{text} is missing: {page}");
    }
    assert!(!page.contains("<i>"), "{page}");
}

async fn put_many(client: &mut Client, prefix: &str) {
    let puts: Vec<TxnOp> = (0..50).map(|n| TxnOp::put(format!("{prefix}{n}"), vec![0xff, n], None)).collect();
    client.txn(Txn::new().and_then(puts)).await.unwrap();
}

#[tokio::test]
async fn console_names_largest_prefix_busiest_client_and_lock_holder() {
    let (_cluster, mut client, console) = start(Flavour::Quorate).await;
    put_many(&mut client, "/innocent/").await;
    for _ in 0..10 {
        client.put("/jobs/<i>", vec![0; 1000], None).await.unwrap();
    }
    let usage = click(&console, &console.shows("keys", END).await, "Show their size and history").await;
    assert_shows(&usage, &["/jobs/&lt;i&gt;</a> uses 10 kB", "Most of that is history", "No quota applies"]);

    let mut load = console.follow(&url(&usage, "href", "Who uses it now?")).await;
    let reads = async { while client.get("/jobs/<i>", None).await.is_ok() {} };
    tokio::select! {
        () = reads => panic!("a read failed"),
        page = read_until(&mut load, "&lt;i&gt;eve 127.") => assert_shows(&page, &["/jobs/&lt;i&gt;</a>"]),
    }

    let lease = client.lease_grant(LONG_TTL_S, None).await.unwrap().id();
    client.lock("job", Some(LockOptions::new().with_lease(lease))).await.unwrap();
    for page in ["locks", "leases"] {
        assert_shows(&console.shows(page, END).await, &["&lt;i&gt;eve 127."]);
    }
}

#[tokio::test]
async fn console_explains_what_etcd_does_not_report() {
    let (_cluster, mut client, console) = start(Flavour::Upstream).await;
    put_many(&mut client, "/registry/minions/").await;
    client.lease_grant(LONG_TTL_S, None).await.unwrap();
    assert_shows(&console.shows("usage?scan=1", END).await, &["Kubernetes nodes", "History is unknown"]);
    for page in ["load", "audit", "leases"] {
        assert_shows(&console.shows(page, END).await, &[UNSUPPORTED]);
    }
}

async fn restores_prefix(flavour: Flavour) {
    let (_cluster, mut client, console) = start(flavour).await;
    put_many(&mut client, "/<i>/").await;
    let lease = client.lease_grant(LONG_TTL_S, None).await.unwrap().id();
    client.put("/<i>/leased", "", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    let deleted = client.delete("/<i>/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    let revision = deleted.header().unwrap().revision();

    let audit = click(&console, &console.shows("keys?prefix=/%3Ci%3E/", END).await, "Who deleted keys?").await;
    if flavour == Flavour::Quorate {
        let of_key = click(&console, &console.shows("key?key=/%3Ci%3E/7", END).await, "Who deleted it?").await;
        for page in [&audit, &of_key] {
            assert_shows(page, &["&lt;i&gt;eve", "deleted 51 keys"]);
        }
        assert_shows(&click(&console, &of_key, "Restore…").await, &["This restores 1 key "]);
    }
    client.put("/<i>/1", "newer", None).await.unwrap();
    let plan = click(&console, &audit, "Restore deleted keys…").await;
    assert_shows(&plan, &["This restores 49 keys", "they exist: 1.", "attached to a lease: 1."]);

    // Neither a deletion nor a put after the preview is undone.
    client.delete("/<i>/1", None).await.unwrap();
    client.put("/<i>/2", "newer", None).await.unwrap();
    let target = url(&plan, "action", "Restore these keys");
    read_until(&mut console.send("POST", &target, "text/html").await, "Restored 48 keys").await;
    for (key, expected) in [("1", None), ("2", Some(b"newer".to_vec())), ("9", Some(vec![0xff, 9])), ("leased", None)] {
        let found = client.get(format!("/<i>/{key}"), None).await.unwrap();
        assert_eq!(found.kvs().first().map(|kv| kv.value().to_vec()), expected, "{key}");
    }

    if flavour == Flavour::Quorate {
        client.delete("/<i>/3", None).await.unwrap();
        let audit = console.shows("audit?kind=delete", END).await;
        client.delete("/<i>/30", None).await.unwrap();
        let plan = click(&console, &audit, "Restore…").await;
        let target = url(&plan, "action", "Restore these keys");
        read_until(&mut console.send("POST", &target, "text/html").await, "Restored 1 key").await;
        assert_eq!(client.get("/<i>/30", None).await.unwrap().count(), 0);
    }

    client.compact(revision, None).await.unwrap();
    let undo = format!("quorate-backup undo --store=URL --prefix=&#39;/&lt;i&gt;/&#39; --at-revision={}", revision - 1);
    assert_shows(&console.shows(&target, END).await, &["has been compacted", &undo]);
}

#[tokio::test]
async fn console_restores_deleted_prefix_without_overwriting_newer_keys() {
    restores_prefix(Flavour::Quorate).await;
    restores_prefix(Flavour::Upstream).await;
}

#[tokio::test]
async fn console_of_root_restores_keys_despite_full_quota() {
    let (cluster, mut client, console) = start(Flavour::Quorate).await;
    client.put("/a/k", "value", None).await.unwrap();
    client.delete("/a/k", None).await.unwrap();
    let ctl = Etcdctl::new(&cluster, 0);
    ctl.ok("--user=root:hush quota set /a/ --max-history-bytes 1").await;
    ctl.fails("--user=root:hush put /a/k value", "max-history-bytes").await;

    let target = url(&console.shows("act?do=restore&prefix=/a/", END).await, "action", "Restore these keys");
    read_until(&mut console.send("POST", &target, "text/html").await, "Restored 1 key").await;
    assert_eq!(client.get("/a/k", None).await.unwrap().kvs()[0].value(), b"value");
}
