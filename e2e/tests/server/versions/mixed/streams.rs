//! Tests etcd's view of its connections to a swapped member.

use quorate_e2e::binaries::Flavour;

use super::{Mixed, retry};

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
