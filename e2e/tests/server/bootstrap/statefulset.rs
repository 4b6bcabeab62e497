//! Tests `etcd statefulset` with processes as pods, and a mock of the Kubernetes API.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use etcd_client::{Client, ConnectOptions, GetOptions};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::TestCa;
use quorate_e2e::chaos;
use quorate_e2e::client::health;
use quorate_e2e::environment::machines::NAME_SERVER;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpListener;

const TIMEOUT: Duration = Duration::from_secs(120);
const PASSWORD: &str = "open sesame";
const FORCED: &str = "this member is now the only one";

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
    set.delete_volumes(0..1);
    set.replicas.store(3, Ordering::SeqCst);
    set.start(0..1);
    set.wait_for_log(0, "waits to join its cluster").await;
    assert_eq!(health::get(address(0, &set.metrics), "/readyz").await.unwrap().0, 503);
    assert_eq!(health::get(address(0, &set.metrics), "/livez").await.unwrap().0, 200);
    set.start(1..3);
    set.wait_until_ready().await;
    let repaired = set.member_ids().await;
    assert_eq!((repaired.len(), repaired.intersection(&founders).count()), (3, 2));

    set.scale_down(1).await;
    assert_eq!(set.member_ids().await.len(), 1);

    // Pod 1 returns with the volume of a removed member.
    set.replicas.store(2, Ordering::SeqCst);
    set.start(1..2);
    set.wait_until_ready().await;
    let found = set.as_root(1, async |client| client.get("key", None).await).await;
    assert_eq!(found.kvs()[0].value(), b"value");
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn pods_join_and_replace_lost_volume_while_dns_is_slow() {
    let mut cluster = pods_with_host_names(Arc::new(3.into())).await;
    cluster.name_server.set_latency(Some(Duration::from_secs(3)));
    cluster.bootstrap().await.unwrap();

    cluster.stop(2).await.unwrap();
    cluster.delete(2, cluster.members[2].data_dir()).await.unwrap();
    cluster.start(2).unwrap();
    cluster.wait_until_healthy(2).await.unwrap();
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
        set.stop(ordinal).await;
        set.start(ordinal..ordinal + 1);
        set.wait_until_ready().await;
    }

    let lost = set.as_root(2, async |client| client.status().await).await.header().unwrap().member_id();
    set.stop(2).await;
    set.delete_volumes(2..3);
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

#[tokio::test]
async fn pod_ignores_force_new_cluster() {
    let mut set = StatefulSet::with_key(2, "before").await;
    set.scale_down(0).await;
    set.member_flags = vec!["--force-new-cluster"];
    set.scale_up(2).await;
    assert!(set.pods.values().all(|pod| pod.log().contains("ignoring --force-new") && !pod.log().contains(FORCED)));
    assert_eq!(set.member_ids().await.len(), 2);
}

#[tokio::test]
async fn recovery_applies_to_named_pod_once_per_id() {
    let mut set = StatefulSet::with_key(3, "before").await;
    // A refused recovery must not wait for its chance.
    set.stop(1).await;
    set.flags = vec!["--recovery-ordinal=1", "--recovery-id=refused"];
    set.start(1..2);
    set.pods.get_mut(&1).unwrap().wait_for_exit().await.unwrap();
    assert!(set.pods.remove(&1).unwrap().log().contains(" is refused: "));
    set.scale_down(0).await;
    set.replicas.store(3, Ordering::SeqCst);
    set.delete_volumes(0..1);
    // Writes that the other pods acknowledge before the named one starts would be lost.
    set.start(2..3);
    set.wait_for_log(2, "waits for the pod of --recovery-ordinal").await;
    set.stop(2).await;
    for (id, is_new) in [("--recovery-id=refused", false), ("--recovery-id=second", true)] {
        set.flags[1] = id;
        set.start(1..2);
        set.wait_for_log(1, "restarting local member").await;
        assert_eq!(set.pods[&1].log().contains(FORCED), is_new);
        set.stop(1).await;
    }

    // Pod 2 still has data. It learns of its removal, and joins after the kubelet has restarted it.
    set.start(0..3);
    assert!(set.pods.remove(&2).unwrap().wait_for_exit().await.unwrap().success());
    set.scale_up(3).await;
    let recovered = set.member_ids().await;
    set.stop(1).await;
    set.put(0, "later").await;
    set.scale_up(3).await;
    set.assert_keys(&["before", "later"]).await;
    assert_eq!(set.member_ids().await, recovered);
}

#[tokio::test]
async fn recovery_from_pod_with_older_log_is_refused() {
    let mut set = StatefulSet::with_key(3, "before").await;
    set.stop(1).await;
    set.put(2, "later").await;
    let assert_refused = async |set: &mut StatefulSet| {
        let mut pod = set.pods.remove(&1).unwrap();
        assert!(!pod.wait_for_exit().await.unwrap().success());
        assert!(pod.log().contains("has a newer Raft log"), "{}", pod.log());
    };
    set.flags = vec!["--recovery-ordinal=1", "--recovery-id=beside-members"];
    set.start(1..2);
    assert_refused(&mut set).await;
    set.scale_down(0).await;
    set.delete_volumes(0..1);

    set.flags[1] = "--recovery-id=beside-waiting-pod";
    set.replicas.store(3, Ordering::SeqCst);
    set.start(0..3);
    assert_refused(&mut set).await;
    set.scale_up(3).await;
    set.assert_keys(&["before", "later"]).await;
}

#[tokio::test]
async fn no_pod_serves_while_volumes_have_two_clusters() {
    let mut set = StatefulSet::with_key(3, "old").await;
    set.scale_down(0).await;
    set.delete_volumes(0..1);
    set.scale_up(1).await;
    set.put(0, "new").await;

    // Even without a quorum, this pod may have the only copy of the right data.
    set.replicas.store(3, Ordering::SeqCst);
    set.start(1..2);
    set.wait_until_refusing(0..2).await;
    set.start(2..3);
    set.wait_until_refusing(0..3).await;

    // A restart of one cluster doesn't hand the clients to the other.
    set.stop(0).await;
    set.wait_for_scale_requests(6).await;
    assert!(set.pods.values().all(|pod| !pod.log().contains("published local member")));

    set.delete_volumes(0..1);
    set.scale_up(3).await;
    set.assert_keys(&["old"]).await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn slow_dns_does_not_hide_second_cluster() {
    let replicas = Arc::new(AtomicUsize::new(3));
    let mut cluster = pods_with_host_names(replicas.clone()).await;
    cluster.bootstrap().await.unwrap();
    for at in 0..3 {
        cluster.kill(at).await.unwrap();
    }
    cluster.delete(0, cluster.members[0].data_dir()).await.unwrap();
    replicas.store(1, Ordering::SeqCst);
    cluster.start(0).unwrap();
    cluster.wait_until_healthy(0).await.unwrap();
    cluster.kill(0).await.unwrap();
    replicas.store(3, Ordering::SeqCst);
    (1..3).for_each(|at| cluster.start(at).unwrap());
    cluster.wait_until_healthy(1).await.unwrap();

    cluster.name_server.set_latency(Some(Duration::from_secs(3)));
    cluster.start(0).unwrap();
    let pod = &mut cluster.machines.member_mut(0).unwrap().process;
    pod.wait_for_log("this pod serves no clients").await.unwrap();
    assert!(!pod.log().rsplit_once("restarting local member").unwrap().1.contains("published local member"));
}

#[tokio::test]
async fn clusters_forced_from_same_data_count_as_two() {
    let mut set = StatefulSet::with_key(2, "key").await;
    set.scale_down(0).await;
    for ordinal in 0..2 {
        let mut command = Command::new(Flavour::Quorate.etcd().unwrap());
        command.arg("--force-new-cluster");
        set.start_pod(ordinal, command);
        set.wait_until_ready().await;
        set.stop(ordinal).await;
    }
    set.replicas.store(2, Ordering::SeqCst);
    set.start(0..2);
    set.wait_until_refusing(0..2).await;
}

#[tokio::test]
async fn root_gets_each_new_password_of_secret() {
    let mut set = StatefulSet::with_key(1, "key").await;
    set.scale_down(0).await;
    set.write_secret(0..1, "while stopped");
    set.scale_up(1).await;
    assert!(set.accepts("while stopped").await && !set.accepts(PASSWORD).await);

    set.write_secret(0..1, "");
    set.wait_for_log(0, "must have 1 to 72 bytes").await;
    assert!(set.accepts("while stopped").await);
    set.write_secret(0..1, PASSWORD);
    set.assert_keys(&["key"]).await;

    // Only a pod without data has the new Secret yet. The leader must not undo the change.
    set.write_secret(1..2, "at a new pod");
    set.scale_up(2).await;
    set.wait_for_log(0, "root's password differs").await;
    assert!(set.accepts("at a new pod").await);

    // A rollback replaces that pod. No other pod has seen the Secret change.
    set.wait_for_log(0, "another pod's version of the Secret").await;
    set.scale_down(1).await;
    set.delete_volumes(1..2);
    set.write_secret(1..2, PASSWORD);
    set.scale_up(2).await;
    assert!(set.accepts(PASSWORD).await);

    // If all pods restart for the rollback, pod 0 forgets that root's password came from a Secret.
    for password in ["rolled back", PASSWORD] {
        set.scale_down(0).await;
        set.write_secret(1..2, password);
        set.scale_up(2).await;
        assert!(set.accepts(password).await);
    }
}

#[tokio::test]
async fn returning_pod_keeps_password_that_was_set_after_secret_changed() {
    let mut set = StatefulSet::with_key(3, "key").await;
    set.stop(2).await;
    set.write_secret(2..3, "missed");
    set.scale_up(3).await;
    assert!(set.accepts("missed").await);
    set.wait_for_log(0, "another pod's version of the Secret").await;
    set.stop(2).await;

    // Pod 2 misses the change back, and the client's.
    set.write_secret(2..3, PASSWORD);
    let options = ConnectOptions::new().with_user("root", "missed");
    let mut client = Client::connect([set.client_url(0)], Some(options)).await.unwrap();
    client.user_change_password("root", "by a client").await.unwrap();

    // All pods restart. An invalid file keeps pod 0 from checking the password until pod 2 has asked it.
    set.scale_down(0).await;
    set.replicas.store(3, Ordering::SeqCst);
    set.start(0..1);
    set.wait_for_log(0, "restarting local member").await;
    set.write_secret(0..1, "");
    set.start(2..3);
    set.wait_for_log(2, "waiting for the other pods to check").await;
    set.write_secret(0..1, PASSWORD);
    set.wait_until_ready().await;
    assert!(set.accepts("by a client").await);

    // Both pods find a new Secret. They wait neither for each other, nor for pod 1, which is still down.
    set.scale_down(0).await;
    set.replicas.store(3, Ordering::SeqCst);
    set.write_secret(0..3, "new to all");
    set.start(0..1);
    set.start(2..3);
    set.wait_until_ready().await;
    assert!(set.accepts("new to all").await);
    assert!(set.pods.values().all(|pod| !pod.log().contains("hasn't checked root's password")));
}

#[tokio::test]
async fn upgrade_keeps_password_that_differs_until_secret_changes() {
    let mut set = StatefulSet::with_key(1, "key").await;
    set.scale_down(0).await;
    // etcd doesn't write this file.
    std::fs::remove_file(set.dir.path().join("0/member/password-file-hash")).unwrap();
    set.write_secret(0..2, "never applied");
    set.scale_up(2).await;
    set.stop(0).await;
    set.scale_up(2).await;
    set.wait_for_log(0, "root's password differs").await;
    assert!(set.accepts(PASSWORD).await);

    set.stop(0).await;
    set.write_secret(0..1, "changed");
    set.scale_up(2).await;
    assert!(set.accepts("changed").await);
}

/// All pods use the same ports, and pod N has the address 127.0.0.1N.
struct StatefulSet {
    pods: BTreeMap<u8, Process>,
    replicas: Arc<AtomicUsize>,
    scale_requests: Arc<AtomicUsize>,
    /// Further flags of `etcd statefulset`.
    flags: Vec<&'static str>,
    member_flags: Vec<&'static str>,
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
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (api_server, replicas) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(replicas)));
        let scale_requests = Arc::<AtomicUsize>::default();
        tokio::spawn(serve_scale(listener, replicas.clone(), scale_requests.clone()));
        let [client, peer, metrics] = [(); 3].map(|()| Port::reserve().unwrap());
        let (pods, flags, member_flags) = Default::default();
        let set = Self { pods, replicas, scale_requests, flags, member_flags, api_server, client, peer, metrics, dir };
        set.write_secret(0..3, PASSWORD);
        set
    }

    /// Starts a cluster in which every pod has the key.
    async fn with_key(replicas: u8, key: &str) -> Self {
        let mut set = Self::new(0).await;
        set.scale_up(replicas).await;
        set.put(0, key).await;
        set.assert_keys(&[key]).await;
        set
    }

    /// Replaces the pods' copies of the Secret atomically, as their kubelets do.
    fn write_secret(&self, ordinals: Range<u8>, password: &str) {
        let new = self.dir.path().join("password");
        for ordinal in ordinals {
            std::fs::write(&new, password).unwrap();
            std::fs::rename(&new, new.with_extension(ordinal.to_string())).unwrap();
        }
    }

    fn delete_volumes(&self, ordinals: Range<u8>) {
        ordinals.for_each(|ordinal| std::fs::remove_dir_all(self.dir.path().join(ordinal.to_string())).unwrap());
    }

    fn start(&mut self, ordinals: Range<u8>) {
        for ordinal in ordinals {
            let mut command = Command::new(Flavour::Quorate.etcd().unwrap());
            command
                .args(["statefulset", "etcd", "--namespace=here", "--credentials-dir=."])
                .arg(format!("--root-password-file=password.{ordinal}"))
                .arg(format!("--api-server=http://{}", self.api_server))
                .arg(format!("--peer-url-pattern=http://127.0.0.1{{ordinal}}:{}", self.peer.number()))
                .args(&self.flags)
                .arg("--")
                .args(&self.member_flags);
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

    async fn stop(&mut self, ordinal: u8) {
        self.pods.remove(&ordinal).unwrap().terminate().await.unwrap();
    }

    /// Starts the missing pods, and waits until all are Ready.
    async fn scale_up(&mut self, replicas: u8) {
        self.replicas.store(replicas.into(), Ordering::SeqCst);
        for ordinal in 0..replicas {
            if !self.pods.contains_key(&ordinal) {
                self.start(ordinal..ordinal + 1);
            }
        }
        self.wait_until_ready().await;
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

    /// Waits until the pods reject probes and clients because of another cluster.
    async fn wait_until_refusing(&self, ordinals: Range<u8>) {
        for ordinal in ordinals {
            for (port, path) in [(&self.metrics, "/readyz"), (&self.client, "/v3/kv/range")] {
                let is_refused = async || {
                    Ok(match health::get(address(ordinal, port), path).await {
                        Ok((503, body)) if body.contains("two clusters") => Check::Ready(()),
                        other => Check::Pending(format!("{other:?}")),
                    })
                };
                wait::until(&format!("a refusal of {path} by pod {ordinal}"), TIMEOUT, is_refused).await.unwrap();
            }
            assert_eq!(health::get(address(ordinal, &self.metrics), "/livez").await.unwrap().0, 200);
        }
    }

    /// A pod reads the scale each time that it checks its siblings.
    async fn wait_for_scale_requests(&self, count: usize) {
        self.scale_requests.store(0, Ordering::SeqCst);
        let have_arrived = async || {
            let seen = self.scale_requests.load(Ordering::SeqCst);
            Ok(if seen >= count { Check::Ready(()) } else { Check::Pending(seen.to_string()) })
        };
        wait::until("requests for the scale", TIMEOUT, have_arrived).await.unwrap();
    }

    async fn wait_for_log(&mut self, ordinal: u8, text: &str) {
        self.pods.get_mut(&ordinal).unwrap().wait_for_log(text).await.unwrap();
    }

    async fn put(&self, ordinal: u8, key: &str) {
        self.as_root(ordinal, async |client| client.put(key, "", None).await).await;
    }

    async fn assert_keys(&self, expected: &[&str]) {
        for ordinal in self.pods.keys() {
            let get_all = async |client: &mut Client| client.get("", Some(GetOptions::new().with_all_keys())).await;
            let found = self.as_root(*ordinal, get_all).await;
            let keys: Vec<_> = found.kvs().iter().map(|pair| pair.key_str().unwrap()).collect();
            assert_eq!(keys, expected, "pod {ordinal}");
        }
    }

    /// Returns whether root can log in at pod 0.
    async fn accepts(&self, password: &str) -> bool {
        let log_in = async || {
            let options = ConnectOptions::new().with_user("root", password).with_timeout(TIMEOUT);
            Ok(match Client::connect([self.client_url(0)], Some(options)).await {
                Err(error) if error.to_string().contains("authentication failed") => Check::Ready(false),
                outcome => Check::from_result(outcome.map(|_| true)),
            })
        };
        wait::until("a response to the login", TIMEOUT, log_in).await.unwrap()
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

/// Prepares three pods on machines of their own, with a name server.
async fn pods_with_host_names(replicas: Arc<AtomicUsize>) -> chaos::Cluster {
    let mut cluster =
        chaos::Cluster::prepare(&"host-names".parse().unwrap(), &Flavour::Quorate.etcd().unwrap()).await.unwrap();
    let entrypoint = cluster.machines.dir().join("entrypoint");
    cluster.members.iter_mut().for_each(|member| member.binary = entrypoint.clone());
    // The test's own address is the name server's.
    let listener = TcpListener::bind((NAME_SERVER, 0)).await.unwrap();
    let script = format!(
        "#!/bin/sh\nexec {:?} statefulset etcd --namespace=here --credentials-dir={:?} --api-server=http://{} \
         '--peer-url-pattern={}' -- \"$@\"",
        cluster.server,
        cluster.machines.dir(),
        listener.local_addr().unwrap(),
        cluster.peer_url(0).replace("m0", "m{ordinal}"),
    );
    std::fs::write(&entrypoint, script).unwrap();
    std::fs::set_permissions(&entrypoint, PermissionsExt::from_mode(0o755)).unwrap();
    std::fs::write(cluster.machines.dir().join("token"), "token").unwrap();
    tokio::spawn(serve_scale(listener, replicas, Arc::default()));
    cluster
}

fn address(ordinal: u8, port: &Port) -> SocketAddr {
    ([127, 0, 0, 10 + ordinal], port.number()).into()
}

async fn serve_scale(listener: TcpListener, replicas: Arc<AtomicUsize>, requests: Arc<AtomicUsize>) {
    while let Ok((stream, _)) = listener.accept().await {
        requests.fetch_add(1, Ordering::SeqCst);
        let replicas = replicas.clone();
        let scale = service_fn(move |_| {
            let count = json!({"replicas": replicas.load(Ordering::SeqCst)});
            let body = json!({"spec": count, "status": count}).to_string();
            std::future::ready(Ok::<_, Infallible>(hyper::Response::new(body)))
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), scale));
    }
}
