//! Every recovery continues the right history, with no flag.

use std::path::{Path, PathBuf};
use std::process::Command;

use etcd_client::{CompactionOptions, WatchOptions};
use jiff::Timestamp;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::port::Port;
use quorate_e2e::wait::{self, Check};
use serde_json::Value;

use super::cli::{Fixture, WAIT_TIMEOUT, target_flags, unstarted};
use super::latest::{record, start_with};
use super::undo::{contents, endpoints, write};
use crate::process::memory_budget::wait_for_metric;

pub(super) async fn restore(fixture: &Fixture, flags: &str) -> (Cluster, String) {
    let (cluster, _) = start_with(fixture, &format!("restore {flags}")).await;
    let contents = contents(&mut cluster.client().await.unwrap()).await;
    (cluster, contents)
}

async fn revision(cluster: &Cluster) -> i64 {
    cluster.members()[0].status().await.unwrap().header().unwrap().revision()
}

/// Starts the member `at` alone, and compares it with the store. Without a quorum, it serves only its metrics.
async fn compare_alone(fixture: &Fixture, cluster: &mut Cluster, at: usize) -> Value {
    let port = Port::reserve().unwrap();
    cluster.member(at).flag(format!("--listen-metrics-urls={}", port.url()));
    cluster.launch(at).unwrap();
    let dead = cluster.members()[1].client_url();
    cluster.member(at).running().unwrap().wait_for_log("serving metrics").await.unwrap();
    let mut report = fixture.succeeds(&format!("compare --endpoints={dead},{}", port.url())).await;
    cluster.member(at).kill().unwrap();
    cluster.member(at).flag("--listen-metrics-urls=");
    assert!(report["compared"]["endpoint"] == port.url() && report["warning"].is_string(), "{report}");
    report["compared"]["best"].take()
}

async fn wait_for_users(fixture: &Fixture, timeline: &Value) {
    let states = fixture.path(&format!("store/changes/{}/access", timeline.as_str().unwrap()));
    let is_stored = |entry: std::io::Result<std::fs::DirEntry>| !entry.unwrap().path().to_str().unwrap().contains('#');
    let has_state = async || {
        Ok(Check::from_result(states.read_dir().is_ok_and(|mut all| all.any(is_stored)).then_some(()).ok_or("none")))
    };
    wait::until("the recorded users", WAIT_TIMEOUT, has_state).await.unwrap();
}

async fn wait_for_refusal(fixture: &Fixture, flags: &str, text: &str) {
    let is_refused = async || {
        let output = fixture.cli.run(&fixture.args(&format!("verify {flags}"))).await?;
        Ok(if output.stdout.contains(text) { Check::Ready(()) } else { Check::Pending(output.stdout) })
    };
    wait::until("a refusal", WAIT_TIMEOUT, is_refused).await.unwrap();
}

/// Stops the only member, and returns a copy of its data directory.
pub(super) async fn copy_data_dir(cluster: &mut Cluster) -> PathBuf {
    let (dir, copy) = (cluster.members()[0].data_dir(), cluster.dir().join("copy"));
    cluster.member(0).terminate().await.unwrap();
    assert!(Command::new("cp").arg("--archive").args([&dir, &copy]).status().unwrap().success());
    copy
}

pub(super) fn return_to(cluster: &mut Cluster, copy: &Path) {
    if cluster.members()[0].is_started() {
        cluster.member(0).kill().unwrap();
    }
    let dir = cluster.members()[0].data_dir();
    std::fs::remove_dir_all(&dir).and_then(|()| std::fs::rename(copy, &dir)).unwrap();
}

async fn survive_three_disasters_on_one_backup(flavour: Flavour) {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(flavour).await.unwrap());
    write(&mut cluster.client().await.unwrap(), "gone=1 kept=1").await;
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    let steps = [("a=1 b=1", "a=1 b=1 gone=1 kept=1"), ("gone a=2", "a=2 b=1 kept=1"), ("b c=1", "a=2 c=1 kept=1")];
    for (words, expected) in steps {
        let seen = record(&fixture, &cluster, words).await;
        cluster = Cluster::builder(flavour, 1).prepare().unwrap();
        fixture.succeeds(&format!("restore {}", target_flags(&cluster))).await;
        cluster.launch_all().await.unwrap();
        assert_eq!(contents(&mut cluster.client().await.unwrap()).await, expected);
        assert!(revision(&cluster).await > seen);
    }
    let (with_history, contents) = restore(&fixture, "--bump-revision=0").await;
    assert_eq!((&*contents, revision(&with_history).await), ("a=2 c=1 kept=1", 2_000_000_009));
}

#[tokio::test]
async fn one_backup_and_the_recorded_changes_survive_three_disasters() {
    survive_three_disasters_on_one_backup(Flavour::Quorate).await;
}

#[tokio::test]
async fn one_backup_of_etcd_and_the_recorded_changes_survive_three_disasters() {
    survive_three_disasters_on_one_backup(Flavour::Upstream).await;
}

#[tokio::test]
async fn cluster_that_started_on_an_empty_disk_is_never_taken_for_the_real_one() {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    let take = format!("take --keep-last=1 {}", endpoints(&cluster));
    write(&mut cluster.client().await.unwrap(), "real=1").await;
    let real = fixture.succeeds(&take).await["backup"].take();
    cluster.member(0).kill().unwrap();
    std::fs::remove_dir_all(cluster.member(0).data_dir()).unwrap();
    cluster.launch_all().await.unwrap();
    write(&mut cluster.client().await.unwrap(), "new=1 new=2 new=3").await;
    assert_eq!(fixture.succeeds(&format!("compare {}", endpoints(&cluster))).await["compared"]["best"], "unclear");
    let report = fixture.succeeds(&take).await;
    assert!(report["backup"]["clusterId"] == real["clusterId"] && report["liveTimelines"] == 2, "{report}");

    let flag = format!("--timeline {}", real["timeline"].as_str().unwrap());
    let message = fixture.fails(&format!("restore {}", target_flags(&unstarted())), "BackupAmbiguous").await;
    assert!(message.contains(&flag), "{message}");
    assert_eq!(restore(&fixture, &flag).await.1, "real=1");
}

#[tokio::test]
async fn restore_follows_a_point_in_time_recovery_and_still_reaches_the_abandoned_writes() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    let good = record(&fixture, &cluster, "good=1").await;
    let bad = record(&fixture, &cluster, "bad=1").await;
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    let (restored, _) = restore(&fixture, &format!("--at-revision={good}")).await;
    let seen = record(&fixture, &restored, "later=1").await;
    assert_eq!(restore(&fixture, "").await.1, "good=1 later=1");
    assert!(fixture.succeeds("export --output=@/exported").await["warning"].to_string().contains("has replaced"));
    let (abandoned, contents) = restore(&fixture, &format!("--at-revision={bad}")).await;
    assert_eq!(contents, "bad=1 good=1");
    assert!(revision(&abandoned).await > seen);
}

#[tokio::test]
async fn forced_recovery_reuses_no_revision_and_needs_no_new_backup() {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::builder(Flavour::Quorate, 3).start().await.unwrap());
    let (take, all) = (format!("take --keep-last=1 {}", endpoints(&cluster)), cluster.endpoints().join(","));
    fixture.succeeds(&take).await;
    let _recorder = fixture.record(&format!("--endpoints={all} --interval-ms=100")).await;
    write(&mut cluster.client().await.unwrap(), "common=1").await;
    cluster.common_revision().await.unwrap();
    cluster.member(0).terminate().await.unwrap();
    let lost = write(&mut cluster.members()[1].client().await.unwrap(), "lost=1").await;
    fixture.wait_for_verify(&format!("--at-revision={lost}")).await;
    // A member's WAL shows that an entry is committed only once it has the next.
    cluster.members()[2].client().await.unwrap().lease_grant(3600, None).await.unwrap();
    for at in [1, 2] {
        cluster.member(at).kill().unwrap();
    }
    assert_eq!(compare_alone(&fixture, &mut cluster, 0).await, "store");
    assert_eq!(compare_alone(&fixture, &mut cluster, 2).await, "member");
    cluster.member(0).flag("--force-new-cluster");
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();

    let mut client = cluster.members()[0].client().await.unwrap();
    let mut resumed = client.watch("lost", Some(WatchOptions::new().with_start_revision(lost + 1))).await.unwrap();
    while resumed.message().await.unwrap().unwrap().compact_revision() == 0 {}
    let last = write(&mut client, "new=1").await;
    fixture.wait_for_verify(&format!("--at-revision={last}")).await;
    assert_eq!(restore(&fixture, "").await.1, "common=1 new=1");
    let deleted = write(&mut client, "common").await;
    fixture.wait_for_verify(&format!("--at-revision={deleted}")).await;
    assert_eq!(fixture.succeeds("changes --deletes").await["changes"]["count"], 1);
    fixture.succeeds(&format!("undo --prefix=common --at-revision={last} --yes {}", endpoints(&cluster))).await;
    assert_eq!(fixture.succeeds(&take).await["liveTimelines"], 1);
    assert_eq!(restore(&fixture, "").await.1, "common=1 new=1");
}

/// The last proposal equals the last recorded write. The write before it is in a chunk, or in a backup.
async fn refuse_to_continue_a_deposed_leader(is_in_backup: bool) {
    // A leader appends proposals for this long after its followers have stopped.
    let builder = Cluster::builder(Flavour::Quorate, 3).flag("--election-timeout=4000");
    let (fixture, mut cluster) = (Fixture::new(), builder.start().await.unwrap());
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    cluster.transfer_leadership(0).await.unwrap();
    let mut client = cluster.members()[0].client().await.unwrap();
    write(&mut client, "common=1").await;
    for at in [1, 2] {
        cluster.member(at).running().unwrap().pause().unwrap();
    }
    let (leader, last_index) = (&cluster.members()[0], "quorate_server_last_entry_index");
    let before = wait_for_metric(leader, last_index, |_| true).await;
    let propose = async |key: &str| client.clone().put(key, "1", None).await.unwrap_err();
    tokio::join!(propose("failed"), async {
        wait_for_metric(leader, last_index, |index| index > before).await;
        propose("retried").await
    });
    cluster.kill_all().unwrap();
    for at in [1, 2] {
        cluster.launch(at).unwrap();
    }
    cluster.member(1).ready().await.unwrap();
    let _recorder = fixture.record(&format!("--endpoints={} --interval-ms=100", cluster.endpoints().join(","))).await;
    let take = |cluster: &Cluster, at: usize| format!("take --endpoints={}", cluster.members()[at].client_url());
    let mut client = cluster.members()[1].client().await.unwrap();
    write(&mut client, "acknowledged=1").await;
    if is_in_backup {
        fixture.succeeds(&take(&cluster, 1)).await;
    }
    let recorded = write(&mut client, "retried=1").await;
    fixture.wait_for_verify(&format!("--at-revision={recorded}")).await;
    for at in [1, 2] {
        cluster.member(at).kill().unwrap();
    }
    assert_eq!(compare_alone(&fixture, &mut cluster, 0).await, "store");

    cluster.member(0).flag("--force-new-cluster");
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    let mut client = cluster.members()[0].client().await.unwrap();
    let last = write(&mut client, "new=1").await;
    let forced = contents(&mut client).await;
    assert_eq!(forced, "common=1 failed=1 new=1 retried=1");
    // Only a command that opens the backup sees the writes in it.
    match is_in_backup {
        true => _ = fixture.wait_for_verify(&format!("--at-revision={last}")).await,
        false => wait_for_refusal(&fixture, &format!("--at-revision={last}"), "other writes").await,
    }
    let undo = format!("undo --prefix=f --at-revision={last} --yes --endpoints={}", cluster.members()[0].client_url());
    for command in [format!("restore {}", target_flags(&unstarted())), undo] {
        let message = fixture.fails(&command, "ChangesMissing").await;
        assert!(message.contains("other writes"), "{message}");
    }
    fixture.succeeds(&take(&cluster, 0)).await;
    assert_eq!(restore(&fixture, "").await.1, forced);
}

#[tokio::test]
async fn proposals_of_a_deposed_leader_are_not_taken_for_the_recorded_writes() {
    refuse_to_continue_a_deposed_leader(false).await;
}

#[tokio::test]
async fn proposals_of_a_deposed_leader_are_not_taken_for_the_writes_in_a_backup() {
    refuse_to_continue_a_deposed_leader(true).await;
}

#[tokio::test]
async fn forced_member_continues_a_backup_that_has_its_last_writes() {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::builder(Flavour::Quorate, 3).start().await.unwrap());
    write(&mut cluster.client().await.unwrap(), "a=1 b=1 a").await;
    cluster.common_revision().await.unwrap();
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    cluster.kill_all().unwrap();
    cluster.member(0).flag("--force-new-cluster");
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    let _recorder =
        fixture.record(&format!("--endpoints={} --interval-ms=100", cluster.members()[0].client_url())).await;
    let last = write(&mut cluster.members()[0].client().await.unwrap(), "c=1").await;
    fixture.wait_for_verify(&format!("--at-revision={last}")).await;
    assert_eq!(restore(&fixture, "").await.1, "b=1 c=1");
}

#[tokio::test]
async fn forced_member_that_has_missed_a_compaction_continues_an_earlier_backup() {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    let take = format!("take {}", endpoints(&cluster));
    fixture.succeeds(&take).await;
    let last = record(&fixture, &cluster, "a=1 b=1 a").await;
    let copy = copy_data_dir(&mut cluster).await;
    cluster.launch_all().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    client.compact(last, Some(CompactionOptions::new().with_physical())).await.unwrap();
    fixture.succeeds(&take).await;
    return_to(&mut cluster, &copy);
    cluster.member(0).flag("--force-new-cluster");
    cluster.launch_all().await.unwrap();
    record(&fixture, &cluster, "c=1").await;
    assert_eq!(fixture.succeeds("verify --latest").await["verified"]["revision"], 1);
    assert_eq!(restore(&fixture, "").await.1, "b=1 c=1");
}

/// The copy has a write that the recorder has missed, or lacks one that it has stored.
#[tokio::test]
async fn forced_copy_of_a_single_member_keeps_its_revision_and_begins_a_timeline() {
    for is_copy_ahead in [false, true] {
        let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
        fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
        let mut last = record(&fixture, &cluster, "a=1").await;
        if is_copy_ahead {
            last = write(&mut cluster.client().await.unwrap(), "a=2").await;
        }
        let copy = copy_data_dir(&mut cluster).await;
        if !is_copy_ahead {
            cluster.launch_all().await.unwrap();
            record(&fixture, &cluster, "lost=1").await;
        }
        return_to(&mut cluster, &copy);
        cluster.member(0).flag("--force-new-cluster");
        cluster.launch_all().await.unwrap();
        assert_eq!(revision(&cluster).await, last);
        write(&mut cluster.client().await.unwrap(), "new=1").await;
        record(&fixture, &cluster, "new=2").await;
        assert_eq!(restore(&fixture, "").await.1, if is_copy_ahead { "a=2 new=2" } else { "a=1 new=2" });
    }
}

#[tokio::test]
async fn member_that_went_back_before_it_was_forced_is_not_joined_to_the_abandoned_writes() {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    let copy = copy_data_dir(&mut cluster).await;
    cluster.launch_all().await.unwrap();
    record(&fixture, &cluster, "lost=1").await;
    return_to(&mut cluster, &copy);
    cluster.launch_all().await.unwrap();
    write(&mut cluster.client().await.unwrap(), "new=1").await;
    cluster.member(0).terminate().await.unwrap();
    cluster.member(0).flag("--force-new-cluster");
    cluster.launch_all().await.unwrap();
    write(&mut cluster.client().await.unwrap(), "later=1").await;
    let mut recorder = fixture.start_recorder(&format!("{} --interval-ms=100", endpoints(&cluster)));
    recorder.wait_for_log("differs from the recorded one").await.unwrap();
    let restore = fixture.args(&format!("restore {}", target_flags(&unstarted())));
    wait_for_refusal(&fixture, "--latest", "ChangesMissing").await;
    assert_eq!(fixture.cli.run(&restore).await.unwrap().code, 1);
}

#[tokio::test]
async fn member_that_has_just_been_forced_is_compared_with_its_earlier_timeline() {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    let compare = format!("compare {}", endpoints(&cluster));
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    let copy = copy_data_dir(&mut cluster).await;
    cluster.launch_all().await.unwrap();
    record(&fixture, &cluster, "lost=1").await;
    return_to(&mut cluster, &copy);
    cluster.member(0).flag("--force-new-cluster");
    cluster.launch_all().await.unwrap();
    assert_eq!(fixture.succeeds(&compare).await["compared"]["best"], "store");
    write(&mut cluster.client().await.unwrap(), "new=1 new=2").await;
    assert_eq!(fixture.succeeds(&compare).await["compared"]["best"], "unclear");
}

async fn assert_store_has_later_users(is_recorded: bool) {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let (take, compare) = (format!("take {}", endpoints(&cluster)), format!("compare {}", endpoints(&cluster)));
    let taken = fixture.succeeds(&take).await;
    let copy = copy_data_dir(&mut cluster).await;
    cluster.launch_all().await.unwrap();
    cluster.client().await.unwrap().user_add("new", "password", None).await.unwrap();
    if is_recorded {
        let _recorder = fixture.record(&format!("--interval-ms=100 {}", endpoints(&cluster))).await;
        wait_for_users(&fixture, &taken["backup"]["timeline"]).await;
    } else {
        fixture.succeeds(&take).await;
    }
    return_to(&mut cluster, &copy);
    cluster.launch_all().await.unwrap();
    let compared = fixture.succeeds(&compare).await["compared"].take();
    assert!(compared["best"] == "store" && compared["why"].to_string().contains("users"), "{compared}");
}

#[tokio::test]
async fn member_that_lacks_only_a_change_of_users_is_behind_the_store() {
    tokio::join!(assert_store_has_later_users(true), assert_store_has_later_users(false));
}

#[tokio::test]
async fn restored_member_is_compared_with_the_timeline_that_it_came_from() {
    let (fixture, source) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    let take = format!("take {}", endpoints(&source));
    fixture.succeeds(&take).await;
    let (restored, report) = start_with(&fixture, "restore").await;
    let best = async |member: &str| fixture.succeeds(&format!("compare {member}")).await["compared"]["best"].take();
    assert_eq!(best(&endpoints(&restored)).await, "member");
    assert_eq!(best(&format!("--stopped={}", report["restored"]["newClusterId"].as_str().unwrap())).await, "member");
    write(&mut source.client().await.unwrap(), "later=1").await;
    fixture.succeeds(&take).await;
    assert_eq!(best(&endpoints(&restored)).await, "store");
}

#[tokio::test]
async fn store_with_a_gap_is_not_preferred_to_a_member() {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    let copy = copy_data_dir(&mut cluster).await;
    cluster.launch_all().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let compacted = write(&mut client, "a=1 a=2 a=3").await;
    client.compact(compacted, None).await.unwrap();
    let recorder = fixture.record(&format!("--interval-ms=100 {}", endpoints(&cluster))).await;
    let last = write(&mut client, "a=4").await;
    let is_stored = async || {
        let listed = fixture.succeeds("list").await;
        Ok(Check::from_result((listed["recorded"][0]["revision"] == last).then_some(()).ok_or(listed)))
    };
    wait::until("the last write", WAIT_TIMEOUT, is_stored).await.unwrap();
    drop(recorder);
    return_to(&mut cluster, &copy);
    cluster.launch_all().await.unwrap();
    let compared = fixture.succeeds(&format!("compare {}", endpoints(&cluster))).await["compared"].take();
    assert!(compared["best"] == "unclear" && compared["why"].to_string().contains("can't be restored"), "{compared}");
}

#[tokio::test]
async fn undo_does_not_guess_the_branch_of_a_cluster() {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    let take = format!("take {}", endpoints(&cluster));
    let copy = copy_data_dir(&mut cluster).await;
    cluster.launch_all().await.unwrap();
    write(&mut cluster.client().await.unwrap(), "key=1 key=original").await;
    fixture.succeeds(&take).await;
    return_to(&mut cluster, &copy);
    cluster.launch_all().await.unwrap();
    write(&mut cluster.client().await.unwrap(), "key=copy").await;
    fixture.succeeds(&format!("{take} --branch=copy")).await;
    write(&mut cluster.client().await.unwrap(), "key other=1 other=2").await;
    fixture.fails(&format!("undo --prefix=key --yes {}", endpoints(&cluster)), "BackupAmbiguous").await;
}

#[tokio::test]
async fn replaced_cluster_is_recognised_after_its_backups_are_gone() {
    let (fixture, old) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    let taken = fixture.succeeds(&format!("take --id=old {}", endpoints(&old))).await;
    let timeline = taken["backup"]["timeline"].as_str().unwrap();
    let (successor, _) = restore(&fixture, "").await;
    fixture.succeeds(&format!("take {}", endpoints(&successor))).await;
    fixture.succeeds("delete --id=old").await;
    for member in [endpoints(&old), format!("--stopped={timeline}")] {
        assert_eq!(fixture.succeeds(&format!("compare {member}")).await["compared"]["best"], "store");
    }
}

#[tokio::test]
async fn first_backup_of_a_timeline_keeps_the_changes_that_its_successor_needs() {
    let (fixture, source) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    fixture.succeeds(&format!("take {}", endpoints(&source))).await;
    let (parent, _) = restore(&fixture, "").await;
    record(&fixture, &parent, "a=1").await;
    let (child, report) = start_with(&fixture, "restore").await;
    record(&fixture, &child, "b=1").await;
    fixture.succeeds(&format!("take {}", endpoints(&parent))).await;
    let choice = format!("--timeline={}", report["restored"]["newClusterId"].as_str().unwrap());
    assert_eq!(restore(&fixture, &choice).await.1, "a=1 b=1");
}

#[tokio::test]
async fn undo_tells_a_wiped_cluster_from_the_one_before_it() {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::Quorate).await.unwrap());
    write(&mut cluster.client().await.unwrap(), "key=old").await;
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    cluster.member(0).kill().unwrap();
    std::fs::remove_dir_all(cluster.members()[0].data_dir()).unwrap();
    cluster.launch_all().await.unwrap();
    let undo = format!("undo --prefix=key --yes {}", endpoints(&cluster));
    fixture.fails(&undo, "WrongCluster").await;
    cluster.member(0).terminate().await.unwrap();
    cluster.member(0).flag("--force-new-cluster");
    cluster.launch_all().await.unwrap();
    fixture.fails(&undo, "WrongCluster").await;
    let mut client = cluster.client().await.unwrap();
    write(&mut client, "key=new").await;
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    write(&mut client, "key").await;
    fixture.succeeds(&undo).await;
    assert_eq!(contents(&mut client).await, "key=new");
}

#[tokio::test]
async fn password_that_a_restore_has_set_survives_the_next_restore() {
    let (fixture, source) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let mut client = source.client().await.unwrap();
    client.user_add("root", "old", None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
    fixture.succeeds(&format!("take --user=root:old {}", endpoints(&source))).await;
    std::fs::write(fixture.path("password"), "new").unwrap();
    let (first, report) = start_with(&fixture, "restore --root-password-file=@/password").await;
    let _recorder = fixture.record(&format!("--user=root:new --interval-ms=100 {}", endpoints(&first))).await;
    wait_for_users(&fixture, &report["restored"]["newClusterId"]).await;
    let (second, _) = start_with(&fixture, "restore").await;
    fixture.succeeds(&format!("take --user=root:new {}", endpoints(&second))).await;
}

#[tokio::test]
async fn members_that_are_restored_one_after_another_share_a_cluster_id_only_with_the_same_data() {
    let (fixture, source) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    fixture.succeeds(&format!("take {}", endpoints(&source))).await;
    record(&fixture, &source, "a=1").await;
    let cluster = Cluster::builder(Flavour::under_test(), 3).prepare().unwrap();
    let mut ids: Vec<Value> = Vec::new();
    for (at, member) in cluster.members().iter().enumerate() {
        if at == 2 {
            record(&fixture, &source, "b=1").await;
        }
        let (dir, name, url, all) = (member.data_dir(), member.name(), member.peer_url(), cluster.initial_cluster());
        let flags = format!("--name={name} --initial-advertise-peer-urls={url} --initial-cluster={all}");
        let line = format!("restore --data-dir={} {flags} --initial-cluster-token=t", dir.display());
        ids.push(fixture.succeeds(&line).await["restored"]["newClusterId"].take());
    }
    assert!(ids[0] == ids[1] && ids[1] != ids[2], "{ids:?}");
}

#[tokio::test]
async fn time_inside_an_outage_of_the_recorder_is_refused_with_both_revisions() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    let (before, mut client) = (record(&fixture, &cluster, "a=1").await, cluster.client().await.unwrap());
    write(&mut client, "b=1").await;
    let inside = Timestamp::now();
    let after = write(&mut client, "c=1").await;
    let _recorder = fixture.record(&format!("{} --interval-ms=100", endpoints(&cluster))).await;
    fixture.wait_for_verify(&format!("--at-revision={after}")).await;
    let message = fixture.fails(&format!("verify --at={inside}"), "ChangesMissing").await;
    assert!(message.contains(&format!("between revision {before} and revision {after}")), "{message}");
    assert_eq!(restore(&fixture, "--at=now").await.1, "a=1 b=1 c=1");
}
