//! Runs CoreDNS's etcd plugin against a three-member cluster with TLS and authentication.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;
use quorate_e2e::binaries::{Flavour, tool};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::tls_cluster::TlsCluster;
use quorate_e2e::wait::{self, Check};

/// How long requests may fail after a member is killed.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const NAME: &str = "a.skydns.local.";
const AUTH_SETUP: &[&[&str]] = &[
    &["user", "add", "root:secret"],
    &["user", "grant-role", "root", "root"],
    &["role", "add", "dns"],
    &["role", "grant-permission", "dns", "read", "/skydns/", "--prefix"],
    &["user", "add", "coredns:secret"],
    &["user", "grant-role", "coredns", "dns"],
    &["auth", "enable"],
];

fn start_coredns(secured: &TlsCluster, port: &Port) -> Process {
    let endpoints: Vec<String> = secured.cluster.members().iter().map(|member| member.client_url()).collect();
    let file = |path: &Path| path.display().to_string();
    let corefile = format!(
        "skydns.local:{} {{\n  bind 127.0.0.1\n  errors\n  etcd {{\n    path /skydns\n    endpoint {}\n    \
         credentials coredns secret\n    tls {} {} {}\n  }}\n}}\n",
        port.number(),
        endpoints.join(" "),
        file(&secured.client.cert),
        file(&secured.client.key),
        file(&secured.ca.certificate()),
    );
    let path = secured.dir.path().join("Corefile");
    std::fs::write(&path, corefile).unwrap();
    let mut command = Command::new(tool("coredns").unwrap());
    command.arg("-conf").arg(path);
    Process::start("coredns", command, &secured.dir.path().join("coredns.log")).unwrap()
}

/// Returns a resolver that uses only this server and has no cache.
fn resolver(server: SocketAddr) -> TokioResolver {
    let mut connection = ConnectionConfig::tcp();
    connection.port = server.port();
    let server = NameServerConfig::new(server.ip(), true, vec![connection]);
    let config = ResolverConfig::from_name_servers(vec![server]);
    let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
    builder.options_mut().cache_size = 0;
    builder.build().unwrap()
}

/// Returns the addresses of [`NAME`], or an empty list if the name doesn't exist.
async fn resolve(resolver: &TokioResolver) -> Vec<IpAddr> {
    wait::until("a DNS response", RECOVERY_TIMEOUT, async || {
        Ok(match resolver.ipv4_lookup(NAME).await {
            Ok(found) => Check::Ready(found.answers().iter().filter_map(|record| address(&record.data)).collect()),
            Err(error) if error.is_nx_domain() => Check::Ready(Vec::new()),
            Err(error) => Check::Pending(error.to_string()),
        })
    })
    .await
    .unwrap()
}

fn address(data: &RData) -> Option<IpAddr> {
    match data {
        RData::A(address) => Some(address.0.into()),
        _ => None,
    }
}

/// Retries an etcdctl write until it succeeds.
async fn write(ctl: &Ctl, arguments: &[&str]) {
    wait::until("a write", RECOVERY_TIMEOUT, async || {
        let output = ctl.run(arguments).await?;
        Ok(if output.code == 0 { Check::Ready(()) } else { Check::Pending(output.stderr) })
    })
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "needs tools"]
async fn coredns_serves_latest_record_after_any_member_is_killed() {
    let mut secured = TlsCluster::prepare(Flavour::under_test(), 3, &[]).unwrap();
    secured.start().await.unwrap();
    let ctl = secured.ctl(Flavour::Upstream, Some(&secured.client)).unwrap();
    for step in AUTH_SETUP {
        ctl.run(step).await.unwrap().success().unwrap();
    }
    let ctl = ctl.argument("--user=root:secret");
    let port = Port::reserve().unwrap();
    let mut coredns = start_coredns(&secured, &port);
    let resolver = resolver(port.address());
    assert!(resolve(&resolver).await.is_empty());

    // Kill each member in turn, so that the leader is killed too.
    for at in 0..3 {
        secured.cluster.member(at).kill().unwrap();
        let address = Ipv4Addr::new(10, 0, 0, at as u8 + 1);
        write(&ctl, &["put", "/skydns/local/skydns/a", &format!("{{\"host\":\"{address}\"}}")]).await;
        assert_eq!(resolve(&resolver).await, [address]);
        secured.cluster.launch(at).unwrap();
        secured.cluster.member(at).ready().await.unwrap();
    }
    write(&ctl, &["del", "/skydns/local/skydns/a"]).await;
    assert!(resolve(&resolver).await.is_empty());
    coredns.check_running().unwrap();
}
