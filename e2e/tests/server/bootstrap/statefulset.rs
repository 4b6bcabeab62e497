//! Tests `etcd statefulset` with processes as pods, and a mock of the Kubernetes API.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use etcd_client::{Client, ConnectOptions};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::TestCa;
use quorate_e2e::client::health;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpListener;

const TIMEOUT: Duration = Duration::from_secs(120);
const PASSWORD: &str = "open sesame";

#[tokio::test]
async fn pods_keep_one_cluster_through_volume_loss_and_scaling() {
    let mut set = StatefulSet::new(3).await;
    set.start(0..3);
    set.wait_until_ready().await;
    let anonymous = Client::connect([set.client_url(0)], None).await.unwrap().get("key", None).await;
    assert!(anonymous.unwrap_err().to_string().contains("user name is empty"));
    set.as_root(0, async |client| client.put("key", "value", None).await).await;
    let founders = set.member_ids().await;
    assert_eq!(founders.len(), 3);

    // Pod 0 returns first and without its volume. It must not create another cluster.
    set.scale_down(0).await;
    std::fs::remove_dir_all(set.dir.path().join("0")).unwrap();
    set.replicas.store(3, Ordering::SeqCst);
    set.start(0..1);
    set.pods.get_mut(&0).unwrap().wait_for_log("waits to join its cluster").await.unwrap();
    assert_eq!(health::get(address(0, &set.metrics), "/readyz").await.unwrap().0, 503);
    assert_eq!(health::get(address(0, &set.metrics), "/livez").await.unwrap().0, 200);
    set.start(1..3);
    set.wait_until_ready().await;
    let repaired = set.member_ids().await;
    assert_eq!((repaired.len(), repaired.intersection(&founders).count()), (3, 2));

    set.scale_down(1).await;
    assert_eq!(set.member_ids().await.len(), 1);

    // Pod 1 returns with the volume of a removed member, and with a changed Secret.
    std::fs::write(set.dir.path().join("password"), "another").unwrap();
    set.replicas.store(2, Ordering::SeqCst);
    set.start(1..2);
    set.wait_until_ready().await;
    set.pods.get_mut(&1).unwrap().wait_for_log("root's password differs").await.unwrap();
    let found = set.as_root(1, async |client| client.get("key", None).await).await;
    assert_eq!(found.kvs()[0].value(), b"value");
}

#[tokio::test]
async fn rolling_update_from_etcd_yields_mixed_cluster_that_admits_empty_pod() {
    let mut set = StatefulSet::new(3).await;
    let list = [0, 1, 2].map(|ordinal| format!("{ordinal}=http://{}", address(ordinal, &set.peer))).join(",");
    for ordinal in 0..3 {
        let mut command = Command::new(Flavour::Upstream.etcd().unwrap());
        command.args(["--initial-cluster", &list]);
        set.start_pod(ordinal, command);
    }
    set.wait_until_ready().await;
    for ordinal in [2, 1, 0] {
        set.pods.remove(&ordinal).unwrap().terminate().await.unwrap();
        set.start(ordinal..ordinal + 1);
        set.wait_until_ready().await;
    }

    let lost = set.as_root(2, async |client| client.status().await).await.header().unwrap().member_id();
    set.pods.remove(&2).unwrap().terminate().await.unwrap();
    std::fs::remove_dir_all(set.dir.path().join("2")).unwrap();
    set.start(2..3);
    let advice = format!("etcdctl member remove {lost:x}");
    let is_advised = async || {
        Ok(match set.pods.values().any(|pod| pod.log().contains(&advice)) {
            true => Check::Ready(()),
            false => Check::Pending("no pod has logged it".to_owned()),
        })
    };
    wait::until(&advice, TIMEOUT, is_advised).await.unwrap();
    set.as_root(0, async |client| match client.member_remove(lost).await {
        // An earlier attempt took effect.
        Err(error) if error.to_string().contains("member not found") => Ok(()),
        removed => removed.map(drop),
    })
    .await;
    set.wait_until_ready().await;
    assert!(set.dir.path().join("2/member/takeover").exists());
}

/// All pods use the same ports, and pod N has the address 127.0.0.1N.
struct StatefulSet {
    pods: BTreeMap<u8, Process>,
    replicas: Arc<AtomicUsize>,
    api_server: SocketAddr,
    client: Port,
    peer: Port,
    metrics: Port,
    dir: TempDir,
}

impl StatefulSet {
    async fn new(replicas: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        TestCa::new(dir.path(), "ca").unwrap();
        std::fs::write(dir.path().join("token"), "token").unwrap();
        std::fs::write(dir.path().join("password"), PASSWORD).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (api_server, replicas) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(replicas)));
        tokio::spawn(serve_scale(listener, replicas.clone()));
        let [client, peer, metrics] = [(); 3].map(|()| Port::reserve().unwrap());
        Self { pods: BTreeMap::new(), replicas, api_server, client, peer, metrics, dir }
    }

    fn start(&mut self, ordinals: std::ops::Range<u8>) {
        for ordinal in ordinals {
            let mut command = Command::new(Flavour::Quorate.etcd().unwrap());
            command
                .args([
                    "statefulset",
                    "etcd",
                    "--namespace=here",
                    "--credentials-dir=.",
                    "--root-password-file=password",
                ])
                .arg(format!("--api-server=http://{}", self.api_server))
                .arg(format!("--peer-url-pattern=http://127.0.0.1{{ordinal}}:{}", self.peer.number()))
                .arg("--");
            self.start_pod(ordinal, command);
        }
    }

    /// Appends the member's flags to `command`, and runs it.
    fn start_pod(&mut self, ordinal: u8, mut command: Command) {
        let (name, client) = (ordinal.to_string(), self.client_url(ordinal));
        let peer = format!("http://{}", address(ordinal, &self.peer));
        command
            .env_clear()
            .current_dir(&self.dir)
            .args(["--name", &name, "--data-dir", &name, "--bcrypt-cost=4"])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .arg(format!("--listen-metrics-urls=http://{}", address(ordinal, &self.metrics)));
        let log = self.dir.path().join(format!("{name}.log"));
        std::fs::write(&log, "").unwrap();
        self.pods.insert(ordinal, Process::start(&name, command, &log).unwrap());
    }

    /// Terminates all surplus pods at once, as Kubernetes does.
    async fn scale_down(&mut self, replicas: u8) {
        self.replicas.store(replicas.into(), Ordering::SeqCst);
        let terminations = self.pods.split_off(&replicas).into_values().map(Process::terminate);
        futures::future::try_join_all(terminations).await.unwrap();
    }

    async fn wait_until_ready(&mut self) {
        for (ordinal, pod) in &mut self.pods {
            let is_ready = async || {
                pod.check_running()?;
                Ok(match health::get(address(*ordinal, &self.metrics), "/readyz").await {
                    Ok((200, _)) => Check::Ready(()),
                    other => Check::Pending(format!("{other:?}")),
                })
            };
            wait::until(&format!("readiness of pod {ordinal}"), TIMEOUT, is_ready).await.unwrap();
        }
    }

    async fn member_ids(&self) -> BTreeSet<u64> {
        let list = self.as_root(0, async |client| client.member_list().await).await;
        list.members().iter().map(etcd_client::Member::id).collect()
    }

    /// Sends a request to a pod until it succeeds.
    async fn as_root<T>(&self, ordinal: u8, request: impl AsyncFn(&mut Client) -> Result<T, etcd_client::Error>) -> T {
        let attempt = async || {
            let options = ConnectOptions::new().with_user("root", PASSWORD).with_timeout(TIMEOUT);
            request(&mut Client::connect([self.client_url(ordinal)], Some(options)).await?).await
        };
        wait::until("a response for root", TIMEOUT, async || Ok(Check::from_result(attempt().await))).await.unwrap()
    }

    fn client_url(&self, ordinal: u8) -> String {
        format!("http://{}", address(ordinal, &self.client))
    }
}

fn address(ordinal: u8, port: &Port) -> SocketAddr {
    ([127, 0, 0, 10 + ordinal], port.number()).into()
}

async fn serve_scale(listener: TcpListener, replicas: Arc<AtomicUsize>) {
    while let Ok((stream, _)) = listener.accept().await {
        let replicas = replicas.clone();
        let scale = service_fn(move |_| {
            let count = json!({"replicas": replicas.load(Ordering::SeqCst)});
            let body = json!({"spec": count, "status": count}).to_string();
            std::future::ready(Ok::<_, Infallible>(hyper::Response::new(body)))
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), scale));
    }
}
