use std::time::{Duration, Instant};

use jiff::ToSpan;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};

use super::*;
use crate::carry;
use crate::manifest::Compression;
use crate::seal::Seal;

fn now() -> Timestamp {
    Timestamp::from_second(1_700_000_000).unwrap()
}

/// Adds a backup that was taken `hours` hours ago, at `revision`.
async fn add(store: &InMemory, cluster_id: &str, hours: i64, revision: i64) -> Manifest {
    let taken = now().checked_sub(hours.hours()).unwrap();
    add_named(store, &layout::id(taken, cluster_id), cluster_id, taken, revision).await
}

async fn add_named(store: &InMemory, id: &str, cluster_id: &str, taken: Timestamp, revision: i64) -> Manifest {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), revision.to_string()).unwrap();
    let seal = Seal { compression: Compression::None, recipients: Vec::new() };
    let arrived = carry::up(store, id, "one", file.path(), &seal).await.unwrap();
    let manifest =
        Manifest { cluster_id: cluster_id.to_owned(), revision, taken, ..carry::tests::manifest(id, arrived, &seal) };
    write(store, id, text(&manifest)).await;
    manifest
}

fn text(manifest: &Manifest) -> String {
    String::from_utf8(manifest.clone().write().unwrap()).unwrap()
}

async fn write(store: &InMemory, id: &str, text: String) {
    store.put(&Path::from(layout::manifest(id)), text.into()).await.unwrap();
}

async fn names(store: &InMemory, below: &str) -> Vec<String> {
    let listed: Vec<_> = store.list(Some(&Path::from(below))).try_collect().await.unwrap();
    listed.into_iter().map(|object| object.location.to_string()).collect()
}

async fn ids(store: &InMemory, cluster_id: Option<&str>) -> Vec<String> {
    list(store, cluster_id).await.unwrap().entries.into_iter().map(|entry| entry.manifest.id).collect()
}

fn last(number: u64) -> Retention {
    Retention { keep_last: Some(number), ..Retention::default() }
}

#[tokio::test]
async fn a_manifest_with_one_altered_digit_is_refused() {
    let store = InMemory::new();
    let manifest = add(&store, "c1", 2, 20).await;
    assert_eq!(read(&store, &manifest.id).await.unwrap(), manifest);
    let text = text(&manifest);
    for (field, other) in
        [("\"revision\": 20", "\"revision\": 21"), ("\"keys\": 6", "\"keys\": 7"), ("\"c1\"", "\"c2\"")]
    {
        assert!(text.contains(field), "{text}");
        write(&store, &manifest.id, text.replace(field, other)).await;
        let error = read(&store, &manifest.id).await.unwrap_err();
        assert!(matches!(error, Error::Manifest { source: manifest::Error::Altered, .. }), "{error:?}");
        assert_eq!(error.reason(), Reason::BackupDamaged);
    }
}

#[tokio::test]
async fn backups_are_listed_newest_first_and_unreadable_ones_are_counted() {
    let store = InMemory::new();
    let old = add(&store, "c1", 2, 20).await;
    let new = add(&store, "c1", 1, 30).await;
    let other = add(&store, "c2", 3, 10).await;
    write(&store, "newer", "{\"format\": 3, \"id\": \"newer\"}".to_owned()).await;
    write(&store, "broken", "{".to_owned()).await;
    write(&store, "foreign", text(&old)).await;
    store.put(&Path::from("backups/unfinished/a/00000"), "x".into()).await.unwrap();
    assert_eq!(ids(&store, None).await, [&*new.id, &*old.id, &*other.id]);
    assert_eq!(ids(&store, Some("c2")).await, [&*other.id]);
    let summary = list(&store, Some("c1")).await.unwrap().summary();
    let stored_bytes = old.stored_bytes() + new.stored_bytes();
    assert_eq!(summary, Summary { count: 2, oldest: old.id, newest: new.id, stored_bytes, unreadable: 3 });
    assert!(matches!(read(&store, "newer").await, Err(Error::Newer { format: 3, .. })));
    assert!(matches!(read(&store, "broken").await, Err(Error::Manifest { .. })));
    assert!(matches!(read(&store, "foreign").await, Err(Error::Foreign { .. })));
    assert!(matches!(read(&store, "unfinished").await, Err(Error::Missing(_))));
}

#[tokio::test]
async fn pruning_keeps_the_chosen_backups_and_the_changes_after_them() {
    let store = InMemory::new();
    for (hours, revision) in [(3, 10), (2, 20), (1, 30)] {
        add(&store, "c1", hours, revision).await;
    }
    let other = add(&store, "c2", 9, 5).await;
    for (after, last) in [(5, 10), (10, 20), (15, 25)] {
        let name = layout::changes("c1", after, last, &"0".repeat(64));
        store.put(&Path::from(name), "x".into()).await.unwrap();
    }
    let before = names(&store, "").await.len();
    // The unreadable backup may need any of the changes, so all are kept.
    write(&store, "broken", "{".to_owned()).await;
    assert_eq!(prune(&store, Scope::Cluster("c1"), Retention::default(), now()).await.unwrap().left.unreadable, 1);
    assert_eq!(names(&store, "").await.len(), before + 1);
    delete(&store, "broken").await.unwrap();
    // Changes that every backup contains are deleted.
    let pruned = prune(&store, Scope::Cluster("c1"), Retention::default(), now()).await.unwrap();
    assert_eq!((pruned.ids.len(), pruned.trouble), (0, None));
    assert_eq!(names(&store, "").await.len(), before - 1);
    let pruned = prune(&store, Scope::Cluster("c1"), last(2), now()).await.unwrap();
    assert_eq!((pruned.ids.len(), pruned.trouble, pruned.left.summary().count), (1, None, 2));
    assert_eq!(ids(&store, Some("c1")).await.len(), 2);
    assert_eq!(ids(&store, Some("c2")).await, [other.id]);
    let changes = names(&store, "changes/c1").await;
    assert_eq!(changes.len(), 1, "{changes:?}");
    assert!(changes[0].contains("15-0000000000000000025-"));
}

#[tokio::test]
async fn changes_are_deleted_concurrently() {
    let store = InMemory::new();
    add(&store, "c1", 1, 100).await;
    for last in 1..=64 {
        let name = layout::changes("c1", last - 1, last, &"0".repeat(64));
        store.put(&Path::from(name), "x".into()).await.unwrap();
    }
    let pause = Duration::from_millis(100);
    let slow = ThrottledStore::new(store, ThrottleConfig { wait_delete_per_call: pause, ..ThrottleConfig::default() });
    let begun = Instant::now();
    assert_eq!(prune(&slow, Scope::Cluster("c1"), Retention::default(), now()).await.unwrap().trouble, None);
    assert!(begun.elapsed() < 32 * pause, "{:?}", begun.elapsed());
    let left: Vec<ObjectMeta> = slow.list(Some(&Path::from("changes"))).try_collect().await.unwrap();
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test]
async fn each_cluster_keeps_its_newest() {
    let store = InMemory::new();
    for (cluster, hours) in [("c1", 2), ("c1", 1), ("c2", 9), ("c2", 8)] {
        add(&store, cluster, hours, 10).await;
    }
    assert_eq!(prune(&store, Scope::All, last(1), now()).await.unwrap().ids.len(), 2);
    let left: Vec<_> = list(&store, None).await.unwrap().entries.into_iter().map(|entry| entry.manifest).collect();
    let left: Vec<_> = left.iter().map(|manifest| &*manifest.cluster_id).collect();
    assert_eq!(left, ["c1", "c2"]);
}

#[tokio::test]
async fn a_schedule_keeps_the_backups_of_other_schedules() {
    let store = InMemory::new();
    for (hours, revision, series) in
        [(5, 10, Some("nightly")), (4, 20, None), (3, 30, Some("hourly")), (2, 40, Some("hourly")), (1, 50, None)]
    {
        let manifest = add(&store, "c1", hours, revision).await;
        let manifest = Manifest { series: series.map(str::to_owned), ..manifest };
        write(&store, &manifest.id, text(&manifest)).await;
    }
    let name = layout::changes("c1", 10, 20, &"0".repeat(64));
    store.put(&Path::from(name), "x".into()).await.unwrap();
    let hourly = Retention { series: Some("hourly".to_owned()), ..last(2) };
    let pruned = prune(&store, Scope::Cluster("c1"), hourly, now()).await.unwrap();
    let left: Vec<i64> = pruned.left.entries.iter().map(|entry| entry.manifest.revision).collect();
    assert_eq!((pruned.ids.len(), left), (2, vec![50, 40, 10]));
    assert_eq!(names(&store, "changes").await.len(), 1, "the other schedule's backup needs them");
    let pruned = prune(&store, Scope::Cluster("c1"), last(1), now()).await.unwrap();
    assert_eq!(pruned.ids, [""; 0], "each series keeps its newest");
}

#[tokio::test]
async fn a_branch_and_the_original_keep_each_others_backups_and_changes() {
    let store = InMemory::new();
    let mut ids = Vec::new();
    for (hours, revision, branch) in [(4, 10, None), (3, 20, None), (2, 30, Some("drill")), (1, 40, Some("drill"))] {
        let manifest = Manifest { branch: branch.map(str::to_owned), ..add(&store, "c1", hours, revision).await };
        write(&store, &manifest.id, text(&manifest)).await;
        ids.push(manifest.id);
    }
    for cluster in ["c1", "c1.drill"] {
        store.put(&Path::from(layout::changes(cluster, 20, 35, &"0".repeat(64))), "x".into()).await.unwrap();
    }
    let pruned = prune(&store, Scope::Branch("c1", Some("drill")), last(1), now()).await.unwrap();
    assert_eq!(pruned.ids, [&*ids[2]]);
    assert_eq!(prune(&store, Scope::All, last(1), now()).await.unwrap().ids, [&*ids[0]]);
    assert_eq!((names(&store, "changes/c1").await.len(), names(&store, "changes").await.len()), (1, 1));
}

#[tokio::test]
async fn a_backup_that_has_lost_its_parts_supersedes_no_other() {
    let store = InMemory::new();
    add(&store, "c1", 2, 20).await;
    let newest = add(&store, "c1", 1, 30).await;
    clear(&store, &layout::below(&newest.id, "one")).await.unwrap();
    assert_eq!(prune(&store, Scope::All, last(1), now()).await.unwrap().ids, [""; 0]);
}

#[tokio::test]
async fn a_backup_is_not_newer_than_the_time_at_which_it_was_stored() {
    let store = InMemory::new();
    let later = |hours: i64| Timestamp::now().checked_add(hours.hours()).unwrap();
    add_named(&store, "fast-clock", "c1", later(24), 10).await;
    tokio::time::sleep(Duration::from_millis(2)).await;
    add_named(&store, "stored-later", "c1", later(1), 20).await;
    assert_eq!(ids(&store, None).await, ["stored-later", "fast-clock"]);
}

#[tokio::test]
async fn the_newest_backup_is_found_by_its_time_and_not_by_its_name() {
    let store = InMemory::new();
    add_named(&store, "zzz", "c1", now().checked_sub(5.hours()).unwrap(), 10).await;
    let newest = add(&store, "c1", 1, 20).await;
    assert_eq!(list(&store, None).await.unwrap().summary().newest, newest.id);
    prune(&store, Scope::All, last(1), now()).await.unwrap();
    assert_eq!(ids(&store, None).await, [newest.id]);
}

#[tokio::test]
async fn folders_without_a_manifest_are_deleted_a_day_later() {
    let store = InMemory::new();
    store.put(&Path::from("backups/killed/a/00000"), "x".into()).await.unwrap();
    let written = Timestamp::now();
    let at = |hours: i64| written.checked_add(hours.hours()).unwrap();
    prune(&store, Scope::All, Retention::default(), at(23)).await.unwrap();
    assert_eq!(names(&store, "backups").await.len(), 1);
    prune(&store, Scope::All, Retention::default(), at(25)).await.unwrap();
    assert_eq!(names(&store, "backups").await, [""; 0]);
}

#[tokio::test]
async fn a_deletion_removes_all_files_of_a_backup_and_no_others() {
    let store = InMemory::new();
    let one = add(&store, "c1", 2, 20).await;
    let other = add(&store, "c1", 1, 30).await;
    write(&store, &format!("{}0", one.id), "longer, with the same begin".to_owned()).await;
    delete(&store, &one.id).await.unwrap();
    assert_eq!(names(&store, &format!("backups/{}", one.id)).await, [""; 0]);
    assert_eq!(ids(&store, None).await, [other.id]);
    assert_eq!(names(&store, &format!("backups/{}0", one.id)).await.len(), 1);
    delete(&store, &one.id).await.unwrap();
}

#[tokio::test]
async fn other_attempts_at_a_finished_backup_are_deleted() {
    let store = InMemory::new();
    let manifest = add(&store, "c1", 1, 30).await;
    let part = format!("backups/{}/one/00000", manifest.id);
    for attempt in ["two", "one2"] {
        store.put(&Path::from(format!("backups/{}/{attempt}/00000", manifest.id)), "x".into()).await.unwrap();
    }
    clear_attempts(&store, &manifest).await.unwrap();
    let mut left = names(&store, "backups").await;
    left.sort();
    assert_eq!(left, [layout::manifest(&manifest.id), part]);
}
