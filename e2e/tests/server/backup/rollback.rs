//! A cluster that goes back to an earlier revision keeps its ID, as after a recovery from quorum loss.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::link::Link;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use serde_json::Value;

use super::cli::{Fixture, WAIT_TIMEOUT, target_flags, unstarted};
use super::latest::{bootstrap, start_with};
use super::undo::{contents, endpoints, write};
use crate::recovery::data_loss::copy_dir;

struct Recorder {
    _process: Process,
    port: Port,
}

impl Recorder {
    async fn start(fixture: &Fixture, endpoints: &str) -> Self {
        Self::start_until(fixture, endpoints, "watching").await
    }

    async fn start_until(fixture: &Fixture, endpoints: &str, logged: &str) -> Self {
        let port = Port::reserve().unwrap();
        // An earlier recorder has logged the same.
        std::fs::write(fixture.path("recorder.log"), "").unwrap();
        let mut process = fixture.start_recorder(&format!("{endpoints} --interval-ms=100 --listen={}", port.address()));
        process.wait_for_log(logged).await.unwrap();
        Self { _process: process, port }
    }

    async fn until(&self, what: &str, is_true: impl Fn(&Value) -> bool) {
        let check = async || {
            let status = health::get(self.port.address(), "/status").await.map_err(|error| error.to_string());
            let parse =
                |(_, text): (_, String)| is_true(&serde_json::from_str(&text).unwrap()).then_some(()).ok_or(text);
            Ok(Check::from_result(status.and_then(parse)))
        };
        wait::until(what, WAIT_TIMEOUT, check).await.unwrap();
    }

    async fn reaches(&self, revision: i64) {
        self.until("the recording", |status| status["recordedTo"]["revision"] == revision).await;
    }
}

async fn save_survivor(fixture: &Fixture, cluster: &mut Cluster) {
    cluster.member(0).terminate().await.unwrap();
    copy_dir(&cluster.member(0).data_dir(), &fixture.path("survivor"));
    cluster.launch_all().await.unwrap();
}

async fn roll_back(fixture: &Fixture, cluster: &mut Cluster) {
    cluster.member(0).kill().unwrap();
    std::fs::remove_dir_all(cluster.member(0).data_dir()).unwrap();
    copy_dir(&fixture.path("survivor"), &cluster.member(0).data_dir());
    cluster.launch_all().await.unwrap();
}

/// Loses five writes, and makes two before the next backup. Then it makes the writes `new`, and one more.
async fn assert_latest_state_survives(recorder_restarts: bool, backs_up_lost_writes: bool, new: &str) {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let take = format!("take {}", endpoints(&cluster));
    let first = fixture.succeeds(&take).await["backup"]["id"].take();
    write(&mut cluster.client().await.unwrap(), "common=1").await;
    save_survivor(&fixture, &mut cluster).await;
    let lost = write(&mut cluster.client().await.unwrap(), "lost=1 lost=2 lost=3 lost=4 lost=5").await;
    // Its first chunk has writes of both histories.
    let mut recorder = Some(Recorder::start(&fixture, &endpoints(&cluster)).await);
    recorder.as_ref().unwrap().reaches(lost).await;
    if backs_up_lost_writes {
        fixture.succeeds(&take).await;
    }

    recorder.take_if(|_| recorder_restarts);
    roll_back(&fixture, &mut cluster).await;
    let recorder = match recorder {
        Some(running) => running,
        None => Recorder::start(&fixture, &endpoints(&cluster)).await,
    };
    recorder.until("the need for a backup", |status| status["noBackupAt"].is_string()).await;
    assert!(fixture.fails("verify --latest", "ChangesMissing").await.contains("went back"));

    let mut client = cluster.client().await.unwrap();
    let reused = write(&mut client, "early=1").await;
    recorder.reaches(reused).await;
    assert!(fixture.fails(&format!("verify --at-revision={reused}"), "ChangesMissing").await.contains("--id"));
    let abandoned = format!("restore --id={} --at-revision={lost}", first.as_str().unwrap());
    assert_eq!(
        contents(&mut start_with(&fixture, &abandoned).await.0.client().await.unwrap()).await,
        "common=1 lost=5"
    );

    write(&mut client, "early=2").await;
    fixture.succeeds(&take).await;
    recorder.reaches(write(&mut client, new).await).await;
    drop(recorder);
    // The abandoned chunks must not look like another rollback.
    let recorder = Recorder::start(&fixture, &endpoints(&cluster)).await;
    let last = write(&mut client, "z=1").await;
    recorder.reaches(last).await;
    assert_eq!(fixture.succeeds("list").await["recorded"][0]["revision"], last);
    let changes = fixture.cli.run(&fixture.args("changes")).await.unwrap().success().unwrap();
    assert!(changes.contains("early") && !changes.contains("lost") && !changes.contains("not recorded"), "{changes}");
    let restored = bootstrap(&fixture).await.0;
    assert_eq!(contents(&mut restored.client().await.unwrap()).await, contents(&mut client).await);
}

#[tokio::test]
async fn latest_state_has_no_abandoned_write_while_revision_is_below_theirs() {
    assert_latest_state_survives(false, false, "a=1").await;
}

#[tokio::test]
async fn latest_state_has_no_abandoned_write_at_their_revision() {
    assert_latest_state_survives(false, true, "a=1 b=1").await;
}

#[tokio::test]
async fn restarted_recorder_separates_the_histories() {
    assert_latest_state_survives(true, false, "a=1 b=1 c=1 d=1").await;
}

#[tokio::test]
async fn recorder_that_was_cut_off_notices_a_backup_of_lost_writes() {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let take = format!("take {}", endpoints(&cluster));
    fixture.succeeds(&take).await;
    save_survivor(&fixture, &mut cluster).await;
    let link = Link::start(cluster.endpoints()[0].parse().unwrap()).await.unwrap();
    let recorder = Recorder::start(&fixture, &format!("--endpoints={}", link.url())).await;
    link.cut();
    write(&mut cluster.client().await.unwrap(), "lost=1").await;
    fixture.succeeds(&take).await;

    roll_back(&fixture, &mut cluster).await;
    link.heal();
    recorder.until("the need for a backup", |status| status["noBackupAt"].is_string()).await;
    fixture.fails("verify --latest", "ChangesMissing").await;
}

/// Returns a store with one backup and five abandoned writes after revision 2, and the cluster that has lost them.
async fn rolled_back() -> (Fixture, Cluster) {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    write(&mut cluster.client().await.unwrap(), "common=1").await;
    save_survivor(&fixture, &mut cluster).await;
    let lost = write(&mut cluster.client().await.unwrap(), "lost=1 lost=2 lost=3 lost=4 lost=5").await;
    Recorder::start(&fixture, &endpoints(&cluster)).await.reaches(lost).await;
    roll_back(&fixture, &mut cluster).await;
    (fixture, cluster)
}

#[tokio::test]
async fn rollback_is_noticed_if_cluster_passes_the_recorded_revision_while_recorder_starts() {
    let (fixture, cluster) = rolled_back().await;
    let mut client = cluster.client().await.unwrap();
    let link = Link::start(cluster.endpoints()[0].parse().unwrap()).await.unwrap();
    // The writes overtake the recorder's second request for the revision.
    link.delay(Duration::from_millis(400));
    let flag = format!("--endpoints={}", link.url());
    let recorder = Recorder::start_until(&fixture, &flag, "resuming the change log").await;
    write(&mut client, "a=1 b=1 c=1 d=1 e=1 f=1").await;
    link.delay(Duration::ZERO);

    recorder.until("the need for a backup", |status| status["noBackupAt"].is_string()).await;
    assert!(fixture.fails("verify --latest", "ChangesMissing").await.contains("went back"));
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    recorder.reaches(write(&mut client, "z=1").await).await;
    let restored = bootstrap(&fixture).await.0;
    assert_eq!(contents(&mut restored.client().await.unwrap()).await, contents(&mut client).await);
}

#[tokio::test]
async fn member_is_compared_with_the_history_that_a_restore_would_give() {
    let (fixture, cluster) = rolled_back().await;
    let recorder = Recorder::start(&fixture, &endpoints(&cluster)).await;
    recorder.until("the need for a backup", |status| status["noBackupAt"].is_string()).await;
    let last = write(&mut cluster.client().await.unwrap(), "new=1").await;
    recorder.reaches(last).await;
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    let compared = fixture.succeeds(&format!("compare {}", endpoints(&cluster))).await["compared"].take();
    assert!(compared["best"] == "member" && compared["store"]["revision"] == last, "{compared}");
}

#[tokio::test]
async fn restore_warns_only_of_the_history_that_it_restores() {
    let (fixture, cluster) = rolled_back().await;
    let warning = async |choice: &str| {
        let report = fixture.succeeds(&format!("restore {choice} {}", target_flags(&unstarted()))).await;
        report["restored"]["warning"].as_str().unwrap_or_default().to_owned()
    };
    let recorder = Recorder::start(&fixture, &endpoints(&cluster)).await;
    recorder.until("the need for a backup", |status| status["noBackupAt"].is_string()).await;
    let at_rollback = warning("--at-revision=2").await;
    assert!(at_rollback.contains("may have abandoned writes"), "{at_rollback}");

    let mut client = cluster.client().await.unwrap();
    recorder.reaches(write(&mut client, "a=1").await).await;
    fixture.succeeds(&format!("take --id=second {}", endpoints(&cluster))).await;
    assert_eq!(warning("--id=second").await, "");
    let last = write(&mut client, "b=1").await;
    recorder.reaches(last).await;
    assert!(warning("--id=second").await.contains("left out (1 revision,"));
    assert_eq!(warning(&format!("--at-revision={last}")).await, "");
}
