//! Tests the web console in a real browser and over plain HTTP, against Quorate and etcd.
//!
//! With `QUORATE_WRITE_SCREENSHOTS` set, the tests write the screenshots for docs/operate/console.md.

mod incidents;
mod outage;
mod session;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use etcd_client::{Client, ConnectOptions, DeleteOptions, LeaseGrantOptions, LockOptions, Txn, TxnOp};
use futures::future::join_all;
use quorate_e2e::binaries::{Flavour, repository};
use quorate_e2e::client::browser::Browser;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::process::Process;
use quorate_e2e::resource_usage::ResourceUsage;
use quorate_e2e::tls_cluster::TlsCluster;
use quorate_e2e::wait::{self, Check};
use serde_json::json;

use crate::proxy::grpc_proxy::{wait_for_watchers, watcher_count};

/// How long to write keys, to fill the charts for a screenshot.
const TRAFFIC_DURATION: Duration = Duration::from_secs(60);
/// A lease TTL that outlasts any test.
const LONG_TTL_S: i64 = 600;
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts `etcdctl console` with these flags and waits for its URL. Logs go to `dir`.
async fn serve(dir: &Path, flags: &[String]) -> Process {
    let mut command = Command::new(Flavour::Quorate.etcdctl().unwrap());
    command.env_clear().args(["console", "--no-browser"]).args(flags);
    let log = tempfile::Builder::new().prefix("console-").tempdir_in(dir).unwrap().keep().join("log");
    let mut process = Process::start("etcdctl console", command, &log).unwrap();
    process.wait_for_log("Ctrl-C stops it.").await.unwrap();
    process
}

/// A console, and a browser that shows it.
struct Console {
    browser: Browser,
    process: Process,
    base_url: String,
    dir: PathBuf,
}

impl Console {
    /// Starts the console with these flags of etcdctl, and a browser.
    async fn start(dir: &Path, flags: &[String]) -> Console {
        let process = serve(dir, flags).await;
        let output = process.log();
        let address = output.split_whitespace().find(|word| word.starts_with("http://")).unwrap();
        let browser = Browser::start(1280, 1040).await.unwrap();
        browser.open(address).await.unwrap();
        browser.wait_for_text(" reachable").await.unwrap();
        let base_url = browser.run("return location.href").await.unwrap().as_str().unwrap().to_owned();
        Console { browser, process, base_url, dir: dir.to_owned() }
    }

    async fn for_cluster(cluster: &Cluster) -> Console {
        Console::start(cluster.dir(), &[format!("--endpoints={}", cluster.endpoints()[0])]).await
    }

    async fn open(&self, page: &str) {
        self.browser.open(&format!("{}{page}", self.base_url)).await.unwrap();
    }

    async fn shows(&self, text: &str) -> String {
        self.browser.wait_for_text(text).await.unwrap()
    }

    async fn click(&self, text: &str) {
        self.browser.click(text).await.unwrap();
    }

    /// Confirms an action from the Overview page and waits for its result.
    async fn confirm(&self, action: &str, result: &str) {
        self.open("overview").await;
        self.click(&format!("{action}…")).await;
        self.shows("What will happen").await;
        self.click(action).await;
        self.shows(result).await;
    }

    async fn screenshot(&self, name: &str, flavour: Flavour) {
        let dir = if writes_screenshots() && flavour == Flavour::Quorate {
            repository().join("docs/images")
        } else {
            self.dir.clone()
        };
        std::fs::create_dir_all(&dir).unwrap();
        self.browser.screenshot(&dir.join(format!("console-{name}.png"))).await.unwrap();
    }
}

fn writes_screenshots() -> bool {
    std::env::var_os("QUORATE_WRITE_SCREENSHOTS").is_some()
}

async fn write_for(time: Duration, client: &mut Client) {
    let started = Instant::now();
    let mut number = 0;
    while started.elapsed() < time {
        client.put(format!("/app/visits/{}", number % 100), number.to_string(), None).await.unwrap();
        number += 1;
    }
}

async fn shows_members_and_moves_leadership(flavour: Flavour) {
    let mut cluster = Cluster::builder(flavour, 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let console = Console::for_cluster(&cluster).await;
    let page = console.shows("3 of 3 members reachable").await;
    for member in cluster.members() {
        assert!(page.contains(member.name()), "{page}");
    }
    if writes_screenshots() {
        write_for(TRAFFIC_DURATION / 2, &mut cluster.client().await.unwrap()).await;
    }
    console.click("Make leader…").await;
    console.shows("What will happen").await;
    console.click("Make leader").await;
    console.shows("The other members follow it.").await;
    console.click("Overview").await;
    console.shows(&format!("previous leader: {}", cluster.members()[leader].name())).await;
    assert_ne!(cluster.leader().await.unwrap(), leader);
    if writes_screenshots() {
        write_for(TRAFFIC_DURATION / 2, &mut cluster.client().await.unwrap()).await;
    }
    console.screenshot("overview", flavour).await;
    cluster.member(2).kill().unwrap();
    let page = console.shows(&format!("{} is unreachable from this machine", cluster.members()[2].name())).await;
    assert!(page.contains(&cluster.members()[2].client_url()), "{page}");
}

#[tokio::test]
#[ignore = "needs browser"]
async fn overview_shows_members_and_transfers_leadership() {
    shows_members_and_moves_leadership(Flavour::Quorate).await;
    shows_members_and_moves_leadership(Flavour::Upstream).await;
}

#[tokio::test]
#[ignore = "needs browser"]
async fn usage_load_and_audit_pages_name_prefix_and_user() {
    let (cluster, mut client) = cluster_with_admin(Flavour::Quorate, "batch").await;
    for (prefix, keys, bytes) in [("jobs", 4, 20_000), ("users", 60, 4000), ("config", 20, 900), ("carts", 30, 300)] {
        for number in 0..60 {
            client.put(format!("/app/{prefix}/{}", number % keys), vec![b'x'; bytes], None).await.unwrap();
        }
    }
    client.delete("/app/config/7", None).await.unwrap();
    client.delete("/app/carts/", Some(DeleteOptions::new().with_prefix())).await.unwrap();

    let endpoints = format!("--endpoints={}", cluster.endpoints()[0]);
    let flags = [endpoints.as_str(), "--user=root:hush", "--dial-timeout=60s", "--command-timeout=60s"];
    let console = Console::start(cluster.dir(), &flags.map(str::to_owned)).await;
    let screen = json!({ "width": 1280, "height": 640, "deviceScaleFactor": 1, "mobile": false });
    console.browser.command("Emulation.setDeviceMetricsOverride", &screen).await.unwrap();
    let visit = async {
        for (page, text) in [("usage", "Most of that is history"), ("load", "batch 127."), ("audit", "deleted 30 keys")]
        {
            console.open(&format!("{page}?prefix=/app/")).await;
            console.shows(text).await;
            console.screenshot(page, Flavour::Quorate).await;
        }
    };
    let read = async {
        for key in ["/app/jobs/0", "/app/config/1", "/app/jobs/0", "/app/users/42"].into_iter().cycle() {
            client.get(key, None).await.unwrap();
        }
    };
    tokio::select! {
        () = visit => {}
        () = read => {}
    }
}

async fn recovers_from_nospace(flavour: Flavour) {
    let builder = Cluster::builder(flavour, 1).flag("--auto-compaction-retention=0");
    let cluster = builder.flag("--quota-backend-bytes=4000000").start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let value: Vec<u8> = (0..200_000).map(|_| rand::random()).collect();
    wait::until("a full database", WAIT_TIMEOUT, async || {
        let is_full =
            client.put("large", value.clone(), None).await.is_err_and(|error| error.to_string().contains("space"));
        Ok(if is_full { Check::Ready(()) } else { Check::Pending("there is space".to_owned()) })
    })
    .await
    .unwrap();
    let console = Console::for_cluster(&cluster).await;
    console.shows("has a NOSPACE alarm: the cluster rejects writes").await;
    console.click("What fills the database?").await;
    console.shows("History is the overwritten and deleted versions").await;
    // Compacting to the same revision again must succeed too.
    for _ in 0..2 {
        console.confirm("Compact", "Compacted up to revision").await;
    }
    console.confirm("Defragment", "is defragmented").await;
    console.confirm("Disarm", "The alarms are disarmed").await;
    client.put("small", "1", None).await.unwrap();
    console.open("key?key=large&revision=2").await;
    console.shows("This version has been compacted").await;
    console.click("Show the current version").await;
    console.shows("Earlier versions have been compacted.").await;
}

#[tokio::test]
#[ignore = "needs browser"]
async fn console_recovers_from_nospace_alarm() {
    recovers_from_nospace(Flavour::Quorate).await;
    recovers_from_nospace(Flavour::Upstream).await;
}

async fn finds_and_creates_keys(flavour: Flavour) {
    let cluster = Cluster::single(flavour).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let puts: Vec<TxnOp> = (0..120).map(|number| TxnOp::put(format!("/many/{number:03}"), "1", None)).collect();
    client.txn(Txn::new().and_then(puts)).await.unwrap();
    // A Namespace with the name `shop`, as an API server stores it.
    let stored = b"k8s\0\x0a\x0f\x0a\x02v1\x12\x09Namespace\x12\x08\x0a\x06\x0a\x04shop";
    client.put("/registry/namespaces/shop", stored.to_vec(), None).await.unwrap();
    let console = Console::for_cluster(&cluster).await;
    console.open("key?key=/registry/namespaces/shop").await;
    let page = console.shows("kind: Namespace").await;
    assert!(page.contains("name: shop") && page.contains("Namespace shop"), "{page}");

    console.click("all keys").await;
    console.browser.fill("[data-search]", "/many/").await.unwrap();
    console.click("Show").await;
    console.shows("120 keys at revision").await;
    console.click("Next page").await;
    console.shows("20 keys from here on").await;

    console.click("New key").await;
    console.browser.fill("input[name=key]", "/many/new").await.unwrap();
    console.browser.fill("textarea", r#"{"a":"<img src=x>"}"#).await.unwrap();
    console.click("Save").await;
    console.shows(r#""a": "<img src=x>""#).await;
    assert_eq!(console.browser.run("return document.querySelectorAll('main img').length").await.unwrap(), 0);
    for (format, text) in [("YAML", "a: <img src=x>"), ("Hex", "7b 22 61 22")] {
        console.click(format).await;
        console.shows(text).await;
    }
    console.click("Delete…").await;
    console.shows("What will happen").await;
    client.put("/many/new", "theirs", None).await.unwrap();
    console.click("Delete").await;
    console.shows("/many/new wasn't deleted").await;

    let file = cluster.dir().join("import.jsonl");
    std::fs::write(&file, "{\"key\": \"/many/new\", \"value\": \"imported\"}\n\nno JSON\n").unwrap();
    console.open("import").await;
    console.browser.select_file("input[type=file]", &file).await.unwrap();
    console.browser.run("document.querySelector('[name=replace]').click()").await.unwrap();
    console.click("Preview").await;
    console.shows("Different: 1 key. Unchanged: 0 keys. 1 line can't be read; the first is line 3.").await;
    console.click("Import 1 key").await;
    console.shows("Imported 1 key.").await;
    assert_eq!(client.get("/many/new", None).await.unwrap().kvs()[0].value_str().unwrap(), "imported");
}

#[tokio::test]
#[ignore = "needs browser"]
async fn console_finds_creates_and_formats_keys() {
    finds_and_creates_keys(Flavour::Quorate).await;
    finds_and_creates_keys(Flavour::Upstream).await;
}

#[tokio::test]
#[ignore = "needs browser"]
async fn watch_page_keeps_filter_matches_when_dropping_rows() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let console = Console::for_cluster(&cluster).await;
    console.open("watch?prefix=/").await;
    console.shows("No changes yet.").await;
    console.browser.fill("[data-filter]", "needle").await.unwrap();
    client.put("/needle", "1", None).await.unwrap();
    console.shows("/needle").await;
    console.click("Pause").await;
    for hundreds in 1..=7 {
        let puts: Vec<TxnOp> = (0..100).map(|number| TxnOp::put(format!("/hay/{number}"), "1", None)).collect();
        client.txn(Txn::new().and_then(puts)).await.unwrap();
        console.shows(&format!("Paused. {hundreds}00 changes waiting.")).await;
    }
    console.click("Resume").await;
    let page = console.shows("701 changes, 1 of them shown.").await;
    assert!(page.contains("/needle") && !page.contains("/hay/"), "{page}");
}

#[tokio::test]
#[ignore = "needs browser"]
async fn read_only_console_hides_actions_and_rejects_wrong_token() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    cluster.client().await.unwrap().put("/a", "1", None).await.unwrap();
    let flags = [format!("--endpoints={}", cluster.endpoints()[0]), "--read-only".to_owned()];
    let console = Console::start(cluster.dir(), &flags).await;
    for (page, text) in [("overview", "1 of 1 member"), ("key?key=/a", "History"), ("edit?key=/a", "--read-only")] {
        console.open(page).await;
        let shown = console.shows(text).await;
        assert!(["Compact…", "Delete…", "Save"].iter().all(|offer| !shown.contains(offer)), "{shown}");
    }
    let status = console.browser.run("return fetch('/?token=1').then((response) => response.status)").await.unwrap();
    assert_eq!(status, 403);
}

async fn changes_and_restores_keys(flavour: Flavour) {
    let cluster = Cluster::single(flavour).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for name in ["mail", "search", "users"] {
        client.put(format!("/app/config/{name}"), format!("{{\"name\":\"{name}\"}}"), None).await.unwrap();
    }
    for replicas in 2..4 {
        let value = format!("{{\"name\":\"billing\",\"replicas\":{replicas},\"regions\":[\"eu\",\"us\"]}}");
        client.put("/app/config/billing", value, None).await.unwrap();
    }
    let console = Console::for_cluster(&cluster).await;
    console.browser.press("gk").await.unwrap();
    console.click("/app/").await;
    console.click("config/").await;
    console.shows("4 keys at revision").await;
    // Another client's change appears without a reload.
    client.put("/app/config/<i>new", "1", None).await.unwrap();
    console.shows("<i>new").await;

    console.click("billing").await;
    let page = console.shows("Changes from version 1 to 2").await;
    assert!(page.contains("-   \"replicas\": 2,") && page.contains("+   \"replicas\": 3,"), "{page}");
    console.screenshot("key", flavour).await;
    console.browser.press("e").await.unwrap();
    console.shows("It is saved only if").await;
    client.put("/app/config/billing", "theirs", None).await.unwrap();
    console.browser.fill("textarea", "mine").await.unwrap();
    console.click("Save").await;
    console.shows("the key was modified concurrently").await;
    let kept = client.get("/app/config/billing", None).await.unwrap();
    assert_eq!(kept.kvs()[0].value_str().unwrap(), "theirs");
    console.click("Save").await;
    console.shows("Changes from version 3 to 4").await;

    console.click("Delete…").await;
    console.click("Delete").await;
    console.click("Show the key").await;
    console.shows("This key doesn't exist").await;
    console.click("Show its last value").await;
    console.click("Restore this version…").await;
    console.click("Save").await;
    console.shows("This is the full history since the key was created.").await;
    let restored = client.get("/app/config/billing", None).await.unwrap();
    assert_eq!(restored.kvs()[0].value_str().unwrap(), "mine");
}

#[tokio::test]
#[ignore = "needs browser"]
async fn console_edits_and_restores_keys_and_detects_conflicts() {
    changes_and_restores_keys(Flavour::Quorate).await;
    changes_and_restores_keys(Flavour::Upstream).await;
}

async fn deletes_and_imports_prefix(flavour: Flavour) {
    let cluster = Cluster::single(flavour).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for number in 0..1200 {
        client.put(format!("/shop/carts/{number:04}"), number.to_string(), None).await.unwrap();
    }
    client.put("/shop/orders", "stays", None).await.unwrap();
    let console = Console::for_cluster(&cluster).await;
    console.open("keys?prefix=/shop/carts/").await;
    let script = "return fetch('export?prefix=/shop/carts/').then((response) => response.text())";
    let file = cluster.dir().join("export.jsonl");
    std::fs::write(&file, console.browser.run(script).await.unwrap().as_str().unwrap()).unwrap();

    console.click("Delete all…").await;
    let plan = console.shows("and 1,180 more").await;
    assert!(plan.contains("This deletes 1,200 keys") && plan.contains("/shop/carts/0000"), "{plan}");
    console.screenshot("plan", flavour).await;
    console.click("Delete these keys").await;
    console.shows("No keys are left.").await;
    assert_eq!(client.get("/shop/orders", None).await.unwrap().count(), 1);

    console.open("import").await;
    console.browser.select_file("input[type=file]", &file).await.unwrap();
    console.click("Preview").await;
    console.shows("New: 1,200 keys. Different: 0 keys.").await;
    console.click("Import 1,200 keys").await;
    console.shows("Imported 1,200 keys.").await;
    let last = client.get("/shop/carts/1199", None).await.unwrap();
    assert_eq!(last.kvs()[0].value_str().unwrap(), "1199");
}

#[tokio::test]
#[ignore = "needs browser"]
async fn console_exports_deletes_and_reimports_prefix() {
    deletes_and_imports_prefix(Flavour::Quorate).await;
    deletes_and_imports_prefix(Flavour::Upstream).await;
}

async fn watches_and_shows_locks(flavour: Flavour) {
    let cluster = Cluster::single(flavour).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let console = Console::for_cluster(&cluster).await;
    assert_eq!(watcher_count(&cluster).await, 0, "the overview needs no watch");
    console.open("keys?prefix=/w/").await;
    for (is_hidden, watches) in [(false, 1), (true, 0), (false, 1)] {
        let set_visibility = format!(
            "Object.defineProperty(document, 'hidden', {{ value: {is_hidden}, configurable: true }});
             document.dispatchEvent(new Event('visibilitychange'))"
        );
        console.browser.run(&set_visibility).await.unwrap();
        wait_for_watchers(&cluster, watches).await;
    }
    console.open("watch?prefix=/w/").await;
    console.shows("No changes yet.").await;
    client.put("/w/first", "1", None).await.unwrap();
    console.shows("/w/first").await;
    // Open the event streams of two more console pages under the same prefix. The console must serve them from its
    // existing etcd watch, without opening another.
    let pages = "window.others = ['watch?prefix=/w/a', 'keys?prefix=/w/'].map((page) => new EventSource(page));
                 return Promise.all(window.others.map((other) => new Promise((done) => {
                     for (const kind of ['rows', 'main']) other.addEventListener(kind, () => done(1));
                 })))";
    console.browser.run(pages).await.unwrap();
    wait_for_watchers(&cluster, 1).await;
    console.click("Pause").await;
    client.put("/w/second", "2", None).await.unwrap();
    let paused = console.shows("Paused. 1 change waiting.").await;
    assert!(!paused.contains("/w/second"), "{paused}");
    console.click("Resume").await;
    console.shows("/w/second").await;

    let lease = client.lease_grant(LONG_TTL_S, None).await.unwrap().id();
    client.lock("jobs/nightly", Some(LockOptions::new().with_lease(lease))).await.unwrap();
    let mut second = Client::connect(cluster.endpoints(), None).await.unwrap();
    let other = client.lease_grant(LONG_TTL_S, None).await.unwrap().id();
    let waiting = async { second.lock("jobs/nightly", Some(LockOptions::new().with_lease(other))).await };
    let polling = async {
        loop {
            console.open("locks").await;
            if console.shows("holder").await.contains("1 waiting") {
                return;
            }
        }
    };
    tokio::select! {
        locked = waiting => panic!("two clients hold the lock: {locked:?}"),
        () = polling => {}
    }
    console.open("leases").await;
    let leases = console.shows(&format!("{lease:016x}")).await;
    assert!(leases.contains(&format!("jobs/nightly/{lease:x}")) && leases.contains(" min"), "{leases}");
    client.lease_grant(LONG_TTL_S, Some(LeaseGrantOptions::new().with_id(-0x1f))).await.unwrap();
    console.open("leases").await;
    console.click("-00000000000001f").await;
    console.shows("etcdctl lease timetolive --keys -- -00000000000001f").await;
    console.click("Revoke…").await;
    console.click("Revoke").await;
    console.shows("The lease -00000000000001f is revoked").await;

    console.open("overview").await;
    let copied = console.browser.run("return withConnectionFlags('etcdctl get /w/first')").await.unwrap();
    let expected = format!("etcdctl --endpoints={} get /w/first", cluster.endpoints()[0]);
    assert_eq!(copied.as_str(), Some(expected.as_str()), "a copied command reaches the same cluster");
    let Console { browser, process, .. } = console;
    process.kill().unwrap();
    browser.wait_for_text("The console has exited").await.unwrap();
}

#[tokio::test]
#[ignore = "needs browser"]
async fn console_shows_watch_events_locks_and_leases() {
    watches_and_shows_locks(Flavour::Quorate).await;
    watches_and_shows_locks(Flavour::Upstream).await;
}

async fn respects_permissions(flavour: Flavour) {
    let mut secured = TlsCluster::prepare(flavour, 1, &[]).unwrap();
    secured.start().await.unwrap();
    let ctl = secured.ctl(Flavour::Quorate, Some(&secured.client)).unwrap();
    let granted = ctl.run(&["lease", "grant", &LONG_TTL_S.to_string()]).await.unwrap().success().unwrap();
    let leased = format!("put /secret 1 --lease={}", granted.split(' ').nth(1).unwrap());
    for line in [
        "put /app/a 1",
        leased.as_str(),
        "user add root:hush",
        "user grant-role root root",
        "role add reader",
        "role grant-permission reader read /app/ --prefix",
        "user add alice:hush",
        "user grant-role alice reader",
        "auth enable",
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        ctl.run(&words).await.unwrap().success().unwrap();
    }
    let flags = |user: &str| {
        vec![
            format!("--endpoints={}", secured.cluster.members()[0].client_url()),
            format!("--cacert={}", secured.ca.certificate().display()),
            format!("--cert={}", secured.client.cert.display()),
            format!("--key={}", secured.client.key.display()),
            format!("--user={user}:hush"),
            // Use long timeouts, because logging in can be slow: the server verifies passwords at a low CPU priority,
            // and other tests compete for the CPUs.
            "--dial-timeout=60s".to_owned(),
            "--command-timeout=60s".to_owned(),
        ]
    };
    let alice = Console::start(secured.cluster.dir(), &flags("alice")).await;
    alice.open("keys?prefix=/app/").await;
    let page = alice.shows("read-only").await;
    assert!(page.contains("user alice") && !page.contains("New key") && !page.contains("hush"), "{page}");
    alice.open("keys").await;
    alice.shows("You may not read all keys").await;
    alice.click("/app/").await;
    alice.shows("1 key at revision").await;
    alice.open("leases").await;
    alice.shows("You may not read these leases").await;
    alice.open("locks").await;
    alice.browser.fill("[data-search]", "/app/lock").await.unwrap();
    alice.click("Show").await;
    alice.shows("No client holds a lock").await;

    let root = Console::start(secured.cluster.dir(), &flags("root")).await;
    wait::until("metrics over TLS", WAIT_TIMEOUT, async || {
        let page = root.browser.text().await?;
        let has_metrics = page.contains("1 of 1 member reachable") && !page.contains("/metrics");
        Ok(if has_metrics { Check::Ready(()) } else { Check::Pending(page) })
    })
    .await
    .unwrap();
    root.open("access?user=alice&key=/app/&prefix=1").await;
    let page = root.shows("may read via role reader").await;
    assert!(page.contains("may not write"), "{page}");
    let log = root.process.log() + &alice.process.log();
    assert!(!log.contains("hush"), "{log}");
}

#[tokio::test]
#[ignore = "needs browser"]
async fn console_uses_mtls_and_respects_permissions() {
    respects_permissions(Flavour::Quorate).await;
    respects_permissions(Flavour::Upstream).await;
}

/// A script that returns the horizontal overflow in pixels, the controls without an accessible name, and the number of
/// `<h1>` elements.
const AUDIT_SCRIPT: &str = "
    const isNamed = (control) => control.innerText.trim() || control.ariaLabel || control.labels?.length;
    const nameless = [...document.querySelectorAll('a, button, input:not([type=hidden]), select, textarea')]
        .filter((control) => !isNamed(control));
    const { scrollWidth } = document.documentElement;
    return [scrollWidth - innerWidth, nameless.map((control) => control.outerHTML), document.querySelectorAll('h1').length]";

#[tokio::test]
#[ignore = "needs browser"]
async fn pages_fit_phone_label_controls_and_support_dark_mode() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let key = format!("/app/{}", "long".repeat(40));
    client.put(key.as_str(), "a value of some length ".repeat(20), None).await.unwrap();
    let lease = client.lease_grant(LONG_TTL_S, None).await.unwrap().id();
    client.campaign("boss", "a member with a long name", lease).await.unwrap();
    let console = Console::for_cluster(&cluster).await;
    let screen = json!({ "width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": false });
    console.browser.command("Emulation.setDeviceMetricsOverride", &screen).await.unwrap();
    let pages = ["overview", "keys", "watch", "leases", "locks", "access", "import", "edit?new=1", "act?do=compact"];
    let key_pages = ["key", "edit", "act?do=delete"].map(|page| {
        let mark = if page.contains('?') { '&' } else { '?' };
        format!("{page}{mark}key={key}")
    });
    client.put(format!("{key}/gone"), "1", None).await.unwrap();
    client.delete(format!("{key}/gone"), None).await.unwrap();
    let pages = pages.into_iter().chain(["usage", "load", "audit", "act?do=restore&prefix=/app/"]);
    for page in pages.chain(key_pages.iter().map(String::as_str)) {
        console.open(page).await;
        assert_eq!(console.browser.run(AUDIT_SCRIPT).await.unwrap(), json!([0, [], 1]), "{page}");
    }
    console.open("locks").await;
    let height = console.browser.run("return document.querySelector('td.key').offsetHeight").await.unwrap();
    assert!(height.as_f64().unwrap() < 100.0, "the key of a lock is {height} pixels high");

    console.open("overview").await;
    console.shows("1 of 1 member reachable").await;
    let scroll = "window.table = document.querySelector('.scroll'); table.scrollLeft = 100; return table.scrollLeft";
    assert_eq!(console.browser.run(scroll).await.unwrap(), 100);
    wait::until("a new table", WAIT_TIMEOUT, async || {
        let is_old = console.browser.run("return table.isConnected").await? == true;
        Ok(if is_old { Check::Pending("it is the same".to_owned()) } else { Check::Ready(()) })
    })
    .await
    .unwrap();
    assert_eq!(console.browser.run("return document.querySelector('.scroll').scrollLeft").await.unwrap(), 100);

    let background = "return getComputedStyle(document.body).backgroundColor";
    let light = console.browser.run(background).await.unwrap();
    let dark = json!({ "features": [{ "name": "prefers-color-scheme", "value": "dark" }] });
    console.browser.command("Emulation.setEmulatedMedia", &dark).await.unwrap();
    assert_ne!(console.browser.run(background).await.unwrap(), light);
}

#[tokio::test]
#[ignore = "needs browser, time"]
async fn console_memory_stays_below_100_mib_with_million_keys() {
    const KEYS: usize = 1_000_000;
    const PUTS: usize = 125;
    const CLIENTS: usize = 16;
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let client = cluster.client().await.unwrap();
    let write = async |part: usize| {
        let mut client = client.clone();
        for first in (part * PUTS..KEYS).step_by(CLIENTS * PUTS) {
            let put = |number: usize| {
                TxnOp::put(format!("/tenants/{:04}/{:04}", number / 1000, number % 1000), "value", None)
            };
            let puts: Vec<TxnOp> = (first..first + PUTS).map(put).collect();
            client.txn(Txn::new().and_then(puts)).await.unwrap();
        }
    };
    join_all((0..CLIENTS).map(write)).await;
    let console = Console::for_cluster(&cluster).await;
    for (page, text) in [
        ("keys", "1,000,000 keys"),
        ("keys?prefix=/tenants/", "1,000,000 keys"),
        ("keys?prefix=/tenants/0500/", "1,000 keys"),
        ("overview", "1 of 1 member reachable"),
    ] {
        console.open(page).await;
        console.shows(text).await;
    }
    let bytes = ResourceUsage::from_pid(console.process.pid()).unwrap().rss_bytes;
    assert!(bytes < 100 << 20, "{bytes} bytes");
}

/// Starts a member with authentication, and logs in as `admin`. It and root have the role root and the password `hush`.
async fn cluster_with_admin(flavour: Flavour, admin: &str) -> (Cluster, Client) {
    let cluster = Cluster::builder(flavour, 1).flag("--bcrypt-cost=4").start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for user in ["root", admin] {
        client.user_add(user, "hush", None).await.unwrap();
        client.user_grant_role(user, "root").await.unwrap();
    }
    client.auth_enable().await.unwrap();
    let options = ConnectOptions::new().with_user(admin, "hush");
    let client = Client::connect(cluster.endpoints(), Some(options)).await.unwrap();
    (cluster, client)
}
