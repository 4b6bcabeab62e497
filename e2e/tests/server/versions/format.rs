//! Tests the data directory's format version. A newer format must be rejected, and never mistaken for corruption.

use std::fs;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::contents::DirSnapshot;

use crate::recovery::data_loss::failure_log;
use crate::recovery::replacement::{assert_recovered, corrupt_wal, ids_from_leader, prepare_cluster, start_and_fill};

#[tokio::test]
async fn data_dir_has_format_version_1_and_opens_without_format_file() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    let before = start_and_fill(&mut cluster).await;
    cluster.member(0).terminate().await.unwrap();
    let format = cluster.members()[0].data_dir().join("member/format");
    assert_eq!(fs::read_to_string(&format).unwrap().trim(), "1");

    fs::remove_file(&format).unwrap();
    cluster.launch(0).unwrap();
    assert_recovered(&mut cluster, &before).await;
}

#[tokio::test]
async fn newer_format_is_rejected_without_changing_data_or_membership() {
    let mut cluster = prepare_cluster();
    let before = start_and_fill(&mut cluster).await;
    cluster.member(2).terminate().await.unwrap();
    let data = cluster.members()[2].data_dir();
    fs::write(data.join("member/format"), "3\n").unwrap();
    // A newer release's WAL records would look corrupt to this release.
    corrupt_wal(&data.join("member/wal"));
    let contents = DirSnapshot::capture(&data).unwrap();
    for flag in ["--force-new-cluster=false", "--force-new-cluster"] {
        cluster.member(2).flag(flag);
        cluster.launch(2).unwrap();
        let log = failure_log(&mut cluster, 2).await;
        assert!(log.lines().last().unwrap().contains("format version 3"), "{log}");
        assert_eq!(contents.changes().unwrap(), []);
        assert_eq!(ids_from_leader(&cluster).await, before);
    }
}
