//! Tests leases across process pauses, leader changes and restarts. A lease must expire if and only if it isn't
//! renewed.

use std::time::{Duration, Instant};

use etcd_client::{Client, ConnectOptions, LeaseKeepAliveStream, LeaseKeeper, Permission, PutOptions};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum TTL that the server grants.
const TTL_S: i64 = 2;
const TTL: Duration = Duration::from_secs(TTL_S as u64);

/// A key with a lease, and the stream that renews the lease.
struct LeasedKey {
    client: Client,
    lease: i64,
    revision: i64,
    keeper: LeaseKeeper,
    responses: LeaseKeepAliveStream,
}

impl LeasedKey {
    async fn create(mut client: Client, ttl: i64) -> LeasedKey {
        let lease = client.lease_grant(ttl, None).await.unwrap().id();
        let put = client.put("lock", "mine", Some(PutOptions::new().with_lease(lease))).await.unwrap();
        let (keeper, responses) = client.lease_keep_alive(lease).await.unwrap();
        LeasedKey { client, lease, revision: put.header().unwrap().revision(), keeper, responses }
    }

    /// Returns the TTL, in seconds, from the next keepalive response.
    async fn next_ttl(&mut self) -> i64 {
        tokio::time::timeout(WAIT_TIMEOUT, self.responses.message()).await.unwrap().unwrap().unwrap().ttl()
    }

    /// Renews the lease for `time`. Every renewal must succeed, and the key must not be deleted.
    async fn renew_for(&mut self, time: Duration) {
        let started = Instant::now();
        wait::until("renewals", WAIT_TIMEOUT, async || {
            self.keeper.keep_alive().await.unwrap();
            assert_eq!(self.next_ttl().await, TTL_S, "the lease is gone though it was renewed");
            self.assert_exists().await;
            let renewed = started.elapsed();
            Ok(if renewed >= time { Check::Ready(()) } else { Check::Pending(format!("{renewed:?}")) })
        })
        .await
        .unwrap();
    }

    async fn assert_exists(&mut self) {
        let found = self.client.get("lock", None).await.unwrap();
        let revision = found.kvs().first().map(|pair| pair.create_revision());
        assert_eq!(revision, Some(self.revision), "the key of a lease that is renewed is gone");
    }

    /// Returns the remaining TTL in whole seconds, or -1 if the lease doesn't exist.
    async fn remaining(&mut self) -> i64 {
        self.client.lease_time_to_live(self.lease, None).await.unwrap().ttl()
    }
}

#[tokio::test]
async fn deposed_leader_does_not_expire_renewed_lease_after_pause() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    for _ in 0..3 {
        let paused = cluster.leader().await.unwrap();
        let follower = &cluster.members()[(paused + 1) % 3];
        let mut leased = LeasedKey::create(follower.client().await.unwrap(), TTL_S).await;
        cluster.member(paused).running().unwrap().pause().unwrap();
        // Renews for longer than the TTL. The paused leader doesn't receive these renewals.
        leased.renew_for(TTL * 2).await;
        cluster.member(paused).running().unwrap().resume().unwrap();
        leased.renew_for(TTL).await;
        cluster.member(paused).ready().await.unwrap();
        leased.client.lease_revoke(leased.lease).await.unwrap();
    }
}

#[tokio::test]
async fn keepalive_sent_during_server_pause_renews_lease() {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut leased = LeasedKey::create(cluster.client().await.unwrap(), TTL_S).await;
    let renewed = Instant::now();
    cluster.member(0).running().unwrap().pause().unwrap();
    leased.keeper.keep_alive().await.unwrap();
    wait::until("the TTL to pass in wall-clock time", WAIT_TIMEOUT, async || {
        let passed = renewed.elapsed();
        Ok(if passed > TTL * 2 { Check::Ready(()) } else { Check::Pending(format!("{passed:?}")) })
    })
    .await
    .unwrap();
    cluster.member(0).running().unwrap().resume().unwrap();
    assert_eq!(leased.next_ttl().await, TTL_S);
    leased.assert_exists().await;
}

#[tokio::test]
async fn keepalives_succeed_during_auth_changes_until_permission_is_revoked() {
    const LONG_TTL_S: i64 = 600;
    const IN_FLIGHT: usize = 50;
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut admin = cluster.client().await.unwrap();
    admin.role_add("locking").await.unwrap();
    admin.role_grant_permission("locking", Permission::read_write("lock")).await.unwrap();
    for (name, role) in [("root", "root"), ("alice", "locking")] {
        admin.user_add(name, "secret", None).await.unwrap();
        admin.user_grant_role(name, role).await.unwrap();
    }
    admin.user_add("bob", "secret", None).await.unwrap();
    admin.auth_enable().await.unwrap();
    let log_in = async |name: &str| {
        Client::connect(cluster.endpoints(), Some(ConnectOptions::new().with_user(name, "secret"))).await.unwrap()
    };
    let mut root = log_in("root").await;
    let mut leased = LeasedKey::create(log_in("alice").await, LONG_TTL_S).await;

    for _ in 0..30 {
        let change = async {
            root.role_add("other").await.unwrap();
            root.user_grant_role("bob", "other").await.unwrap();
            root.role_delete("other").await.unwrap();
        };
        let renew = async {
            for _ in 0..IN_FLIGHT {
                leased.keeper.keep_alive().await.unwrap();
            }
            for _ in 0..IN_FLIGHT {
                assert_eq!(leased.next_ttl().await, LONG_TTL_S);
            }
        };
        tokio::join!(change, renew);
    }

    root.user_revoke_role("alice", "locking").await.unwrap();
    leased.keeper.keep_alive().await.unwrap();
    let error = leased.responses.message().await.unwrap_err();
    assert!(error.to_string().contains("permission denied"), "{error}");
}

/// etcd would reset the lease to its full TTL on every restart.
#[tokio::test]
async fn lease_expires_despite_restarts_more_frequent_than_ttl() {
    const LONG_TTL_S: i64 = 5;
    let builder = Cluster::builder(Flavour::Quorate, 1);
    // A new leader extends every lease by an election timeout.
    let builder = builder.flag("--heartbeat-interval=20").flag("--election-timeout=100");
    let mut cluster = builder.start().await.unwrap();
    let mut leased = LeasedKey::create(cluster.client().await.unwrap(), LONG_TTL_S).await;
    for _ in 0..LONG_TTL_S {
        let left = leased.remaining().await;
        // Let 2 s of the TTL pass before the next restart. The server persists a lease's remaining TTL rounded up to
        // whole seconds, so a restart could undo a shorter wait.
        wait::until("two seconds less", WAIT_TIMEOUT, async || {
            let now = leased.remaining().await;
            Ok(if now <= (left - 2).max(-1) {
                Check::Ready(())
            } else {
                Check::Pending(format!("{now} s of {left} s"))
            })
        })
        .await
        .unwrap();
        if leased.remaining().await == -1 {
            break;
        }
        cluster.member(0).terminate().await.unwrap();
        cluster.launch(0).unwrap();
        cluster.member(0).ready().await.unwrap();
        leased.client = cluster.client().await.unwrap();
    }
    assert_eq!(leased.remaining().await, -1);
    assert!(leased.client.get("lock", None).await.unwrap().kvs().is_empty());
}

/// One at a time, these renewals would take twice their TTL.
#[tokio::test]
async fn one_stream_renews_many_leases_over_slow_links() {
    const LEASES: i64 = 600;
    const LONG_TTL_S: i64 = 30;
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).prepare().unwrap();
    let links = cluster.link_all().await.unwrap();
    cluster.launch_all().await.unwrap();
    links.iter().for_each(|link| link.delay(Duration::from_millis(50)));
    for member in cluster.members() {
        let mut client = LeaseClient::connect(member.client_url()).await.unwrap();
        let grant = async |_| client.clone().lease_grant(LeaseGrantRequest { id: 0, ttl: LONG_TTL_S }).await.unwrap();
        let granted = futures::future::join_all((0..LEASES).map(grant)).await;
        let requests: Vec<_> = granted.iter().map(|lease| LeaseKeepAliveRequest { id: lease.get_ref().id }).collect();
        let mut responses =
            client.lease_keep_alive(futures::stream::iter(requests.clone())).await.unwrap().into_inner();
        for request in requests {
            let response = responses.message().await.unwrap().unwrap();
            assert_eq!((response.id, response.ttl), (request.id, LONG_TTL_S));
        }
    }
}
