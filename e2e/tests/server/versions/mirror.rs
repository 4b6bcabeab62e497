//! Mirrors a cluster into one that runs an earlier release.

use std::process::Command;
use std::time::Duration;

use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::gateway::Gateway;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};

use super::upgrade::SERVER_CEC0E9D6;
use crate::tenants::quotas::Etcdctl;

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
#[ignore = "needs history"]
async fn cut_over_to_cec0e9d6_copies_quotas_and_warns_of_newer_maxima() {
    // Both are empty, so the target needs no copy.
    let source = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut target = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    target.member(0).set_binary(&binaries::from_history(SERVER_CEC0E9D6).unwrap());
    target.launch_all().await.unwrap();
    Etcdctl::new(&source, 0).ok("quota set /a/ --max-keys 2 --max-db-bytes 1Mi").await;

    let (port, token) = (Port::reserve().unwrap(), source.dir().join("token"));
    std::fs::write(&token, "token").unwrap();
    let [from, to] = [&source, &target].map(|cluster| cluster.members()[0].client_url());
    let address = port.address().to_string();
    let mut command = Command::new(binaries::backup().unwrap());
    command.env_clear().args(["mirror", "--from", &from, "--to", &to, "--listen", &address, "--token-file"]).arg(token);
    let mut mirror = Process::start("mirror", command, &source.dir().join("mirror.log")).unwrap();
    mirror.wait_for_log("connected to the source").await.unwrap();

    let (gateway, headers) = (Gateway::new(&address), [("authorization", "Bearer token")]);
    let cut_over = async || {
        let response = gateway.send_with_headers("POST", "/cut-over", &headers, String::new()).await?;
        Ok(if response.code == 200 { Check::Ready(response.body) } else { Check::Pending(response.body) })
    };
    let report = wait::until("the cut-over", TIMEOUT, cut_over).await.unwrap();
    assert!(report.contains("newer maxima"), "{report}");
    assert_eq!(Etcdctl::new(&target, 0).json("quota list").await[0]["max_keys"], 2);
}
