//! Tests the Lock and Election services. Mutual exclusion must hold and no key may leak, even if members or clients
//! fail.

use std::process::Command;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use etcd_client::{
    CampaignResponse, Client, Compare, CompareOp, ConnectOptions, GetOptions, LeaderKey, LockOptions, ObserveStream,
    Permission, ProclaimOptions, PutOptions, ResignOptions, ResponseHeader, Txn, TxnOp,
};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const CONTENDERS: usize = 12;
const ROUNDS: usize = 5;
/// A TTL that outlasts any test.
const LONG_TTL_S: i64 = 600;

async fn start_cluster() -> Cluster {
    Cluster::builder(Flavour::under_test(), 3).start().await.unwrap()
}

/// Returns a client without a request timeout.
async fn untimed_client(member: &Member) -> Client {
    Client::connect([member.endpoint()], None).await.unwrap()
}

async fn grant_lease(client: &mut Client, ttl: i64) -> i64 {
    client.lease_grant(ttl, None).await.unwrap().id()
}

fn with_lease(lease: i64) -> Option<LockOptions> {
    Some(LockOptions::new().with_lease(lease))
}

/// Returns the number of clients that hold or wait for a lock or leadership with this name.
async fn contenders(client: &mut Client, name: &str) -> i64 {
    let options = GetOptions::new().with_prefix().with_count_only();
    // Retry, because a member may be down.
    retry(async || client.get(format!("{name}/"), Some(options.clone())).await).await.count()
}

async fn wait_for_contenders(client: &mut Client, name: &str, expected: i64) {
    let what = format!("{expected} contenders for {name}");
    wait::until(&what, WAIT_TIMEOUT, async || {
        let found = contenders(client, name).await;
        Ok(if found == expected { Check::Ready(()) } else { Check::Pending(format!("{found}")) })
    })
    .await
    .unwrap();
}

/// A critical section that detects violations of mutual exclusion.
#[derive(Default)]
struct CriticalSection {
    holders: AtomicUsize,
    /// Create revision of the latest holder's key. Each new holder must have a higher one.
    newest: AtomicI64,
    rounds: AtomicUsize,
}

impl CriticalSection {
    async fn enter(&self, client: &mut Client, key: &[u8]) {
        assert_eq!(self.holders.fetch_add(1, Ordering::SeqCst), 0, "two clients hold the lock");
        // The call may fail while the members elect a leader. The client keeps the lock meanwhile.
        let created = retry(async || Ok(client.get(key, None).await?.kvs()[0].create_revision())).await;
        assert!(self.newest.swap(created, Ordering::SeqCst) < created, "holders have the order of their keys");
        self.rounds.fetch_add(1, Ordering::SeqCst);
        assert_eq!(self.holders.fetch_sub(1, Ordering::SeqCst), 1, "two clients hold the lock");
    }
}

/// Retries an idempotent request until it succeeds.
async fn retry<T>(mut call: impl AsyncFnMut() -> Result<T, etcd_client::Error>) -> T {
    wait::until("a call that succeeds", WAIT_TIMEOUT, async || {
        Ok(call().await.map_or_else(|error| Check::Pending(error.to_string()), Check::Ready))
    })
    .await
    .unwrap()
}

/// Acquires and releases the lock several times. Retries failed requests with the same lease.
async fn contend(endpoints: Vec<String>, section: &CriticalSection) {
    let mut client = Client::connect(&endpoints, None).await.unwrap();
    let lease = retry(async || client.lease_grant(LONG_TTL_S, None).await).await.id();
    for _ in 0..ROUNDS {
        let locked = retry(async || client.lock("counter", with_lease(lease)).await).await;
        section.enter(&mut client, locked.key()).await;
        retry(async || client.unlock(locked.key()).await).await;
    }
}

/// Runs all contenders concurrently, spread over the members.
async fn contend_all(endpoints: &[String], section: &CriticalSection) {
    let all = (0..CONTENDERS).map(|at| {
        let mut endpoints = endpoints.to_vec();
        endpoints.rotate_left(at % 3);
        contend(endpoints, section)
    });
    futures::future::join_all(all).await;
    assert_eq!(section.rounds.load(Ordering::SeqCst), CONTENDERS * ROUNDS);
    let mut client = Client::connect(endpoints, None).await.unwrap();
    assert_eq!(contenders(&mut client, "counter").await, 0);
}

#[tokio::test]
async fn lock_is_exclusive_across_members() {
    let cluster = start_cluster().await;
    contend_all(&cluster.endpoints(), &CriticalSection::default()).await;
}

#[tokio::test]
async fn lock_stays_exclusive_across_leader_failover() {
    let mut cluster = start_cluster().await;
    let section = CriticalSection::default();
    let endpoints = cluster.endpoints();
    let kills = async {
        for round in 1..=2 {
            wait::until("rounds of the contenders", WAIT_TIMEOUT, async || {
                let rounds = section.rounds.load(Ordering::SeqCst);
                Ok(if rounds >= round * CONTENDERS { Check::Ready(()) } else { Check::Pending(format!("{rounds}")) })
            })
            .await
            .unwrap();
            let leader = cluster.leader().await.unwrap();
            cluster.member(leader).kill().unwrap();
            cluster.launch(leader).unwrap();
            cluster.member(leader).ready().await.unwrap();
        }
    };
    tokio::join!(contend_all(&endpoints, &section), kills);
}

#[tokio::test]
async fn waiter_acquires_lock_when_holder_lease_expires() {
    const TTL_S: i64 = 2;
    let cluster = start_cluster().await;
    let mut holder = untimed_client(&cluster.members()[0]).await;
    let mut next = untimed_client(&cluster.members()[1]).await;
    let short = grant_lease(&mut holder, TTL_S).await;
    let held = holder.lock("job", with_lease(short)).await.unwrap();
    let granted = Instant::now();
    drop(holder);
    let long = grant_lease(&mut next, LONG_TTL_S).await;
    let passed = next.lock("job", with_lease(long)).await.unwrap();
    assert_ne!(passed.key(), held.key());
    let term = |header: Option<&ResponseHeader>| header.unwrap().raft_term();
    let elections = term(passed.header()) - term(held.header());
    // The leader checks for expired leases every 500 ms. On a busy machine an election may occur, which resets the TTL.
    let limit = Duration::from_secs((TTL_S as u64 + 2) * (1 + elections));
    assert!(granted.elapsed() < limit, "{:?}, {elections} elections", granted.elapsed());
    assert_eq!(contenders(&mut next, "job").await, 1);
}

#[tokio::test]
async fn fencing_token_blocks_write_by_former_lock_holder() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = untimed_client(&cluster.members()[0]).await;
    let (first, second) = (grant_lease(&mut client, LONG_TTL_S).await, grant_lease(&mut client, LONG_TTL_S).await);
    let held = client.lock("job", with_lease(first)).await.unwrap();
    let held_since = held.header().unwrap().revision();
    let fenced = |key: &[u8], since: i64, value: &str| {
        Txn::new()
            .when([Compare::create_revision(key, CompareOp::Equal, since)])
            .and_then([TxnOp::put("result", value, None)])
    };
    assert!(client.txn(fenced(held.key(), held_since, "first")).await.unwrap().succeeded());
    client.lease_revoke(first).await.unwrap();
    let passed = client.lock("job", with_lease(second)).await.unwrap();
    assert!(passed.header().unwrap().revision() > held_since);
    assert!(!client.txn(fenced(held.key(), held_since, "stale")).await.unwrap().succeeded());
    assert_eq!(client.get("result", None).await.unwrap().kvs()[0].value(), b"first");
}

#[tokio::test]
async fn lock_is_reentrant_for_same_lease() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = untimed_client(&cluster.members()[0]).await;
    let own = grant_lease(&mut client, LONG_TTL_S).await;
    let first = client.lock("job", with_lease(own)).await.unwrap();
    let again = client.lock("job", with_lease(own)).await.unwrap();
    assert_eq!(first.key(), again.key());
    assert_eq!(first.key(), format!("job/{own:x}").as_bytes());
    assert_eq!(contenders(&mut client, "job").await, 1);
}

#[tokio::test]
async fn cancelled_lock_request_removes_waiter_key() {
    let cluster = start_cluster().await;
    let mut holder = untimed_client(&cluster.members()[0]).await;
    let own = grant_lease(&mut holder, LONG_TTL_S).await;
    holder.lock("job", with_lease(own)).await.unwrap();
    for waits_with_lease in [true, false] {
        let mut waiting = untimed_client(&cluster.members()[1]).await;
        let leases = holder.leases().await.unwrap().leases().len();
        let options = if waits_with_lease { with_lease(grant_lease(&mut waiting, LONG_TTL_S).await) } else { None };
        let call = tokio::spawn(async move { waiting.lock("job", options).await });
        wait_for_contenders(&mut holder, "job", 2).await;
        call.abort();
        wait_for_contenders(&mut holder, "job", 1).await;
        // For a Lock RPC without a lease, the server grants one. Quorate revokes it on cancellation; etcd lets it
        // expire.
        if !waits_with_lease && Flavour::under_test() == Flavour::Quorate {
            assert_eq!(holder.leases().await.unwrap().leases().len(), leases);
        }
    }
}

#[tokio::test]
async fn waiter_key_is_removed_if_cancelled_during_quorum_loss() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let mut holder = untimed_client(&cluster.members()[0]).await;
    let (own, other) = (grant_lease(&mut holder, LONG_TTL_S).await, grant_lease(&mut holder, LONG_TTL_S).await);
    holder.lock("job", with_lease(own)).await.unwrap();
    let mut waiting = holder.clone();
    let call = tokio::spawn(async move { waiting.lock("job", with_lease(other)).await });
    wait_for_contenders(&mut holder, "job", 2).await;
    for at in [1, 2] {
        cluster.member(at).kill().unwrap();
    }
    call.abort();
    let member = cluster.member(0).running().unwrap();
    member.wait_for_log("failed to delete the key of an aborted lock or election request").await.unwrap();
    for at in [1, 2] {
        cluster.launch(at).unwrap();
    }
    for at in [1, 2] {
        cluster.member(at).ready().await.unwrap();
    }
    wait_for_contenders(&mut holder, "job", 1).await;
}

/// When a client cancels a Lock RPC, the server must delete its key from the lock's queue, even if the client's auth
/// token is no longer valid. Otherwise the key would eventually hold the lock, for as long as the client renews its
/// lease with a new token.
#[tokio::test]
async fn waiter_key_is_removed_on_cancel_despite_invalidated_token() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let member = &cluster.members()[0];
    let mut admin = untimed_client(member).await;
    admin.role_add("contender").await.unwrap();
    admin.role_grant_permission("contender", Permission::read_write("job/").with_prefix()).await.unwrap();
    for (name, role) in [("root", "root"), ("alice", "contender")] {
        admin.user_add(name, "secret", None).await.unwrap();
        admin.user_grant_role(name, role).await.unwrap();
    }
    admin.auth_enable().await.unwrap();
    let log_in = |name: &str| {
        let options = ConnectOptions::new().with_user(name, "secret");
        Client::connect([member.endpoint()], Some(options))
    };
    let (mut holder, mut waiting) = (log_in("root").await.unwrap(), log_in("alice").await.unwrap());
    let (own, other) = (grant_lease(&mut holder, LONG_TTL_S).await, grant_lease(&mut waiting, LONG_TTL_S).await);
    holder.lock("job", with_lease(own)).await.unwrap();
    let call = tokio::spawn(async move { waiting.lock("job", with_lease(other)).await });
    wait_for_contenders(&mut holder, "job", 2).await;
    holder.user_change_password("alice", "another").await.unwrap();
    call.abort();
    wait_for_contenders(&mut holder, "job", 1).await;
}

/// A client retries a Lock RPC after a timeout. Both attempts use the same lease, and therefore the same key in the
/// lock's queue. If the first attempt's cancellation arrives after the retry, the server must keep that key. etcd
/// deletes it.
#[tokio::test]
async fn retried_lock_request_survives_cancellation_of_first_attempt() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut holder = untimed_client(&cluster.members()[0]).await;
    let held = holder.lock("job", None).await.unwrap();
    let own = grant_lease(&mut holder, LONG_TTL_S).await;
    let calls = [holder.clone(), holder.clone()];
    let mut running = Vec::new();
    for mut client in calls {
        running.push(tokio::spawn(async move { client.lock("job", with_lease(own)).await }));
        let what = format!("{} calls with one key", running.len());
        wait::until(&what, WAIT_TIMEOUT, async || {
            let found = holder.get(format!("job/{own:x}"), None).await.unwrap();
            let version = found.kvs().first().map_or(0, |pair| pair.version());
            Ok(if version == running.len() as i64 { Check::Ready(()) } else { Check::Pending(format!("{version}")) })
        })
        .await
        .unwrap();
    }
    running.remove(0).abort();
    let mut next = holder.clone();
    let last = tokio::spawn(async move { next.lock("job", None).await });
    wait_for_contenders(&mut holder, "job", 3).await;
    holder.unlock(held.key()).await.unwrap();
    let locked = tokio::time::timeout(WAIT_TIMEOUT, running.remove(0)).await.unwrap().unwrap().unwrap();
    assert_eq!(locked.key(), format!("job/{own:x}").as_bytes());
    assert!(!last.is_finished());
    last.abort();
}

#[tokio::test]
async fn waiter_key_is_removed_when_connection_breaks() {
    let cluster = start_cluster().await;
    let mut holder = untimed_client(&cluster.members()[0]).await;
    let own = grant_lease(&mut holder, LONG_TTL_S).await;
    holder.lock("job", with_lease(own)).await.unwrap();
    let port = Port::reserve().unwrap();
    let address = port.address().to_string();
    let mut command = Command::new(Flavour::Quorate.etcd().unwrap());
    let member = format!("--endpoints={}", cluster.members()[1].endpoint());
    command.args(["gateway", "start", "--listen-addr", &address, &member]);
    let gateway = Process::start("gateway", command, &cluster.dir().join("gateway.log")).unwrap();
    let mut waiting = Client::connect([&address], None).await.unwrap();
    retry(async || waiting.status().await).await;
    let call = tokio::spawn(async move { waiting.lock("job", None).await });
    wait_for_contenders(&mut holder, "job", 2).await;
    gateway.kill().unwrap();
    wait_for_contenders(&mut holder, "job", 1).await;
    assert!(call.await.unwrap().is_err());
}

#[tokio::test]
async fn lock_waiter_with_require_leader_fails_on_leader_loss() {
    let mut cluster = start_cluster().await;
    let leader = cluster.leader().await.unwrap();
    let survivor = (leader + 1) % 3;
    let mut holder = untimed_client(&cluster.members()[survivor]).await;
    holder.lock("job", None).await.unwrap();
    let needs_leader = ConnectOptions::new().with_require_leader(true);
    let mut waiting = Client::connect([cluster.members()[survivor].endpoint()], Some(needs_leader)).await.unwrap();
    let mut refused = waiting.clone();
    // Upstream's server checks only at the start of the call whether there is a leader.
    let call = (Flavour::under_test() == Flavour::Quorate)
        .then(|| tokio::spawn(async move { waiting.lock("job", None).await }));
    if call.is_some() {
        // The waiter's key isn't enough: the read between its put and its watch would time out instead.
        wait::until("the waiter's watchers", WAIT_TIMEOUT, async || {
            let (_, metrics) = cluster.members()[survivor].get("/metrics").await?;
            let is_watching = metrics.lines().any(|line| line == "etcd_debugging_mvcc_watcher_total 2");
            Ok(if is_watching { Check::Ready(()) } else { Check::Pending("fewer than two".to_owned()) })
        })
        .await
        .unwrap();
    }
    for at in [leader, (leader + 2) % 3] {
        cluster.member(at).kill().unwrap();
    }
    if let Some(call) = call {
        let error = tokio::time::timeout(WAIT_TIMEOUT, call).await.unwrap().unwrap().unwrap_err().to_string();
        assert!(error.contains("etcdserver: no leader"), "{error}");
    }
    wait::until("a no-leader error", WAIT_TIMEOUT, async || {
        let error = refused.lock("other", None).await.unwrap_err().to_string();
        Ok(if error.contains("etcdserver: no leader") { Check::Ready(()) } else { Check::Pending(error) })
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn lock_waiter_fails_when_its_lease_is_revoked() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = untimed_client(&cluster.members()[0]).await;
    let (own, other) = (grant_lease(&mut client, LONG_TTL_S).await, grant_lease(&mut client, LONG_TTL_S).await);
    let held = client.lock("job", with_lease(own)).await.unwrap();
    let mut waiting = client.clone();
    let call = tokio::spawn(async move { waiting.lock("job", with_lease(other)).await });
    wait_for_contenders(&mut client, "job", 2).await;
    client.lease_revoke(other).await.unwrap();
    // etcd only notices the revoked lease when the waiter reaches the head of the queue.
    if Flavour::under_test() == Flavour::Upstream {
        client.unlock(held.key()).await.unwrap();
    }
    let error = tokio::time::timeout(WAIT_TIMEOUT, call).await.unwrap().unwrap().unwrap_err().to_string();
    assert!(error.contains("mutex: session is expired"), "{error}");
}

#[tokio::test]
async fn lock_and_election_errors_match_etcd() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = untimed_client(&cluster.members()[0]).await;
    let mut refused = Vec::new();
    refused.push(client.lock("job", with_lease(4711)).await.unwrap_err());
    refused.push(client.unlock("").await.unwrap_err());
    refused.push(client.campaign("e", "v", 4711).await.unwrap_err());
    refused.push(client.leader("e").await.unwrap_err());
    refused.push(client.proclaim("v", None).await.unwrap_err());
    refused.push(client.resign(None).await.unwrap_err());
    let stale = LeaderKey::new().with_name("e").with_key("e/1").with_rev(7).with_lease(LONG_TTL_S);
    refused.push(client.proclaim("v", Some(ProclaimOptions::new().with_leader(stale.clone()))).await.unwrap_err());
    let refused: Vec<(i32, String)> = refused
        .into_iter()
        .map(|error| match error {
            etcd_client::Error::GRpcStatus(status) => (status.code() as i32, status.message().to_owned()),
            other => panic!("{other}"),
        })
        .collect();
    let expected = [
        "etcdserver: requested lease not found",
        "etcdserver: key is not provided",
        "etcdserver: requested lease not found",
        "election: no leader",
        "\"leader\" field must be provided",
        "\"leader\" field must be provided",
        "election: not leader",
    ];
    // The code is always 2 (`Unknown`), even if the call failed with another code internally.
    assert_eq!(refused, expected.map(|text| (2, text.to_owned())));
    client.unlock("nobody's").await.unwrap();
    client.resign(Some(ResignOptions::new().with_leader(stale))).await.unwrap();
    assert_eq!(contenders(&mut client, "e").await, 0);
}

fn leader_key(campaign: CampaignResponse) -> LeaderKey {
    campaign.leader().unwrap().clone()
}

async fn next_value(leaders: &mut ObserveStream) -> String {
    let leader = tokio::time::timeout(WAIT_TIMEOUT, leaders.message()).await.unwrap().unwrap().unwrap();
    leader.kv().unwrap().value_str().unwrap().to_owned()
}

#[tokio::test]
async fn observer_sees_every_election_leader() {
    let cluster = start_cluster().await;
    let mut a = untimed_client(&cluster.members()[0]).await;
    let mut b = untimed_client(&cluster.members()[1]).await;
    let mut observer = untimed_client(&cluster.members()[2]).await;
    let mut leaders = observer.observe("president").await.unwrap();
    let (lease_a, lease_b) = (grant_lease(&mut a, LONG_TTL_S).await, grant_lease(&mut b, LONG_TTL_S).await);
    let leader_a = leader_key(a.campaign("president", "a", lease_a).await.unwrap());
    assert_eq!(leader_a.key_str().unwrap(), format!("president/{lease_a:x}"));
    assert_eq!((leader_a.lease(), leader_a.name_str().unwrap()), (lease_a, "president"));
    assert_eq!(next_value(&mut leaders).await, "a");
    let mut campaigning = b.clone();
    let elected = tokio::spawn(async move { campaigning.campaign("president", "b", lease_b).await });
    wait_for_contenders(&mut b, "president", 2).await;

    // The leader `a` proclaims a new value while candidate `b` is already waiting, so this update has a higher revision
    // than `b`'s key. Observers must still see the new value, and then `b` as the next leader.
    let options = || Some(ProclaimOptions::new().with_leader(leader_a.clone()));
    a.proclaim("a again", options()).await.unwrap();
    assert_eq!(next_value(&mut leaders).await, "a again");
    assert_eq!(b.leader("president").await.unwrap().kv().unwrap().value(), b"a again");
    assert!(!elected.is_finished());

    a.resign(Some(ResignOptions::new().with_leader(leader_a.clone()))).await.unwrap();
    let leader_b = leader_key(tokio::time::timeout(WAIT_TIMEOUT, elected).await.unwrap().unwrap().unwrap());
    assert!(leader_b.rev() > leader_a.rev());
    assert_eq!(next_value(&mut leaders).await, "b");
    let error = a.proclaim("a as if nothing had happened", options()).await.unwrap_err().to_string();
    assert!(error.contains("election: not leader"), "{error}");
    assert_eq!(a.leader("president").await.unwrap().kv().unwrap().value(), b"b");

    // If the leader campaigns again, only its value changes.
    let again = leader_key(b.campaign("president", "b again", lease_b).await.unwrap());
    assert_eq!((again.rev(), again.key()), (leader_b.rev(), leader_b.key()));
    assert_eq!(next_value(&mut leaders).await, "b again");
}

#[tokio::test]
async fn observer_survives_compaction_and_leaderless_periods() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = untimed_client(&cluster.members()[0]).await;
    let mut leaders = client.observe("president").await.unwrap();
    for round in 0..3 {
        let value = format!("leader {round}");
        let own = grant_lease(&mut client, LONG_TTL_S).await;
        let leader = leader_key(client.campaign("president", value.as_str(), own).await.unwrap());
        assert_eq!(next_value(&mut leaders).await, value);
        for _ in 0..5 {
            client.put("elsewhere", "x", None).await.unwrap();
        }
        client.resign(Some(ResignOptions::new().with_leader(leader))).await.unwrap();
        let revision = client.put("elsewhere", "y", None).await.unwrap().header().unwrap().revision();
        client.compact(revision, None).await.unwrap();
    }
    let own = grant_lease(&mut client, LONG_TTL_S).await;
    client.campaign("president", "last", own).await.unwrap();
    assert_eq!(next_value(&mut leaders).await, "last");
}

#[tokio::test]
async fn campaign_accepts_1_mib_value() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = untimed_client(&cluster.members()[0]).await;
    let value = "v".repeat(1 << 20);
    let own = grant_lease(&mut client, LONG_TTL_S).await;
    client.campaign("president", "short", own).await.unwrap();
    client.campaign("president", value.as_str(), own).await.unwrap();
    assert_eq!(client.leader("president").await.unwrap().kv().unwrap().value(), value.as_bytes());
    assert_eq!(next_value(&mut client.observe("president").await.unwrap()).await, value);
}

#[tokio::test]
async fn election_leadership_survives_member_failure() {
    let mut cluster = start_cluster().await;
    let leader = cluster.leader().await.unwrap();
    let mut a = untimed_client(&cluster.members()[leader]).await;
    let own = grant_lease(&mut a, LONG_TTL_S).await;
    let leader_a = leader_key(a.campaign("president", "a", own).await.unwrap());
    cluster.member(leader).kill().unwrap();
    let mut b = untimed_client(&cluster.members()[(leader + 1) % 3]).await;
    let found = retry(async || b.leader("president").await).await;
    assert_eq!(found.kv().unwrap().value(), b"a");
    let options = ProclaimOptions::new().with_leader(leader_a);
    retry(async || b.proclaim("a, by way of b", Some(options.clone())).await).await;
    assert_eq!(b.leader("president").await.unwrap().kv().unwrap().value(), b"a, by way of b");
}

#[tokio::test]
async fn lock_waits_for_manually_created_key_under_its_prefix() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = untimed_client(&cluster.members()[0]).await;
    let own = grant_lease(&mut client, LONG_TTL_S).await;
    client.put(format!("job/{own:x}"), "", Some(PutOptions::new().with_lease(own))).await.unwrap();
    let mut waiting = client.clone();
    let call = tokio::spawn(async move { waiting.lock("job", None).await });
    wait_for_contenders(&mut client, "job", 2).await;
    assert!(!call.is_finished());
    client.lease_revoke(own).await.unwrap();
    tokio::time::timeout(WAIT_TIMEOUT, call).await.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn lock_and_election_rpcs_appear_in_grpc_metrics() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = untimed_client(&cluster.members()[0]).await;
    client.lock("job", None).await.unwrap();
    client.leader("president").await.unwrap_err();
    let address = cluster.members()[0].endpoint().parse().unwrap();
    let (_, metrics) = health::get(address, "/metrics").await.unwrap();
    for line in [
        r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Lock",grpc_service="v3lockpb.Lock",grpc_type="unary"} 1"#,
        r#"grpc_server_handled_total{grpc_code="Unknown",grpc_method="Leader",grpc_service="v3electionpb.Election",grpc_type="unary"} 1"#,
    ] {
        assert!(metrics.contains(line), "{line}");
    }
}
