//! Tests the data directory's format version. A newer format must be rejected, and never mistaken for corruption.

use std::fs;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::contents::Contents;

use crate::recovery::damage::refusal;
use crate::recovery::repairs::{all_are_back, fill, listed, spoil, three};

#[tokio::test]
async fn data_dir_has_format_version_1_and_opens_without_format_file() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    let before = fill(&mut cluster).await;
    cluster.member(0).terminate().await.unwrap();
    let format = cluster.members()[0].data_dir().join("member/format");
    assert_eq!(fs::read_to_string(&format).unwrap().trim(), "1");

    fs::remove_file(&format).unwrap();
    cluster.launch(0).unwrap();
    all_are_back(&mut cluster, &before).await;
}

#[tokio::test]
async fn newer_format_is_rejected_without_changing_data_or_membership() {
    let mut cluster = three();
    let before = fill(&mut cluster).await;
    cluster.member(2).terminate().await.unwrap();
    let data = cluster.members()[2].data_dir();
    fs::write(data.join("member/format"), "2\n").unwrap();
    // A newer release's WAL records would look corrupt to this release.
    spoil(&data.join("member/wal"));
    let contents = Contents::of(&data).unwrap();
    for flag in ["--force-new-cluster=false", "--force-new-cluster"] {
        cluster.member(2).flag(flag);
        cluster.launch(2).unwrap();
        let said = refusal(&mut cluster, 2).await;
        assert!(said.lines().last().unwrap().contains("format version 2"), "{said}");
        assert_eq!(contents.changes().unwrap(), []);
        assert_eq!(listed(&cluster).await, before);
    }
}
