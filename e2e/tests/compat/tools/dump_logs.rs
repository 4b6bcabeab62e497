//! Checks that upstream's `etcd-dump-logs` can read Quorate's WAL.

use quorate_e2e::binaries::{Flavour, tool};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

async fn dump(cluster: &mut Cluster) -> String {
    let data_dir = cluster.member(0).data_dir();
    let ctl = Ctl::new(tool("etcd-dump-logs").unwrap());
    ctl.run(&[data_dir.to_str().unwrap()]).await.unwrap().success().unwrap()
}

/// Returns the `index` column of the dump, whose rows are `term index type data`.
fn indexes(dump: &str) -> Vec<u64> {
    let number = |column: Option<&str>| column?.parse::<u64>().ok();
    dump.lines()
        .filter_map(|line| {
            let mut columns = line.split_whitespace();
            number(columns.next())?;
            number(columns.next())
        })
        .collect()
}

#[tokio::test]
#[ignore = "needs tools"]
async fn etcd_dump_logs_reads_whole_wal_without_gaps() {
    let mut cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for n in 0..20 {
        client.put(format!("dumped-{n}"), "v", None).await.unwrap();
    }
    client.delete("dumped-3", None).await.unwrap();
    let lease = client.lease_grant(600, None).await.unwrap().id();
    client.lease_revoke(lease).await.unwrap();
    client.compact(5, None).await.unwrap();
    cluster.member(0).terminate().await.unwrap();

    let dump = dump(&mut cluster).await;
    for n in 0..20 {
        assert!(dump.contains(&format!("dumped-{n}")), "put {n} is not listed:\n{dump}");
    }
    for kind in ["put:<key", "delete_range:<key", "lease_grant:<", "lease_revoke:<", "compaction:<revision:5"] {
        assert!(dump.contains(kind), "{kind} is not listed:\n{dump}");
    }
    let indexes = indexes(&dump);
    assert!(indexes.len() > 24, "{dump}");
    // The first entry is the membership, a `ConfChangeV2`. The tool counts it but doesn't list entries of this type.
    let last = indexes.len() as u64 + 1;
    assert_eq!(indexes, (2..=last).collect::<Vec<_>>(), "{dump}");
    assert!(dump.contains(&format!("WAL entries: {last}")), "{dump}");
}

#[tokio::test]
#[ignore = "needs tools"]
async fn etcd_dump_logs_reads_wal_after_sigkill_and_restart() {
    let mut cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    for round in 0..3 {
        let mut client = cluster.client().await.unwrap();
        for n in 0..10 {
            client.put(format!("round-{round}-{n}"), "v", None).await.unwrap();
        }
        cluster.member(0).kill().unwrap();
        cluster.launch(0).unwrap();
        cluster.member(0).ready().await.unwrap();
    }
    cluster.member(0).terminate().await.unwrap();
    let dump = dump(&mut cluster).await;
    for round in 0..3 {
        for n in 0..10 {
            assert!(dump.contains(&format!("round-{round}-{n}")), "{dump}");
        }
    }
}
