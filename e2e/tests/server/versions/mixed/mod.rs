//! Tests clusters in which Quorate runs beside etcd 3.5, 3.6 or 3.7.

mod applications;
mod clients;
mod differential;
mod faults;
mod finalize;
mod full_disk;
mod kube_apiserver;
mod names;
mod rolling;
mod shadow;
mod streams;
mod v2_store;
mod voters;
mod workload;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs;
use std::path::Path;
use std::time::Duration;

use etcd_client::{Certificate, Client, Identity, MemberAddOptions, Permission, TlsOptions};
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::certs::{CertSpec, TestCa};
use quorate_e2e::client::ctl::{Ctl, Output};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::tls_cluster::enable_mtls;
use quorate_e2e::wait::{self, Check};
use quorate_proto::takeover::takeover_client::TakeoverClient;
use quorate_proto::takeover::{Stage, StatusRequest, StatusResponse};
use tonic::transport::Endpoint;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster that etcd bootstraps. Its members occupy slots, which are indexes of [`Cluster::members`].
struct Mixed {
    cluster: Cluster,
    /// The minor release that [`Flavour::Upstream`] stands for.
    release: &'static str,
    /// The member ID of each occupied slot.
    ids: BTreeMap<usize, u64>,
    tls: Option<TlsOptions>,
    etcdctl: Ctl,
}

impl Mixed {
    /// Starts `voters` members of etcd. The slot `voters` is free.
    async fn start(release: &'static str, voters: usize, flags: &[&str]) -> Self {
        let cluster = Cluster::builder(Flavour::Upstream, voters + 1).prepare().unwrap();
        Self::new(release, cluster).bootstrap(voters, flags).await
    }

    /// Like [`Mixed::start`], with mTLS for clients and peers. The clients' certificate names the user `root`.
    async fn start_secured(release: &'static str, voters: usize, flags: &[&str]) -> Self {
        let mut mixed = Self::new(release, Cluster::builder(Flavour::Upstream, voters + 1).prepare_secured().unwrap());
        let mut ca = TestCa::new(mixed.cluster.dir(), "ca").unwrap();
        let [root, server] = ["root", "server"].map(|name| ca.sign(name, &CertSpec::local(name)).unwrap());
        // For clients with a password. The gateway refuses a certificate with a common name.
        ca.sign("anonymous", &CertSpec::local("")).unwrap();
        let read = |path: &Path| fs::read(path).unwrap();
        let tls = TlsOptions::new()
            .ca_certificate(Certificate::from_pem(read(&ca.certificate())))
            .identity(Identity::from_pem(read(&root.cert), read(&root.key)));
        for at in 0..=voters {
            enable_mtls(mixed.cluster.member(at), &server, &ca.certificate());
            mixed.cluster.member(at).set_client_tls(tls.clone());
        }
        for (flag, file) in [("cacert", ca.certificate()), ("cert", root.cert), ("key", root.key)] {
            mixed.etcdctl = mixed.etcdctl.clone().argument(format!("--{flag}={}", file.display()));
        }
        mixed.tls = Some(tls);
        mixed.bootstrap(voters, flags).await
    }

    fn new(release: &'static str, cluster: Cluster) -> Self {
        let etcdctl = Ctl::new(Flavour::Quorate.etcdctl().unwrap()).argument("--command-timeout=30s");
        Self { cluster, release, ids: BTreeMap::new(), tls: None, etcdctl }
    }

    async fn bootstrap(mut self, voters: usize, flags: &[&str]) -> Self {
        for at in 0..self.cluster.members().len() {
            self.select(at, Flavour::Upstream);
            flags.iter().for_each(|flag| self.cluster.member(at).flag(*flag));
        }
        self.cluster.launch_first(voters).await.unwrap();
        for at in 0..voters {
            self.ids.insert(at, self.member(at).id().await.unwrap());
            // A new cluster has version 3.0 until its leader has reached all members.
            let decided = format!(r#"etcd_cluster_version{{cluster_version="{}"}} 1"#, self.release);
            let is_decided = async || self.member(at).get("/metrics").await.unwrap().1.contains(&decided);
            retry("the cluster version", async || is_decided().await.then_some(()).ok_or("undecided")).await;
        }
        self
    }

    fn member(&self, at: usize) -> &Member {
        &self.cluster.members()[at]
    }

    /// Returns the occupied slots.
    fn slots(&self) -> Vec<usize> {
        self.ids.keys().copied().collect()
    }

    async fn client(&self, at: usize) -> Client {
        self.member(at).client().await.unwrap()
    }

    async fn leader_client(&self) -> Client {
        self.client(self.cluster.leader().await.unwrap()).await
    }

    async fn etcdctl(&self, at: usize, line: &str) -> Output {
        let etcdctl = self.etcdctl.clone().argument(format!("--endpoints={}", self.member(at).client_url()));
        etcdctl.run(&line.split(' ').collect::<Vec<_>>()).await.unwrap()
    }

    fn select(&mut self, at: usize, flavour: Flavour) {
        self.cluster.member(at).set_flavour(flavour);
        if flavour == Flavour::Upstream {
            self.cluster.member(at).set_binary(&binaries::etcd_release(self.release).unwrap());
        }
    }

    /// Starts stopped members, and waits until they are healthy.
    async fn launch(&mut self, slots: &[usize]) {
        self.start_members(slots);
        for &at in slots {
            self.cluster.member(at).ready().await.unwrap();
        }
    }

    fn start_members(&mut self, slots: &[usize]) {
        let entries: Vec<_> = self.ids.keys().map(|&at| self.member(at).initial_entry()).collect();
        for &at in slots {
            self.cluster.member(at).start(&entries.join(",")).unwrap();
        }
    }

    fn kill(&mut self, at: usize) {
        self.assert_alive(at);
        self.cluster.member(at).kill().unwrap();
    }

    async fn terminate(&mut self, at: usize) {
        self.assert_alive(at);
        self.cluster.member(at).terminate().await.unwrap();
    }

    fn assert_alive(&mut self, at: usize) {
        let process = self.cluster.member(at).running().unwrap();
        process.check_running().unwrap();
        // Go's HTTP server survives a panic in a handler.
        assert_eq!(process.log().lines().find(|line| line.starts_with(r#"{"level":"panic""#)), None);
    }

    /// Starts the other server on the data directory of a stopped member.
    async fn swap(&mut self, at: usize, flavour: Flavour) {
        println!("m{at} becomes {flavour}");
        if flavour == Flavour::Upstream {
            let data_dir = format!("--data-dir={}", self.member(at).data_dir().display());
            let revert = ["takeover", "revert", &data_dir, "--to", self.release];
            Ctl::etcdutl(Flavour::Quorate).unwrap().run(&revert).await.unwrap().success().unwrap();
        }
        self.select(at, flavour);
        self.launch(&[at]).await;
    }

    /// Stops running members, and swaps them one at a time.
    async fn switch(&mut self, slots: &[usize], flavour: Flavour) {
        for &at in slots {
            self.terminate(at).await;
            self.swap(at, flavour).await;
        }
    }

    /// Returns how often a member's log has this text.
    fn logged(&self, at: usize, text: &str) -> usize {
        fs::read_to_string(self.member(at).log_file()).unwrap_or_default().matches(text).count()
    }

    /// Increments the byte at `offset` of a pattern in a stopped etcd's database. bbolt has no checksums for data
    /// pages, so etcd doesn't notice. Free pages may hold copies of a row.
    fn corrupt(&self, at: usize, pattern: &[u8], offset: usize) {
        let path = self.member(at).data_dir().join("member/snap/db");
        let mut database = fs::read(&path).unwrap();
        for start in Vec::from_iter(memchr::memmem::find_iter(&database, pattern)) {
            database[start + offset] += 1;
        }
        fs::write(&path, database).unwrap();
    }

    /// Adds a learner in a free slot, starts it, and waits until it is healthy.
    async fn add_learner(&mut self, at: usize, flavour: Flavour) {
        self.start_learner(at, flavour).await;
        self.cluster.member(at).ready().await.unwrap();
    }

    async fn start_learner(&mut self, at: usize, flavour: Flavour) {
        println!("m{at} joins as {flavour}");
        let urls = [self.member(at).peer_url()];
        let add =
            async |client: &mut Client| client.member_add(&urls, Some(MemberAddOptions::new().with_is_learner())).await;
        let id = self.change_member(at, add, |member| member.map(etcd_client::Member::id)).await;
        self.ids.insert(at, id);
        self.select(at, flavour);
        self.cluster.member(at).flag("--initial-cluster-state=existing");
        self.start_members(&[at]);
    }

    async fn promote(&self, at: usize) {
        let promote = async |client: &mut Client| match self.tls {
            // A follower can't forward the user of a certificate to an etcd leader.
            Some(_) => self.leader_client().await.member_promote(self.ids[&at]).await,
            None => client.member_promote(self.ids[&at]).await,
        };
        self.change_member(at, promote, |member| (!member?.is_learner()).then_some(())).await;
    }

    /// Removes a member, kills it if it still runs, and deletes its data.
    async fn remove(&mut self, at: usize) {
        println!("m{at} leaves");
        let id = self.ids.remove(&at).unwrap();
        let remove = async |client: &mut Client| client.member_remove(id).await;
        self.change_member(at, remove, |member| member.is_none().then_some(())).await;
        self.cluster.member(at).kill().unwrap();
        fs::remove_dir_all(self.member(at).data_dir()).unwrap();
    }

    /// Sends a request to the other members in turn, until `outcome` accepts the slot's entry in all their member lists.
    /// The response doesn't count, because a request that timed out may have taken effect.
    async fn change_member<T, R>(
        &self,
        at: usize,
        request: impl AsyncFn(&mut Client) -> Result<R, etcd_client::Error>,
        outcome: impl Fn(Option<&etcd_client::Member>) -> Option<T>,
    ) -> T {
        let urls = [self.member(at).peer_url()];
        let others = self.ids.keys().filter(|&&other| other != at && self.member(other).is_started());
        let mut clients = futures::future::join_all(others.map(|&other| self.client(other))).await;
        let check = async || {
            clients.rotate_left(1);
            let error = request(&mut clients[0]).await.err();
            let mut accepted = None;
            for client in &mut clients {
                let list = client.member_list().await.ok();
                accepted = list.and_then(|list| outcome(list.members().iter().find(|one| one.peer_urls() == urls)));
                if accepted.is_none() {
                    break;
                }
            }
            Ok(Check::from_result(accepted.ok_or(format!("{error:?}"))))
        };
        wait::slowly_until(&format!("a membership change of m{at}"), TIMEOUT, check).await.unwrap()
    }

    /// Returns the takeover status of a Quorate member.
    async fn status(&self, at: usize) -> StatusResponse {
        let mut endpoint = Endpoint::from_shared(self.member(at).client_url()).unwrap().timeout(TIMEOUT);
        if let Some(tls) = &self.tls {
            endpoint = endpoint.tls_config(tls.clone()).unwrap();
        }
        TakeoverClient::new(endpoint.connect_lazy()).status(StatusRequest {}).await.unwrap().into_inner()
    }

    /// Waits until all Quorate members report this stage.
    async fn wait_for_stage(&self, stage: Stage) {
        for &at in self.ids.keys().filter(|&&at| self.member(at).flavour() == Flavour::Quorate) {
            retry(&format!("stage {stage:?} on m{at}"), async || {
                let status = self.status(at).await;
                if status.stage() == stage { Ok(()) } else { Err(status) }
            })
            .await;
        }
    }

    /// Waits until a shadow member has found its data equal to a peer's.
    async fn wait_for_shadow(&self, at: usize) {
        retry("the shadow's comparison", async || match self.status(at).await.comparison {
            Some(comparison) if comparison.agreed_revision > 0 => Ok(()),
            other => Err(other),
        })
        .await;
    }

    /// Asserts that all members run under their IDs, and have the same key history. Works under load, but not with
    /// learners, which don't serve HashKV.
    async fn assert_agreement(&mut self) {
        let (mut revision, mut hashes) = (None, BTreeMap::new());
        for (at, id) in self.ids.clone() {
            self.assert_alive(at);
            let mut client = self.client(at).await;
            // After a linearizable read, the member has applied all acknowledged writes and compactions.
            let header = retry("a read", async || client.get("any", None).await).await.take_header().unwrap();
            assert_eq!(header.member_id(), id);
            let revision = *revision.get_or_insert(header.revision());
            let hash = retry("a hash", async || client.hash_kv(revision).await).await;
            hashes.insert(at, (hash.compact_version(), hash.hash()));
        }
        assert_eq!(hashes.values().min(), hashes.values().max(), "at revision {revision:?}: {hashes:?}");
    }
}

impl Drop for Mixed {
    fn drop(&mut self) {
        let logs = format!("{}-logs", self.cluster.dir().display());
        if std::thread::panicking() && fs::create_dir(&logs).is_ok() {
            for member in self.cluster.members() {
                // A slot that was never used has no log.
                let _ = fs::copy(member.log_file(), format!("{logs}/{}.log", member.name()));
            }
            eprintln!("the full logs are in {logs}");
        }
    }
}

/// Adds root, and a user who may read and write `prefix`.
async fn add_users(root: &mut Client, user: &str, password: &str, prefix: &str) {
    for name in ["root", user] {
        retry("a role", async || or_applied(root.role_add(name).await, "already exists")).await;
        retry("a user", async || or_applied(root.user_add(name, password, None).await, "already exists")).await;
        retry("the user's role", async || root.user_grant_role(name, name).await).await;
    }
    let permission = Permission::read_write(prefix).with_prefix();
    retry("a permission", async || root.role_grant_permission(user, permission.clone()).await).await;
}

/// Treats the error `applied` as a success, because it shows that an earlier attempt took effect.
fn or_applied<T>(result: Result<T, etcd_client::Error>, applied: &str) -> Result<(), String> {
    match result.map_err(|error| error.to_string()) {
        Err(error) if !error.contains(applied) => Err(error),
        _ => Ok(()),
    }
}

/// Repeats an attempt until it succeeds.
async fn retry<T, E: Debug>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let check = async || Ok(Check::from_result(attempt().await.map_err(|error| format!("{error:?}"))));
    wait::until(what, TIMEOUT, check).await.unwrap()
}
