//! Tests membership changes, including under client load and with members killed during each change.

use std::time::Duration;

use etcd_client::{Client, GetOptions, MemberAddOptions};
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::history::{Committed, Progress, Traffic, check};
use quorate_e2e::port::Port;
use quorate_e2e::wait::{self, Check};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const PREFIX: &str = "h/";
const CLIENTS: usize = 10;
const KEYS: u32 = 12;
/// Timeout for a membership change. Like etcd, the server rejects changes until every member has been connected for 5
/// s.
const RECONFIG_TIMEOUT: Duration = Duration::from_secs(30);
const CALLS_BETWEEN_STEPS: u64 = 50;

/// A cluster under reconfiguration. Commands alternate between our etcdctl and upstream's.
struct ScalingCluster {
    cluster: Cluster,
    /// Indexes of the running members.
    running: Vec<usize>,
    /// Value of `--initial-cluster` for each member. A member that is killed early needs it for its next start.
    initial_clusters: [String; 5],
    random: StdRng,
    progress: Progress,
    calls: usize,
}

impl ScalingCluster {
    async fn ctl(&mut self, arguments: &[&str]) -> Result<String, Error> {
        let flavour = [Flavour::Quorate, Flavour::Upstream][self.calls % 2];
        self.calls += 1;
        let endpoints: Vec<String> = self.running.iter().map(|at| self.cluster.members()[*at].endpoint()).collect();
        Ctl::etcdctl(flavour, &endpoints)?.run(arguments).await?.success()
    }

    /// Returns the line of `member list` for a member, or `None` if the member isn't listed.
    async fn list_entry(&mut self, at: usize) -> Result<Option<String>, Error> {
        let peer_url = self.cluster.members()[at].peer_url();
        let list = self.ctl(&["member", "list"]).await?;
        Ok(list.lines().find(|line| line.contains(&peer_url)).map(str::to_owned))
    }

    async fn id(&mut self, at: usize) -> Result<Option<String>, Error> {
        Ok(self.list_entry(at).await?.and_then(|line| line.split(", ").next().map(str::to_owned)))
    }

    /// Retries a membership change until `member list` shows it. A failed attempt is inconclusive, because the leader
    /// may have been killed during it.
    async fn retry_until_listed(
        &mut self,
        what: &str,
        at: usize,
        arguments: &[&str],
        done: impl Fn(Option<&str>) -> bool,
    ) {
        let this = &mut *self;
        wait::until(what, RECONFIG_TIMEOUT, async || {
            match this.list_entry(at).await {
                Ok(line) if done(line.as_deref()) => return Ok(Check::Ready(())),
                Ok(_) => {}
                Err(error) => return Ok(Check::Pending(error.to_string())),
            }
            let changed = this.ctl(arguments).await;
            Ok(Check::Pending(changed.err().map(|error| error.to_string()).unwrap_or_default()))
        })
        .await
        .unwrap();
    }

    async fn crash_random_member(&mut self) {
        let victim = self.running[self.random.random_range(0..self.running.len())];
        self.cluster.member(victim).kill().unwrap();
        self.cluster.member(victim).start(&self.initial_clusters[victim]).unwrap();
    }

    async fn wait_for_progress(&self, after: &str) {
        let goal = self.progress.acknowledged() + CALLS_BETWEEN_STEPS;
        wait::until(&format!("{CALLS_BETWEEN_STEPS} calls after {after}"), RECONFIG_TIMEOUT, async || {
            let now = self.progress.acknowledged();
            Ok(if now >= goal { Check::Ready(()) } else { Check::Pending(format!("{} to go", goal - now)) })
        })
        .await
        .unwrap();
    }

    async fn add(&mut self, at: usize, as_learner: bool) {
        let (name, peer_url) = (self.cluster.members()[at].name().to_owned(), self.cluster.members()[at].peer_url());
        let peer_urls = format!("--peer-urls={peer_url}");
        let mut arguments = vec!["member", "add", &name, &peer_urls];
        if as_learner {
            arguments.push("--learner");
        }
        self.retry_until_listed("a member added", at, &arguments, |line| line.is_some()).await;
        self.crash_random_member().await;
        self.wait_for_progress("a kill between adding and starting").await;

        let list: Vec<String> =
            self.running.iter().chain([&at]).map(|at| self.cluster.members()[*at].initial_entry()).collect();
        self.cluster.member(at).flag("--initial-cluster-state=existing");
        self.initial_clusters[at] = list.join(",");
        self.cluster.member(at).start(&self.initial_clusters[at]).unwrap();
        self.running.push(at);
        self.crash_random_member().await;
        self.cluster.member(at).ready().await.unwrap();
        if as_learner {
            let id = self.id(at).await.unwrap().unwrap();
            let promote = ["member", "promote", id.as_str()];
            self.retry_until_listed("a learner promoted", at, &promote, |line| {
                line.is_some_and(|line| line.ends_with("false"))
            })
            .await;
        }
        self.wait_for_progress("a member joined").await;
    }

    async fn remove(&mut self, at: usize) {
        let id = self.id(at).await.unwrap().unwrap();
        let others: Vec<usize> = self.running.iter().copied().filter(|other| *other != at).collect();
        if others.len() > 2 {
            self.crash_random_member().await;
        }
        self.retry_until_listed("a member removed", at, &["member", "remove", &id], |line| line.is_none()).await;
        self.running = others;
        let status = self.cluster.member(at).running().unwrap().wait_for_exit().await.unwrap();
        assert!(status.success(), "a removed member must exit with code 0: {status}");
        self.wait_for_progress("a member left").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs time"]
async fn cluster_scales_to_five_and_back_to_one_under_load() {
    let seed = rand::random();
    println!("seed {seed}");
    let mut cluster = Cluster::builder(Flavour::under_test(), 5).prepare().unwrap();
    let traffic = Traffic::start(&cluster.endpoints(), PREFIX, CLIENTS, KEYS, seed);
    let first = cluster.members()[0].initial_entry();
    cluster.member(0).start(&first).unwrap();
    cluster.member(0).ready().await.unwrap();
    let progress = traffic.progress();
    let mut scaling = ScalingCluster {
        cluster,
        running: vec![0],
        initial_clusters: [first, String::new(), String::new(), String::new(), String::new()],
        random: StdRng::seed_from_u64(seed),
        progress,
        calls: 0,
    };
    scaling.wait_for_progress("the start").await;
    for at in 1..5 {
        scaling.add(at, at % 2 == 0).await;
    }
    for left in (1..5).rev() {
        let at = match left % 2 {
            0 => scaling.leader().await,
            _ => scaling.running[scaling.random.random_range(0..=left)],
        };
        scaling.remove(at).await;
    }
    let operations = traffic.stop().await.unwrap();
    let last = scaling.running[0];
    let list = scaling.ctl(&["member", "list"]).await.unwrap();
    assert_eq!(list.lines().count(), 1, "{list}");
    let mut client = scaling.cluster.member(last).client().await.unwrap();
    let history = Committed::read(&mut client, PREFIX).await.unwrap();
    let verdict = check(&operations, &history).unwrap_or_else(|violation| panic!("{violation}"));
    println!("{verdict:?}");
    assert!(verdict.writes > 500, "too little traffic to mean anything: {verdict:?}");
}

impl ScalingCluster {
    async fn leader(&self) -> usize {
        let this = self;
        wait::until("a leader", RECONFIG_TIMEOUT, async || {
            for at in &this.running {
                let Ok(mut client) = this.cluster.members()[*at].client().await else { continue };
                let Ok(status) = client.status().await else { continue };
                if status.header().map(|header| header.member_id()) == Some(status.leader()) {
                    return Ok(Check::Ready(*at));
                }
            }
            Ok(Check::Pending("no member leads".to_owned()))
        })
        .await
        .unwrap()
    }
}

#[tokio::test]
#[ignore = "needs time"]
async fn force_new_cluster_recovers_from_quorum_loss() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let mut client = cluster.members()[leader].client().await.unwrap();
    for key in 0..100 {
        client.put(format!("key {key}"), "value", None).await.unwrap();
    }
    cluster.hashes().await.unwrap();
    for at in 0..3 {
        cluster.member(at).kill().unwrap();
    }
    let survivor = (leader + 1) % 3;
    let list = cluster.initial_cluster().to_owned();
    cluster.member(survivor).flag("--force-new-cluster");
    // Start twice, because the flag must be idempotent.
    for _ in 0..2 {
        cluster.member(survivor).start(&list).unwrap();
        cluster.member(survivor).ready().await.unwrap();
        cluster.member(survivor).terminate().await.unwrap();
    }
    cluster.member(survivor).flag("--force-new-cluster=false");
    cluster.member(survivor).start(&list).unwrap();
    cluster.member(survivor).ready().await.unwrap();
    let mut client = cluster.members()[survivor].client().await.unwrap();
    assert_eq!(client.get("key ", Some(etcd_client::GetOptions::new().with_prefix())).await.unwrap().count(), 100);
    assert_eq!(client.member_list().await.unwrap().members().len(), 1);

    // One of the lost members joins again as a new member.
    let lost = (survivor + 1) % 3;
    let peer_url = cluster.members()[lost].peer_url();
    client.member_add([peer_url], None).await.unwrap();
    std::fs::remove_dir_all(cluster.members()[lost].data_dir()).unwrap();
    let list = [survivor, lost].map(|at| cluster.members()[at].initial_entry()).join(",");
    cluster.member(lost).flag("--initial-cluster-state=existing");
    cluster.member(lost).start(&list).unwrap();
    cluster.member(lost).ready().await.unwrap();
    let hashes = cluster.hashes().await.unwrap();
    assert!(hashes.len() == 2 && hashes[0] == hashes[1], "{hashes:?}");
}

/// Every member keeps the flag: one has used it, and the others have joined with it on empty directories.
#[tokio::test]
async fn leftover_force_new_cluster_flag_discards_no_writes_when_its_member_starts_first() {
    const IGNORED: &str = "ignoring --force-new-cluster";
    let mut cluster = Cluster::builder(Flavour::Quorate, 2).start().await.unwrap();
    cluster.kill_all().unwrap();
    cluster.member(0).flag("--force-new-cluster");
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    let peer_url = cluster.members()[1].peer_url();
    cluster.members()[0].client().await.unwrap().member_add([peer_url], None).await.unwrap();
    std::fs::remove_dir_all(cluster.members()[1].data_dir()).unwrap();
    cluster.member(1).flag("--initial-cluster-state=existing");
    cluster.member(1).flag("--force-new-cluster");
    cluster.launch(1).unwrap();
    cluster.member(1).ready().await.unwrap();
    crate::recovery::data_loss::wait_for_promotion(&mut cluster, 1, &Default::default()).await;

    let count = async |cluster: &mut Cluster, at: usize| {
        cluster.member(at).ready().await.unwrap();
        cluster.members()[at].client().await.unwrap().member_list().await.unwrap().members().len()
    };
    for (first, second) in [(0, 1), (1, 0)] {
        cluster.kill_all().unwrap();
        std::fs::remove_file(cluster.members()[first].log_file()).unwrap();
        cluster.launch(first).unwrap();
        cluster.member(first).running().unwrap().wait_for_log("restarting local member").await.unwrap();
        cluster.launch(second).unwrap();
        assert_eq!([count(&mut cluster, 0).await, count(&mut cluster, 1).await], [2, 2]);
        assert!(cluster.member(first).running().unwrap().log().contains(IGNORED));
    }

    // The log line names the file whose deletion permits a second recovery.
    cluster.kill_all().unwrap();
    std::fs::remove_file(cluster.members()[0].data_dir().join("member/forced")).unwrap();
    cluster.launch(0).unwrap();
    assert_eq!(count(&mut cluster, 0).await, 1);
}

#[tokio::test]
async fn shared_force_new_cluster_flag_forms_no_second_cluster() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 2).start().await.unwrap();
    cluster.kill_all().unwrap();
    (0..2).for_each(|at| cluster.member(at).flag("--force-new-cluster"));
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    cluster.launch(1).unwrap();
    let removed = cluster.member(1).running().unwrap();
    assert!(!removed.wait_for_exit().await.unwrap().success());
    assert!(removed.log().contains("has already forced a new cluster"), "{}", removed.log());
}

/// A removed member must always exit, whatever it was doing when it was removed.
#[tokio::test]
#[ignore = "needs time"]
async fn member_removed_during_restart_exits_and_can_be_replaced() {
    const ROUNDS: usize = 8;
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let list = cluster.initial_cluster().to_owned();
    let peer_url = cluster.members()[2].peer_url();
    let mut client = cluster.members()[0].client().await.unwrap();
    cluster.member(2).flag("--initial-cluster-state=existing");
    for _ in 0..ROUNDS {
        let members = client.member_list().await.unwrap();
        let id = members.members().iter().find(|member| member.peer_urls() == [peer_url.clone()]).unwrap().id();
        cluster.member(2).kill().unwrap();
        cluster.member(2).start(&list).unwrap();
        wait::until("a member removed", RECONFIG_TIMEOUT, async || {
            Ok(Check::from_result(client.member_remove(id).await.map(drop)))
        })
        .await
        .unwrap();
        let status = cluster.member(2).running().unwrap().wait_for_exit().await.unwrap();
        assert!(status.success(), "a removed member must exit with code 0: {status}");

        std::fs::remove_dir_all(cluster.members()[2].data_dir()).unwrap();
        wait::until("a member added", RECONFIG_TIMEOUT, async || {
            Ok(Check::from_result(client.member_add([peer_url.clone()], None).await.map(drop)))
        })
        .await
        .unwrap();
        cluster.member(2).start(&list).unwrap();
        cluster.member(2).ready().await.unwrap();
    }
    cluster.check_hashes_match().await.unwrap();
}

/// A new member must notice its removal and exit, even if it has never received a Raft entry. To keep entries from
/// reaching it, the test makes it listen on a different port than its advertised peer URL.
#[tokio::test]
async fn member_removed_before_first_raft_entry_exits() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 2).prepare().unwrap();
    let (mut client, id) = first_member_and_learner(&mut cluster).await;
    let elsewhere = Port::reserve().unwrap();
    cluster.member(1).flag(format!("--listen-peer-urls={}", elsewhere.url()));
    cluster.launch(1).unwrap();
    let wal_dir = cluster.members()[1].data_dir().join("member/wal");
    wait::until("a member that has joined", RECONFIG_TIMEOUT, async || {
        Ok(if wal_dir.exists() { Check::Ready(()) } else { Check::Pending("it has no WAL".to_owned()) })
    })
    .await
    .unwrap();
    client.member_remove(id).await.unwrap();
    let status = cluster.member(1).running().unwrap().wait_for_exit().await.unwrap();
    assert!(status.success(), "a removed member must exit with code 0: {status}");
}

/// Promoting a learner that is down must fail, even if it had caught up. The cluster would otherwise have two voters,
/// one of them down, and lose quorum.
#[tokio::test]
async fn caught_up_learner_is_not_promoted_while_down() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 2).prepare().unwrap();
    let (mut client, id) = first_member_and_learner(&mut cluster).await;
    cluster.launch(1).unwrap();
    cluster.member(1).ready().await.unwrap();
    client.put("key", "before", None).await.unwrap();
    let mut learner = cluster.members()[1].client().await.unwrap();
    wait::until("a learner that has caught up", RECONFIG_TIMEOUT, async || {
        let read = learner.get("key", Some(GetOptions::new().with_serializable())).await.unwrap();
        Ok(if read.count() == 1 { Check::Ready(()) } else { Check::Pending("it lacks the key".to_owned()) })
    })
    .await
    .unwrap();

    cluster.member(1).kill().unwrap();
    let refusal = client.member_promote(id).await.unwrap_err().to_string();
    assert!(refusal.contains("can only promote a learner member which is in sync with leader"), "{refusal}");
    client.put("key", "after", None).await.unwrap();

    cluster.launch(1).unwrap();
    wait::until("a learner promoted", RECONFIG_TIMEOUT, async || {
        Ok(Check::from_result(client.member_promote(id).await.map(drop)))
    })
    .await
    .unwrap();
}

/// Starts the first member alone, and adds the second one as a learner without starting it. Returns a client and the
/// learner's id.
async fn first_member_and_learner(cluster: &mut Cluster) -> (Client, u64) {
    let first = cluster.members()[0].initial_entry();
    cluster.member(0).start(&first).unwrap();
    cluster.member(0).ready().await.unwrap();
    let mut client = cluster.members()[0].client().await.unwrap();
    let options = MemberAddOptions::new().with_is_learner();
    let added = client.member_add([cluster.members()[1].peer_url()], Some(options)).await.unwrap();
    cluster.member(1).flag("--initial-cluster-state=existing");
    (client, added.member().unwrap().id())
}

/// Adds a learner that never starts, retrying until the cluster accepts it. This is a way to wait until membership
/// changes are allowed: `--strict-reconfig-check` rejects them until all members have been connected for a while.
async fn add_learner(client: &mut Client) -> u64 {
    wait::until("a learner to be added", RECONFIG_TIMEOUT, async || {
        let options = MemberAddOptions::new().with_is_learner();
        Ok(match client.member_add(["http://127.0.0.1:1"], Some(options)).await {
            Ok(added) => Check::Ready(added.member().unwrap().id()),
            Err(error) => Check::Pending(error.to_string()),
        })
    })
    .await
    .unwrap()
}

#[tokio::test]
async fn member_add_succeeds_right_after_missed_heartbeat() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let mut client = cluster.members()[leader].client().await.unwrap();
    let learner = add_learner(&mut client).await;
    client.member_remove(learner).await.unwrap();

    let address = cluster.members()[leader].endpoint().parse().unwrap();
    let heartbeat_failures = async || {
        let (_, metrics) = health::get(address, "/metrics").await?;
        Ok(metrics.lines().filter(|line| line.starts_with("etcd_network_peer_sent_failures_total")).collect::<String>())
    };
    let before = heartbeat_failures().await.unwrap();
    let paused = cluster.member((leader + 1) % 3).running().unwrap();
    paused.pause().unwrap();
    wait::until("a failed heartbeat", RECONFIG_TIMEOUT, async || {
        let now = heartbeat_failures().await?;
        Ok(if now == before { Check::Pending(format!("{now:?}")) } else { Check::Ready(()) })
    })
    .await
    .unwrap();
    paused.resume().unwrap();
    let options = MemberAddOptions::new().with_is_learner();
    client.member_add(["http://127.0.0.1:1"], Some(options)).await.unwrap();
}

#[tokio::test]
async fn cluster_keeps_serving_while_member_changes_peer_url() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let port = Port::reserve().unwrap();
    let mut client = cluster.members()[leader].client().await.unwrap();
    let id = client.status().await.unwrap().header().unwrap().member_id();
    client.member_update(id, [port.url()]).await.unwrap();
    let write_via_all = async |cluster: &Cluster| {
        for member in cluster.members() {
            member.client().await.unwrap().put("key", member.name(), None).await.unwrap();
        }
    };
    write_via_all(&cluster).await;

    // Restart on the new peer URL, and then on the old one without another `member update`.
    for url in [port.url(), cluster.members()[leader].peer_url()] {
        let moved = cluster.member(leader);
        moved.terminate().await.unwrap();
        moved.flag(format!("--listen-peer-urls={url}"));
        moved.start("").unwrap();
        moved.ready().await.unwrap();
        write_via_all(&cluster).await;
    }
}

#[tokio::test]
async fn removing_leader_succeeds_without_retry() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let mut client = cluster.members()[(leader + 1) % 3].client().await.unwrap();
    let learner = add_learner(&mut client).await;
    client.member_remove(learner).await.unwrap();
    let peer_url = cluster.members()[leader].peer_url();
    let members = client.member_list().await.unwrap();
    let id = members.members().iter().find(|member| member.peer_urls() == [peer_url.clone()]).unwrap().id();
    client.member_remove(id).await.unwrap();
    assert!(cluster.member(leader).running().unwrap().wait_for_exit().await.unwrap().success());
}

#[tokio::test]
async fn startup_fails_when_learners_exceed_max_learners() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 1).flag("--max-learners=2").start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for port in 1..3 {
        let options = MemberAddOptions::new().with_is_learner();
        client.member_add([format!("http://127.0.0.1:{port}")], Some(options)).await.unwrap();
    }
    cluster.member(0).terminate().await.unwrap();
    cluster.member(0).flag("--max-learners=1");
    cluster.launch(0).unwrap();
    let refused = cluster.member(0).ready().await.unwrap_err().to_string();
    assert!(refused.contains("too many learners in cluster"), "{refused}");
}
