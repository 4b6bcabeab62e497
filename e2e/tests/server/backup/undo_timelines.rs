//! `changes` and `undo` follow the running cluster's history across recoveries.

use jiff::Timestamp;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;

use super::cli::Fixture;
use super::latest::record;
use super::timelines::{copy_data_dir, restore, return_to};
use super::undo::{contents, endpoints, write};

/// Returns a member with a backup, and its revision.
async fn start(fixture: &Fixture, words: &str) -> (Cluster, i64) {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let revision = write(&mut cluster.client().await.unwrap(), words).await;
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    (cluster, revision)
}

async fn force(cluster: &mut Cluster) {
    if cluster.members()[0].is_started() {
        cluster.member(0).terminate().await.unwrap();
    }
    // An earlier recovery has used the flag up.
    let _ = std::fs::remove_file(cluster.members()[0].data_dir().join("member/forced"));
    cluster.member(0).flag("--force-new-cluster");
    cluster.launch_all().await.unwrap();
}

async fn undo(fixture: &Fixture, cluster: &Cluster, flags: &str) -> String {
    fixture.succeeds(&format!("undo {} --prefix=a/ --newer=keep --yes {flags}", endpoints(cluster))).await;
    contents(&mut cluster.client().await.unwrap()).await
}

#[tokio::test]
async fn key_that_was_deleted_again_after_a_recovery_stays_deleted() {
    for is_restored in [false, true] {
        let fixture = Fixture::new();
        let (mut cluster, good) = start(&fixture, "a/1=good a/2=good").await;
        let mistake = record(&fixture, &cluster, "a/").await;
        match is_restored {
            true => cluster = restore(&fixture, "").await.0,
            false => force(&mut cluster).await,
        }
        record(&fixture, &cluster, "a/1=later a/1").await;
        let listed = fixture.succeeds("changes --prefix=a/ --deletes").await;
        assert!(listed["changes"]["count"] == 2 && listed["changes"]["gaps"][0].is_null(), "{listed}");
        let flags = format!("--at-revision={good} --until-revision={mistake} --allow-other-cluster");
        assert_eq!(undo(&fixture, &cluster, &flags).await, "a/2=good");
    }
}

#[tokio::test]
async fn writes_that_a_recovery_has_abandoned_do_not_count() {
    for is_recorded in [false, true] {
        let fixture = Fixture::new();
        let (mut cluster, good) = start(&fixture, "a/1=good").await;
        let mistake = record(&fixture, &cluster, "a/").await;
        let copy = copy_data_dir(&mut cluster).await;
        cluster.launch_all().await.unwrap();
        record(&fixture, &cluster, "a/1=lost").await;
        return_to(&mut cluster, &copy);
        force(&mut cluster).await;
        // The first of these writes reuses the revision of the lost one.
        let until = if is_recorded { record(&fixture, &cluster, "a/2=bad a/3=bad").await } else { mistake };
        let flags = format!("--at-revision={good} --until-revision={until}");
        assert_eq!(undo(&fixture, &cluster, &flags).await, "a/1=good");
    }
}

#[tokio::test]
async fn mistake_that_spans_a_recovery_is_undone_up_to_a_time() {
    let fixture = Fixture::new();
    let (mut cluster, good) = start(&fixture, "a/1=good a/2=good a/3=good").await;
    record(&fixture, &cluster, "a/1=bad").await;
    let before_recovery = Timestamp::now();
    force(&mut cluster).await;
    let _recorder = fixture.record(&format!("{} --interval-ms=100", endpoints(&cluster))).await;
    let mut client = cluster.client().await.unwrap();
    let last = write(&mut client, "a/2=bad").await;
    fixture.wait_for_verify(&format!("--at-revision={last}")).await;
    let after_recovery = Timestamp::now();
    write(&mut client, "a/3=later").await;
    for (until, expected) in
        [(before_recovery, "a/1=good a/2=bad a/3=later"), (after_recovery, "a/1=good a/2=good a/3=later")]
    {
        assert_eq!(undo(&fixture, &cluster, &format!("--at-revision={good} --until={until}")).await, expected);
    }
}

#[tokio::test]
async fn backup_of_another_bootstrap_is_refused_after_any_number_of_recoveries() {
    let (own, other) = (Fixture::new(), Fixture::new());
    let (mut cluster, _) = start(&other, "a/1=other").await;
    cluster.member(0).kill().unwrap();
    std::fs::remove_dir_all(cluster.members()[0].data_dir()).unwrap();
    cluster.launch_all().await.unwrap();
    write(&mut cluster.client().await.unwrap(), "a/1=own").await;
    own.succeeds(&format!("take {}", endpoints(&cluster))).await;
    for _ in 0..2 {
        force(&mut cluster).await;
        write(&mut cluster.client().await.unwrap(), "a/").await;
        other.fails(&format!("undo {} --prefix=a/ --yes", endpoints(&cluster)), "WrongCluster").await;
        assert_eq!(undo(&own, &cluster, "").await, "a/1=own");
    }
}
