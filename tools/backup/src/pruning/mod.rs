//! Deletes expired backups, the recorded changes that no backup leads to, and abandoned uploads.

pub mod retention;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};
use retention::Retention;

use crate::catalogue::{
    CONCURRENT_DELETES_MAX, Entry, Error, Listing, delete, delete_prefix_except, id_of_manifest, list_error, modified,
};
use crate::changes::{ChunkName, Period, Survey, access_names, access_path};
use crate::codec::DecryptionKeys;
use crate::manifest::Manifest;
use crate::report::Failure;
use crate::timeline::{Origin, Overview, TimelineId, tree};
use crate::{layout, store};

/// A backup without a manifest counts as abandoned if nothing was written to it for this long.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_hours(24);

/// Result of [`prune`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PruneOutcome {
    /// The deleted backups, oldest first within each series.
    pub ids: Vec<String>,
    /// The remaining backups of the cluster, in all its branches.
    pub remaining: Listing,
    /// The number of timelines that no recovery has replaced. With more than one, a restore asks which to use.
    pub live_timelines: usize,
    /// The last deletion error, caused for example by an object lock.
    pub failure: Option<Failure>,
}

impl PruneOutcome {
    /// Records the error if a deletion failed. Returns whether it succeeded.
    fn record_result(&mut self, deleted: Result<(), Error>) -> bool {
        deleted.map_err(|error| self.failure = Some(error.into())).is_ok()
    }
}

/// The backups that [`prune`] may delete.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    All,
    /// All backups of a cluster ID, including those of clones (`--branch`).
    Cluster(&'a str),
    /// The backups of one clone (`--branch`) of a cluster, or with `None` those of the original.
    Branch(&'a str, Option<&'a str>),
}

/// Deletes expired backups, abandoned uploads, and change log chunks that no remaining backup needs.
///
/// Backups are grouped by timeline and series (such as a schedule), and `retention` applies to each group separately.
/// Those of a replaced timeline join the groups of its [heir](tree::heirs). If `retention` names a series, only that
/// series is pruned, and backups without a series count as part of it.
pub async fn prune(
    store: &Arc<dyn ObjectStore>,
    keys: &DecryptionKeys,
    scope: Scope<'_>,
    retention: Retention,
    now: Timestamp,
) -> Result<PruneOutcome, Failure> {
    let (Overview { backups: mut listed, survey, origins, timelines }, store) =
        (Overview::read(store, keys).await?, &**store);
    let heirs = tree::heirs(&timelines, now);
    let (needed, needed_logs) = needed_by_descendants(&listed, &origins, |id| heirs.contains_key(id));
    let group_of = |entry: &Entry| {
        let own = entry.manifest.timeline_id();
        heirs.get(&own).map_or(own, |heir| (*heir).clone())
    };
    let (cluster_id, branch) = match scope {
        Scope::All => (None, None),
        Scope::Cluster(cluster_id) => (Some(cluster_id), None),
        Scope::Branch(cluster_id, branch) => (Some(cluster_id), Some(branch)),
    };
    let is_in_scope = |entry: &&Entry| branch.is_none_or(|branch| branch == group_of(entry).branch.as_deref());
    listed.entries.retain(|entry| {
        cluster_id.is_none_or(|id| id == entry.manifest.cluster_id || id == format!("{:x}", group_of(entry).cluster_id))
    });
    // The oldest backup of each timeline comes last, and wins.
    let in_scope = listed.entries.iter().filter(is_in_scope);
    let mut starts = BTreeMap::new();
    starts.extend(in_scope.map(|entry| (entry.manifest.timeline_id(), entry.time)));
    for (timeline, oldest) in &starts {
        if let Err(failure) = note_start(store, &survey, timeline, *oldest).await {
            tracing::warn!(error = failure.message, "can't store since when the cluster has backups");
        }
    }
    let live_timelines = tree::live_ends(&Vec::from_iter(&timelines)).len();
    let mut pruned = PruneOutcome { live_timelines, ..PruneOutcome::default() };
    for id in expired_ids(listed.entries.iter().filter(is_in_scope), group_of, &retention, now) {
        if !needed.contains(&id) && pruned.record_result(delete(store, &id).await) {
            listed.entries.retain(|entry| entry.manifest.id != id);
            pruned.ids.push(id);
        }
    }
    // Deletes the change log chunks that precede the oldest remaining backup, including chunks that an earlier run
    // failed to delete. This is skipped if any manifest is unreadable: that backup's revision is unknown, so it may
    // need any chunk.
    if listed.unreadable == 0 {
        let backups: Vec<_> = listed.entries.iter().map(|entry| &entry.manifest).collect();
        let inherited = heirs.iter().filter(|(_, heir)| starts.contains_key(heir)).map(|(timeline, _)| *timeline);
        for timeline in BTreeSet::from_iter(starts.keys().chain(inherited).filter(|id| !needed_logs.contains(id))) {
            if let Err(failure) = prune_changes(store, timeline, &origins, &backups).await {
                pruned.failure = Some(failure);
            }
        }
    }
    for id in abandoned_ids(store, now).await? {
        pruned.record_result(delete(store, &id).await);
    }
    Ok(PruneOutcome { remaining: listed, ..pruned })
}

/// Deletes the recorded changes of `timeline` that none of the remaining `backups` leads to.
async fn prune_changes(
    store: &dyn ObjectStore,
    timeline: &TimelineId,
    origins: &BTreeMap<TimelineId, Origin>,
    backups: &[&Manifest],
) -> Result<(), Failure> {
    let own = || backups.iter().filter(|backup| backup.timeline_id() == *timeline);
    match own().map(|backup| backup.revision).min().zip(own().map(|backup| backup.started).min()) {
        Some((revision, started)) => {
            let access = delete_access_before(store, &timeline.prefix(), revision, started).await;
            delete_changes_up_to(store, timeline.prefix(), revision).await?;
            access
        }
        None if tree::ancestry(timeline, origins, backups).is_some() => Ok(()),
        None => {
            // Later timelines find their relatives through the origin.
            let is_origin = |location: &Path| location.filename() == Some(layout::ORIGIN);
            Ok(delete_prefix_except(store, &timeline.prefix(), is_origin).await?)
        }
    }
}

/// Returns what timelines without a backup of their own are restored from: the IDs of their ancestors' backups, and the
/// timelines in between, whose changes are needed from their start.
fn needed_by_descendants(
    listed: &Listing,
    origins: &BTreeMap<TimelineId, Origin>,
    has_heir: impl Fn(&TimelineId) -> bool,
) -> (BTreeSet<String>, BTreeSet<TimelineId>) {
    let backups: Vec<_> = listed.entries.iter().map(|entry| &entry.manifest).collect();
    let with_backup: BTreeSet<_> = backups.iter().map(|backup| backup.timeline_id()).collect();
    let dependent = origins.keys().filter(|id| !with_backup.contains(id) && !has_heir(id));
    let paths = Vec::from_iter(dependent.filter_map(|id| tree::ancestry(id, origins, &backups)));
    let between = paths.iter().flat_map(|path| &path.descendants).map(|(id, ..)| (*id).clone());
    (paths.iter().map(|path| path.backup.id.clone()).collect(), between.collect())
}

/// Stores when a cluster first wrote to the store, unless that is done. Otherwise pruning would hide that it ran at the
/// same time as another one, and a restore could take it for that cluster's successor.
async fn note_start(
    store: &dyn ObjectStore,
    survey: &Survey,
    timeline: &TimelineId,
    oldest_backup: Timestamp,
) -> Result<(), Failure> {
    if survey.since.contains_key(timeline) {
        return Ok(());
    }
    let (prefix, log) = (format!("{}/{}", timeline.prefix(), layout::SINCE), survey.logs.get(timeline));
    let since = log.map_or(oldest_backup, |log| log.first.stored.min(oldest_backup));
    let name = format!("{prefix}/{}", since.as_millisecond());
    Ok(store::put_new(store, &name, bytes::Bytes::new()).await.map_err(Error::Store)?)
}

/// Returns the IDs of the backups that `retention` doesn't keep.
fn expired_ids<'a>(
    newest_first: impl Iterator<Item = &'a Entry>,
    group_of: impl Fn(&Entry) -> TimelineId,
    retention: &Retention,
    now: Timestamp,
) -> Vec<String> {
    let mut groups: BTreeMap<_, Vec<&Entry>> = BTreeMap::new();
    for entry in newest_first.filter(|entry| retention.applies_to(entry.manifest.series.as_deref())) {
        let series = entry.manifest.series.as_deref().or(retention.series.as_deref());
        groups.entry((group_of(entry), series)).or_default().push(entry);
    }
    let backup = |entry: &&Entry| {
        let Manifest { taken, revision, .. } = entry.manifest;
        retention::Backup { taken, revision, is_complete: entry.is_complete }
    };
    let mut ids = Vec::new();
    for entries in groups.values() {
        let backups: Vec<_> = entries.iter().map(backup).collect();
        let numbers = retention.expired(&backups, now).into_iter().rev();
        ids.extend(numbers.map(|number| entries[number].manifest.id.clone()));
    }
    ids
}

/// Returns the IDs of backups that have no manifest and no write within [`ABANDONED_AFTER`].
async fn abandoned_ids(store: &dyn ObjectStore, now: Timestamp) -> Result<Vec<String>, Error> {
    let root = Path::from(layout::BACKUPS);
    let prefixes = store.list_with_delimiter(Some(&root)).await.map_err(list_error)?.common_prefixes;
    let mut left = Vec::new();
    for prefix in prefixes {
        let id = prefix.filename().unwrap_or_default().to_owned();
        let mut objects = store::list(store, prefix);
        let mut has_manifest = false;
        let mut newest = Timestamp::MIN;
        while let Some(object) = objects.try_next().await.map_err(list_error)? {
            has_manifest |= id_of_manifest(&object).is_some();
            newest = newest.max(modified(&object).unwrap_or(now));
        }
        if !has_manifest && now.duration_since(newest) > ABANDONED_AFTER {
            left.push(id);
        }
    }
    Ok(left)
}

/// Deletes the access states that were replaced before the oldest remaining backup. The one that was current then
/// stays, or a restarted recorder would need a snapshot to store it again.
async fn delete_access_before(
    store: &dyn ObjectStore,
    prefix: &str,
    revision: i64,
    started: Timestamp,
) -> Result<(), Failure> {
    let mut names = access_names(store, prefix, Period::default()).await?;
    names.retain(|name| name.revision <= revision && name.unix_ms < started.as_millisecond());
    names.pop();
    let delete = |name| async move { store::delete(store, &access_path(prefix, &name)).await.map_err(Error::Store) };
    Ok(stream::iter(names).map(Ok).try_for_each_concurrent(CONCURRENT_DELETES_MAX, delete).await?)
}

/// Deletes the chunks that end at or before `revision`, the revision of the oldest remaining backup.
async fn delete_changes_up_to(store: &dyn ObjectStore, prefix: String, revision: i64) -> Result<(), Error> {
    let delete_if_obsolete = |object: ObjectMeta| async move {
        match object.location.filename().and_then(ChunkName::parse) {
            Some(name) if name.last <= revision => store::delete(store, &object.location).await.map_err(Error::Store),
            _ => Ok(()),
        }
    };
    store::list(store, prefix)
        .map_err(list_error)
        .try_for_each_concurrent(CONCURRENT_DELETES_MAX, delete_if_obsolete)
        .await
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use jiff::ToSpan;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;
    use object_store::throttle::{ThrottleConfig, ThrottledStore};

    use super::*;
    use crate::catalogue::tests::{add, add_named, ids, names, now, to_json, write};
    use crate::catalogue::{delete_prefix, list};

    async fn prune(
        store: &InMemory,
        scope: Scope<'_>,
        retention: Retention,
        now: Timestamp,
    ) -> Result<PruneOutcome, Failure> {
        super::prune(&(Arc::new(store.clone()) as _), &DecryptionKeys::default(), scope, retention, now).await
    }

    fn keep_last(number: u64) -> Retention {
        Retention { keep_last: Some(number), ..Retention::default() }
    }

    #[tokio::test]
    async fn prune_keeps_retained_backups_and_later_changes() {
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
        // An unreadable backup may need any change log chunk, so all are kept.
        write(&store, "broken", "{".to_owned()).await;
        assert_eq!(
            prune(&store, Scope::Cluster("c1"), Retention::default(), now()).await.unwrap().remaining.unreadable,
            1
        );
        assert_eq!(names(&store, "").await.len(), before + 1);
        delete(&store, "broken").await.unwrap();
        // Chunks that precede the oldest backup are deleted.
        let pruned = prune(&store, Scope::Cluster("c1"), Retention::default(), now()).await.unwrap();
        assert_eq!((pruned.ids.len(), pruned.failure), (0, None));
        assert_eq!(names(&store, "").await.len(), before - 1);
        let pruned = prune(&store, Scope::Cluster("c1"), keep_last(2), now()).await.unwrap();
        assert_eq!((pruned.ids.len(), pruned.failure, pruned.remaining.summary().count), (1, None, 2));
        assert_eq!(ids(&store, Some("c1")).await.len(), 2);
        assert_eq!(ids(&store, Some("c2")).await, [other.id]);
        let changes = names(&store, "changes/c1").await;
        assert_eq!(changes.len(), 1, "{changes:?}");
        assert!(changes[0].contains("15-0000000000000000025-"));
    }

    #[tokio::test]
    async fn prune_deletes_change_log_chunks_concurrently() {
        let store = InMemory::new();
        add(&store, "c1", 1, 100).await;
        for last in 1..=64 {
            let name = layout::changes("c1", last - 1, last, &"0".repeat(64));
            store.put(&Path::from(name), "x".into()).await.unwrap();
        }
        let latency = Duration::from_millis(100);
        let slow =
            ThrottledStore::new(store, ThrottleConfig { wait_delete_per_call: latency, ..ThrottleConfig::default() });
        let (slow, keys, started) = (Arc::new(slow) as Arc<dyn ObjectStore>, DecryptionKeys::default(), Instant::now());
        assert_eq!(
            super::prune(&slow, &keys, Scope::Cluster("c1"), Retention::default(), now()).await.unwrap().failure,
            None
        );
        assert!(started.elapsed() < 32 * latency, "{:?}", started.elapsed());
        let left: Vec<ObjectMeta> = slow.list(Some(&Path::from("changes"))).try_collect().await.unwrap();
        assert!(left.iter().all(|object| object.location.as_ref().contains("/since/")), "{left:?}");
    }

    #[tokio::test]
    async fn prune_applies_retention_per_cluster() {
        let store = InMemory::new();
        for (cluster, hours) in [("c1", 2), ("c1", 1), ("c2", 9), ("c2", 8)] {
            add(&store, cluster, hours, 10).await;
        }
        assert_eq!(prune(&store, Scope::All, keep_last(1), now()).await.unwrap().ids.len(), 2);
        let left: Vec<_> = list(&store, None).await.unwrap().entries.into_iter().map(|entry| entry.manifest).collect();
        let left: Vec<_> = left.iter().map(|manifest| &*manifest.cluster_id).collect();
        assert_eq!(left, ["c1", "c2"]);
    }

    #[tokio::test]
    async fn prune_keeps_backups_of_other_schedules() {
        let store = InMemory::new();
        for (hours, revision, series) in
            [(5, 10, Some("nightly")), (4, 20, None), (3, 30, Some("hourly")), (2, 40, Some("hourly")), (1, 50, None)]
        {
            let manifest = add(&store, "c1", hours, revision).await;
            let manifest = Manifest { series: series.map(str::to_owned), ..manifest };
            write(&store, &manifest.id, to_json(&manifest)).await;
        }
        let name = layout::changes("c1", 10, 20, &"0".repeat(64));
        store.put(&Path::from(name), "x".into()).await.unwrap();
        let hourly = Retention { series: Some("hourly".to_owned()), ..keep_last(2) };
        let pruned = prune(&store, Scope::Cluster("c1"), hourly, now()).await.unwrap();
        let left: Vec<i64> = pruned.remaining.entries.iter().map(|entry| entry.manifest.revision).collect();
        assert_eq!((pruned.ids.len(), left), (2, vec![50, 40, 10]));
        assert_eq!(names(&store, "changes").await.len(), 1, "the other schedule's backup needs them");
        let pruned = prune(&store, Scope::Cluster("c1"), keep_last(1), now()).await.unwrap();
        assert_eq!(pruned.ids, [""; 0], "each series keeps its newest");
    }

    #[tokio::test]
    async fn prune_treats_cloned_cluster_and_original_separately() {
        let store = InMemory::new();
        let mut ids = Vec::new();
        for (hours, revision, branch) in [(4, 10, None), (3, 20, None), (2, 30, Some("drill")), (1, 40, Some("drill"))]
        {
            let manifest = Manifest { branch: branch.map(str::to_owned), ..add(&store, "c1", hours, revision).await };
            write(&store, &manifest.id, to_json(&manifest)).await;
            ids.push(manifest.id);
        }
        for cluster in ["c1", "c1.drill"] {
            store.put(&Path::from(layout::changes(cluster, 20, 35, &"0".repeat(64))), "x".into()).await.unwrap();
        }
        let pruned = prune(&store, Scope::Branch("c1", Some("drill")), keep_last(1), now()).await.unwrap();
        assert_eq!(pruned.ids, [&*ids[2]]);
        assert_eq!(prune(&store, Scope::All, keep_last(1), now()).await.unwrap().ids, [&*ids[0]]);
        assert_eq!((names(&store, "changes/c1").await.len(), names(&store, "changes").await.len()), (1, 1));
    }

    #[tokio::test]
    async fn backup_with_missing_parts_does_not_count_toward_retention() {
        let store = InMemory::new();
        add(&store, "c1", 2, 20).await;
        let newest = add(&store, "c1", 1, 30).await;
        delete_prefix(&store, &layout::backup_object(&newest.id, "one")).await.unwrap();
        assert_eq!(prune(&store, Scope::All, keep_last(1), now()).await.unwrap().ids, [""; 0]);
    }

    #[tokio::test]
    async fn future_backup_timestamp_is_capped_at_upload_time() {
        let store = InMemory::new();
        let later = |hours: i64| Timestamp::now().checked_add(hours.hours()).unwrap();
        add_named(&store, "fast-clock", "c1", later(24), 10).await;
        tokio::time::sleep(Duration::from_millis(2)).await;
        add_named(&store, "stored-later", "c1", later(1), 20).await;
        assert_eq!(ids(&store, None).await, ["stored-later", "fast-clock"]);
    }

    #[tokio::test]
    async fn newest_backup_is_chosen_by_timestamp_not_id() {
        let store = InMemory::new();
        add_named(&store, "zzz", "c1", now().checked_sub(5.hours()).unwrap(), 10).await;
        let newest = add(&store, "c1", 1, 20).await;
        assert_eq!(list(&store, None).await.unwrap().summary().newest, newest.id);
        prune(&store, Scope::All, keep_last(1), now()).await.unwrap();
        assert_eq!(ids(&store, None).await, [newest.id]);
    }

    #[tokio::test]
    async fn prune_deletes_upload_without_manifest_after_24_hours() {
        let store = InMemory::new();
        store.put(&Path::from("backups/killed/a/00000"), "x".into()).await.unwrap();
        let written = Timestamp::now();
        let at = |hours: i64| written.checked_add(hours.hours()).unwrap();
        prune(&store, Scope::All, Retention::default(), at(23)).await.unwrap();
        assert_eq!(names(&store, "backups").await.len(), 1);
        prune(&store, Scope::All, Retention::default(), at(25)).await.unwrap();
        assert_eq!(names(&store, "backups").await, [""; 0]);
    }
}
