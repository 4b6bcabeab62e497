//! Checks that docs/reference/compatibility.md lists exactly the differences from etcd in flags, commands, HTTP paths
//! and metrics, each with a reason.
//!
//! `make compatibility` updates its tables.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use etcd_client::{CompactionOptions, PutOptions, WatchOptions};
use quorate_e2e::binaries::{Flavour, etcd_release, repository};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::surface::{self, Surface, UNEXPLAINED, differences};

/// Paths that are compared on the client port.
const CLIENT_PATHS: &[&str] = &[
    "/",
    "/config/local/log",
    "/debug/events",
    "/debug/pprof",
    "/debug/pprof/",
    "/debug/pprof/allocs",
    "/debug/pprof/block",
    "/debug/pprof/cmdline",
    "/debug/pprof/goroutine",
    "/debug/pprof/heap?seconds=1",
    "/debug/pprof/mutex",
    "/debug/pprof/profile?seconds=1",
    "/debug/pprof/symbol",
    "/debug/pprof/threadcreate",
    "/debug/pprof/trace?seconds=1",
    "/debug/requests",
    "/debug/vars",
    "/health",
    "/health?exclude=NOSPACE",
    "/health?serializable=true",
    "/livez",
    "/livez?verbose",
    "/livez/serializable_read",
    "/members",
    "/metrics",
    "/readyz",
    "/readyz?exclude=data_corruption",
    "/readyz/data_corruption",
    "/readyz/linearizable_read",
    "/readyz/serializable_read",
    "/v2/keys",
    "/v2/machines",
    "/v2/members",
    "/v3/kv/range",
    "/version",
];
/// Paths that are compared on the peer port.
const PEER_PATHS: &[&str] = &[
    "/",
    "/debug/vars",
    "/downgrade/enabled",
    "/health",
    "/leases",
    "/leases/internal",
    "/members",
    "/members/hashkv",
    "/members/promote/1",
    "/metrics",
    "/raft",
    "/raft/probing",
    "/raft/snapshot",
    "/raft/stream/message/1",
    "/version",
];

async fn single(flavour: Flavour) -> Cluster {
    let cluster = Cluster::builder(flavour, 1).flag("--enable-pprof").flag("--metrics=extensive");
    cluster.start().await.unwrap()
}

async fn flags(flavour: Flavour) -> Surface {
    let help = Ctl::new(flavour.etcd().unwrap()).run(&["--help"]).await.unwrap();
    surface::flags(&format!("{}{}", help.stdout, help.stderr))
}

async fn commands(flavour: Flavour) -> Surface {
    let etcdctl = Ctl::new(flavour.etcdctl().unwrap());
    let mut all = surface::commands(&etcdctl, "etcdctl").await.unwrap();
    all.extend(surface::commands(&Ctl::new(flavour.etcdutl().unwrap()), "etcdutl").await.unwrap());
    // `etcdctl options` lists the flags that all commands have.
    let options = etcdctl.run(&["options"]).await.unwrap().stdout;
    all.extend(surface::options(&options, "etcdctl options"));
    all
}

/// Leaves out the flags and subcommands of a command that etcd lacks, because its own page describes them.
async fn command_differences() -> BTreeMap<String, String> {
    let (theirs, ours) = (commands(Flavour::Upstream).await, commands(Flavour::Quorate).await);
    let is_added = |command: &str| ours.contains_key(command) && !theirs.contains_key(command);
    let mut found = differences(&theirs, &ours);
    found.retain(|name, _| !name.rsplit_once(' ').is_some_and(|(parent, _)| is_added(parent)));
    found
}

/// Sends many kinds of requests, because a labelled metric only appears after its first sample.
async fn run_workload(cluster: &Cluster) {
    let mut client = cluster.members()[0].client().await.unwrap();
    let lease = client.lease_grant(60, None).await.unwrap().id();
    client.put("a", "1", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    let watching = WatchOptions::new().with_start_revision(1);
    let mut stream = client.watch("a", Some(watching)).await.unwrap();
    stream.message().await.unwrap().unwrap();
    client.get("a", None).await.unwrap();
    let deleted = client.delete("a", None).await.unwrap();
    let revision = deleted.header().unwrap().revision();
    client.compact(revision, Some(CompactionOptions::new().with_physical())).await.unwrap();
    let mut snapshot = client.snapshot().await.unwrap();
    while snapshot.message().await.unwrap().is_some() {}
    client.defragment().await.unwrap();
    client.lease_revoke(lease).await.unwrap();
    client.hash_kv(0).await.unwrap();
}

async fn metrics(cluster: &Cluster) -> Surface {
    run_workload(cluster).await;
    let address: SocketAddr = cluster.members()[0].endpoint().parse().unwrap();
    for path in ["/health", "/livez", "/readyz"] {
        health::get(address, path).await.unwrap();
    }
    let (code, scraped) = health::get(address, "/metrics").await.unwrap();
    assert_eq!(code, 200);
    let mut metrics = surface::metrics(&scraped);
    metrics.retain(|name, _| !["go_", "promhttp_", "process_"].iter().any(|start| name.starts_with(start)));
    metrics
}

fn assert_none_missing(theirs: &Surface, ours: &Surface) {
    let missing: Vec<_> = theirs.keys().filter(|name| name.starts_with("etcd_") && !ours.contains_key(*name)).collect();
    assert!(missing.is_empty(), "serve these metrics, as 0 if they have no meaning: {missing:#?}");
}

async fn paths(cluster: &Cluster) -> Surface {
    let member = &cluster.members()[0];
    let client: SocketAddr = member.endpoint().parse().unwrap();
    let peer: SocketAddr = member.peer_url().strip_prefix("http://").unwrap().parse().unwrap();
    let mut found = Surface::new();
    for (port, address, paths) in [("client", client, CLIENT_PATHS), ("peer", peer, PEER_PATHS)] {
        for path in paths {
            let (code, _) = health::get(address, path).await.unwrap();
            found.insert(format!("{port} {path}"), code.to_string());
        }
    }
    found
}

/// Returns the content of all files in a directory and its subdirectories.
fn read_files(dir: &Path) -> Vec<String> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| if path.is_dir() { read_files(&path) } else { vec![std::fs::read_to_string(path).unwrap()] })
        .collect()
}

/// Checks that every test cited in docs/reference/compatibility.md exists.
fn check_cited_tests(page: &str) {
    let (_, table) = page.split_once("<!-- behaviour -->\n").unwrap();
    let (table, _) = table.split_once("<!-- end -->").unwrap();
    let tests: Vec<String> =
        ["tools", "e2e/tests", "server"].iter().flat_map(|at| read_files(&repository().join(at))).collect();
    let mut names = 0;
    for row in table.lines().filter(|line| line.starts_with('|')) {
        let [_, _, _, shown, _] = row.split('|').collect::<Vec<_>>()[..] else { panic!("{row}") };
        for name in shown.split('`').skip(1).step_by(2) {
            let wanted = format!("fn {name}(");
            assert!(tests.iter().any(|text| text.contains(&wanted)), "the page names {name}, but no such test exists");
            names += 1;
        }
    }
    assert!(names > 0, "the page names no test");
}

#[tokio::test]
async fn compatibility_doc_lists_exactly_all_differences_from_etcd() {
    let (theirs, ours) = (single(Flavour::Upstream).await, single(Flavour::Quorate).await);
    // Before the paths are compared, because etcd counts `GET /raft/snapshot` as a failed snapshot from a peer.
    let (their_metrics, our_metrics) = (metrics(&theirs).await, metrics(&ours).await);
    assert_none_missing(&their_metrics, &our_metrics);
    let tables: [(&str, BTreeMap<String, String>); 4] = [
        ("flags", differences(&flags(Flavour::Upstream).await, &flags(Flavour::Quorate).await)),
        ("commands", command_differences().await),
        ("paths", differences(&paths(&theirs).await, &paths(&ours).await)),
        ("metrics", differences(&their_metrics, &our_metrics)),
    ];
    let file = repository().join("docs/reference/compatibility.md");
    let page = std::fs::read_to_string(&file).unwrap();
    let mut updated = page.clone();
    for (name, differences) in &tables {
        updated =
            surface::with_table(&updated, name, differences).unwrap_or_else(|| panic!("the page has no table {name}"));
    }
    if std::env::var_os("QUORATE_WRITE_PAGE").is_some() {
        std::fs::write(&file, &updated).unwrap();
    } else {
        let changed: Vec<&str> = updated.lines().filter(|line| !page.contains(line)).collect();
        let gone: Vec<&str> = page.lines().filter(|line| !updated.contains(line)).collect();
        assert!(
            updated == page,
            "run `make compatibility`\nmissing rows: {changed:#?}\noutdated rows: {gone:#?}\n(if both are empty, a row is duplicated)"
        );
    }
    let unexplained: Vec<&str> = updated.lines().filter(|line| line.ends_with(&format!("| {UNEXPLAINED} |"))).collect();
    assert!(unexplained.is_empty(), "without a reason: {unexplained:#?}");
    check_cited_tests(&updated);
}

#[tokio::test]
#[ignore = "needs tools"]
async fn cluster_member_serves_every_metric_of_etcd_3_5_to_3_7() {
    let ours = metrics(&Cluster::builder(Flavour::Quorate, 2).start().await.unwrap()).await;
    for release in ["3.5", "3.6", "3.7"] {
        let mut cluster = Cluster::builder(Flavour::Upstream, 2).prepare().unwrap();
        for at in 0..2 {
            cluster.member(at).set_binary(&etcd_release(release).unwrap());
        }
        cluster.launch_all().await.unwrap();
        let mut theirs = metrics(&cluster).await;
        // In both servers, this appears only if a client's stream happens to fail before the scrape.
        theirs.remove("etcd_network_server_stream_failures_total");
        assert_none_missing(&theirs, &ours);
    }
}
