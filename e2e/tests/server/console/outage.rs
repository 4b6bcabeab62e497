//! Tests the console without quorum, over plain HTTP.

use etcd_client::{LeaseGrantOptions, LockOptions};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::process::Process;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{LONG_TTL_S, WAIT_TIMEOUT, serve};

/// A console with an HTTP session instead of a browser.
struct Session {
    _process: Process,
    host: String,
    base_path: String,
    cookie: String,
}

impl Session {
    async fn start(cluster: &Cluster, user: &str) -> Session {
        let mut flags = vec![format!("--endpoints={}", cluster.endpoints().join(",")), format!("--user={user}")];
        // Console pages must respond without waiting for an RPC to time out. With timeouts of an hour, a page that does
        // wait fails the test.
        flags.extend(["--dial-timeout=1h", "--command-timeout=1h"].map(str::to_owned));
        let process = serve(cluster.dir(), &flags).await;
        let log = process.log();
        let url = log.split_whitespace().find_map(|word| word.strip_prefix("http://")).unwrap();
        let (host, login) = url.split_once('/').unwrap();
        let session =
            Session { _process: process, host: host.to_owned(), base_path: "/".to_owned(), cookie: String::new() };
        let response = session.shows(login, "</html>").await;
        let cookie = response.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
        let base_path = cookie.split("; ").find_map(|part| part.strip_prefix("Path=")).unwrap().to_owned();
        Session { base_path, cookie: cookie.split(';').next().unwrap().to_owned(), ..session }
    }

    async fn send(&self, method: &str, page: &str, accept: &str) -> TcpStream {
        let Session { host, base_path, cookie, .. } = self;
        let request = format!(
            "{method} {base_path}{page} HTTP/1.0\r\nhost: {host}\r\norigin: http://{host}\r\ncookie: {cookie}\r\n\
             accept: {accept}\r\ncontent-length: 0\r\n\r\n"
        );
        let mut stream = TcpStream::connect(host).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    async fn shows(&self, page: &str, text: &str) -> String {
        read_until(&mut self.send("GET", page, "text/html").await, text).await
    }

    async fn follow(&self, page: &str) -> TcpStream {
        self.send("GET", page, "text/event-stream").await
    }
}

async fn read_until(stream: &mut TcpStream, text: &str) -> String {
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    let mut bytes = Vec::new();
    loop {
        let read = tokio::time::timeout_at(deadline, stream.read_buf(&mut bytes)).await;
        let response = String::from_utf8_lossy(&bytes);
        if response.contains(text) {
            return response.into_owned();
        }
        assert!(matches!(read, Ok(Ok(1..))), "{text} is missing: {response}");
    }
}

async fn survives_quorum_loss(flavour: Flavour) {
    let mut cluster = Cluster::builder(flavour, 3).flag("--bcrypt-cost=4").start().await.unwrap();
    let cluster_id = cluster.members()[0].status().await.unwrap().header().unwrap().cluster_id();
    let mut client = cluster.client().await.unwrap();
    client.put("/a", "stored", None).await.unwrap();
    client.lease_grant(LONG_TTL_S, Some(LeaseGrantOptions::new().with_id(0x1f))).await.unwrap();
    client.lock("job", Some(LockOptions::new().with_lease(0x1f))).await.unwrap();
    client.user_add("root", "hush", None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    cluster.transfer_leadership(2).await.unwrap();
    client.auth_enable().await.unwrap();
    let ctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    let rejected = ctl.run(&["console", "--no-browser", "--user=root:wrong", "--dial-timeout=1h"]).await.unwrap();
    assert!(rejected.success().unwrap_err().to_string().contains("authentication failed"));

    let early = Session::start(&cluster, "root:hush").await;
    cluster.member(0).kill().unwrap();
    let mut overview = early.follow("overview").await;
    let page = read_until(&mut overview, "2 of 3 members reachable").await;
    assert!(page.contains("Degraded") && page.contains(&format!("<code>{cluster_id:x}</code>")), "{page}");
    cluster.member(1).kill().unwrap();
    for (path, text) in [("keys", "2 keys"), ("key?key=/a", "stored"), ("locks?name=job", "holder")] {
        let page = early.shows(path, text).await;
        assert!(page.contains("this data may be stale") && !page.contains("Delete…"), "{page}");
    }
    for path in ["leases", "locks", "access", "edit?key=/a", "act?do=compact"] {
        early.shows(path, " quorum").await;
    }
    for path in ["value?key=/a", "export?prefix=/"] {
        assert!(early.shows(path, "stored").await.contains(".possibly-stale"));
    }
    for path in ["edit?key=/a", "act?do=delete&key=/a", "import?mode=add"] {
        read_until(&mut early.send("POST", path, "*/*").await, "no quorum").await;
    }
    read_until(&mut early.follow("watch").await, "no quorum").await;
    read_until(&mut overview, "Unavailable").await;

    let (late, wrong) = tokio::join!(Session::start(&cluster, "root:hush"), Session::start(&cluster, "root:wrong"));
    let page = read_until(&mut late.follow("overview").await, "Leader history").await;
    assert!(["No quorum", ">reachable<", ">unreachable<"].iter().all(|text| page.contains(text)), "{page}");
    let mut key = late.follow("key?key=/a").await;
    read_until(&mut key, "logs in when quorum returns").await;
    cluster.launch(1).unwrap();
    read_until(&mut key, "Delete…").await;
    wrong.shows("keys", "authentication failed").await;
}

#[tokio::test]
async fn console_serves_stale_reads_and_defers_login_without_quorum() {
    tokio::join!(survives_quorum_loss(Flavour::Quorate), survives_quorum_loss(Flavour::Upstream));
}
