//! The backup catalogue: lists, prunes and deletes backups, and garbage-collects abandoned uploads.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};
use quorate_backup_report::Summary;
use serde::Deserialize;

use crate::changes::{ChunkName, Period, Survey, access_names, access_path};
use crate::codec::DecryptionKeys;
use crate::manifest::{self, BYTES_MAX, FORMAT, Manifest};
use crate::report::{Failure, Reason};
use crate::retention::{self, Retention};
use crate::timeline::{Origin, Overview, TimelineId, tree};
use crate::{layout, store};

/// Maximum number of backups in a listing. Each takes about 500 bytes of memory without its list of parts.
const BACKUPS_MAX: usize = 50_000;
/// Maximum number of concurrent deletions. A backup has 128 parts per GiB. At its default interval, the recorder stores
/// up to 29,000 chunks a day, and one backup job may have to prune a month of them before it times out.
const CONCURRENT_DELETES_MAX: usize = 32;
/// A backup without a manifest counts as abandoned if nothing was written to it for this long.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_hours(24);
/// Tolerated clock skew between the backup host and the object store.
pub(crate) const CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(1);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("the store can't be listed")]
    List(#[source] store::ClientError),
    #[error("backup {id} has a manifest that can't be read")]
    Manifest { id: String, source: manifest::Error },
    #[error("the directory of backup {id} has the manifest of another backup, {other}")]
    IdMismatch { id: String, other: String },
    #[error("backup {id} has format {format}, which needs a newer version of quorate-backup")]
    UnsupportedFormat { id: String, format: u32 },
    #[error("there is no backup {0} in this store; `quorate-backup list` shows the available backups")]
    Missing(String),
    #[error(
        "the store has more than {BACKUPS_MAX} backups, too many to list or prune: delete old ones with \
         `quorate-backup delete`"
    )]
    TooMany,
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Store(error) => error.reason(),
            Self::List(error) => store::reason(&error.0),
            Self::Manifest { .. } | Self::IdMismatch { .. } | Self::UnsupportedFormat { .. } => Reason::BackupDamaged,
            Self::Missing(_) => Reason::BackupMissing,
            Self::TooMany => Reason::Other,
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::new(error.reason(), &error)
    }
}

fn list_error(error: object_store::Error) -> Error {
    Error::List(error.into())
}

#[derive(Deserialize)]
struct FormatHeader {
    format: u32,
}

/// Result of [`list`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Listing {
    /// Sorted by time, newest first.
    pub entries: Vec<Entry>,
    /// Number of backups with an unreadable manifest. Their IDs are logged.
    pub unreadable: usize,
    /// The ID of the one among them that was stored last, and that time.
    pub newest_unreadable: Option<(String, Timestamp)>,
    /// The ID of a backup that has parts but no manifest, if there is any.
    pub unfinished: Option<String>,
}

/// A listed backup. `manifest.parts` is cleared to save memory; `stored_bytes` is the total size of the parts.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub manifest: Manifest,
    pub stored_bytes: u64,
    /// Whether the objects under the backup's prefix total at least `stored_bytes`. Only `verify` checks their
    /// contents.
    pub is_complete: bool,
    /// Sort key: the manifest's timestamp, capped at the object's modification time plus [`CLOCK_SKEW`]. A backup is
    /// taken before it is stored, so a later timestamp means that the host's clock was ahead.
    pub time: Timestamp,
}

/// Reads the manifest of one backup.
pub async fn read(store: &dyn ObjectStore, id: &str) -> Result<Manifest, Error> {
    let text = match store::get(store, &layout::manifest(id), BYTES_MAX).await {
        Err(error) if error.reason() == Reason::BackupMissing => return Err(Error::Missing(id.to_owned())),
        read => read?,
    };
    let id = id.to_owned();
    // Checks the format first, because a newer one may lack fields that this release requires.
    match serde_json::from_slice::<FormatHeader>(&text) {
        Ok(FormatHeader { format }) if format > FORMAT => return Err(Error::UnsupportedFormat { id, format }),
        _ => {}
    }
    let manifest = match Manifest::from_json(&text) {
        Ok(manifest) => manifest,
        Err(source) => return Err(Error::Manifest { id, source }),
    };
    if manifest.id == id { Ok(manifest) } else { Err(Error::IdMismatch { id, other: manifest.id }) }
}

/// Lists the backups of one cluster, or of all. Unreadable manifests are counted and don't cause an error.
pub async fn list(store: &dyn ObjectStore, cluster_id: Option<&str>) -> Result<Listing, Error> {
    let mut listed = store::list(store, layout::BACKUPS);
    let mut entries = Vec::new();
    let (mut unreadable, mut newest_unreadable) = (0, None);
    let mut committed = BTreeSet::new();
    let mut found_bytes: BTreeMap<String, u64> = BTreeMap::new();
    while let Some(object) = listed.try_next().await.map_err(list_error)? {
        let Some(id) = id_of_manifest(&object) else {
            if let Some(id) = object.location.parts().nth(1) {
                *found_bytes.entry(id.as_ref().to_owned()).or_default() += object.size;
            }
            continue;
        };
        committed.insert(id.clone());
        let mut manifest = match read(store, &id).await {
            Ok(manifest) => manifest,
            // The backup was deleted after it was listed.
            Err(Error::Missing(_)) => continue,
            Err(error) if error.reason() == Reason::BackupDamaged => {
                tracing::warn!(id, error = &error as &dyn std::error::Error, "ignoring a backup that can't be read");
                unreadable += 1;
                newest_unreadable = newest_unreadable.max(Some((modified(&object).unwrap_or(Timestamp::MAX), id)));
                continue;
            }
            Err(error) => return Err(error),
        };
        if cluster_id.is_some_and(|wanted| wanted != manifest.cluster_id) {
            continue;
        }
        if entries.len() == BACKUPS_MAX {
            return Err(Error::TooMany);
        }
        let stored_bytes = manifest.stored_bytes();
        manifest.parts = Vec::new();
        let time = time_limit(&object).map_or(manifest.taken, |limit| limit.min(manifest.taken));
        entries.push(Entry { manifest, stored_bytes, is_complete: false, time });
    }
    for entry in &mut entries {
        entry.is_complete = found_bytes.get(&entry.manifest.id).is_some_and(|found| *found >= entry.stored_bytes);
    }
    // User-chosen IDs don't sort chronologically.
    entries.sort_by(|one, other| {
        let key = |entry: &Entry| (entry.time, entry.manifest.taken, entry.manifest.id.clone());
        key(other).cmp(&key(one))
    });
    let unfinished = found_bytes.into_keys().find(|id| !committed.contains(id));
    Ok(Listing { entries, unreadable, newest_unreadable: newest_unreadable.map(|(time, id)| (id, time)), unfinished })
}

pub(crate) fn modified(object: &ObjectMeta) -> Option<Timestamp> {
    Timestamp::from_millisecond(object.last_modified.timestamp_millis()).ok()
}

/// Returns the upper limit for a time in the object. A later one comes from a clock that was ahead.
pub(crate) fn time_limit(object: &ObjectMeta) -> Option<Timestamp> {
    modified(object)?.checked_add(CLOCK_SKEW).ok()
}

pub(crate) fn id_of_manifest(object: &ObjectMeta) -> Option<String> {
    let parts: Vec<_> = object.location.parts().collect();
    match parts.as_slice() {
        [backups, id, file] if backups.as_ref() == layout::BACKUPS && file.as_ref() == layout::MANIFEST => {
            Some(id.as_ref().to_owned())
        }
        _ => None,
    }
}

impl Listing {
    pub fn summary(&self) -> Summary {
        let id = |entry: Option<&Entry>| entry.map(|entry| entry.manifest.id.clone()).unwrap_or_default();
        let Self { entries, unreadable, .. } = self;
        Summary {
            count: entries.len(),
            oldest: id(entries.last()),
            newest: id(entries.first()),
            stored_bytes: entries.iter().map(|entry| entry.stored_bytes).sum(),
            unreadable: *unreadable,
        }
    }
}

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
    let (Overview { backups: mut listed, origins, timelines, .. }, store) =
        (Overview::read(store, keys).await?, &**store);
    let heirs = tree::heirs(&timelines, now);
    let needed = needed_by_descendants(&listed, &origins, |id| heirs.contains_key(id));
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
        if let Err(failure) = note_start(store, timeline, *oldest).await {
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
        for timeline in BTreeSet::from_iter(starts.keys().chain(inherited)) {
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

/// Returns the IDs of the backups from which timelines without a backup of their own are restored.
fn needed_by_descendants(
    listed: &Listing,
    origins: &BTreeMap<TimelineId, Origin>,
    has_heir: impl Fn(&TimelineId) -> bool,
) -> BTreeSet<String> {
    let backups: Vec<_> = listed.entries.iter().map(|entry| &entry.manifest).collect();
    let with_backup: BTreeSet<_> = backups.iter().map(|backup| backup.timeline_id()).collect();
    let dependent = origins.keys().filter(|id| !with_backup.contains(id) && !has_heir(id));
    dependent.filter_map(|id| Some(tree::ancestry(id, origins, &backups)?.backup.id.clone())).collect()
}

/// Stores when a cluster first wrote to the store, unless that is done. Otherwise pruning would hide that it ran at the
/// same time as another one, and a restore could take it for that cluster's successor.
async fn note_start(store: &dyn ObjectStore, timeline: &TimelineId, oldest_backup: Timestamp) -> Result<(), Failure> {
    let prefix = format!("{}/{}", timeline.prefix(), layout::SINCE);
    if store.list(Some(&Path::from(&*prefix))).try_next().await.map_err(list_error)?.is_some() {
        return Ok(());
    }
    let log = Survey::list(store, Some(timeline)).await?.logs.remove(timeline);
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

/// Returns whether any object exists under the backup's prefix, even if the backup is incomplete or corrupt.
pub async fn exists(store: &dyn ObjectStore, id: &str) -> Result<bool, Error> {
    let mut listed = store.list(Some(&Path::from(format!("{}/{id}", layout::BACKUPS))));
    Ok(listed.try_next().await.map_err(list_error)?.is_some())
}

/// Deletes a backup. Its manifest is deleted first, so that an interrupted deletion doesn't leave a manifest without
/// parts.
pub async fn delete(store: &dyn ObjectStore, id: &str) -> Result<(), Error> {
    store::delete(store, &Path::from(layout::manifest(id))).await?;
    delete_prefix(store, &format!("{}/{id}", layout::BACKUPS)).await
}

/// Deletes all objects under a prefix.
pub async fn delete_prefix(store: &dyn ObjectStore, prefix: &str) -> Result<(), Error> {
    delete_prefix_except(store, prefix, |_| false).await
}

/// Cleans up after failed or concurrent attempts to upload this backup. Each attempt stores its parts under its own
/// prefix. A manifest is never replaced, so the parts of the other attempts will never be used.
pub async fn delete_other_attempts(store: &dyn ObjectStore, manifest: &Manifest) -> Result<(), Error> {
    let id = &manifest.id;
    let mut attempts: Vec<&str> = manifest.parts.iter().filter_map(|part| part.name.split('/').next()).collect();
    attempts.dedup();
    attempts.push(layout::MANIFEST);
    let kept: Vec<Path> = attempts.into_iter().map(|name| Path::from(layout::backup_object(id, name))).collect();
    let is_kept = |location: &Path| kept.iter().any(|kept| location.prefix_matches(kept));
    delete_prefix_except(store, &format!("{}/{id}", layout::BACKUPS), is_kept).await
}

async fn delete_prefix_except(
    store: &dyn ObjectStore,
    prefix: &str,
    is_kept: impl Fn(&Path) -> bool,
) -> Result<(), Error> {
    let unused = store::list(store, prefix).map_err(list_error).try_filter(|object| ready(!is_kept(&object.location)));
    let delete = |object: ObjectMeta| async move { Ok(store::delete(store, &object.location).await?) };
    unused.try_for_each_concurrent(CONCURRENT_DELETES_MAX, delete).await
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
pub(crate) mod tests {
    use std::time::{Duration, Instant};

    use jiff::ToSpan;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;
    use object_store::throttle::{ThrottleConfig, ThrottledStore};

    use super::*;
    use crate::codec::Encoding;
    use crate::manifest::Compression;
    use crate::transfer;

    fn now() -> Timestamp {
        Timestamp::from_second(1_700_000_000).unwrap()
    }

    /// Adds a backup that was taken `hours` hours ago, at `revision`.
    pub async fn add(store: &InMemory, cluster_id: &str, hours: i64, revision: i64) -> Manifest {
        let taken = now().checked_sub(hours.hours()).unwrap();
        add_named(store, &layout::id(taken, cluster_id), cluster_id, taken, revision).await
    }

    async fn add_named(store: &InMemory, id: &str, cluster_id: &str, taken: Timestamp, revision: i64) -> Manifest {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), revision.to_string()).unwrap();
        let encoding = Encoding { compression: Compression::None, recipients: Vec::new() };
        let uploaded = transfer::upload(store, id, "one", file.reopen().unwrap(), &encoding).await.unwrap();
        let manifest = Manifest {
            cluster_id: cluster_id.to_owned(),
            revision,
            taken,
            ..transfer::tests::manifest(id, uploaded, &encoding)
        };
        write(store, id, to_json(&manifest)).await;
        manifest
    }

    fn to_json(manifest: &Manifest) -> String {
        String::from_utf8(manifest.clone().into_json().unwrap()).unwrap()
    }

    async fn write(store: &InMemory, id: &str, text: String) {
        store.put(&Path::from(layout::manifest(id)), text.into()).await.unwrap();
    }

    async fn names(store: &InMemory, prefix: &str) -> Vec<String> {
        let listed: Vec<_> = store.list(Some(&Path::from(prefix))).try_collect().await.unwrap();
        listed.into_iter().map(|object| object.location.to_string()).filter(|name| !name.contains("/since/")).collect()
    }

    async fn ids(store: &InMemory, cluster_id: Option<&str>) -> Vec<String> {
        list(store, cluster_id).await.unwrap().entries.into_iter().map(|entry| entry.manifest.id).collect()
    }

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
    async fn manifest_with_modified_field_fails_checksum() {
        let store = InMemory::new();
        let manifest = add(&store, "c1", 2, 20).await;
        assert_eq!(read(&store, &manifest.id).await.unwrap(), manifest);
        let text = to_json(&manifest);
        for (field, other) in
            [("\"revision\": 20", "\"revision\": 21"), ("\"keys\": 6", "\"keys\": 7"), ("\"c1\"", "\"c2\"")]
        {
            assert!(text.contains(field), "{text}");
            write(&store, &manifest.id, text.replace(field, other)).await;
            let error = read(&store, &manifest.id).await.unwrap_err();
            assert!(matches!(error, Error::Manifest { source: manifest::Error::ChecksumMismatch, .. }), "{error:?}");
            assert_eq!(error.reason(), Reason::BackupDamaged);
        }
    }

    #[tokio::test]
    async fn list_sorts_newest_first_and_counts_unreadable_backups() {
        let store = InMemory::new();
        let old = add(&store, "c1", 2, 20).await;
        let new = add(&store, "c1", 1, 30).await;
        let other = add(&store, "c2", 3, 10).await;
        write(&store, "newer", "{\"format\": 4, \"id\": \"newer\"}".to_owned()).await;
        write(&store, "broken", "{".to_owned()).await;
        write(&store, "foreign", to_json(&old)).await;
        store.put(&Path::from("backups/unfinished/a/00000"), "x".into()).await.unwrap();
        assert_eq!(ids(&store, None).await, [&*new.id, &*old.id, &*other.id]);
        assert_eq!(ids(&store, Some("c2")).await, [&*other.id]);
        let summary = list(&store, Some("c1")).await.unwrap().summary();
        let stored_bytes = old.stored_bytes() + new.stored_bytes();
        assert_eq!(summary, Summary { count: 2, oldest: old.id, newest: new.id, stored_bytes, unreadable: 3 });
        assert!(matches!(read(&store, "newer").await, Err(Error::UnsupportedFormat { format: 4, .. })));
        assert!(matches!(read(&store, "broken").await, Err(Error::Manifest { .. })));
        assert!(matches!(read(&store, "foreign").await, Err(Error::IdMismatch { .. })));
        assert!(matches!(read(&store, "unfinished").await, Err(Error::Missing(_))));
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

    #[tokio::test]
    async fn delete_removes_only_objects_of_given_backup() {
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
    async fn parts_of_other_attempts_are_deleted_once_backup_completes() {
        let store = InMemory::new();
        let manifest = add(&store, "c1", 1, 30).await;
        let part = format!("backups/{}/one/00000", manifest.id);
        for attempt in ["two", "one2"] {
            store.put(&Path::from(format!("backups/{}/{attempt}/00000", manifest.id)), "x".into()).await.unwrap();
        }
        delete_other_attempts(&store, &manifest).await.unwrap();
        let mut left = names(&store, "backups").await;
        left.sort();
        assert_eq!(left, [layout::manifest(&manifest.id), part]);
    }
}
