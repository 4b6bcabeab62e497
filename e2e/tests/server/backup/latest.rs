//! Restores the latest state in a store, as a cluster does that returns after a disaster.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};

use http_body_util::Full;
use hyper::Response;
use hyper::body::Bytes;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::cli::{Fixture, target_flags, unstarted};
use super::undo::{contents, endpoints, write};

const BOOTSTRAP: &str = "restore --allow-empty";
/// The flags of release 0.2.0 for what is now the default.
const BUMP: &str = "--bump-revision=1000000000 --mark-compacted --bump-above-store";

/// Runs the operator's init container, and starts the member. Returns the report too.
pub(super) async fn bootstrap(fixture: &Fixture) -> (Cluster, Value) {
    start_with(fixture, BOOTSTRAP).await
}

pub(super) async fn start_with(fixture: &Fixture, restore: &str) -> (Cluster, Value) {
    let mut cluster = unstarted();
    // The token gives each cluster its own ID, even if a port is reused.
    let flags = target_flags(&cluster).replace("=restored", &format!("={}", cluster.dir().display()));
    let report = fixture.succeeds(&format!("{restore} {flags}")).await;
    cluster.launch_all().await.unwrap();
    (cluster, report)
}

/// Records the writes with a recorder that is then killed. Returns the last revision.
pub(super) async fn record(fixture: &Fixture, cluster: &Cluster, words: &str) -> i64 {
    let mut client = cluster.client().await.unwrap();
    let _recorder = fixture.record(&format!("{} --interval-ms=100", endpoints(cluster))).await;
    let id = client.status().await.unwrap().header().unwrap().cluster_id();
    let mut revision = 0;
    // Each write gets its own chunk.
    for word in words.split(' ') {
        revision = write(&mut client, word).await;
        fixture.wait_for_verify(&format!("--cluster-id={id:x} --at-revision={revision}")).await;
    }
    revision
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => BTreeMap::from([(path.clone(), std::fs::read(path).unwrap())]),
    };
    std::fs::read_dir(dir).unwrap().flat_map(|entry| read(entry.unwrap().path())).collect()
}

#[tokio::test]
async fn same_command_starts_empty_and_then_survives_three_disasters() {
    let fixture = Fixture::new();
    let mut written = Vec::new();
    for number in 0..4 {
        let (cluster, report) = bootstrap(&fixture).await;
        assert_eq!(report == json!({"empty": true}), number == 0, "{report}");
        assert_eq!(contents(&mut cluster.client().await.unwrap()).await, written.join(" "));
        fixture.succeeds(&format!("take --keep-last=1 {}", endpoints(&cluster))).await;
        // The third cluster has no recorder.
        if number != 2 {
            written.push(format!("key{number}=value"));
            record(&fixture, &cluster, written.last().unwrap()).await;
        }
    }
}

#[tokio::test]
async fn compacting_restore_needs_space_for_the_live_data_and_not_for_its_history() {
    let (fixture, source) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let mut client = source.client().await.unwrap();
    for key in ["unchanged", "overwritten", "overwritten", "deleted", "recreated"] {
        client.put(key, "old", None).await.unwrap();
    }
    fixture.succeeds(&format!("take {}", endpoints(&source))).await;
    let _recorder = fixture.record(&format!("{} --interval-ms=100", endpoints(&source))).await;
    for key in ["overwritten", "new", "brief", "recreated"].repeat(20) {
        client.put(key, vec![b'v'; 100 << 10], None).await.unwrap();
    }
    client.delete("recreated", None).await.unwrap();
    client.put("recreated", "new", None).await.unwrap();
    client.delete("deleted", None).await.unwrap();
    let revision = client.delete("brief", None).await.unwrap().header().unwrap().revision();
    fixture.wait_for_verify(&format!("--at-revision={revision}")).await;

    let (restored, report) = bootstrap(&fixture).await;
    assert_eq!(report["restored"]["revision"], revision);
    assert!(report["restored"]["databaseBytes"].as_u64().unwrap() < 1 << 20, "{report}");
    let mut results = Vec::new();
    for mut client in [client, restored.client().await.unwrap()] {
        // A write shows the version and the creation that the server has derived from the rows.
        for key in ["overwritten", "recreated"] {
            client.put(key, "next", None).await.unwrap();
        }
        let all = client.get("", Some(etcd_client::GetOptions::new().with_all_keys())).await.unwrap();
        let fields = |pair: &etcd_client::KeyValue| {
            (pair.key().to_vec(), pair.value().len(), pair.version(), pair.create_revision())
        };
        results.push(Vec::from_iter(all.kvs().iter().map(fields)));
    }
    assert_eq!((results[0].len(), &results[0]), (4, &results[1]));
}

#[tokio::test]
async fn second_restore_of_one_backup_raises_the_revision_and_succeeds_the_first() {
    let (fixture, mut cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let id = fixture.succeeds(&format!("take {}", endpoints(&cluster))).await["backup"]["id"].take();
    let restore = format!("restore --id={} {BUMP}", id.as_str().unwrap());
    let mut revision = 0;
    for words in ["a=1 b=1", "c=1"] {
        cluster = start_with(&fixture, &restore).await.0;
        let mut client = cluster.client().await.unwrap();
        assert!(client.status().await.unwrap().header().unwrap().revision() > revision);
        for word in words.split(' ') {
            revision = write(&mut client, word).await;
        }
        fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    }
    drop(cluster);
    assert_eq!(contents(&mut bootstrap(&fixture).await.0.client().await.unwrap()).await, "c=1");
}

#[tokio::test]
async fn restore_of_backup_or_snapshot_file_bumps_above_a_given_revision() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    write(&mut cluster.client().await.unwrap(), "a=1 b=1").await;
    fixture.succeeds(&format!("take {}", endpoints(&cluster))).await;
    fixture.succeeds("export --output=@/store/file.db").await;
    for source in ["", "--snapshot=file.db"] {
        for (known, expected) in [(500, 510), (1, 13)] {
            let bump = format!("--bump-revision=10 --mark-compacted --bump-above={known}");
            let report = fixture.succeeds(&format!("restore {source} {bump} {}", target_flags(&unstarted()))).await;
            assert_eq!(report["restored"]["bumpedTo"], expected, "{report}");
        }
    }
}

#[tokio::test]
async fn empty_result_creates_nothing_and_rerun_needs_no_store() {
    let (fixture, mut cluster) = (Fixture::new(), unstarted());
    let (restore, data_dir) =
        (format!("{BOOTSTRAP} {}", target_flags(&cluster)), cluster.member(0).data_dir().to_owned());
    fixture.succeeds(&format!("{restore} --report=@/report")).await;
    assert_eq!(std::fs::read_to_string(fixture.path("report")).unwrap(), r#"{"empty":true}"#);
    assert!(!data_dir.exists());
    for other in [restore.replace("--allow-empty", ""), format!("{restore} --cluster-id=a"), "verify --latest".into()] {
        fixture.fails(&other, "BackupMissing").await;
    }
    std::fs::remove_dir(fixture.path("store")).unwrap();
    fixture.fails(&restore, "StoreMissing").await;
    assert!(fixture.succeeds(&format!("{restore} --member-state=existing")).await["untouched"].is_string());
    assert!(!data_dir.exists());
    cluster.launch_all().await.unwrap();
    assert!(fixture.succeeds(&restore).await["untouched"].is_string());
}

#[tokio::test]
async fn clone_harms_nothing_of_live_original_and_makes_latest_ambiguous() {
    let (fixture, original) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let mut id = Value::Null;
    for word in ["a=1", "b=1"] {
        id = fixture.succeeds(&format!("take {}", endpoints(&original))).await["backup"]["clusterId"].take();
        record(&fixture, &original, word).await;
    }
    let before = files(&fixture.path("store"));
    let (clone, _) = bootstrap(&fixture).await;
    for word in ["clone=1", "clone=2"] {
        fixture.succeeds(&format!("take --keep-last=1 --keep-for=1s {}", endpoints(&clone))).await;
        record(&fixture, &clone, word).await;
    }
    let after = files(&fixture.path("store"));
    assert!(before.iter().all(|(path, bytes)| after.get(path) == Some(bytes)));
    record(&fixture, &original, "c=1").await;
    fixture.succeeds(&format!("take --keep-last=1 {}", endpoints(&clone))).await;

    let (mut target, id) = (unstarted(), id.as_str().unwrap());
    let restore = format!("{BOOTSTRAP} {}", target_flags(&target));
    assert!(fixture.fails(&restore, "BackupAmbiguous").await.contains(id));
    fixture.succeeds(&format!("{restore} --cluster-id={id}")).await;
    target.launch_all().await.unwrap();
    assert_eq!(contents(&mut target.client().await.unwrap()).await, "a=1 b=1 c=1");
}

#[tokio::test]
async fn recorded_changes_are_never_left_out_silently() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    fixture.succeeds(&format!("take --id=only {}", endpoints(&cluster))).await;
    let warning = async || {
        let report = fixture.succeeds(&format!("restore --id=only {}", target_flags(&unstarted()))).await;
        report["restored"]["warning"].as_str().unwrap_or_default().to_owned()
    };
    assert_eq!(warning().await, "");
    let last = record(&fixture, &cluster, "a=1 b=1 c=1").await;
    let recorded = fixture.succeeds("list").await["recorded"][0].take();
    assert!(recorded["revision"] == last && recorded["time"].is_string(), "{recorded}");
    assert_eq!(fixture.succeeds("verify --latest").await["reached"], last);
    let text = warning().await;
    assert!(text.contains("3 revisions, up to 2") && text.contains("select.latest"), "{text}");

    let target = unstarted();
    let restore = format!("{BOOTSTRAP} {}", target_flags(&target));
    let is_second = |path: &PathBuf| path.to_str().unwrap().contains(&format!("/{:019}-{:019}-", last - 2, last - 1));
    let second = files(&fixture.path("store")).into_keys().find(is_second).unwrap();
    std::fs::write(&second, "damaged").unwrap();
    assert!(fixture.fails(&restore, "BackupDamaged").await.contains("--at-revision"));
    std::fs::remove_file(&second).unwrap();
    assert!(fixture.fails(&restore, "ChangesMissing").await.contains("--at-revision"));
    assert!(!target.members()[0].data_dir().join("member").exists());
}

/// Gives the same response to every request.
async fn serve(listener: TcpListener, status: u16, body: &'static str) {
    while let Ok((stream, _)) = listener.accept().await {
        let respond = move |_| async move {
            Ok::<_, Infallible>(Response::builder().status(status).body(Full::new(Bytes::from(body))).unwrap())
        };
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)));
    }
}

#[tokio::test]
async fn misconfigured_s3_store_is_neither_empty_nor_an_outage() {
    let target = unstarted();
    let line = format!("{BOOTSTRAP} --store=s3://backups/x {}", target_flags(&target));
    for (status, body, reason) in [
        (301, "<Error><Code>PermanentRedirect</Code></Error>", "StoreMisconfigured"),
        (400, "<Error><Code>AuthorizationHeaderMalformed</Code></Error>", "StoreMisconfigured"),
        (400, "<Error><Code>InvalidToken</Code></Error>", "StoreDenied"),
        (403, "<Error><Code>InvalidAccessKeyId</Code></Error>", "StoreDenied"),
        (404, "<Error><Code>NoSuchBucket</Code></Error>", "StoreMissing"),
        (404, "page not found", "StoreMisconfigured"),
        (200, "<html><body>Log in</body></html>", "StoreMisconfigured"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cli = Ctl::new(binaries::backup().unwrap())
            .variable("AWS_ENDPOINT", format!("http://{}", listener.local_addr().unwrap()))
            .variable("AWS_ALLOW_HTTP", "true")
            .variable("AWS_ACCESS_KEY_ID", "user")
            .variable("AWS_SECRET_ACCESS_KEY", "not-a-secret");
        let server = tokio::spawn(serve(listener, status, body));
        let output = cli.run(&line.split_whitespace().collect::<Vec<_>>()).await.unwrap();
        server.abort();
        assert!(output.code == 1 && output.stdout.contains(reason), "{status} {body}: {output:?}");
    }
}
