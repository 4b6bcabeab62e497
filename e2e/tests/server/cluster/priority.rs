//! Leader priorities. The transcripts and the simulator cover their timing.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};

/// Allows for the backoff after a transfer that fails on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::test]
async fn leadership_moves_to_highest_priority_and_falls_back_to_priority_zero() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let preferred = (cluster.leader().await.unwrap() + 1) % 3;
    let ctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    for (at, member) in cluster.members().iter().enumerate() {
        let command = ["leader-priority", "set", member.name(), if at == preferred { "5" } else { "0" }];
        let set = async || Ok(Check::from_result(ctl.run(&command).await?.success()));
        wait::slowly_until("a new priority", TIMEOUT, set).await.unwrap();
    }
    wait::slowly_until("the preferred leader", TIMEOUT, async || {
        let leader = cluster.leader().await?;
        Ok(if leader == preferred { Check::Ready(()) } else { Check::Pending(format!("member {leader} leads")) })
    })
    .await
    .unwrap();

    cluster.member(preferred).kill().unwrap();
    let successor = cluster.leader().await.unwrap();
    cluster.member(successor).ready().await.unwrap();
}
