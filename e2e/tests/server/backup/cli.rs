//! Runs `quorate-backup` the way users and the operator do, with a local directory as the backup store.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use etcd_client::PutOptions;
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::{Ctl, Output};
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::link::Link;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::undo::endpoints;

pub(super) const RECIPIENT: &str = "--recipient=age1mq6lu0q7phlhvnkp0xjh9vd2gdq8xxlq4xj2ar2kue70cx3eudvsy23rah";
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// `quorate-backup` with an empty backup store in a temporary directory.
pub(super) struct Fixture {
    dir: TempDir,
    pub(super) cli: Ctl,
    /// The environment that gives the commands another clock.
    clock: Vec<(&'static str, &'static str)>,
}

impl Fixture {
    pub(super) fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("store")).unwrap();
        let cli = Ctl::new(binaries::backup().unwrap()).variable("TMPDIR", dir.path().to_str().unwrap());
        Fixture { dir, cli, clock: Vec::new() }
    }

    /// Shifts the clock of all later commands by an offset of libfaketime, such as `-2d`.
    pub(super) fn shift_clock(&mut self, offset: &'static str) {
        // The loader expands `$LIB`. The times of files stay real, as those of an object store would.
        let library = ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1");
        self.clock = vec![library, ("FAKETIME", offset), ("DONT_FAKE_MONOTONIC", "1"), ("NO_FAKE_STAT", "1")];
    }

    /// Runs all later commands through `wrapper`, such as strace.
    pub(super) fn wrap(&mut self, wrapper: &str, arguments: &[&str]) {
        let cli = arguments.iter().fold(Ctl::new(wrapper.into()), |cli, argument| cli.argument(*argument));
        self.cli = cli.argument(binaries::backup().unwrap().to_str().unwrap());
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Splits a command line into arguments and adds `--store`. `@` expands to the temporary directory.
    pub(super) fn args(&self, line: &str) -> Vec<String> {
        let store = if line.starts_with("copy") { "" } else { "--store=file://@/store" };
        let line = format!("{line} {store}").replace('@', self.dir.path().to_str().unwrap());
        line.split_whitespace().map(str::to_owned).collect()
    }

    async fn run(&self, line: &str, code: i32) -> Value {
        let cli = self.clock.iter().fold(self.cli.clone(), |cli, (name, value)| cli.variable(*name, *value));
        let output = cli.run(&self.args(line)).await.unwrap();
        let Output { stdout, stderr, .. } = &output;
        assert_eq!(output.code, code, "{line}: {stdout}{stderr}");
        assert!(!stdout.contains("hush") && !stderr.contains("hush"), "{stdout}{stderr}");
        serde_json::from_str(stdout.lines().last().unwrap()).unwrap()
    }

    pub(super) async fn succeeds(&self, line: &str) -> Value {
        self.run(line, 0).await
    }

    /// Asserts that the command fails with `reason`, and returns the error message.
    pub(super) async fn fails(&self, line: &str, reason: &str) -> String {
        let report = self.run(line, 1).await;
        assert_eq!(report["error"], reason, "{line}: {report}");
        report["message"].as_str().unwrap().to_owned()
    }

    /// Starts `quorate-backup record` and waits until its watch is open. Its last log line will be its result.
    pub(super) async fn record(&self, flags: &str) -> Process {
        let mut recorder = self.start_recorder(flags);
        recorder.wait_for_log("watching").await.unwrap();
        recorder
    }

    pub(super) fn start_recorder(&self, flags: &str) -> Process {
        let mut command = Command::new(binaries::backup().unwrap());
        command.env_clear().envs(self.clock.clone()).args(self.args(&format!("record {flags}")));
        Process::start("recorder", command, &self.path("recorder.log")).unwrap()
    }

    /// Waits until `verify` succeeds with these flags.
    pub(super) async fn wait_for_verify(&self, flags: &str) {
        let line = self.args(&format!("verify {flags}"));
        let verify = async || {
            let Output { stdout, code, .. } = self.cli.run(&line).await?;
            Ok(if code == 0 { Check::Ready(()) } else { Check::Pending(stdout) })
        };
        wait::until("the recorded changes", WAIT_TIMEOUT, verify).await.unwrap();
    }
}

/// Returns the flags that identify a cluster.
async fn source_flags(cluster: &Cluster) -> String {
    let id = cluster.members()[0].status().await.unwrap().header().unwrap().cluster_id();
    let urls: Vec<String> = cluster.members().iter().map(|member| member.client_url()).collect();
    format!("--cluster-id={id:x} --endpoints={}", urls.join(","))
}

/// Returns the flags to restore into the data directory of the cluster's only member.
pub(super) fn target_flags(cluster: &Cluster) -> String {
    let member = &cluster.members()[0];
    let (dir, name, url, all) = (member.data_dir(), member.name(), member.peer_url(), cluster.initial_cluster());
    format!(
        "--data-dir={} --name={name} --initial-advertise-peer-urls={url} --initial-cluster={all} \
         --initial-cluster-token=restored",
        dir.display()
    )
}

pub(super) async fn start_member() -> Cluster {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    put(&cluster).await;
    cluster
}

pub(super) fn unstarted() -> Cluster {
    Cluster::builder(Flavour::under_test(), 1).prepare().unwrap()
}

pub(super) async fn put(cluster: &Cluster) -> i64 {
    cluster.client().await.unwrap().put("key", "value", None).await.unwrap().header().unwrap().revision()
}

/// Returns a fixture whose store has one backup of the cluster, with the ID `first`.
pub(super) async fn with_backup(cluster: &Cluster) -> Fixture {
    let fixture = Fixture::new();
    fixture.succeeds(&format!("take --id=first --spool=@ {}", source_flags(cluster).await)).await;
    fixture
}

#[tokio::test]
async fn repeated_take_succeeds_only_for_same_backup() {
    let (cluster, other) = (start_member().await, start_member().await);
    let fixture = with_backup(&cluster).await;
    let short = |cluster| format!("take --id=first {}", endpoints(cluster));
    assert_eq!(fixture.succeeds(&short(&cluster)).await["existed"], true);
    for different in ["--series=weekly", RECIPIENT] {
        fixture.fails(&format!("{} {different}", short(&cluster)), "BackupExists").await;
    }
    put(&cluster).await;
    let report = fixture.succeeds(&(short(&cluster) + " --idempotent")).await;
    assert!(report["existed"] == true && report["backup"]["revision"] == 2, "{report}");
    for different in [
        short(&cluster),
        format!("take --id=first --spool=@ {}", source_flags(&cluster).await),
        short(&other),
        short(&other) + " --idempotent",
    ] {
        fixture.fails(&different, "BackupExists").await;
    }
}

#[tokio::test]
async fn repeated_delete_succeeds_and_warns_unless_idempotent() {
    let fixture = with_backup(&start_member().await).await;
    for (flag, warns) in [("", false), ("", true), ("--idempotent", false)] {
        let report = fixture.succeeds(&format!("delete --id=first {flag}")).await;
        assert!(report["deleted"] == "first" && report["warning"].is_string() == warns, "{report}");
    }
}

#[tokio::test]
async fn missing_store_is_accepted_only_by_a_flag() {
    let (cluster, fixture, port) = (start_member().await, Fixture::new(), Port::reserve().unwrap());
    let source = source_flags(&cluster).await;
    std::fs::remove_dir(fixture.path("store")).unwrap();
    let take = format!("take --id=first --spool=@ {source}");
    let restore = format!("restore --latest --allow-empty {}", target_flags(&unstarted()));
    for line in [&take, "prune", &format!("record {source} --listen={}", port.address())] {
        fixture.fails(line, "StoreMissing").await;
    }
    for line in ["list", "delete --id=first", &restore] {
        fixture.fails(line, "StoreMissing").await;
        fixture.succeeds(&format!("{line} --allow-missing-store")).await;
    }
    assert!(!fixture.path("store").exists());
    fixture.succeeds(&format!("{take} --create-store")).await;
}

#[tokio::test]
async fn restore_and_copy_reject_original_member_even_with_its_own_ids() {
    let builder = Cluster::builder(Flavour::under_test(), 1).flag("--initial-cluster-token=restored");
    let cluster = builder.start().await.unwrap();
    put(&cluster).await;
    let (fixture, target) = (with_backup(&cluster).await, target_flags(&cluster));
    for command in ["restore".to_owned(), format!("copy {}", endpoints(&cluster))] {
        fixture.fails(&format!("{command} {target}"), "MemberExists").await;
        assert!(fixture.succeeds(&format!("{command} {target} --idempotent")).await["untouched"].is_string());
    }
}

#[tokio::test]
async fn start_script_repeats_its_restore_or_copy_after_source_is_gone() {
    let mut cluster = start_member().await;
    let fixture = with_backup(&cluster).await;
    let mut scripts = ["restore --bump-revision=0".to_owned(), format!("copy {}", endpoints(&cluster))]
        .map(|line| (line, unstarted()));
    for (command, target) in &scripts {
        assert!(fixture.succeeds(&format!("{command} {}", target_flags(target))).await["restored"].is_object());
    }
    cluster.kill_all().unwrap();
    std::fs::remove_dir_all(fixture.path("store")).unwrap();
    for (command, target) in &mut scripts {
        let flags = target_flags(target);
        for revision in [3, 4] {
            assert!(fixture.succeeds(&format!("{command} {flags}")).await["untouched"].is_string());
            target.launch_all().await.unwrap();
            assert_eq!(put(target).await, revision);
            target.kill_all().unwrap();
        }
        for other in ["restore --id=second", "restore --at-revision=3", &format!("copy {}", endpoints(target))] {
            fixture.fails(&format!("{other} {flags}"), "MemberExists").await;
        }
        fixture.fails(&format!("{command} {flags} --root-password-file=@/password"), "MemberExists").await;
        fixture.fails(&format!("{command} {}", flags.replace("=restored", "=other")), "MemberExists").await;
    }
}

#[tokio::test]
async fn repeated_restore_fails_for_lost_store_and_for_unknown_source() {
    let (fixture, mut target) = (with_backup(&start_member().await).await, unstarted());
    let (restore, member_dir) =
        (format!("restore {}", target_flags(&target)), target.member(0).data_dir().join("member"));
    fixture.succeeds(&restore).await;
    std::fs::remove_file(member_dir.join("snap/db")).unwrap();
    assert!(fixture.fails(&restore, "MemberExists").await.contains("lost its store"));
    std::fs::remove_file(member_dir.join("restored-from")).unwrap();
    assert!(fixture.fails(&restore, "MemberExists").await.contains("--idempotent"));
}

#[tokio::test]
async fn repeated_take_and_restore_notice_authentication() {
    let (cluster, target) = (start_member().await, unstarted());
    let (fixture, mut client) = (with_backup(&cluster).await, cluster.client().await.unwrap());
    client.user_add("root", "secret", None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();

    let take = format!("take --user=root:secret {}", endpoints(&cluster));
    fixture.fails(&format!("{take} --id=first"), "BackupExists").await;
    let restore = format!("restore --id=second {}", target_flags(&target));
    for _ in 0..2 {
        fixture.succeeds(&format!("{take} --id=second")).await;
        fixture.succeeds(&restore).await;
    }
    fixture.fails(&format!("{restore} --refuse-authentication"), "MemberExists").await;
}

#[tokio::test]
async fn repeated_take_fails_if_backup_lacks_its_parts() {
    let cluster = start_member().await;
    let fixture = with_backup(&cluster).await;
    for entry in std::fs::read_dir(fixture.path("store/backups/first")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            std::fs::remove_dir_all(path).unwrap();
        }
    }
    fixture.fails(&format!("take --id=first --spool=@ {}", source_flags(&cluster).await), "BackupDamaged").await;
}

#[tokio::test]
async fn member_that_has_run_before_is_not_restored() {
    let (fixture, target) = (with_backup(&start_member().await).await, unstarted());
    // An empty state is what a pod without the annotation gets.
    let flags = target_flags(&target) + " --idempotent";
    for (state, result) in [("existing", "untouched"), ("", "restored"), ("new", "untouched")] {
        let report = fixture.succeeds(&format!("restore {flags} --member-state={state}")).await;
        assert!(report.get(result).is_some(), "{state}: {report}");
    }
}

#[tokio::test]
async fn backup_authenticates_with_etcdctl_env_vars_or_user_flag() {
    let (cluster, mut fixture) = (start_member().await, Fixture::new());
    fixture.cli = fixture.cli.variable("ETCDCTL_ENDPOINTS", &cluster.endpoints()[0]);
    let anonymous = fixture.cli.clone();
    fixture.cli = fixture.cli.variable("ETCDCTL_USER", "root").variable("ETCDCTL_PASSWORD", "hush\n");
    std::fs::write(fixture.path("snapshot.db"), "not the tool's").unwrap();
    let first = fixture.succeeds("take").await;

    let mut admin = cluster.client().await.unwrap();
    admin.user_add("root", "hush", None).await.unwrap();
    admin.user_grant_role("root", "root").await.unwrap();
    admin.auth_enable().await.unwrap();
    assert_eq!(fixture.succeeds("take --keep-last=1").await["prunedIds"], json!([first["backup"]["id"]]));
    assert!(fixture.path("snapshot.db").exists());
    fixture.fails("take --password=hush-not", "ClusterDenied").await;
    fixture.cli = anonymous;
    assert!(fixture.fails("take", "ClusterDenied").await.contains("--user"));

    let endpoints = cluster.endpoints();
    let recorder = fixture.record(&format!("--endpoints={} --user=root:hush --interval-ms=100", endpoints[0])).await;
    let root = Ctl::etcdctl(Flavour::under_test(), &endpoints).unwrap().argument("--user=root:hush");
    // Check that the running `quorate-backup record` logs in again when its token becomes invalid. Changing the
    // password invalidates the token. A put with a lease then makes the recorder send a request, to look up the lease's
    // TTL.
    root.run_with_input(&["user", "passwd", "root", "--interactive=false"], "hush\n").await.unwrap().success().unwrap();
    let granted = root.run(&["lease", "grant", "1000"]).await.unwrap().success().unwrap();
    let lease = granted.split(' ').nth(1).unwrap();
    root.run(&["put", "leased", "value", "--lease", lease]).await.unwrap().success().unwrap();
    fixture.wait_for_verify("--at-revision=3").await;
    assert!(!recorder.log().contains("interrupted") && !recorder.log().contains("hush"), "{}", recorder.log());
    assert!(recorder.terminate().await.unwrap().success());
}

#[tokio::test]
async fn take_after_quorum_loss_requires_allow_no_quorum() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let (fixture, take) = (Fixture::new(), format!("take --id=last --spool=@ {}", source_flags(&cluster).await));
    let revision = put(&cluster).await;
    cluster.check_hashes_match().await.unwrap();
    for at in [0, 1] {
        cluster.member(at).kill().unwrap();
    }
    let survivor = &cluster.members()[2];
    let has_no_leader = async || {
        Ok(if survivor.status().await?.leader() == 0 { Check::Ready(()) } else { Check::Pending("a leader".into()) })
    };
    wait::until("the loss of the leader", WAIT_TIMEOUT, has_no_leader).await.unwrap();
    let message = fixture.fails(&take, "ClusterUnavailable").await;
    assert!(message.contains(&format!("--allow-no-quorum to back up {}", survivor.client_url())), "{message}");
    let taken = fixture.succeeds(&format!("{take} --allow-no-quorum")).await;
    assert!(taken["backup"]["revision"] == revision && taken["warning"].is_string(), "{taken}");
}

#[tokio::test]
async fn pitr_recorder_flushes_buffered_changes_and_ttls_when_cluster_goes_down() {
    let mut cluster = start_member().await;
    let (fixture, port) = (with_backup(&cluster).await, Port::reserve().unwrap());
    let flags = format!("{} --interval-ms=3600000 --listen={}", source_flags(&cluster).await, port.address());
    let _recorder = fixture.record(&flags).await;
    let mut client = cluster.client().await.unwrap();
    let lease = client.lease_grant(1000, None).await.unwrap().id();
    client.put("leased", "value", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    wait::until("the recorder's request for the TTL", WAIT_TIMEOUT, async || {
        let (_, metrics) = cluster.members()[0].get("/metrics").await?;
        let is_lookup = |line: &str| line.contains("LeaseTimeToLive") && line.contains("OK") && !line.ends_with(" 0");
        Ok(if metrics.lines().any(is_lookup) { Check::Ready(()) } else { Check::Pending("none".into()) })
    })
    .await
    .unwrap();
    let revision = put(&cluster).await;
    let has_received = async || {
        let status = Ctl::new("curl".into()).run(&["--silent", &format!("{}/status", port.url())]).await?.stdout;
        Ok(if status.starts_with(&format!("{{\"revision\":{revision},")) {
            Check::Ready(())
        } else {
            Check::Pending(status)
        })
    };
    wait::until("the recorder's revision", WAIT_TIMEOUT, has_received).await.unwrap();
    cluster.kill_all().unwrap();
    fixture.wait_for_verify(&format!("--at-revision={revision}")).await;

    let mut target = unstarted();
    fixture.succeeds(&format!("restore --at-revision={revision} {}", target_flags(&target))).await;
    target.launch_all().await.unwrap();
    assert_eq!(target.client().await.unwrap().lease_time_to_live(lease, None).await.unwrap().granted_ttl(), 1000);
}

#[tokio::test]
async fn pitr_to_now_works_on_idle_cluster_without_warning() {
    let cluster = start_member().await;
    let (fixture, port) = (with_backup(&cluster).await, Port::reserve().unwrap());
    let _recorder = fixture
        .record(&format!("{} --interval-ms=100 --listen={}", source_flags(&cluster).await, port.address()))
        .await;
    let revision = put(&cluster).await;
    fixture.wait_for_verify(&format!("--at-revision={revision}")).await;
    let now = Ctl::new("date".into()).run(&["-u", "+%FT%T.%NZ"]).await.unwrap().stdout;
    assert_eq!(fixture.succeeds(&format!("verify --at={now}")).await["reached"], revision);

    let mut target = unstarted();
    let restored = &fixture.succeeds(&format!("restore --at=now {}", target_flags(&target))).await["restored"];
    assert!(restored["revision"] == revision && restored["reachedTime"].is_string(), "{restored}");
    assert!(restored["warning"].is_null(), "{restored}");
    target.launch_all().await.unwrap();
    let flags = source_flags(&target).await;
    assert!(flags.contains(&format!("={} ", restored["newClusterId"].as_str().unwrap())), "{flags}: {restored}");
}

#[tokio::test]
async fn backup_must_be_selected_if_store_has_several_clusters_or_branches() {
    let (cluster, empty) = (start_member().await, Cluster::single(Flavour::under_test()).await.unwrap());
    let (fixture, target) = (with_backup(&cluster).await, unstarted());
    fixture.succeeds(&format!("take --id=empty --spool=@ {}", source_flags(&empty).await)).await;
    for line in [&format!("restore {}", target_flags(&target)), "verify", "export --output=@/exported.db"] {
        let message = fixture.fails(line, "BackupAmbiguous").await;
        assert!(
            ["--timeline", "backup first", "revision 2", "backup empty"].iter().all(|part| message.contains(part)),
            "{message}"
        );
    }
    let flags = source_flags(&cluster).await;
    let verify = format!("verify {}", flags.split(' ').next().unwrap());
    assert_eq!(fixture.succeeds(&verify).await["verified"]["id"], "first");

    assert_eq!(fixture.succeeds(&format!("take --id=copy --branch=drill --keep-last=1 {flags}")).await["pruned"], 0);
    fixture.succeeds(&format!("take --id=later {flags}")).await;
    assert!(fixture.fails(&verify, "BackupAmbiguous").await.contains(".drill ("));
    let _recorder = fixture.record(&format!("{flags} --branch=drill --interval-ms=100")).await;
    fixture.wait_for_verify(&format!("--id=copy --at-revision={}", put(&cluster).await)).await;
    fixture.fails("verify --id=first --at-revision=3", "ChangesMissing").await;
}

#[tokio::test]
async fn verifying_encrypted_change_log_requires_key() {
    let (cluster, fixture) = (start_member().await, Fixture::new());
    fixture.succeeds(&format!("take --id=first --spool=@ {RECIPIENT} {}", source_flags(&cluster).await)).await;
    fixture.fails("verify --at-revision=99", "KeyMissing").await;
    assert_eq!(fixture.succeeds("verify").await["checked"], "checksums");
}

#[tokio::test]
#[ignore = "needs tools"]
async fn take_works_without_hard_link_support() {
    let (cluster, mut fixture) = (start_member().await, Fixture::new());
    fixture.wrap("strace", &["--follow-forks", "--output=/dev/null", "--inject=?link,linkat:error=EOPNOTSUPP"]);
    fixture.succeeds(&format!("take --id=first --spool=@ {}", source_flags(&cluster).await)).await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn export_works_without_renameat2_support() {
    let mut fixture = with_backup(&start_member().await).await;
    fixture.wrap("strace", &["--follow-forks", "--output=/dev/null", "--inject=renameat2:error=EINVAL:when=1"]);
    fixture.succeeds("export --output=@/exported.db").await;
    assert!(fixture.path("exported.db").exists());
}

#[tokio::test]
async fn recorder_reports_its_lag_while_it_catches_up() {
    let (cluster, port) = (start_member().await, Port::reserve().unwrap());
    let (fixture, mut client) = (with_backup(&cluster).await, cluster.client().await.unwrap());
    let link = Link::start(cluster.endpoints()[0].parse().unwrap()).await.unwrap();
    let _recorder = fixture.record(&format!("--endpoints={} --listen={}", link.url(), port.address())).await;
    link.cut();
    for _ in 0..40 {
        client.put("key", vec![0; 100_000], None).await.unwrap();
    }
    link.throttle(Some(100_000));
    link.heal();
    wait::until("the whole lag", WAIT_TIMEOUT, async || {
        let (_, status) = health::get(port.address(), "/status").await?;
        let lag = serde_json::from_str::<Value>(&status).unwrap()["lagRevisions"].as_i64();
        Ok(if lag > Some(20) { Check::Ready(()) } else { Check::Pending(status) })
    })
    .await
    .unwrap();
}
