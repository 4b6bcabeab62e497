//! Runs the commands of the operations manual verbatim, with the Debian package and systemd.

mod hosts;
mod page;

use hosts::Hosts;
use page::Page;

/// Runs the commands of several pages of the operations manual. They share one test and one cluster, because each page
/// builds on the previous ones.
#[tokio::test]
async fn cluster_is_deployed_backed_up_restored_and_upgraded_as_documented() {
    let hosts = Hosts::start().await;
    deploy(&hosts).await;
    back_up_and_restore(&hosts).await;
    for name in ["start/production.md", "operate/sizing.md", "operate/runbooks.md"] {
        hosts.follow(Page::read(name)).await;
    }
    upgrade_and_roll_back(&hosts).await;
    recover_from_nospace(&hosts).await;
}

async fn deploy(hosts: &Hosts) {
    let output = hosts.follow(Page::read("start/three-hosts.md")).await;
    assert!(output.contains("greeting\nhello\n"), "{output}");
    assert_access_is_restricted(hosts).await;
}

async fn assert_access_is_restricted(hosts: &Hosts) {
    hosts.assert_fails("ETCDCTL_CERT=app.crt ETCDCTL_KEY=app.key etcdctl get greeting", "permission denied").await;
    let curl = "curl -fsS --cacert /etc/quorate/ca.crt";
    hosts.admin(&format!("{curl} --cert app.crt --key app.key https://10.0.0.1:2379/version")).await;
    hosts.assert_fails(&format!("{curl} --cert app.crt --key app.key https://10.0.0.1:2380/version"), "curl:").await;
    hosts.assert_fails(&format!("{curl} https://10.0.0.1:2379/version"), "curl:").await;
}

async fn back_up_and_restore(hosts: &Hosts) {
    let mut page = Page::read("operate/backups.md");
    hosts.follow(page.through("Record changes")).await;
    put_and_await_recorder(hosts, "good").await;
    hosts.admin("TIME=$(date -u +%FT%T.%NZ)").await;
    hosts.admin("etcdctl del greeting; etcdctl put /app/state bad").await;

    hosts.follow(page).await;
    assert_eq!(hosts.admin("etcdctl get /app/state; etcdctl get greeting").await, "/app/state\ngood\ngreeting\nhello");
    assert_access_is_restricted(hosts).await;

    // The restored cluster supports PITR too.
    let revision = put_and_await_recorder(hosts, "restored").await;
    assert!(revision > 1_000_000_000);
    hosts.admin(&format!("quorate-backup verify --store $STORE --at-revision {revision}")).await;
}

/// Puts a value, waits until the point-in-time recovery (PITR) recorder has saved it, and returns the put's revision.
async fn put_and_await_recorder(hosts: &Hosts, value: &str) -> i64 {
    let revision = hosts.admin(&format!("etcdctl put /app/state {value} -w json | jq .header.revision")).await;
    let is_recorded = format!("curl -fsS 127.0.0.1:8081/status | jq -e '.recordedTo.revision >= {revision}'");
    hosts.admin(&format!("until {is_recorded}; do sleep 0.2; done")).await;
    revision.parse().unwrap()
}

/// Tests the procedure by reinstalling the same package. `server/versions/` tests clusters of mixed releases.
async fn upgrade_and_roll_back(hosts: &Hosts) {
    let packages = "NEW=$(ls quorate_*.deb) OLD=$NEW";
    hosts.admin(packages).await;
    hosts.members(packages).await;
    let mut page = Page::read("operate/upgrades.md");
    for step in [page.through("Upgrade"), page] {
        hosts.members("PID=$(pidof etcd)").await;
        hosts.follow_without_downtime(step).await;
        hosts.members("[ $(pidof etcd) != $PID ]").await;
    }
    assert_eq!(hosts.admin("etcdctl get greeting").await, "greeting\nhello");
}

async fn recover_from_nospace(hosts: &Hosts) {
    hosts.members("echo ETCD_QUOTA_BACKEND_BYTES=2000000 >>/etc/default/quorate; systemctl restart quorate").await;
    hosts.admin("until etcdctl endpoint health; do sleep 0.2; done").await;
    let fill = "for n in $(seq 8); do openssl rand -hex 200000 | etcdctl put /app/large/$n; done";
    hosts.assert_fails(fill, "database space exceeded").await;

    let mut page = Page::read("operate/out-of-space.md");
    let output = hosts.follow(page.through("Diagnose")).await;
    assert!(output.contains("alarm:NOSPACE") && output.contains(r#""dbSizeQuota":2000000"#), "{output}");
    hosts.admin("etcdctl del --prefix /app/large/").await;
    hosts.follow(page.through("Free space")).await;
    hosts.admin("openssl rand -hex 200000 | etcdctl put /app/large").await;

    hosts.assert_fails(fill, "database space exceeded").await;
    hosts.follow(page).await;
    hosts.admin(fill).await;
}

const START_WITHOUT_TLS: &str = "cat >/etc/default/quorate <<EOF
ETCD_NAME=$NAME
ETCD_INITIAL_CLUSTER=m1=http://10.0.0.1:2380,m2=http://10.0.0.2:2380,m3=http://10.0.0.3:2380
ETCD_LISTEN_CLIENT_URLS=http://$IP:2379
ETCD_ADVERTISE_CLIENT_URLS=http://$IP:2379
ETCD_LISTEN_PEER_URLS=http://$IP:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=http://$IP:2380
EOF
systemctl enable --now quorate";

#[tokio::test]
async fn tls_is_enabled_without_downtime_as_documented() {
    let hosts = Hosts::start().await;
    let mut deploy = Page::read("start/three-hosts.md");
    hosts.follow(deploy.through("Create the certificates")).await;
    hosts.members(START_WITHOUT_TLS).await;
    hosts.admin("export ETCDCTL_ENDPOINTS=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379; etcdctl put before tls").await;
    for check in ["mTLS and authentication", "Backups"] {
        let result = hosts.try_follow(Page::read("start/production.md").section(check)).await;
        assert!(result.is_err(), "{check} must fail with the default settings");
    }

    let mut page = Page::read("operate/enable-tls.md");
    hosts.follow_without_downtime(page.through("Switch the peers")).await;
    hosts.follow(deploy.section("Connect")).await;
    let output = hosts.follow_without_downtime(page).await;
    assert!(output.contains("https://10.0.0.3:2380") && !output.contains("http://"), "{output}");
    assert_eq!(hosts.admin("etcdctl get before").await, "before\ntls");
    for port in [2379, 2380] {
        hosts.assert_fails(&format!("curl -fsS http://10.0.0.1:{port}/version"), "curl:").await;
    }
}

#[test]
fn every_alert_of_the_mixin_has_a_runbook() {
    let rules = std::fs::read(quorate_e2e::binaries::tool("etcd-rules.json").unwrap()).unwrap();
    let rules: serde_json::Value = serde_json::from_slice(&rules).unwrap();
    for rule in rules["groups"][0]["rules"].as_array().unwrap() {
        Page::read("operate/runbooks.md").section(rule["alert"].as_str().unwrap());
    }
}
