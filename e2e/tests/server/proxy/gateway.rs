//! Tests the TCP proxy `etcd gateway`.

use std::process::Command;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;

#[tokio::test]
async fn gateway_skips_dead_members_and_rejects_itself_as_endpoint() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let port = Port::reserve().unwrap();
    let own = port.address().to_string();
    let gateway = |endpoints: &[String]| {
        let mut command = Command::new(Flavour::Quorate.etcd().unwrap());
        command.args(["gateway", "start", "--retry-delay=1s", "--listen-addr", &own]);
        command.arg(format!("--endpoints={}", endpoints.join(",")));
        Process::start("gateway", command, &cluster.dir().join("gateway.log")).unwrap()
    };
    let mut looping = gateway(&[cluster.endpoints()[0].clone(), own.clone()]);
    assert!(!looping.wait_for_exit().await.unwrap().success());
    assert!(looping.log().contains("forward connections to itself"), "{}", looping.log());

    let mut gateway = gateway(&cluster.endpoints());
    gateway.wait_for_log("ready to proxy client requests").await.unwrap();
    let through = |flavour| Ctl::etcdctl(flavour, std::slice::from_ref(&own)).unwrap();
    for flavour in [Flavour::Quorate, Flavour::Upstream] {
        through(flavour).run(&["put", "key", "value"]).await.unwrap().success().unwrap();
        assert_eq!(through(flavour).run(&["get", "key"]).await.unwrap().success().unwrap(), "key\nvalue\n");
    }
    // The gateway may try any member for the next connection, including the one that is down.
    let leader = cluster.leader().await.unwrap();
    cluster.member((leader + 1) % 3).kill().unwrap();
    for _ in 0..6 {
        through(Flavour::Upstream).run(&["put", "key", "value"]).await.unwrap().success().unwrap();
    }
}
