//! How members reach each other, and what they report about it.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::chaos;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::link::Link;
use quorate_e2e::environment::machines::PEER_PORT;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Check};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::chaos::deploy;

const WAIT_TIMEOUT: Duration = Duration::from_secs(40);

/// Waits until a metric is positive for exactly `peers` peers.
async fn wait_for_peers(member: &Member, metric: &str, peers: usize) {
    wait::until(&format!("{metric} for {peers} peers of {}", member.name()), WAIT_TIMEOUT, async || {
        let (_, metrics) = member.get("/metrics").await?;
        let found: Vec<_> = metrics.lines().filter(|line| line.starts_with(metric) && !line.ends_with(" 0")).collect();
        Ok(if found.len() == peers { Check::Ready(()) } else { Check::Pending(format!("{found:?}")) })
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn every_member_has_metrics_of_all_peers() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    for member in cluster.members() {
        wait_for_peers(member, "etcd_network_active_peers", 2).await;
        wait_for_peers(member, "etcd_network_peer_round_trip_time_seconds_count", 2).await;
    }
    let leader = cluster.leader().await.unwrap();
    cluster.member((leader + 1) % 3).kill().unwrap();
    for at in [leader, (leader + 2) % 3] {
        wait_for_peers(cluster.member(at), "etcd_network_active_peers", 1).await;
        wait_for_peers(cluster.member(at), "etcd_network_disconnected_peers_total", 1).await;
    }
}

#[tokio::test]
async fn peers_dial_source_address_only_if_member_opts_in() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).prepare().unwrap();
    // `127.2` counts as a host name, which libc resolves to 127.0.0.2 without DNS.
    let url = cluster.member(2).peer_url();
    let stale = url.replace("127.0.0.1", "127.2");
    assert_ne!(stale, url);
    let initial_cluster = cluster.initial_cluster().replace(&url, &stale);
    cluster.member(2).flag(format!("--initial-advertise-peer-urls={stale}"));
    (0..2).for_each(|at| cluster.member(at).start(&initial_cluster).unwrap());
    cluster.member(0).ready().await.unwrap();
    // It starts last, because it would serve if it won the first election.
    cluster.member(2).start(&initial_cluster).unwrap();
    cluster.member(2).running().unwrap().wait_for_log("established standby connections").await.unwrap();
    let served = async { cluster.member(2).client().await.ok()?.put("key", "", None).await.ok() };
    assert!(served.await.is_none());
    cluster.member(2).kill().unwrap();
    cluster.member(2).flag("--unsafe-advertise-source-address");
    cluster.member(2).start(&initial_cluster).unwrap();
    for at in 0..3 {
        cluster.member(at).ready().await.unwrap();
        cluster.member(at).client().await.unwrap().put("key", "", None).await.unwrap();
    }
}

/// Starts a cluster whose first member leads, and can't be dialed.
async fn start_with_undialable_leader() -> (Cluster, Link) {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).prepare().unwrap();
    let link = cluster.link(0).await.unwrap();
    cluster.launch_all().await.unwrap();
    cluster.transfer_leadership(0).await.unwrap();
    link.cut();
    // For 1.5 election timeouts after a leader's last heartbeat, a member reports any successor that it learns of.
    // And a removal needs peers that have been connected for 5 s.
    tokio::time::sleep(Duration::from_secs(6)).await;
    (cluster, link)
}

#[tokio::test]
async fn undialable_leader_reports_successful_transfer() {
    let (cluster, _link) = start_with_undialable_leader().await;
    let target = cluster.members()[1].id().await.unwrap();
    cluster.members()[0].client().await.unwrap().move_leader(target).await.unwrap();
    assert_eq!(cluster.members()[1].status().await.unwrap().leader(), target);
}

#[tokio::test]
async fn undialable_leader_removes_itself() {
    let (cluster, _link) = start_with_undialable_leader().await;
    let leader = &cluster.members()[0];
    let removed = leader.client().await.unwrap().member_remove(leader.id().await.unwrap()).await.unwrap();
    assert_eq!(removed.members().len(), 2);
}

#[tokio::test]
async fn followers_serve_although_they_cannot_dial_leader() {
    let (cluster, _link) = start_with_undialable_leader().await;
    for member in &cluster.members()[1..] {
        wait::until("a write, a read and a lease request", WAIT_TIMEOUT, async || {
            let mut client = member.client().await?;
            let requests = async {
                let lease = client.lease_grant(60, None).await?.id();
                client.get("key", None).await?;
                client.lease_time_to_live(lease, None).await
            };
            Ok(requests.await.map_or_else(|error| Check::Pending(error.to_string()), Check::Ready))
        })
        .await
        .unwrap();
    }
}

#[tokio::test]
async fn restart_behind_forwarded_port_does_not_wait_for_election_timeout() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    let _link = cluster.link(0).await.unwrap();
    cluster.launch_all().await.unwrap();
    cluster.kill_all().unwrap();
    cluster.member(0).flag("--election-timeout=50000");
    cluster.launch(0).unwrap();
    wait::until("the end of the duplicate check", WAIT_TIMEOUT, async || {
        let log = cluster.member(0).running()?.log();
        Ok(if log.contains("restarting local member") { Check::Ready(()) } else { Check::Pending(log) })
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn undecodable_frame_counts_as_receive_failure() {
    let cluster = Cluster::builder(Flavour::Quorate, 2).start().await.unwrap();
    upgrade(&cluster, "calls").await.write_all(&[0, 0, 0, 1, 0xff]).await.unwrap();
    wait_for_peers(&cluster.members()[1], "etcd_network_peer_received_failures_total", 1).await;
}

#[tokio::test]
async fn append_connection_closes_without_the_announced_pings() {
    let cluster = Cluster::builder(Flavour::Quorate, 2).start().await.unwrap();
    let mut stream = upgrade(&cluster, "appends").await;
    tokio::time::timeout(WAIT_TIMEOUT, stream.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn large_append_is_sent_once_over_slow_link() {
    const BYTES: usize = 1_000_000;
    let mut cluster = deploy("proxy").await;
    let mut client = etcd_client::Client::connect([cluster.client_url(1)], None).await.unwrap();
    let follower = client.status().await.unwrap().header().unwrap().member_id();
    let upgraded = format!(r#"{follower:x}","path":"/quorate/framed/appends"#);
    cluster.machines.member_mut(0).unwrap().process.wait_for_log(&upgraded).await.unwrap();
    let link = cluster.machines.proxy(1).unwrap();
    // The append takes longer than a ping may.
    link.throttle(Some(150_000));
    let before = link.forwarded_bytes();
    let mut leader = etcd_client::Client::connect([cluster.client_url(0)], None).await.unwrap();
    leader.put("large", vec![0; BYTES], None).await.unwrap();
    cluster.wait_until_healthy(1).await.unwrap();
    let sent = (cluster.machines.proxy(1).unwrap().forwarded_bytes() - before) as usize;
    assert!((BYTES..BYTES * 11 / 10).contains(&sent), "{sent}");
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn new_leader_does_not_resend_entries_that_follower_has() {
    const BYTES: usize = 10_000;
    let mut cluster = deploy("proxy").await;
    let mut client = etcd_client::Client::connect([cluster.client_url(2)], None).await.unwrap();
    for _ in 0..200 {
        client.put("old", vec![0; BYTES], None).await.unwrap();
    }
    cluster.stop(2).await.unwrap();
    cluster.members[2].is_excluded = true;
    cluster.etcdctl("put missed value").await.unwrap();
    cluster.transfer_leadership(1).await.unwrap();
    let before = cluster.machines.proxy(2).unwrap().forwarded_bytes();
    cluster.start(2).unwrap();
    cluster.wait_until_healthy(2).await.unwrap();
    let sent = (cluster.machines.proxy(2).unwrap().forwarded_bytes() - before) as usize;
    assert!(sent < 10 * BYTES, "{sent}");
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn follower_reads_although_its_requests_take_several_election_timeouts() {
    let cluster = deploy("proxy").await;
    let mut client = etcd_client::Client::connect([cluster.client_url(1)], None).await.unwrap();
    client.put("key", "", None).await.unwrap();
    let follower = cluster.machines.peer_address(1).into();
    cluster.machines.proxy(0).unwrap().delay_from(follower, Duration::from_millis(1200));
    assert_eq!(client.get("key", None).await.unwrap().count(), 1);
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn member_is_reached_at_second_url_if_proxy_at_first_one_closes_connections() {
    let mut cluster = deploy("proxy").await;
    // Peer URLs are sorted.
    cluster.machines.forward_port(1, 9000).await.unwrap();
    let direct = format!("http://{}:9000", cluster.machines.peer_address(1));
    set_peer_urls(&cluster, 1, [cluster.peer_url(1), direct]).await;
    cluster.machines.proxy(1).unwrap().cut();
    cluster
        .retry("a put", async |cluster| cluster.ctl(&[1])?.run(&["put", "key", "value"]).await?.success())
        .await
        .unwrap();
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn restart_behind_proxy_does_not_move_traffic_to_url_of_another_member() {
    let mut cluster = deploy("proxy").await;
    let wrong = format!("http://{}:{PEER_PORT}", cluster.machines.peer_address(2));
    set_peer_urls(&cluster, 1, [cluster.peer_url(1), wrong]).await;
    cluster.kill(1).await.unwrap();
    cluster.machines.member_mut(0).unwrap().process.wait_for_log("peer became inactive").await.unwrap();
    cluster.start(1).unwrap();
    cluster.wait_until_healthy(1).await.unwrap();
    assert!(!cluster.machines.member(1).unwrap().process.log().contains("failed to publish"));
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn member_is_reached_at_slow_url_if_first_one_leads_to_another_member() {
    let mut cluster = deploy("proxy").await;
    let wrong = format!("http://{}:{PEER_PORT}", cluster.machines.peer_address(1));
    set_peer_urls(&cluster, 2, [wrong, cluster.peer_url(2)]).await;
    cluster.kill(2).await.unwrap();
    // The first response takes more than an election timeout.
    cluster.machines.proxy(2).unwrap().delay(Duration::from_millis(300));
    cluster.start(2).unwrap();
    cluster.wait_until_healthy(2).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn connections_open_although_first_responses_take_seconds() {
    let mut cluster = deploy("proxy").await;
    cluster.kill(1).await.unwrap();
    let source = cluster.machines.peer_address(1).into();
    for at in [0, 2] {
        // The handshake and the first request take two round trips.
        cluster.machines.proxy(at).unwrap().delay_from(source, Duration::from_millis(600));
    }
    cluster.start(1).unwrap();
    cluster.wait_until_healthy(1).await.unwrap();
}

async fn set_peer_urls(cluster: &chaos::Cluster, at: usize, urls: [String; 2]) {
    let mut client = etcd_client::Client::connect([cluster.client_url(at)], None).await.unwrap();
    let id = client.status().await.unwrap().header().unwrap().member_id();
    client.member_update(id, urls).await.unwrap();
}

/// Opens a framed connection to the second member, in the name of the first.
async fn upgrade(cluster: &Cluster, kind: &str) -> TcpStream {
    let [sender, receiver] = cluster.members() else { panic!("two members") };
    let cluster_id = sender.status().await.unwrap().header().unwrap().cluster_id();
    let (from, to) = (sender.id().await.unwrap(), receiver.id().await.unwrap());
    let mut stream = TcpStream::connect(receiver.peer_url().trim_start_matches("http://")).await.unwrap();
    let upgrade = format!(
        "GET /quorate/framed/{kind} HTTP/1.1\r\nHost: peer\r\nConnection: upgrade\r\nUpgrade: quorate-framed/2\r\n\
         x-etcd-cluster-id: {cluster_id:x}\r\nx-server-from: {from:x}\r\nx-raft-to: {to:x}\r\nx-quorate-ping: 1\r\n\r\n"
    );
    stream.write_all(upgrade.as_bytes()).await.unwrap();
    let mut response = [0; 1024];
    let length = stream.read(&mut response).await.unwrap();
    assert!(response[..length].starts_with(b"HTTP/1.1 101"));
    stream
}
