//! Records and restores changes of users, roles and the policy.

use std::time::Duration;

use etcd_client::{Client, ConnectOptions, Permission};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};
use quorate_proto::tenants::tenants_client::TenantsClient;
use quorate_proto::tenants::{Edit, GetRequest, Kind, SetRequest};
use serde_json::Value;
use tonic::transport::Channel;

use super::cli::{Fixture, target_flags, unstarted};
use super::policy::{max_keys, set_max_keys};
use super::undo::{contents, endpoints, write};

const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

async fn log_in(cluster: &Cluster, user: &str, password: &str) -> Result<Client, etcd_client::Error> {
    Client::connect([cluster.members()[0].client_url()], Some(ConnectOptions::new().with_user(user, password))).await
}

/// Waits until a restore of the revision needs no warning, so the recorder has stored the state that it has seen.
async fn wait_until_certain(fixture: &Fixture, revision: i64) {
    fixture.wait_for_verify(&format!("--at-revision={revision}")).await;
    let restore = async || {
        let line = format!("restore --at-revision={revision} {}", target_flags(&unstarted()));
        let warning = fixture.succeeds(&line).await["restored"]["warning"].take();
        Ok(if warning.is_null() { Check::Ready(()) } else { Check::Pending(warning.to_string()) })
    };
    wait::slowly_until("the recorded users", WAIT_TIMEOUT, restore).await.unwrap();
}

async fn restore(fixture: &Fixture, flags: &str) -> (Cluster, Value) {
    let mut cluster = unstarted();
    let mut report = fixture.succeeds(&format!("restore {flags} {}", target_flags(&cluster))).await;
    cluster.launch_all().await.unwrap();
    (cluster, report["restored"]["warning"].take())
}

async fn revoked_password_and_deleted_user_stay_gone(flavour: Flavour) {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(flavour).await.unwrap());
    let (mut client, live) = (cluster.client().await.unwrap(), endpoints(&cluster) + " --user=root:secret");
    for (user, password) in [("root", "secret"), ("app", "leaked"), ("former", "former")] {
        client.user_add(user, password, None).await.unwrap();
    }
    client.user_grant_role("root", "root").await.unwrap();
    fixture.succeeds(&format!("take {live}")).await;
    let recorder = fixture.record(&format!("{live} --interval-ms=100")).await;
    client.auth_enable().await.unwrap();
    let mut root = log_in(&cluster, "root", "secret").await.unwrap();
    let before = write(&mut root, "a=1").await;
    wait_until_certain(&fixture, before).await;
    write(&mut root, "b=1").await;
    root.user_change_password("app", "fresh").await.unwrap();
    root.user_delete("former").await.unwrap();
    root.role_add("reader").await.unwrap();
    root.role_grant_permission("reader", Permission::read("a")).await.unwrap();
    root.user_grant_role("app", "reader").await.unwrap();
    // No write follows, and the recorder stops at once.
    recorder.terminate().await.unwrap();

    fixture
        .fails(&format!("restore --latest --refuse-authentication {}", target_flags(&unstarted())), "InvalidArguments")
        .await;
    std::fs::write(fixture.path("password"), "replaced").unwrap();
    let (latest, _) = restore(&fixture, "--latest --root-password-file=@/password").await;
    for (user, password) in [("app", "leaked"), ("former", "former"), ("root", "secret")] {
        assert!(log_in(&latest, user, password).await.is_err(), "{user}");
    }
    assert_eq!(log_in(&latest, "app", "fresh").await.unwrap().get("a", None).await.unwrap().count(), 1);
    log_in(&latest, "root", "replaced").await.unwrap();

    let (earlier, _) = restore(&fixture, &format!("--at-revision={before}")).await;
    log_in(&earlier, "former", "former").await.unwrap();
}

#[tokio::test]
async fn restore_can_enable_authentication_that_the_backup_lacks() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    write(&mut cluster.client().await.unwrap(), "a=1").await;
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    std::fs::write(fixture.path("password"), "new").unwrap();
    for (flags, password) in [("--root-password-file=@/password", Some("new")), ("", None)] {
        let (restored, _) = restore(&fixture, &format!("--latest --enable-authentication {flags}")).await;
        let refusal = restored.client().await.unwrap().get("a", None).await.unwrap_err().to_string();
        assert!(refusal.contains("user name is empty"), "{refusal}");
        assert!(log_in(&restored, "root", "").await.is_err());
        if let Some(password) = password {
            assert_eq!(log_in(&restored, "root", password).await.unwrap().get("a", None).await.unwrap().count(), 1);
        }
    }
}

#[tokio::test]
async fn restore_revives_no_revoked_password_or_deleted_user() {
    revoked_password_and_deleted_user_stay_gone(Flavour::under_test()).await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn restore_revives_no_revoked_password_or_deleted_user_of_etcd() {
    revoked_password_and_deleted_user_stay_gone(Flavour::Upstream).await;
}

#[tokio::test]
async fn restore_has_recorded_policy_without_snapshot() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    let tenants = async |cluster: &Cluster| {
        TenantsClient::new(Channel::from_shared(cluster.members()[0].client_url()).unwrap().connect().await.unwrap())
    };
    set_max_keys(&cluster, 1).await;
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    let _recorder = fixture.record(&format!("{} --interval-ms=100 --spool=@/missing", endpoints(&cluster))).await;
    set_max_keys(&cluster, 2).await;
    let set = [("max-leases".to_owned(), 7)].into();
    let edits = vec![Edit { kind: Kind::Limit.into(), subject: "app".into(), set, ..Edit::default() }];
    tenants(&cluster).await.set(SetRequest { edits }).await.unwrap();
    wait_until_certain(&fixture, write(&mut cluster.client().await.unwrap(), "a=1").await).await;

    let (restored, warning) = restore(&fixture, "--latest").await;
    assert_eq!((max_keys(&restored).await, warning), (Some(2), Value::Null));
    let rules = async |cluster| tenants(cluster).await.get(GetRequest {}).await.unwrap().into_inner().rules;
    assert_eq!(rules(&restored).await, rules(&cluster).await);
}

#[tokio::test]
async fn keys_are_recorded_and_restore_warns_if_users_are_not() {
    for flag in ["--spool=@/missing", "--keys-only"] {
        let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
        let mut client = cluster.client().await.unwrap();
        fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
        let _recorder = fixture.record(&format!("{} --interval-ms=100 {flag}", endpoints(&cluster))).await;
        client.user_add("app", "secret", None).await.unwrap();
        fixture.wait_for_verify(&format!("--at-revision={}", write(&mut client, "a=1").await)).await;
        let (restored, warning) = restore(&fixture, "--latest").await;
        assert!(warning.as_str().unwrap().starts_with("users, roles and passwords are those of the backup"));
        assert_eq!(contents(&mut restored.client().await.unwrap()).await, "a=1");
    }
}
