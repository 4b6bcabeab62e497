//! What clients, scripts and health checks expect of a cluster, because etcd behaves that way.

use std::fs;
use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::tls_cluster::TlsCluster;
use quorate_e2e::wait::{self, Check};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn waiting_member_sends_clients_to_other_members() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    cluster.member(0).terminate().await.unwrap();
    // The member waits for its WAL volume to be mounted.
    let wal = cluster.members()[0].data_dir().join("member/wal");
    fs::remove_dir_all(&wal).unwrap();
    fs::create_dir(&wal).unwrap();
    cluster.launch(0).unwrap();
    let (member, endpoints) = (&cluster.members()[0], cluster.endpoints());
    let live =
        wait::until("a liveness probe", WAIT_TIMEOUT, async || Ok(Check::from_result(member.get("/livez").await)));
    assert_eq!(live.await.unwrap().0, 200);

    let (status, body) = health::send("POST", member.endpoint().parse().unwrap(), "/v3/kv/put").await.unwrap();
    assert!(status == 503 && body.contains(r#""code":14"#), "{status} {body}");
    let alone = Ctl::etcdctl(Flavour::Quorate, &[member.endpoint()]).unwrap().run(&["get", "k"]).await.unwrap();
    assert!(alone.stderr.contains("this member waits"), "{alone:?}");
    // etcd's client picks an endpoint at random, and ours the first.
    for (flavour, puts) in [(Flavour::Upstream, 15), (Flavour::Quorate, 1)] {
        let ctl = Ctl::etcdctl(flavour, &endpoints).unwrap();
        for _ in 0..puts {
            ctl.run(&["put", "k", "v"]).await.unwrap().success().unwrap();
        }
    }
}

#[tokio::test]
async fn stopping_follower_finishes_write_in_flight() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).flag("--election-timeout=4000").prepare().unwrap();
    let link = cluster.link(2).await.unwrap();
    cluster.launch_all().await.unwrap();
    cluster.transfer_leadership(0).await.unwrap();
    let mut leader = cluster.members()[0].client().await.unwrap();
    let mut follower = cluster.members()[2].client().await.unwrap();
    follower.put("before", "", None).await.unwrap();
    let mut watch = leader.watch("k", None).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().created());
    link.delay(Duration::from_millis(500));
    let stop_after_commit = async {
        watch.message().await.unwrap().unwrap();
        cluster.member(2).terminate().await.unwrap();
    };
    tokio::join!(follower.put("k", "", None), stop_after_commit).0.unwrap();
}

#[tokio::test]
async fn defragmentation_on_lagging_follower_frees_space_of_preceding_compaction() {
    const VALUE_BYTES: usize = 100_000;
    let builder = Cluster::builder(Flavour::Quorate, 3).flag("--compaction-batch-limit=1");
    let mut cluster = builder.flag("--compaction-sleep-interval=20ms").prepare().unwrap();
    let link = cluster.link(2).await.unwrap();
    cluster.launch_all().await.unwrap();
    cluster.transfer_leadership(0).await.unwrap();
    let mut leader = cluster.members()[0].client().await.unwrap();
    let mut follower = cluster.members()[2].client().await.unwrap();
    for _ in 0..20 {
        leader.put("k", vec![0; VALUE_BYTES], None).await.unwrap();
    }
    let revision = follower.get("k", None).await.unwrap().header().unwrap().revision();
    link.delay(Duration::from_millis(100));
    leader.compact(revision, None).await.unwrap();
    for mut client in [follower, leader] {
        client.defragment().await.unwrap();
        let status = client.status().await.unwrap();
        assert!(status.db_size() < 2 * VALUE_BYTES as i64, "{status:?}");
    }
}

#[tokio::test]
async fn tcp_health_checks_on_tls_ports_log_no_warning() {
    let mut secured = TlsCluster::prepare(Flavour::under_test(), 1, &[]).unwrap();
    secured.start().await.unwrap();
    let member = secured.cluster.member(0);
    for url in [member.client_url(), member.peer_url()] {
        let mut check = TcpStream::connect(url.trim_start_matches("https://")).await.unwrap();
        check.shutdown().await.unwrap();
        check.read_to_end(&mut Vec::new()).await.unwrap();
    }
    member.terminate().await.unwrap();
    let log = fs::read_to_string(member.log_file()).unwrap();
    assert!(!log.contains("rejected connection"), "{log}");
}

#[tokio::test]
async fn defragmentation_does_not_wait_for_pauses_of_compaction() {
    // The pause that has already begun isn't skipped, so the second compaction stays unfinished.
    for (pause, is_freed) in [("500ms", true), ("1h", false)] {
        let builder = Cluster::builder(Flavour::Quorate, 1).flag("--compaction-batch-limit=1");
        let cluster = builder.flag(format!("--compaction-sleep-interval={pause}")).start().await.unwrap();
        let mut client = cluster.client().await.unwrap();
        for _ in 0..100 {
            client.put("k", vec![0; 10_000], None).await.unwrap();
        }
        client.compact(101, None).await.unwrap();
        tokio::time::timeout(WAIT_TIMEOUT / 2, client.defragment()).await.unwrap().unwrap();
        assert!(!is_freed || client.status().await.unwrap().db_size() < 200_000);
    }
}
