//! Tests DNS SRV discovery by members and clients, against a real name server.

use std::path::Path;
use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::{CertSpec, TestCa};
use quorate_e2e::environment::network::Network;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use tempfile::TempDir;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the name server is paused. Longer than the resolver's retry timeout.
const DNS_OUTAGE: Duration = Duration::from_secs(3);

/// Returns a zone with the addresses of the members m0, m1, ... (127.0.0.11, 127.0.0.12, ...), and with SRV records
/// for the members in `listed`.
fn zone(serial: u32, services: &[&str], listed: &[usize]) -> String {
    let mut zone = format!(
        "$ORIGIN example.test.\n$TTL 1\n@ IN SOA ns.example.test. admin.example.test. {serial} 60 60 600 1\n\
         @ IN NS ns.example.test.\nns IN A 127.0.0.1\n"
    );
    for at in 0..3 {
        zone += &format!("m{at} IN A 127.0.0.1{}\n", at + 1);
    }
    for (service, at) in services.iter().flat_map(|service| listed.iter().map(move |at| (service, at))) {
        let port = if service.contains("client") { 2379 } else { 2380 };
        zone += &format!("_{service}._tcp IN SRV 0 0 {port} m{at}.example.test.\n");
    }
    zone
}

const PLAIN_SERVICES: &[&str] = &["etcd-server", "etcd-client"];
const TLS_SERVICES: &[&str] = &["etcd-server-ssl", "etcd-client-ssl"];

/// Members in a network namespace with its own name server.
struct DnsCluster {
    members: Vec<Option<Process>>,
    network: Network,
    scheme: &'static str,
    flags: Vec<String>,
    dir: TempDir,
}

impl DnsCluster {
    async fn new(zone: &str) -> Self {
        Self::with_scheme(zone, "http").await
    }

    async fn with_scheme(zone: &str, scheme: &'static str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let network = Network::start(dir.path(), zone).await.unwrap();
        Self { members: vec![None, None, None], network, scheme, flags: Vec::new(), dir }
    }

    fn start(&mut self, at: usize) {
        let (host, scheme) = (format!("m{at}.example.test"), self.scheme);
        let ip = format!("127.0.0.1{}", at + 1);
        let mut command = self.network.command(&Flavour::Quorate.etcd().unwrap());
        command
            .args(["--name", &format!("m{at}"), "--discovery-srv", "example.test"])
            .arg("--data-dir")
            .arg(self.dir.path().join(format!("m{at}.etcd")))
            .args(["--initial-advertise-peer-urls", &format!("{scheme}://{host}:2380")])
            .args(["--listen-peer-urls", &format!("{scheme}://{ip}:2380")])
            .args(["--advertise-client-urls", &format!("{scheme}://{host}:2379")])
            .args(["--listen-client-urls", &format!("{scheme}://{ip}:2379")])
            .args(&self.flags);
        let log = self.dir.path().join(format!("m{at}.log"));
        self.members[at] = Some(Process::start(&format!("m{at}"), command, &log).unwrap());
    }

    /// Waits until a member has exited with an error, and returns its log.
    async fn failure_log(&mut self, at: usize) -> String {
        let member = self.members[at].as_mut().unwrap();
        assert!(!member.wait_for_exit().await.unwrap().success());
        member.log()
    }

    /// Waits until all three endpoints are healthy, then writes a key with our etcdctl and upstream's, given only the
    /// SRV domain. Only ours checks the health, because upstream's `endpoint health` ignores the domain.
    async fn wait_until_healthy(&mut self, arguments: &[&str]) {
        let ctl = self.network.ctl(&Flavour::Quorate.etcdctl().unwrap());
        let members = &mut self.members;
        let health = [&["-d", "example.test"], arguments, &["endpoint", "health"]].concat();
        wait::until("health of all endpoints in DNS", WAIT_TIMEOUT, async || {
            for member in members.iter_mut().flatten() {
                member.check_running()?;
            }
            let output = ctl.run(&health).await?;
            let all = format!("{}{}", output.stdout, output.stderr);
            Ok(match output.code == 0 && all.matches("is healthy").count() == 3 {
                true => Check::Ready(()),
                false => Check::Pending(all),
            })
        })
        .await
        .unwrap();
        for flavour in [Flavour::Quorate, Flavour::Upstream] {
            let ctl = self.network.ctl(&flavour.etcdctl().unwrap());
            let put = [&["-d", "example.test"], arguments, &["put", "key", "value"]].concat();
            ctl.run(&put).await.unwrap().success().unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn srv_discovery_tolerates_slow_dns() {
    let mut cluster = DnsCluster::new(&zone(1, PLAIN_SERVICES, &[0, 1, 2])).await;
    cluster.network.server().pause().unwrap();
    for at in 0..3 {
        cluster.start(at);
    }
    // This sleep is the injected fault, not a wait for a condition.
    tokio::time::sleep(DNS_OUTAGE).await;
    cluster.network.server().resume().unwrap();
    cluster.wait_until_healthy(&[]).await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn srv_discovery_works_with_mtls() {
    let mut cluster = DnsCluster::with_scheme(&zone(1, TLS_SERVICES, &[0, 1, 2]), "https").await;
    let mut issuer = TestCa::new(cluster.dir.path(), "ca").unwrap();
    let names: Vec<_> = (0..3).map(|at| format!("m{at}.example.test")).chain(["127.0.0.1".to_owned()]).collect();
    let peer_names = names.iter().cloned().chain(["example.test".to_owned()]).collect();
    // By default, clients require the host name in the certificate's SANs.
    let certificate = issuer.sign("member", &CertSpec { names, ..CertSpec::local("a member") }).unwrap();
    let peer = issuer.sign("peer", &CertSpec { names: peer_names, ..CertSpec::local("a member") }).unwrap();
    let ca = issuer.certificate();
    let file = |path: &Path| path.display().to_string();
    for (prefix, certificate) in [("", &certificate), ("peer-", &peer)] {
        cluster.flags.push(format!("--{prefix}cert-file={}", file(&certificate.cert)));
        cluster.flags.push(format!("--{prefix}key-file={}", file(&certificate.key)));
        cluster.flags.push(format!("--{prefix}trusted-ca-file={}", file(&ca)));
    }
    for at in 0..3 {
        cluster.start(at);
    }
    let [cert, key, cacert] = [("cert", &certificate.cert), ("key", &certificate.key), ("cacert", &ca)]
        .map(|(flag, path)| format!("--{flag}={}", file(path)));
    cluster.wait_until_healthy(&[&cert, &key, &cacert]).await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn startup_reports_bad_srv_records_and_succeeds_once_fixed() {
    let mut cluster = DnsCluster::new(&zone(1, &[], &[])).await;
    cluster.start(0);
    let log = cluster.failure_log(0).await;
    assert!(log.contains("error querying DNS SRV records for _etcd-server"), "{log}");

    let set_zone = |cluster: &DnsCluster, serial, services: &[&str], listed: &[usize]| {
        cluster.network.replace_zone(&zone(serial, services, listed)).unwrap();
    };
    set_zone(&cluster, 2, PLAIN_SERVICES, &[1, 2]);
    restart_until_error(&mut cluster, "cannot find local etcd member").await;
    set_zone(&cluster, 3, TLS_SERVICES, &[0, 1, 2]);
    restart_until_error(&mut cluster, "scheme mismatch with expected peer").await;

    set_zone(&cluster, 4, PLAIN_SERVICES, &[0, 1, 2]);
    wait::until("the right records", WAIT_TIMEOUT, async || {
        cluster.start(0);
        let member = cluster.members[0].as_mut().unwrap();
        wait::until("a decision", WAIT_TIMEOUT, async || {
            let decided = member.try_wait()?.is_some() || member.log().contains("starting local member");
            Ok(if decided { Check::Ready(()) } else { Check::Pending(member.log()) })
        })
        .await?;
        Ok(if member.try_wait()?.is_none() { Check::Ready(()) } else { Check::Pending(member.log()) })
    })
    .await
    .unwrap();
    for at in 1..3 {
        cluster.start(at);
    }
    cluster.wait_until_healthy(&[]).await;
}

/// Starts a member repeatedly until it fails for this reason. The name server needs a while to load changed records.
async fn restart_until_error(cluster: &mut DnsCluster, reason: &str) {
    let started = std::time::Instant::now();
    loop {
        cluster.start(0);
        let log = cluster.failure_log(0).await;
        if log.contains(reason) {
            return;
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "{log}");
    }
}
