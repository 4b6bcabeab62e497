//! Restores and undoes changes in a cluster with a prefix quota.

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_proto::policy::policy_client::PolicyClient;
use quorate_proto::policy::{Change, GetRequest, Quota, UpdateRequest, change};
use tonic::transport::Channel;

use super::cli::{Fixture, target_flags};
use super::undo::{contents, endpoints, write};

async fn policy_client(cluster: &Cluster) -> PolicyClient<Channel> {
    PolicyClient::new(Channel::from_shared(cluster.members()[0].client_url()).unwrap().connect().await.unwrap())
}

/// Limits the number of keys with the prefix `app/`.
pub(super) async fn set_max_keys(cluster: &Cluster, max_keys: u64) {
    let quota = Quota { prefix: "app/".into(), max_keys: Some(max_keys), ..Quota::default() };
    let changes = vec![Change { change: Some(change::Change::SetQuota(quota)) }];
    policy_client(cluster).await.update(UpdateRequest { changes }).await.unwrap();
}

pub(super) async fn max_keys(cluster: &Cluster) -> Option<u64> {
    policy_client(cluster).await.get(GetRequest {}).await.unwrap().into_inner().quotas.pop()?.quota?.max_keys
}

#[tokio::test]
async fn quota_survives_restore_and_limits_neither_undo_nor_replay() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    let (client, live) = (&mut cluster.client().await.unwrap(), endpoints(&cluster));
    set_max_keys(&cluster, 1).await;
    write(client, "app/a=1").await;
    fixture.succeeds(&format!("take {live}")).await;
    let _recorder = fixture.record(&format!("{live} --interval-ms=100 --keys-only")).await;
    set_max_keys(&cluster, 2).await;
    let at = format!("--at-revision={}", write(client, "app/b=1").await);
    fixture.wait_for_verify(&at).await;

    let mut restored = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    fixture.succeeds(&format!("restore {at} {}", target_flags(&restored))).await;
    restored.launch_all().await.unwrap();
    assert_eq!(contents(&mut restored.client().await.unwrap()).await, "app/a=1 app/b=1");
    assert_eq!(max_keys(&restored).await, Some(1));

    write(client, "app/ app/y=1 app/z=1").await;
    let undo = format!("undo {live} --prefix=app/ {at} --yes");
    fixture.succeeds(&undo).await;
    assert_eq!(contents(client).await, "app/a=1 app/b=1 app/y=1 app/z=1");
    fixture.succeeds(&format!("{undo} --delete-added")).await;
    assert_eq!(contents(client).await, "app/a=1 app/b=1");
}
