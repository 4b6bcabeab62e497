//! The backup catalogue: lists, reads and deletes backups.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;

use futures::TryStreamExt;
use jiff::{SignedDuration, Timestamp};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};
use quorate_backup_report::Summary;
use serde::Deserialize;

use crate::manifest::{self, BYTES_MAX, FORMAT, Manifest};
use crate::report::{Failure, Reason};
use crate::{layout, store};

/// Maximum number of backups in a listing. Each takes about 500 bytes of memory without its list of parts.
const BACKUPS_MAX: usize = 50_000;
/// Maximum number of concurrent deletions. A backup has 128 parts per GiB. At its default interval, the recorder stores
/// up to 29,000 chunks a day, and one backup job may have to prune a month of them before it times out.
pub(crate) const CONCURRENT_DELETES_MAX: usize = 32;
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

pub(crate) fn list_error(error: object_store::Error) -> Error {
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
    /// When the manifest was written, by the store's clock. A copy of the store has other times.
    pub stored: Timestamp,
}

impl Entry {
    /// Returns whether it was stored much later than it says: by a host whose clock was behind, or by a copy of the store.
    pub fn is_late(&self) -> bool {
        self.stored.duration_since(self.manifest.finished) > CLOCK_SKEW
    }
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
        let stored = modified(&object).unwrap_or(time);
        entries.push(Entry { manifest, stored_bytes, is_complete: false, time, stored });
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

pub(crate) async fn delete_prefix_except(
    store: &dyn ObjectStore,
    prefix: &str,
    is_kept: impl Fn(&Path) -> bool,
) -> Result<(), Error> {
    let unused = store::list(store, prefix).map_err(list_error).try_filter(|object| ready(!is_kept(&object.location)));
    let delete = |object: ObjectMeta| async move { Ok(store::delete(store, &object.location).await?) };
    unused.try_for_each_concurrent(CONCURRENT_DELETES_MAX, delete).await
}

#[cfg(test)]
pub(crate) mod tests {
    use jiff::ToSpan;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;
    use crate::codec::Encoding;
    use crate::manifest::Compression;
    use crate::transfer;

    pub fn now() -> Timestamp {
        Timestamp::from_second(1_700_000_000).unwrap()
    }

    /// Adds a backup that was taken `hours` hours ago, at `revision`.
    pub async fn add(store: &InMemory, cluster_id: &str, hours: i64, revision: i64) -> Manifest {
        let taken = now().checked_sub(hours.hours()).unwrap();
        add_named(store, &layout::id(taken, cluster_id), cluster_id, taken, revision).await
    }

    pub async fn add_named(store: &InMemory, id: &str, cluster_id: &str, taken: Timestamp, revision: i64) -> Manifest {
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

    pub fn to_json(manifest: &Manifest) -> String {
        String::from_utf8(manifest.clone().into_json().unwrap()).unwrap()
    }

    pub async fn write(store: &InMemory, id: &str, text: String) {
        store.put(&Path::from(layout::manifest(id)), text.into()).await.unwrap();
    }

    pub async fn names(store: &InMemory, prefix: &str) -> Vec<String> {
        let listed: Vec<_> = store.list(Some(&Path::from(prefix))).try_collect().await.unwrap();
        listed.into_iter().map(|object| object.location.to_string()).filter(|name| !name.contains("/since/")).collect()
    }

    pub async fn ids(store: &InMemory, cluster_id: Option<&str>) -> Vec<String> {
        list(store, cluster_id).await.unwrap().entries.into_iter().map(|entry| entry.manifest.id).collect()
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
