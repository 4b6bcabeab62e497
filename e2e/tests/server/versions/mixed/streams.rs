//! Tests etcd's view of its connections to a swapped member.

use quorate_e2e::binaries::Flavour;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;

use super::{Mixed, TIMEOUT, retry};

const ETCD: usize = 0;
const SWAPPED: usize = 1;

#[tokio::test]
#[ignore = "needs tools"]
async fn swapped_member_replaces_both_streams_and_passes_strict_check() {
    futures::future::join_all(["3.5", "3.6", "3.7"].map(swap_and_add)).await;
}

async fn swap_and_add(release: &'static str) {
    let mut mixed = Mixed::start(release, 2, &["--log-level=info"]).await;
    let log = mixed.member(ETCD).log_file();
    let append_streams = || {
        let is_match = |line: &&str| line.contains("set message encoder") && line.contains("MsgApp v2");
        std::fs::read_to_string(&log).unwrap().lines().filter(is_match).count()
    };
    mixed.terminate(SWAPPED).await;
    let before = append_streams();
    mixed.swap(SWAPPED, Flavour::Quorate).await;
    retry("a new append stream", async || (append_streams() > before).then_some(()).ok_or(release)).await;
    retry("a put", async || mixed.client(SWAPPED).await.put("key", vec![0; 1 << 20], None).await).await;
    mixed.assert_agreement().await;

    let (mut client, urls) = (mixed.client(ETCD).await, [mixed.member(2).peer_url()]);
    retry("etcd's strict check", async || client.member_add(&urls, None).await).await;
}

/// etcd listens long before it serves, if its disk is slow. It could send its first proposal on an abandoned stream.
#[tokio::test]
async fn no_stream_is_requested_from_peer_that_only_listens() {
    let mut mixed = Mixed::start("3.7", 2, &[]).await;
    mixed.terminate(SWAPPED).await;
    mixed.swap(SWAPPED, Flavour::Quorate).await;
    mixed.kill(ETCD);
    let listener = TcpListener::bind(mixed.member(ETCD).peer_url().trim_start_matches("http://")).await.unwrap();
    let mut open = Vec::new();
    // Enough to include an attempt for each stream.
    for _ in 0..8 {
        let (connection, _) = tokio::time::timeout(TIMEOUT, listener.accept()).await.unwrap().unwrap();
        let mut lines = BufReader::new(connection).lines();
        let request = lines.next_line().await.unwrap().unwrap_or_default();
        assert!(!request.contains("/raft/stream/"), "{request}");
        open.push(lines);
    }
}
