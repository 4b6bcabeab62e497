//! Runs etcdctl 3.4 against both servers. Its maintenance commands send the whole endpoint as `:authority`.

use std::process::Command;

use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;

const COMMANDS: [&str; 10] = [
    "put a 1",
    "get a",
    "del a",
    "lease list",
    "alarm list",
    "endpoint hashkv",
    "endpoint hashkv --cluster",
    "endpoint status --write-out=fields",
    "endpoint status --write-out=fields --cluster",
    "defrag",
];
/// Fields of `endpoint status` that depend on the ports or on the storage engine.
const VARYING_FIELDS: [&str; 4] = ["ID\"", "\"Leader\"", "\"DBSize\"", "\"Raft"];

/// Runs the commands at an address, a URL, a Unix socket and a gRPC proxy. Returns their output.
async fn transcript(flavour: Flavour) -> Vec<String> {
    let mut cluster = Cluster::builder(flavour, 1).prepare().unwrap();
    let (address, url) = (cluster.member(0).endpoint(), cluster.member(0).client_url());
    let socket = format!("unix://{}", cluster.dir().join("socket").display());
    cluster.member(0).flag(format!("--listen-client-urls={url},{socket}"));
    cluster.launch_all().await.unwrap();

    let port = Port::reserve().unwrap();
    let proxy_url = format!("http://{}", port.address());
    let mut command = Command::new(flavour.etcd().unwrap());
    command.args(["grpc-proxy", "start", "--endpoints", &address, "--listen-addr", &port.address().to_string()]);
    command.args(["--advertise-client-url", &proxy_url]).current_dir(cluster.dir());
    let mut proxy = Process::start("grpc-proxy", command, &cluster.dir().join("proxy.log")).unwrap();
    proxy.wait_for_log("started gRPC proxy").await.unwrap();

    let mut lines = Vec::new();
    for endpoint in [&address, &url, &socket, &proxy_url] {
        let ctl = Ctl::new(binaries::tool("etcdctl-3.4").unwrap());
        let ctl = ctl.argument(format!("--endpoints={endpoint}")).argument("--command-timeout=30s");
        for command in COMMANDS {
            let output = ctl.run(&command.split(' ').collect::<Vec<_>>()).await.unwrap();
            assert_eq!(output.code, 0, "{flavour} at {endpoint}: {command}: {}", output.stderr);
            let printed = output.stdout.replace(&url, "URL").replace(endpoint, "ENDPOINT");
            let stable = printed.lines().filter(|line| !VARYING_FIELDS.iter().any(|field| line.contains(field)));
            lines.extend(stable.map(|line| format!("{command}: {line}")));
        }
    }
    lines
}

#[tokio::test]
#[ignore = "needs tools"]
async fn etcdctl_3_4_prints_same_output_for_every_kind_of_endpoint() {
    assert_eq!(transcript(Flavour::Upstream).await, transcript(Flavour::Quorate).await);
}
