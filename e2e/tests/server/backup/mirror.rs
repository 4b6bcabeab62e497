//! Migrates a cluster by `quorate-backup copy` and `mirror`.

use std::process::Command;
use std::time::Duration;

use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::gateway::Gateway;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use serde_json::Value;

use super::cli::target_flags;
use super::policy::{max_keys, set_max_keys};
use super::undo::write;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A source, its copy, and the mirror between them.
struct Migration {
    mirror: Process,
    port: Port,
    source: Cluster,
    target: Cluster,
}

impl Migration {
    /// The source is etcd, with the users `root` and `app`.
    async fn start() -> Migration {
        Self::between(Self::source().await, Flavour::under_test(), "").await
    }

    async fn source() -> Cluster {
        let source = Cluster::builder(Flavour::Upstream, 1).flag("--bcrypt-cost=4").start().await.unwrap();
        for line in [
            "role add app",
            "role grant-permission app --prefix readwrite app/",
            "user add app:one",
            "user grant-role app app",
            "user add root:hush",
            "auth enable",
        ] {
            etcdctl(&source, "root:hush", line).await;
        }
        source
    }

    /// `flags` are for the mirror. `@` stands for the source's directory.
    async fn between(source: Cluster, target: Flavour, flags: &str) -> Migration {
        let [password, token] = [("password", "hush\n"), ("token", "token")].map(|(name, contents)| {
            let path = source.dir().join(name);
            std::fs::write(&path, contents).unwrap();
            path.display().to_string()
        });
        let mut target = Cluster::builder(target, 1).flag("--bcrypt-cost=4").prepare().unwrap();
        let [from, to] = [&source, &target].map(|cluster| cluster.members()[0].client_url());
        let copy = format!("copy --endpoints={from} --user=root --password-file={password} {}", target_flags(&target));
        let copy: Vec<&str> = copy.split(' ').collect();
        Ctl::new(binaries::backup().unwrap()).run(&copy).await.unwrap().success().unwrap();
        target.launch_all().await.unwrap();

        let port = Port::reserve().unwrap();
        let line = format!(
            "mirror --from={from} --from-user=root --from-password-file={password} --to={to} --token-file={token} \
             --listen={} {flags}",
            port.address()
        );
        let line = line.replace('@', source.dir().to_str().unwrap());
        let mut command = Command::new(binaries::backup().unwrap());
        command.env_clear().args(line.split_whitespace());
        let mut mirror = Process::start("mirror", command, &source.dir().join("mirror.log")).unwrap();
        mirror.wait_for_log("connected to the source").await.unwrap();
        Migration { mirror, port, source, target }
    }

    /// Writes a key with a lease to the source, and waits until `app` can read it in the target.
    async fn replicate(&self, key: &str) {
        let granted = etcdctl(&self.source, "app:one", "lease grant 1000").await;
        let lease = granted.split(' ').nth(1).unwrap();
        etcdctl(&self.source, "app:one", &format!("put {key} value --lease={lease}")).await;
        let has_arrived = async || {
            let found = etcdctl(&self.target, "app:one", &format!("get {key}")).await;
            Ok(if found.is_empty() { Check::Pending(self.mirror.log()) } else { Check::Ready(()) })
        };
        wait::until(key, WAIT_TIMEOUT, has_arrived).await.unwrap();
    }

    async fn cut_over(&self) -> Value {
        self.request_cut_over(200).await
    }

    async fn request_cut_over(&self, code: u16) -> Value {
        let mirror = Gateway::new(&self.port.address().to_string());
        let request = async || {
            let headers = [("authorization", "Bearer token")];
            let response = mirror.send_with_headers("POST", "/cut-over", &headers, String::new()).await?;
            Ok(if response.code == code { Check::Ready(response.body) } else { Check::Pending(response.body) })
        };
        serde_json::from_str(&wait::until("the cut-over", WAIT_TIMEOUT, request).await.unwrap()).unwrap()
    }
}

fn as_user(cluster: &Cluster, user: &str) -> Ctl {
    Ctl::etcdctl(Flavour::Upstream, &cluster.endpoints())
        .unwrap()
        .argument(format!("--user={user}"))
        .argument("--dial-timeout=20s")
        .argument("--command-timeout=20s")
}

async fn etcdctl(cluster: &Cluster, user: &str, line: &str) -> String {
    as_user(cluster, user).run(&line.split(' ').collect::<Vec<_>>()).await.unwrap().success().unwrap()
}

async fn set_password(cluster: &Cluster, user: &str, password: &str) {
    let (arguments, input) = (["user", "passwd", user, "--interactive=false"], format!("{password}\n"));
    as_user(cluster, "root:hush").run_with_input(&arguments, &input).await.unwrap().success().unwrap();
}

#[tokio::test]
async fn mirror_keeps_users_and_survives_root_password_rotation() {
    let migration = Migration::start().await;
    migration.replicate("app/a").await;
    // A new password revokes the mirror's tokens, which then fail as expired tokens do.
    std::fs::write(migration.source.dir().join("password"), "hush-2").unwrap();
    for cluster in [&migration.source, &migration.target] {
        set_password(cluster, "root", "hush-2").await;
    }
    migration.replicate("app/b").await;
    let cut = migration.cut_over().await;
    assert!(cut["revision"] == 3 && cut["leases"] == 2 && cut["warning"].is_null(), "{cut}");
    let log = migration.mirror.log();
    assert!(!log.contains("invalid auth token") && !log.contains("hush"), "{log}");
    let denied = as_user(&migration.target, "app:one").run(&["get", "other"]).await.unwrap();
    assert!(denied.stderr.contains("permission denied"), "{denied:?}");
}

#[tokio::test]
async fn cut_over_compares_keys_if_target_has_compacted_further() {
    let migration = Migration::start().await;
    for number in 0..12 {
        migration.replicate(&format!("app/{number}")).await;
    }
    etcdctl(&migration.target, "root:hush", "compaction 5").await;
    let cut = migration.cut_over().await;
    assert!(cut["revision"] == 13 && cut["compactRevision"] == 5 && cut["hash"].is_null(), "{cut}");
}

#[tokio::test]
async fn cut_over_copies_changes_of_users_and_roles() {
    for target in [Flavour::Quorate, Flavour::Upstream] {
        let source = Migration::source().await;
        for line in ["user add leaver:one", "user grant-role leaver root", "role add old", "user grant-role app old"] {
            etcdctl(&source, "root:hush", line).await;
        }
        let migration = Migration::between(source, target, "").await;
        set_password(&migration.source, "app", "two").await;
        for line in [
            "user delete leaver",
            "role delete old",
            "role grant-permission app --prefix read app/",
            "role add new",
            "role grant-permission new write new",
            "user add new:three",
            "user grant-role new new",
        ] {
            etcdctl(&migration.source, "root:hush", line).await;
        }
        assert!(migration.cut_over().await["warning"].is_null());
        for (user, line, is_allowed) in [
            ("leaver:one", "get app/a", false),
            ("app:one", "get app/a", false),
            ("app:two", "get app/a", true),
            ("app:two", "put app/a value", false),
            ("new:three", "put new value", true),
            ("root:hush", "role get old", false),
        ] {
            let output = as_user(&migration.target, user).run(&line.split(' ').collect::<Vec<_>>()).await.unwrap();
            assert_eq!(output.code == 0, is_allowed, "{user} {line}: {output:?}");
        }
    }
}

/// Equal auth revisions don't show equal passwords.
#[tokio::test]
async fn cut_over_changes_the_mirrors_own_password_only_if_it_still_works() {
    for (flag, code) in [("", 409), ("--keep-user=root", 200)] {
        let source = Migration::source().await;
        std::fs::write(source.dir().join("other"), "hush").unwrap();
        let flags = format!("--to-user=root --to-password-file=@/other {flag}");
        let migration = Migration::between(source, Flavour::Quorate, &flags).await;
        std::fs::write(migration.source.dir().join("other"), "other").unwrap();
        set_password(&migration.target, "root", "other").await;
        set_password(&migration.source, "app", "two").await;
        let response = migration.request_cut_over(code).await;
        if code == 409 {
            assert!(response["message"].as_str().unwrap().contains("--keep-user"), "{response}");
        } else {
            etcdctl(&migration.target, "app:two", "get app/a").await;
        }
        etcdctl(&migration.target, "root:other", "user list").await;
    }
}

#[tokio::test]
async fn cut_over_waits_until_authentication_is_enabled_as_in_source() {
    let migration = Migration::between(Cluster::single(Flavour::Quorate).await.unwrap(), Flavour::Quorate, "").await;
    for line in ["user add root:hush", "auth enable"] {
        etcdctl(&migration.source, "root:hush", line).await;
    }
    assert_eq!(migration.request_cut_over(409).await["error"], "UsersDiffer");
    etcdctl(&migration.target, "root:hush", "auth enable").await;
    migration.cut_over().await;
}

#[tokio::test]
async fn cut_over_is_refused_until_etcd_target_renews_leases_by_their_ttl() {
    let source = Cluster::single(Flavour::Quorate).await.unwrap();
    let lease = source.client().await.unwrap().lease_grant(600, None).await.unwrap().id();
    let mut migration = Migration::between(source, Flavour::Upstream, "").await;
    assert_eq!(migration.request_cut_over(409).await["error"], "ExtendedLeases");
    migration.target.member(0).terminate().await.unwrap();
    migration.target.member(0).flag("--feature-gates=LeaseCheckpoint=true");
    migration.target.launch_all().await.unwrap();
    migration.cut_over().await;
    assert!(migration.target.client().await.unwrap().lease_time_to_live(lease, None).await.unwrap().ttl() <= 600);
}

#[tokio::test]
async fn copied_quota_refuses_no_mirrored_write_and_is_updated_at_cut_over() {
    let source = Cluster::single(Flavour::Quorate).await.unwrap();
    set_max_keys(&source, 1).await;
    let migration = Migration::between(source, Flavour::Quorate, "").await;
    set_max_keys(&migration.source, 2).await;
    write(&mut migration.source.client().await.unwrap(), "app/a=1 app/b=1").await;
    assert_eq!(migration.cut_over().await["revision"], 3);
    assert_eq!(max_keys(&migration.target).await, Some(2));
}
