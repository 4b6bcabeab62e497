//! Tests `etcd grpc-proxy`.

use std::process::Command;
use std::time::Duration;

use etcd_client::{Client, GetOptions, PutOptions, WatchOptions, WatchStream};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::{CertSpec, TestCa};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::connect;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A running proxy.
pub struct Proxy {
    port: Port,
    process: Process,
}

impl Proxy {
    fn launch(cluster: &Cluster, arguments: &[&str]) -> Proxy {
        let port = Port::reserve().unwrap();
        let address = port.address().to_string();
        let mut command = Command::new(Flavour::Quorate.etcd().unwrap());
        command.args(["grpc-proxy", "start", "--listen-addr", &address, "--advertise-client-url", &address]);
        command.args(arguments).current_dir(cluster.dir());
        let log = cluster.dir().join(format!("proxy-{}.log", address.replace(':', "-")));
        Proxy { process: Process::start("grpc-proxy", command, &log).unwrap(), port }
    }

    pub async fn start(cluster: &Cluster, endpoints: &[String], arguments: &[&str]) -> Proxy {
        let endpoints = format!("--endpoints={}", endpoints.join(","));
        let arguments = [&[endpoints.as_str()], arguments].concat();
        let mut proxy = Proxy::launch(cluster, &arguments);
        proxy.process.wait_for_log("started gRPC proxy").await.unwrap();
        proxy
    }

    pub fn address(&self) -> String {
        self.port.address().to_string()
    }

    async fn client(&self) -> Client {
        connect(&[self.address()]).await.unwrap()
    }

    fn ctl(&self, flavour: Flavour) -> Ctl {
        Ctl::etcdctl(flavour, &[self.address()]).unwrap()
    }
}

async fn run(ctl: &Ctl, arguments: &[&str]) -> String {
    ctl.run(arguments).await.unwrap().success().unwrap()
}

/// Starts a watch and waits until it is created. `Client::watch` returns before that, so a put could overtake it.
pub async fn open_watch(client: &mut Client, key: &str, options: Option<WatchOptions>) -> WatchStream {
    let mut watch = client.watch(key, options).await.unwrap();
    let message = tokio::time::timeout(WAIT_TIMEOUT, watch.message()).await.unwrap().unwrap().unwrap();
    assert!(message.created() && !message.canceled(), "{message:?}");
    watch
}

/// Waits until every member has applied all acknowledged writes. Watches and serializable reads don't wait for that.
async fn wait_until_applied(cluster: &Cluster) {
    for member in cluster.members() {
        member.client().await.unwrap().get("key", None).await.unwrap();
    }
}

/// Returns the keys and values of the next message that contains puts.
async fn next_puts(watch: &mut WatchStream) -> Vec<(String, String)> {
    loop {
        let message = tokio::time::timeout(WAIT_TIMEOUT, watch.message()).await.unwrap().unwrap().unwrap();
        assert!(!message.canceled(), "{}", message.cancel_reason());
        let pairs = message.events().iter().filter_map(|event| event.kv());
        let puts: Vec<_> =
            pairs.map(|pair| (pair.key_str().unwrap().to_owned(), pair.value_str().unwrap().to_owned())).collect();
        if !puts.is_empty() {
            return puts;
        }
    }
}

/// Returns the values of the next `count` puts.
async fn next_values(watch: &mut WatchStream, count: usize) -> Vec<String> {
    let mut values = Vec::new();
    while values.len() < count {
        values.extend(next_puts(watch).await.into_iter().map(|(_, value)| value));
    }
    values
}

/// Returns the number of watchers on all running members, from their metrics.
pub async fn watcher_count(cluster: &Cluster) -> i64 {
    let mut sum = 0;
    for member in cluster.members().iter().filter(|member| member.is_started()) {
        let (_, metrics) = health::get(member.endpoint().parse().unwrap(), "/metrics").await.unwrap();
        let line = metrics.lines().find_map(|line| line.strip_prefix("etcd_debugging_mvcc_watcher_total "));
        sum += line.unwrap().parse::<i64>().unwrap();
    }
    sum
}

pub async fn wait_for_watchers(cluster: &Cluster, wanted: i64) {
    wait::until("watches on the members", WAIT_TIMEOUT, async || {
        let found = watcher_count(cluster).await;
        Ok(if found == wanted { Check::Ready(()) } else { Check::Pending(format!("{found}, not {wanted}")) })
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn etcdctl_commands_work_through_proxy() {
    for members in [Flavour::Quorate, Flavour::Upstream] {
        let cluster = Cluster::builder(members, 3).start().await.unwrap();
        let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
        for flavour in [Flavour::Quorate, Flavour::Upstream] {
            let ctl = proxy.ctl(flavour);
            run(&ctl, &["put", "key", "value"]).await;
            assert_eq!(run(&ctl, &["get", "key"]).await, "key\nvalue\n");
            let txn = ctl.run_with_input(&["txn"], "value(\"key\") = \"value\"\n\nput key other\n\n\n").await.unwrap();
            assert!(txn.success().unwrap().starts_with("SUCCESS"));
            wait_until_applied(&cluster).await;
            assert_eq!(run(&ctl, &["get", "key", "--consistency=s", "--print-value-only"]).await.trim(), "other");
            assert_eq!(run(&ctl, &["del", "key"]).await, "1\n");

            let granted = run(&ctl, &["lease", "grant", "60"]).await;
            let lease = granted.split(' ').nth(1).unwrap();
            run(&ctl, &["put", "leased", "value", "--lease", lease]).await;
            assert!(run(&ctl, &["lease", "keep-alive", "--once", lease]).await.contains("keepalived with TTL(60)"));
            assert!(run(&ctl, &["lease", "timetolive", "--keys", lease]).await.contains("leased"));
            run(&ctl, &["lease", "revoke", lease]).await;
            assert_eq!(run(&ctl, &["get", "leased"]).await, "");

            let list = run(&ctl, &["member", "list"]).await;
            assert!(list.lines().count() == 1 && list.contains(&proxy.address()), "{list}");
            let status = run(&ctl, &["endpoint", "status"]).await;
            assert!(status.contains("3.7."), "{status}");
            run(&ctl, &["endpoint", "health"]).await;
            let file = cluster.dir().join("snapshot.db");
            run(&ctl, &["snapshot", "save", &file.display().to_string()]).await;
            std::fs::remove_file(file).unwrap();
            let refused = ctl.run(&["put", "key", "value", "--lease=7"]).await.unwrap();
            assert!(refused.stderr.contains("requested lease not found"), "{}", refused.stderr);
        }
        let (code, health) = health::get(proxy.port.address(), "/health").await.unwrap();
        assert_eq!((code, health.as_str()), (200, r#"{"health":"true","reason":""}"#));
        assert_eq!(health::get(proxy.port.address(), "/proxy/health").await.unwrap().0, 200);
        let (_, metrics) = health::get(proxy.port.address(), "/metrics").await.unwrap();
        assert!(metrics.contains("etcd_server_has_leader 1"), "a member's metrics");
        let (_, metrics) = health::get(proxy.port.address(), "/proxy/metrics").await.unwrap();
        assert!(metrics.contains("etcd_grpc_proxy_watchers_coalescing_total 0"), "{metrics}");
    }
}

#[tokio::test]
async fn watchers_of_same_key_are_coalesced_from_any_revision() {
    let cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
    let mut writer = cluster.client().await.unwrap();
    let first = writer.put("key", "0", None).await.unwrap().header().unwrap().revision();
    writer.put("key", "1", None).await.unwrap();
    wait_until_applied(&cluster).await;

    let mut clients = Vec::new();
    let mut new = Vec::new();
    for _ in 0..5 {
        let mut client = proxy.client().await;
        new.push(open_watch(&mut client, "key", None).await);
        clients.push(client);
    }
    wait_for_watchers(&cluster, 1).await;
    // This watcher starts at an old revision. Once it has caught up, it must be coalesced with the others.
    let mut client = proxy.client().await;
    let mut old = open_watch(&mut client, "key", Some(WatchOptions::new().with_start_revision(first))).await;
    assert_eq!(next_values(&mut old, 2).await, ["0", "1"]);
    wait_for_watchers(&cluster, 1).await;
    // This watcher starts at the next revision, as clients do after they have listed keys.
    let next = Some(WatchOptions::new().with_start_revision(first + 2));
    let mut following = open_watch(&mut client, "key", next).await;
    wait_for_watchers(&cluster, 1).await;

    writer.put("key", "2", None).await.unwrap();
    for watch in new.iter_mut().chain([&mut old, &mut following]) {
        assert_eq!(next_values(watch, 1).await, ["2"]);
    }
    let (_, metrics) = health::get(proxy.port.address(), "/proxy/metrics").await.unwrap();
    assert!(metrics.contains("etcd_grpc_proxy_watchers_coalescing_total 6\n"), "{metrics}");
    assert!(metrics.contains("etcd_grpc_proxy_events_coalescing_total 6\n"), "{metrics}");

    // A watcher with different options needs its own server watch, which must be cancelled with it.
    let mut client = proxy.client().await;
    let mut other = open_watch(&mut client, "key", Some(WatchOptions::new().with_prev_key())).await;
    wait_for_watchers(&cluster, 2).await;
    other.cancel(0).await.unwrap();
    wait_for_watchers(&cluster, 1).await;
    drop((new, old, following, other, clients, client));
    wait_for_watchers(&cluster, 0).await;
}

#[tokio::test]
async fn watch_delivers_events_exactly_once_across_member_kills() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
    let mut client = proxy.client().await;
    let mut watch = open_watch(&mut client, "key", None).await;
    let mut written = 0;
    for killed in 0..3 {
        for turn in 0..20 {
            if turn == 10 {
                cluster.member(killed).kill().unwrap();
            }
            let value = written.to_string();
            // Failed writes are retried, so the watch may show a value twice. It must never miss one.
            wait::until("a write", WAIT_TIMEOUT, async || {
                let found = client.put("key", value.as_str(), None).await;
                Ok(found.map_or_else(|error| Check::Pending(error.to_string()), |_| Check::Ready(())))
            })
            .await
            .unwrap();
            written += 1;
        }
        cluster.launch(killed).unwrap();
        cluster.member(killed).ready().await.unwrap();
    }
    let mut seen = Vec::new();
    while seen.last() != Some(&(written - 1)) {
        seen.extend(next_values(&mut watch, 1).await.iter().map(|value| value.parse::<i32>().unwrap()));
    }
    let mut history = client.get("key", None).await.unwrap();
    let versions = history.take_kvs().pop().unwrap().version();
    assert_eq!(seen.len() as i64, versions, "every version once: {seen:?}");
    seen.dedup();
    assert_eq!(seen, (0..written).collect::<Vec<_>>());
}

#[tokio::test]
async fn watcher_at_future_revision_does_not_delay_others() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
    let mut client = proxy.client().await;
    let mut future = open_watch(&mut client, "key", Some(WatchOptions::new().with_start_revision(5))).await;
    let mut present = open_watch(&mut client, "key", None).await;
    for value in ["2", "3", "4", "5"] {
        client.put("key", value, None).await.unwrap();
    }
    assert_eq!(next_values(&mut present, 4).await, ["2", "3", "4", "5"]);
    assert_eq!(next_values(&mut future, 1).await, ["5"]);
}

#[tokio::test]
async fn slow_watcher_does_not_delay_others() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
    let mut slow_client = proxy.client().await;
    let mut slow = open_watch(&mut slow_client, "key", None).await;
    let mut quick_client = proxy.client().await;
    let mut quick = open_watch(&mut quick_client, "key", None).await;
    let mut writer = cluster.client().await.unwrap();
    // Write more than all transport buffers can hold, so that the slow watcher causes backpressure.
    let large = "x".repeat(256 << 10);
    let count = 200;
    for number in 0..count {
        writer.put("key", format!("{number} {large}"), None).await.unwrap();
        assert!(next_values(&mut quick, 1).await[0].starts_with(&format!("{number} ")));
    }
    for (number, value) in next_values(&mut slow, count).await.iter().enumerate() {
        assert!(value.starts_with(&format!("{number} ")));
    }
    wait_for_watchers(&cluster, 1).await;
}

#[tokio::test]
async fn watch_reports_progress_and_rejects_compacted_revision() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
    let mut client = proxy.client().await;
    let mut watch = open_watch(&mut client, "key", None).await;
    let revision = client.put("other", "value", None).await.unwrap().header().unwrap().revision();
    watch.request_progress().await.unwrap();
    let message = tokio::time::timeout(WAIT_TIMEOUT, watch.message()).await.unwrap().unwrap().unwrap();
    assert!(message.events().is_empty() && message.header().unwrap().revision() >= revision, "{message:?}");

    client.put("key", "value", None).await.unwrap();
    client.compact(revision, None).await.unwrap();
    let mut old_client = proxy.client().await;
    let old = old_client.watch("key", Some(WatchOptions::new().with_start_revision(1))).await;
    let mut old = old.unwrap();
    let mut message = tokio::time::timeout(WAIT_TIMEOUT, old.message()).await.unwrap().unwrap().unwrap();
    if !message.canceled() {
        message = tokio::time::timeout(WAIT_TIMEOUT, old.message()).await.unwrap().unwrap().unwrap();
    }
    assert!(message.canceled() && message.compact_revision() == revision, "{message:?}");
    assert_eq!(next_values(&mut watch, 1).await, ["value"]);
}

#[tokio::test]
async fn lease_expires_only_after_proxied_keepalives_stop() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
    let mut client = proxy.client().await;
    let lease = client.lease_grant(2, None).await.unwrap().id();
    client.put("leased", "value", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    let mut keepers = Vec::new();
    for _ in 0..3 {
        let mut client = proxy.client().await;
        keepers.push(client.lease_keep_alive(lease).await.unwrap());
    }
    let started = std::time::Instant::now();
    while started.elapsed() < Duration::from_secs(4) {
        for (keeper, responses) in &mut keepers {
            keeper.keep_alive().await.unwrap();
            assert_eq!(responses.message().await.unwrap().unwrap().ttl(), 2);
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    assert_eq!(client.get("leased", None).await.unwrap().count(), 1);
    wait::until("the lease to expire", WAIT_TIMEOUT, async || {
        let count = client.get("leased", None).await.map_or(1, |found| found.count());
        Ok(if count == 0 { Check::Ready(()) } else { Check::Pending("it is there".into()) })
    })
    .await
    .unwrap();
    keepers[0].0.keep_alive().await.unwrap();
    assert_eq!(keepers[0].1.message().await.unwrap().unwrap().ttl(), 0, "it is gone");
    cluster.member(0).terminate().await.unwrap();
}

#[tokio::test]
async fn namespace_restricts_clients_to_its_prefix() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &["--namespace=tenant/"]).await;
    let mut outside = cluster.client().await.unwrap();
    outside.put("key", "outside", None).await.unwrap();
    outside.put("tenanu", "behind", None).await.unwrap();
    let mut inside = proxy.client().await;
    let mut watch = open_watch(&mut inside, "", Some(WatchOptions::new().with_all_keys())).await;
    inside.put("key", "inside", None).await.unwrap();
    assert_eq!(next_puts(&mut watch).await, [("key".into(), "inside".into())]);
    assert_eq!(outside.get("tenant/key", None).await.unwrap().kvs()[0].value_str().unwrap(), "inside");
    let all = inside.get("", Some(GetOptions::new().with_all_keys())).await.unwrap();
    assert_eq!((all.count(), all.kvs()[0].key_str().unwrap()), (1, "key"));

    for flavour in [Flavour::Quorate, Flavour::Upstream] {
        let ctl = proxy.ctl(flavour);
        let txn = "value(\"key\") = \"inside\"\n\nget key\nput other value --prev-kv\n\n\n";
        let txn = ctl.run_with_input(&["txn"], txn).await.unwrap().success().unwrap();
        assert!(txn.starts_with("SUCCESS") && txn.contains("\nkey\ninside\n"), "{txn}");
        assert_eq!(run(&ctl, &["get", "--prefix", "", "--keys-only"]).await, "key\n\nother\n\n");
        assert_eq!(run(&ctl, &["del", "--prefix", "o", "--prev-kv"]).await, "1\nother\nvalue\n");
    }
    assert_eq!(outside.get("key", None).await.unwrap().kvs()[0].value_str().unwrap(), "outside");
    assert_eq!(outside.get("", Some(GetOptions::new().with_all_keys())).await.unwrap().count(), 3);
}

#[tokio::test]
async fn cache_gets_progress_after_reading_its_prefix_also_through_proxy() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &["--namespace=tenant/"]).await;
    for mut client in [cluster.client().await.unwrap(), proxy.client().await] {
        let options = WatchOptions::new().with_prefix().with_progress_notify();
        let mut watch = open_watch(&mut client, "/registry/pods/", Some(options)).await;
        watch.request_progress().await.unwrap();
        watch.message().await.unwrap();
        // More rounds than could follow that request: at most one every 4 ms, for 110 ms.
        for _ in 0..50 {
            client.put("/registry/leases/a", "", None).await.unwrap();
            let revision = client.get("/registry/pods", None).await.unwrap().header().unwrap().revision();
            let progress = tokio::time::timeout(WAIT_TIMEOUT, watch.message()).await.unwrap().unwrap().unwrap();
            assert_eq!(progress.header().unwrap().revision(), revision);
        }
    }
}

#[tokio::test]
async fn proxy_auto_syncs_endpoints_and_lists_registered_proxies() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let arguments = ["--endpoints-auto-sync-interval=200ms", "--resolver-prefix=/proxies", "--resolver-ttl=5"];
    let one = cluster.endpoints()[..1].to_vec();
    let mut first = Proxy::start(&cluster, &one, &arguments).await;
    let second = Proxy::start(&cluster, &one, &arguments).await;
    wait::until("both proxies as members", WAIT_TIMEOUT, async || {
        let list =
            first.client().await.member_list().await.map_err(|error| quorate_e2e::Error::client("list")(error))?;
        let listed = |proxy: &Proxy| list.members().iter().any(|member| member.client_urls() == [proxy.address()]);
        let both = list.members().len() == 2 && listed(&first) && listed(&second);
        Ok(if both { Check::Ready(()) } else { Check::Pending(format!("{list:?}")) })
    })
    .await
    .unwrap();
    first.process.wait_for_log("refreshed the endpoints").await.unwrap();
    // Kill the proxy's only configured endpoint. It must fail over to the auto-synced ones.
    cluster.member(0).kill().unwrap();
    wait::until("a write through another member", WAIT_TIMEOUT, async || {
        let written = first.client().await.put("key", "value", None).await;
        Ok(written.map_or_else(|error| Check::Pending(error.to_string()), |_| Check::Ready(())))
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn proxy_uses_mtls_with_clients_and_members() {
    let dir = tempfile::tempdir().unwrap();
    let mut issuer = TestCa::new(dir.path(), "ca").unwrap();
    let server = issuer.sign("server", &CertSpec::local("a server")).unwrap();
    let nobody = issuer.sign("nobody", &CertSpec::local("")).unwrap();
    let user = issuer.sign("user", &CertSpec::local("a user")).unwrap();
    let ca = issuer.certificate().display().to_string();
    let file = |flag: &str, path: &std::path::Path| format!("--{flag}={}", path.display());

    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare_secured().unwrap();
    for prefix in ["", "peer-"] {
        for (flag, path) in [("cert-file", &server.cert), ("key-file", &server.key)] {
            cluster.member(0).flag(file(&format!("{prefix}{flag}"), path));
        }
        cluster.member(0).flag(format!("--{prefix}trusted-ca-file={ca}"));
    }
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    let endpoints = [cluster.members()[0].client_url()];
    let to_members = |pair: &quorate_e2e::certs::IssuedCert| {
        vec![file("cert", &pair.cert), file("key", &pair.key), format!("--cacert={ca}")]
    };
    let to_clients =
        [file("cert-file", &server.cert), file("key-file", &server.key), format!("--trusted-ca-file={ca}")];
    let arguments: Vec<String> = to_members(&nobody).into_iter().chain(to_clients).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let mut proxy = Proxy::start(&cluster, &endpoints, &arguments).await;
    for flavour in [Flavour::Quorate, Flavour::Upstream] {
        let address = format!("https://{}", proxy.address());
        let bare = Ctl::etcdctl(flavour, &[address]).unwrap().argument(format!("--cacert={ca}"));
        let known = bare.clone().argument(file("cert", &user.cert)).argument(file("key", &user.key));
        run(&known, &["put", "key", "value"]).await;
        assert_eq!(run(&known, &["get", "key"]).await, "key\nvalue\n");
        let refused = bare.argument("--command-timeout=2s").run(&["get", "key"]).await.unwrap();
        assert_ne!(refused.code, 0, "without a certificate");
    }
    proxy.process.check_running().unwrap();

    let named: Vec<String> = to_members(&user);
    let named: Vec<&str> = named.iter().map(String::as_str).collect();
    let mut refused = Proxy::launch(&cluster, &named);
    assert!(!refused.process.wait_for_exit().await.unwrap().success());
    let log = refused.process.log();
    assert!(log.contains("cert has non empty Common Name (a user)"), "{log}");
}

#[tokio::test]
async fn proxy_rejects_invalid_flags_but_waits_for_members() {
    let cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    for (argument, text) in [
        ("--endpoints=ftp://127.0.0.1:1", "ftp://127.0.0.1:1"),
        ("--cert-file=missing.crt", "--cert-file and --key-file must both be given"),
        ("--resolver-prefix=/p", "--resolver-ttl=0"),
        ("--tls-min-version=TLS1.1", "use TLS1.2 or TLS1.3"),
        ("--cacert=missing.crt", "missing.crt"),
    ] {
        let mut proxy = Proxy::launch(&cluster, &[argument, "--cert-file=a", "--key-file=b"][..1]);
        if argument.starts_with("--tls-min") {
            proxy = Proxy::launch(&cluster, &[argument, "--auto-tls"]);
        }
        assert!(!proxy.process.wait_for_exit().await.unwrap().success(), "{argument}");
        assert!(proxy.process.log().contains(text), "{argument}: {}", proxy.process.log());
    }
    // The members don't run yet. The proxy waits for them, and reports to its clients that it isn't healthy.
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
    let refused = proxy.ctl(Flavour::Upstream).run(&["endpoint", "health", "--command-timeout=2s"]).await.unwrap();
    assert_ne!(refused.code, 0);
    assert_eq!(health::get(proxy.port.address(), "/health").await.unwrap().0, 503);
    let mut cluster = cluster;
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    wait::until("the proxy to reach the member", WAIT_TIMEOUT, async || {
        let put = proxy.ctl(Flavour::Upstream).run(&["put", "key", "value"]).await?;
        Ok(if put.code == 0 { Check::Ready(()) } else { Check::Pending(put.stderr) })
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn locks_and_elections_work_through_proxy() {
    let cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
    let mut direct = cluster.client().await.unwrap();
    let mut client = Client::connect([proxy.address()], None).await.unwrap();
    let held = client.lock("job", None).await.unwrap();
    let mut leaders = client.observe("president").await.unwrap();
    let elected = client.campaign("president", "a", direct.lease_grant(600, None).await.unwrap().id()).await.unwrap();
    let observed = tokio::time::timeout(WAIT_TIMEOUT, leaders.message()).await.unwrap().unwrap().unwrap();
    assert_eq!(observed.kv().unwrap().key(), elected.leader().unwrap().key());

    // If a client stops waiting for the lock, the proxy must also cancel its RPC to the member.
    let mut waiting = client.clone();
    let call = tokio::spawn(async move { waiting.lock("job", None).await });
    for (expected, should_cancel) in [(2, true), (1, false)] {
        wait::until("the contenders", WAIT_TIMEOUT, async || {
            let count = direct.get("job/", Some(GetOptions::new().with_prefix())).await.unwrap().count();
            Ok(if count == expected { Check::Ready(()) } else { Check::Pending(format!("{count}")) })
        })
        .await
        .unwrap();
        if should_cancel {
            call.abort();
        }
    }
    client.unlock(held.key()).await.unwrap();
    for flavour in [Flavour::Quorate, Flavour::Upstream] {
        assert_eq!(run(&proxy.ctl(flavour), &["lock", "job", "echo", "held"]).await, "held\n");
    }
}
