//! Uses our etcdutl with data directories of upstream's server, and compares its messages with upstream's.

use std::fs;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::{Ctl, Output};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::transcript::{Step, difference, record, steps};

/// Commands that exit before reading any file.
const USAGE: &[Step] = &steps([
    "defrag",
    "defrag --data-dir",
    "defrag --data-dir=",
    "defrag --data-dir=/nowhere",
    "defrag --data-dir=/nowhere -w nonsense",
    "migrate",
    "migrate --data-dir=x",
    "migrate --data-dir=/nowhere --target-version=3",
    "migrate --data-dir=/nowhere --target-version=3.4",
    "migrate --data-dir=/nowhere --target-version=a.b",
    "migrate --data-dir=/nowhere --target-version=3.6",
    "snapshot",
    "snapshot nonsense",
    "snapshot status",
    "snapshot status a b",
    "snapshot status /nowhere",
    "snapshot status /nowhere -w nonsense",
    "snapshot restore",
    "snapshot restore /nowhere --bump-revision x",
    "hashkv",
    "hashkv a b",
    "hashkv /nowhere",
    "hashkv /nowhere -w nonsense",
    "hashkv /nowhere --rev=x",
    "completion",
    "completion csh",
    "version extra -w nonsense",
    "--timeout=3 version",
    "--nonsense",
    "",
]);

async fn run(utl: Flavour, arguments: &[&str]) -> Output {
    Ctl::etcdutl(utl).unwrap().run(arguments).await.unwrap()
}

/// Returns a stopped etcd member whose database has many free pages.
async fn fragmented_etcd() -> Cluster {
    let mut cluster = Cluster::single(Flavour::Upstream).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for n in 0..400 {
        client.put(format!("k{}", n % 100), vec![b'x'; 4096], None).await.unwrap();
    }
    let last = client.put("last", "v", None).await.unwrap().header().unwrap().revision();
    let options = etcd_client::CompactionOptions::new().with_physical();
    client.compact(last, Some(options)).await.unwrap();
    cluster.member(0).terminate().await.unwrap();
    cluster
}

#[tokio::test]
async fn defrag_shrinks_etcd_database_and_keeps_data() {
    let mut cluster = fragmented_etcd().await;
    let data_dir = cluster.member(0).data_dir();
    let database = data_dir.join("member/snap/db");
    let hash = ["hashkv", database.to_str().unwrap(), "-w", "json"];
    let before = (run(Flavour::Upstream, &hash).await, fs::metadata(&database).unwrap().len());
    let defrag = ["defrag", "--data-dir", data_dir.to_str().unwrap()];
    let output = run(Flavour::under_test(), &defrag).await;
    assert!(output.stderr.contains("finished defragmenting directory"), "{output:?}");
    assert_eq!(output.code, 0);
    assert!(fs::metadata(&database).unwrap().len() < before.1 / 2, "{output:?}");
    assert_eq!(run(Flavour::Upstream, &hash).await, before.0);
    assert_eq!(run(Flavour::under_test(), &hash).await.stdout, before.0.stdout);
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    assert_eq!(client.get("last", None).await.unwrap().kvs()[0].value_str().unwrap(), "v");
    client.put("after", "v", None).await.unwrap();
}

#[tokio::test]
async fn defrag_succeeds_on_quorate_data_dir() {
    let mut cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let data_dir = cluster.member(0).data_dir();
    cluster.member(0).terminate().await.unwrap();
    let output = run(Flavour::under_test(), &["defrag", "--data-dir", data_dir.to_str().unwrap()]).await;
    assert_eq!(output.code, 0, "{output:?}");
    assert!(output.stderr.contains(r#""msg":"finished defragmenting directory","#), "{output:?}");
}

#[tokio::test]
async fn defrag_times_out_on_data_dir_in_use() {
    let mut cluster = Cluster::single(Flavour::Upstream).await.unwrap();
    let data_dir = cluster.member(0).data_dir();
    let arguments = ["defrag", "--timeout=10ms", "--data-dir", data_dir.to_str().unwrap()];
    let output = run(Flavour::under_test(), &arguments).await;
    assert_eq!(output.code, 1);
    assert!(output.stderr.contains("timeout"), "{output:?}");
}

#[tokio::test]
async fn migrate_interoperates_with_upstream_etcdutl() {
    let mut cluster = fragmented_etcd().await;
    let data_dir = cluster.member(0).data_dir();
    let migrate = async |utl: Flavour, version: &str, message: &str| {
        let arguments = ["migrate", "--data-dir", data_dir.to_str().unwrap(), "--target-version", version];
        let output = run(utl, &arguments).await;
        assert!(output.stderr.contains(message), "{utl} to {version}: {output:?}");
        assert_eq!(output.code, 0);
    };
    migrate(Flavour::under_test(), "3.5", "updated storage version").await;
    migrate(Flavour::Upstream, "3.5", "storage version up-to-date").await;
    migrate(Flavour::Upstream, "3.6", "updated storage version").await;
    migrate(Flavour::under_test(), "3.6", "storage version up-to-date").await;
    migrate(Flavour::under_test(), "3.7", "updated storage version").await;
    migrate(Flavour::Upstream, "3.7", "storage version up-to-date").await;
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
}

#[tokio::test]
async fn usage_errors_match_upstream() {
    let [expected, got] = [Flavour::Upstream, Flavour::under_test()]
        .map(|flavour| async move { record(&Ctl::etcdutl(flavour).unwrap(), USAGE).await.unwrap() });
    let differences = difference("usage", &expected.await, &got.await);
    assert!(differences.is_empty(), "{differences}");
}

#[tokio::test]
async fn commands_reject_newer_data_format_without_modifying_it() {
    let mut cluster = fragmented_etcd().await;
    let (data_dir, new) = (cluster.member(0).data_dir(), cluster.dir().join("new"));
    let (format_file, database) = (data_dir.join("member/format"), data_dir.join("member/snap/db"));
    fs::write(&format_file, "4000\n").unwrap();
    let before = fs::read(&database).unwrap();
    let flag = format!("--data-dir={}", data_dir.display());
    for command in [
        &["defrag"][..],
        &["migrate", "--target-version=3.6", "--force"],
        &["repair", "--output-dir", new.to_str().unwrap()],
        &["snapshot", "restore", database.to_str().unwrap(), "--skip-hash-check"],
    ] {
        let output = run(Flavour::Quorate, &[command, &[&flag]].concat()).await;
        assert!(output.code == 1 && output.stderr.contains("it has format version 4000"), "{command:?}: {output:?}");
    }
    assert!(fs::read(&database).unwrap() == before && !new.exists());
    fs::write(&format_file, "1\n").unwrap();
    run(Flavour::Quorate, &["defrag", &flag]).await.success().unwrap();
}
