//! Finds and reverts mistakes with `quorate-backup changes` and `undo`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use etcd_client::{Client, DeleteOptions, GetOptions, LockOptions, PutOptions};
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::cluster::Cluster;
use serde_json::{Value, json};

use super::cli::Fixture;

pub(super) fn endpoints(cluster: &Cluster) -> String {
    format!("--endpoints={}", cluster.members()[0].client_url())
}

/// Writes one revision per word: `KEY=VALUE` is a put, and `PREFIX` a delete. Returns the last revision.
pub(super) async fn write(client: &mut Client, words: &str) -> i64 {
    let mut header = None;
    for word in words.split(' ') {
        header = match word.split_once('=') {
            Some((key, value)) => client.put(key, value, None).await.unwrap().take_header(),
            None => client.delete(word, Some(DeleteOptions::new().with_prefix())).await.unwrap().take_header(),
        };
    }
    header.unwrap().revision()
}

pub(super) async fn contents(client: &mut Client) -> String {
    let all = client.get("", Some(GetOptions::new().with_all_keys())).await.unwrap();
    let pairs = all.kvs().iter().map(|pair| format!("{}={}", pair.key().escape_ascii(), pair.value().escape_ascii()));
    pairs.collect::<Vec<_>>().join(" ")
}

async fn stdout(fixture: &Fixture, line: &str) -> String {
    fixture.cli.run(&fixture.args(line)).await.unwrap().success().unwrap()
}

#[tokio::test]
async fn recorded_mistake_is_reverted_and_later_writes_stay() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let (client, live) = (&mut cluster.client().await.unwrap(), endpoints(&cluster));
    write(client, "a/d1=old a/d2=good a/d3=good a/gone=good a/o1=good a/o2=good b=good").await;
    fixture.succeeds(&format!("take {live}")).await;
    let _recorder = fixture.record(&format!("{live} --interval-ms=100")).await;
    let good = write(client, "a/d1=good").await;
    let end = write(client, "a/d a/o1=bad a/o2=bad a/junk=bad b=other").await;
    let last = write(client, "a/d2=later a/d3=later a/d3 a/gone a/new=later a/o2=later").await;
    fixture.wait_for_verify(&format!("--at-revision={last}")).await;

    let undo = format!("undo {live} --prefix=a/ --at-revision={good} --until-revision={end}");
    let without_store: Vec<_> = undo.split(' ').chain(["--dry-run"]).collect();
    let preview = fixture.cli.run(&without_store).await.unwrap().success().unwrap();
    // Only the change log shows that a/d3 was deleted again.
    assert!(preview.contains("2 to recreate, 1 to revert, 1 to delete"), "{preview}");
    client.compact(last, None).await.unwrap();
    for arguments in [without_store, vec!["undo", live.as_str(), "--prefix=a/", "--at=now"]] {
        let report = fixture.cli.run(&arguments).await.unwrap().stdout;
        assert!(report.contains("--store is needed"), "{report}");
    }

    let before = contents(client).await;
    let preview = &fixture.succeeds(&format!("{undo} --dry-run")).await["undo"];
    assert_eq!(json!(["recreated", "reverted", "deleted", "newer"].map(|name| &preview[name])), json!([1, 1, 1, 3]));
    fixture.fails(&undo, "NotConfirmed").await;
    fixture.fails(&undo.replace("=a/", "=typo/"), "NothingToUndo").await;
    assert_eq!(contents(client).await, before);

    fixture.fails(&format!("{undo} --yes"), "Incomplete").await;
    assert_eq!(fixture.succeeds(&format!("{undo} --yes --newer=keep")).await["undo"]["unchanged"], 3);
    assert_eq!(contents(client).await, "a/d1=good a/d2=later a/new=later a/o1=good a/o2=later b=other");
    fixture.succeeds(&format!("{undo} --yes --newer=overwrite")).await;
    assert_eq!(contents(client).await, "a/d1=good a/d2=good a/d3=good a/new=later a/o1=good a/o2=good b=other");
}

#[tokio::test]
async fn held_lock_stays_held_and_released_lock_stays_released() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let (client, live) = (&mut cluster.client().await.unwrap(), endpoints(&cluster));
    let lease = client.lease_grant(1000, None).await.unwrap().id();
    let session = || Some(LockOptions::new().with_lease(lease));
    let released = client.lock("a/released", session()).await.unwrap();
    let good = write(client, "a/config=good").await;
    fixture.succeeds(&format!("take {live}")).await;
    client.unlock(released.key()).await.unwrap();
    client.lock("a/held", session()).await.unwrap();
    let end = write(client, "a/config=bad").await;
    let wanted = format!("a/config=good a/held/{lease:x}=");

    let from_history = format!("undo {live} --prefix=a/ --yes --at-revision={good} --until-revision={end}");
    let table = fixture.cli.run(&from_history.split(' ').collect::<Vec<_>>()).await.unwrap().success().unwrap();
    assert_eq!(contents(client).await, wanted);
    assert!(table.matches("keep: live lease").count() == 2 && table.contains("Warning: keys with live"), "{table}");

    let from_backup = format!("undo {live} --prefix=a/ --yes --newer=overwrite --delete-added --expired-leases=detach");
    assert_eq!(fixture.succeeds(&from_backup).await["undo"]["leased"], 2);
    assert_eq!(contents(client).await, wanted);

    let rows = stdout(&fixture, &format!("{from_backup} --live-leases=overwrite -w json")).await;
    assert!(rows.contains(&format!(r#""lease":"{lease:016x}""#)) && rows.contains("breaks any locks"), "{rows}");
    assert_eq!(contents(client).await, format!("a/config=good a/released/{lease:x}="));
}

#[tokio::test]
async fn changes_span_backups_and_suggest_a_working_undo() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let (client, live) = (&mut cluster.client().await.unwrap(), endpoints(&cluster));
    write(client, "b=1").await;
    fixture.succeeds(&format!("take {live}")).await;
    fixture.fails("changes", "ChangesMissing").await;
    let _recorder = fixture.record(&format!("{live} --interval-ms=100")).await;
    write(client, "a/\x1b\n=1 a/x=1 a/x=2 a/").await;
    fixture.succeeds(&format!("take {live}")).await;
    let last = write(client, "b=2 a/y=1").await;
    fixture.wait_for_verify(&format!("--at-revision={last}")).await;

    for (flags, wanted, has_more) in [
        ("--limit=3", json!([[5, 0, 1, 0], [6, 0, 0, 2], [8, 1, 0, 0]]), true),
        ("--limit=1 --deletes --since=1h", json!([[6, 0, 0, 2]]), false),
        ("--until=2d", json!([]), false),
        ("--since=2999-01-01T00:00:00Z", json!([]), false),
    ] {
        let lines = stdout(&fixture, &format!("changes --prefix=a/ -w json {flags}")).await;
        let mut rows: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(rows.pop().unwrap()["changes"]["more"], has_more, "{flags}");
        let rows = rows.iter().map(|row| json!([row["revision"], row["created"], row["updated"], row["deleted"]]));
        assert_eq!(rows.collect::<Value>(), wanted, "{flags}");
    }
    let table = stdout(&fixture, "changes --prefix=a/").await;
    assert!(table.contains(r"a/\x1b\n and 1 more"), "{table}");
    let suggested = table.lines().find_map(|line| line.strip_prefix("  quorate-backup ")).unwrap();
    let arguments: Vec<_> = suggested.split(' ').chain([live.as_str(), "--yes"]).collect();
    fixture.cli.run(&arguments).await.unwrap().success().unwrap();
    assert_eq!(contents(client).await, r"a/\x1b\n=1 a/x=2 a/y=1 b=2");
}

#[tokio::test]
async fn undo_is_incomplete_while_permanent_key_keeps_mistaken_lease() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let (client, live) = (&mut cluster.client().await.unwrap(), endpoints(&cluster));
    write(client, "a/x=1 a/y=1").await;
    fixture.succeeds(&format!("take {live}")).await;
    let lease = client.lease_grant(1000, None).await.unwrap().id();
    write(client, "a/").await;
    client.put("a/x", "2", Some(PutOptions::new().with_lease(lease))).await.unwrap();

    let undo = format!("undo {live} --prefix=a/ --yes --newer=overwrite");
    fixture.fails(&undo, "Incomplete").await;
    fixture.succeeds(&format!("{undo} --live-leases=keep")).await;
    assert_eq!(contents(client).await, "a/x=2 a/y=1");
}

#[tokio::test]
async fn backup_alone_restores_leased_keys_and_fills_etcd_only_if_allowed() {
    let (fixture, cluster) = (Fixture::new(), Cluster::single(Flavour::under_test()).await.unwrap());
    let (client, live) = (&mut cluster.client().await.unwrap(), endpoints(&cluster));
    let lease = client.lease_grant(1000, None).await.unwrap().id();
    client.put("a/leased", "1", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    client.put(b"a/\xff".to_vec(), "hush", None).await.unwrap();
    fixture.succeeds(&format!("take {live}")).await;
    write(client, "a/ a/new=1").await;
    fixture.succeeds(&format!("undo {live} --prefix=a/ --yes --live-leases=overwrite")).await;
    assert_eq!(contents(client).await, r"a/leased=1 a/new=1 a/\xff=hush");
    assert_eq!(client.get("a/leased", None).await.unwrap().kvs()[0].lease(), lease);

    let other = Cluster::single(Flavour::Upstream).await.unwrap();
    let client = &mut other.client().await.unwrap();
    write(client, "a/new=1").await;
    let undo = format!("undo {} --prefix=a/ --yes --delete-added", endpoints(&other));
    fixture.fails(&undo, "WrongCluster").await;
    fixture.fails(&format!("{undo} --allow-other-cluster"), "Incomplete").await;
    assert_eq!(contents(client).await, r"a/\xff=hush");
    fixture.succeeds(&format!("{undo} --allow-other-cluster --expired-leases=detach")).await;
    assert_eq!(contents(client).await, r"a/leased=1 a/\xff=hush");
}

#[tokio::test]
async fn concurrent_put_survives_and_transactions_adapt_to_server_limits() {
    let builder = Cluster::builder(Flavour::under_test(), 1).flag("--max-txn-ops=5");
    let (fixture, cluster) = (Fixture::new(), builder.flag("--max-request-bytes=200000").start().await.unwrap());
    let (client, live) = (&mut cluster.client().await.unwrap(), endpoints(&cluster));
    let key = |number: usize| format!("a/{number:02}{}", "\0".repeat(30_000));
    for number in 0..20 {
        client.put(key(number), "good", None).await.unwrap();
    }
    fixture.succeeds(&format!("take {live}")).await;
    write(client, "a/").await;

    // The differences overflow the pipe, which pauses the command between its comparison and its writes.
    let arguments = fixture.args(&format!("undo {live} --prefix=a/ --yes --newer=overwrite --spool=@"));
    let mut command = Command::new(binaries::backup().unwrap());
    let mut undo = command.env_clear().args(arguments).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut lines = BufReader::new(undo.stdout.take().unwrap()).lines();
    lines.next().unwrap().unwrap();
    client.put(key(7), "later", None).await.unwrap();
    // This looks like a write whose response was lost.
    client.put(key(8), "good", None).await.unwrap();
    let report = lines.last().unwrap().unwrap();
    assert_eq!(undo.wait().unwrap().code(), Some(1));
    assert!(report.contains("Incomplete") && report.contains("wrote 19 keys"), "{report}");
    let all = contents(client).await;
    assert_eq!([all.matches("=good").count(), all.matches("=later").count()], [19, 1]);
}
