//! Tests listeners: Unix sockets, plaintext and TLS on one port, and file descriptor exhaustion.

use std::net::TcpStream;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

#[tokio::test]
async fn unix_socket_serves_clients_and_is_removed_on_exit() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    let socket = cluster.dir().join("client.sock");
    // The member must replace a stale socket file.
    std::fs::write(&socket, "").unwrap();
    let member = cluster.members()[0].client_url();
    cluster.member(0).flag(format!("--listen-client-urls={member},unix://{}", socket.display()));
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    for flavour in [Flavour::Quorate, Flavour::Upstream] {
        let ctl = Ctl::etcdctl(flavour, &[format!("unix://{}", socket.display())]).unwrap();
        ctl.run(&["put", "key", "value"]).await.unwrap().success().unwrap();
        assert_eq!(ctl.run(&["get", "key"]).await.unwrap().success().unwrap(), "key\nvalue\n");
    }
    cluster.member(0).terminate().await.unwrap();
    assert!(!socket.exists());
}

#[tokio::test]
async fn port_listed_as_http_and_https_serves_both() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag("--auto-tls").prepare().unwrap();
    let address = cluster.endpoints()[0].clone();
    cluster.member(0).flag(format!("--listen-client-urls=http://{address},https://{address}"));
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    for flavour in [Flavour::Quorate, Flavour::Upstream] {
        let plain = Ctl::etcdctl(flavour, &[format!("http://{address}")]).unwrap();
        plain.run(&["put", "key", "value"]).await.unwrap().success().unwrap();
        let secured = Ctl::etcdctl(flavour, &[format!("https://{address}")]).unwrap();
        let secured = secured.argument("--insecure-skip-tls-verify").argument("--insecure-transport=false");
        assert_eq!(secured.run(&["get", "key"]).await.unwrap().success().unwrap(), "key\nvalue\n");
    }
}

#[tokio::test]
async fn leader_failover_works_with_unix_socket_peers() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).prepare().unwrap();
    let urls = [0, 1, 2].map(|at| format!("unix://{}/peer-{at}.sock", cluster.dir().display()));
    let list = format!("m0={}, m1={}, m2={}", urls[0], urls[1], urls[2]);
    for (at, url) in urls.iter().enumerate() {
        let member = cluster.member(at);
        member.flag(format!("--listen-peer-urls={url}"));
        member.flag(format!("--initial-advertise-peer-urls={url}"));
        member.start(&list).unwrap();
    }
    for at in 0..urls.len() {
        cluster.member(at).ready().await.unwrap();
    }
    let leader = cluster.leader().await.unwrap();
    cluster.member(leader).kill().unwrap();
    cluster.leader().await.unwrap();
    let other = cluster.members()[(leader + 1) % urls.len()].endpoint();
    let ctl = Ctl::etcdctl(Flavour::Quorate, &[other]).unwrap();
    ctl.run(&["put", "key", "value"]).await.unwrap().success().unwrap();
}

#[tokio::test]
async fn connection_flood_leaves_file_descriptors_for_store() {
    const FILES_MAX: usize = 256;
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    cluster.member(0).wrap(&["prlimit", &format!("--nofile={FILES_MAX}")]);
    cluster.launch_all().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    client.put("before", "1", None).await.unwrap();
    // Connections that the member doesn't accept wait in the listen backlog.
    let address = &cluster.endpoints()[0];
    let idle: Vec<TcpStream> = (0..FILES_MAX).map(|_| TcpStream::connect(address).unwrap()).collect();
    for round in 0..3 {
        client.put("beside", round.to_string(), None).await.unwrap();
        // Defragmentation makes RocksDB open new files.
        client.defragment().await.unwrap();
    }
    drop(idle);
    assert_eq!(cluster.client().await.unwrap().get("beside", None).await.unwrap().kvs()[0].value(), b"2");
}
