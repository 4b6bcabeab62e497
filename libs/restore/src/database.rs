//! Writes the restored database: the snapshot's rows, later changes for point-in-time recovery (PITR), the new
//! membership and the new consistent index.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek, Write};
use std::path::Path;

use bytes::Bytes;
use quorate_format::bbolt::{self, Bucket, Reader, RowWriter};
use quorate_format::revision::{Revision, RevisionKey};

use crate::etcd_wal::{COMMIT_TERM, commit_index};
use crate::leases::Leases;
use crate::{Cluster, Error, unnamed};

/// etcd's buckets that a restore rewrites.
const REWRITTEN_BUCKETS: [&str; 5] = ["key", "lease", "meta", "members", "members_removed"];
const KEY_BUCKET: &str = "key";
const MEMBERSHIP_BUCKETS: [&str; 2] = ["members", "members_removed"];
/// Rows of the bucket `meta` with the revisions of the last scheduled and the last finished compaction.
const COMPACTION_KEYS: [&[u8]; 2] = [b"scheduledCompactRev", b"finishedCompactRev"];

/// Options for the new database's contents, besides the rows of the snapshot.
#[derive(Default)]
pub struct Contents<'a> {
    /// Last revision to include. It limits keys only: users, roles and leases stay as in the snapshot.
    pub last_revision: Option<i64>,
    pub changes: Option<&'a mut dyn Changes>,
    /// Number to add to the latest revision. The resulting revision is marked as compacted.
    pub bump_revision: Option<u64>,
    /// Without `bump_revision`: marks this revision as compacted, and raises the latest revision to it.
    pub compact_at: Option<i64>,
    /// Selects rows of the bucket `key` to leave out, because the compaction after the bump would remove them.
    pub is_superseded: Option<RowFilter<'a>>,
    /// Raises the remaining TTL of every lease to this, in seconds. It counts from the first election.
    pub remaining_ttl_s: Option<i64>,
    /// Replaces these buckets of the snapshot. They must not be among those that a restore rewrites.
    pub replaced: Buckets,
}

/// Takes a row's revision and value.
pub type RowFilter<'a> = &'a dyn Fn(Revision, &[u8]) -> bool;

/// All rows of small buckets, by the bucket's name.
pub type Buckets = BTreeMap<&'static str, BTreeMap<Vec<u8>, Vec<u8>>>;

/// Receives the rows of the new database. The rows of a bucket are contiguous and in ascending key order.
pub trait Rows {
    /// Starts a bucket. It exists even if it gets no rows.
    fn start_bucket(&mut self, bucket: &str) -> Result<(), Error>;
    fn put(&mut self, bucket: &str, key: &[u8], value: &[u8]) -> Result<(), Error>;
}

impl<W: Write + Seek> Rows for RowWriter<W> {
    fn start_bucket(&mut self, bucket: &str) -> Result<(), Error> {
        Ok(Self::begin(self, bucket)?)
    }

    fn put(&mut self, bucket: &str, key: &[u8], value: &[u8]) -> Result<(), Error> {
        Ok(Self::put(self, bucket, key, value)?)
    }
}

/// Source of the changes recorded after the snapshot for point-in-time recovery, ordered by revision.
pub trait Changes {
    fn next(&mut self) -> Result<Option<Change>, Box<dyn std::error::Error + Send + Sync>>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A row of the bucket `key`. Its revision is later than the snapshot's last.
    Row { key: Bytes, value: Bytes },
    /// A lease that recorded writes refer to, with its granted TTL.
    Lease { id: i64, ttl_s: i64 },
    /// A lease that keys written after the snapshot are attached to, but whose LeaseGrant is missing from the backup.
    /// `ttl_s` is a fallback, used only if the lease's real TTL is unknown.
    LostLease { id: i64, ttl_s: i64 },
}

/// Summary of the database that was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreStats {
    /// Number of rows in the bucket `key`, with the superseded ones, and without the placeholder of a revision bump.
    pub rows: u64,
    /// Number of `rows` that came from [`Changes`] and not from the snapshot.
    pub changes: u64,
    /// Revision of the last row; 0 if there are no rows.
    pub latest: i64,
    /// Revision of the snapshot's latest compaction, scheduled or finished; -1 without a compaction. It can be later
    /// than `latest`, if the compaction removed the last rows.
    pub compacted: i64,
    pub bumped: Option<i64>,
}

/// Writes the database as a file in etcd's format, and syncs it. [`unnamed::link`] gives it the name `path`. `cluster`
/// is the new membership. Without it, the membership and the log position stay those of the snapshot.
///
/// Calls `progress` with the size in bytes of each row.
pub fn write(
    snapshot: &Reader,
    path: &Path,
    cluster: Option<&Cluster>,
    contents: Contents<'_>,
    progress: &mut dyn FnMut(usize),
) -> Result<(File, RestoreStats), Error> {
    let file = unnamed::create(path).map_err(|source| Error::Open { path: path.to_owned(), source })?;
    let mut rows = RowWriter::create(file)?;
    let written = copy(snapshot, &mut rows, cluster, contents, progress)?;
    let (file, _) = rows.finish()?;
    file.sync_all().map_err(|source| Error::Sync { path: path.to_owned(), source })?;
    Ok((file, written))
}

/// Passes all rows of the new database to `rows`. The other parameters are those of [`write()`].
pub(crate) fn copy(
    snapshot: &Reader,
    rows: &mut dyn Rows,
    cluster: Option<&Cluster>,
    contents: Contents<'_>,
    progress: &mut dyn FnMut(usize),
) -> Result<RestoreStats, Error> {
    let Contents { last_revision, changes, bump_revision, compact_at, is_superseded, remaining_ttl_s, mut replaced } =
        contents;
    let mut meta = all_rows(snapshot, "meta")?;
    let compacted = compacted(&meta)?;
    if let Some(wanted) = last_revision.filter(|wanted| *wanted < compacted) {
        return Err(Error::Compacted { wanted, compacted });
    }

    let is_rewritten = |name: &[u8]| {
        let kept = cluster.is_none() && MEMBERSHIP_BUCKETS.iter().any(|kept| kept.as_bytes() == name);
        !kept && REWRITTEN_BUCKETS.iter().any(|changed| changed.as_bytes() == name)
    };
    for name in snapshot.buckets()?.iter().filter(|name| !is_rewritten(name)) {
        match std::str::from_utf8(name).ok().and_then(|name| replaced.remove_entry(name)) {
            Some((bucket, all)) => put_all(rows, bucket, all)?,
            None => copy_bucket(snapshot, name, rows, progress)?,
        }
    }
    replaced.into_iter().try_for_each(|(bucket, all)| put_all(rows, bucket, all))?;

    let mut leases = Leases::default();
    rows.start_bucket(KEY_BUCKET)?;
    let mut keys = KeyBucketWriter { rows: &mut *rows, last_revision, is_superseded, count: 0, latest: 0, progress };
    if let Some(bucket) = snapshot.bucket(b"key")? {
        keys.copy(&bucket)?;
    }
    let snapshot_rows = keys.count;
    if let Some(changes) = changes {
        while let Some(change) = changes.next().map_err(Error::Changes)? {
            match change {
                Change::Row { key, value } => {
                    keys.put(&key, &value)?;
                }
                Change::Lease { id, ttl_s } => leases.add(id, ttl_s)?,
                Change::LostLease { id, ttl_s } => leases.add_lost(id, ttl_s)?,
            }
        }
    }
    let mut written = RestoreStats {
        rows: keys.count,
        changes: keys.count - snapshot_rows,
        latest: keys.latest,
        compacted,
        bumped: None,
    };
    written.bumped = bumped(written.latest, bump_revision)?;
    if let Some(revision) = written.bumped.or(compact_at) {
        let key = Revision::new(revision, 0).to_bytes();
        if revision > written.latest {
            // Bump the revision as etcd does, by adding a placeholder row with an empty value at the new revision.
            rows.put(KEY_BUCKET, &key, &[])?;
        }
        meta.insert(b"scheduledCompactRev".to_vec(), key.to_vec());
    }

    leases.write(snapshot, rows, remaining_ttl_s)?;
    if let Some(cluster) = cluster {
        // The new Raft log starts with one entry per member. The database already has the members, so mark these
        // entries as applied.
        meta.insert(b"consistent_index".to_vec(), commit_index(cluster).to_be_bytes().to_vec());
        meta.insert(b"term".to_vec(), COMMIT_TERM.to_be_bytes().to_vec());
        let mut members = BTreeMap::new();
        for member in &cluster.members {
            members.insert(format!("{:x}", member.id).into_bytes(), member.json()?.into_bytes());
        }
        put_all(rows, "members", members)?;
        put_all(rows, "members_removed", BTreeMap::new())?;
    }
    put_all(rows, "meta", meta)?;
    Ok(written)
}

/// Writer of the bucket `key`. Expects the rows in order.
struct KeyBucketWriter<'a> {
    rows: &'a mut dyn Rows,
    last_revision: Option<i64>,
    is_superseded: Option<RowFilter<'a>>,
    count: u64,
    latest: i64,
    progress: &'a mut dyn FnMut(usize),
}

impl KeyBucketWriter<'_> {
    /// Copies the rows up to `last_revision`.
    fn copy(&mut self, bucket: &Bucket<'_>) -> Result<(), Error> {
        let mut rows = bucket.rows();
        while let Some(row) = rows.next()? {
            if !self.put(&row.key, &row.value)? {
                break;
            }
        }
        Ok(())
    }

    /// Writes a row. Returns false, and writes nothing, if its revision is after `last_revision`.
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        let revision = RevisionKey::parse(key)?.revision;
        if self.last_revision.is_some_and(|last| last < revision.main) {
            return Ok(false);
        }
        if !self.is_superseded.is_some_and(|is_superseded| is_superseded(revision, value)) {
            self.rows.put(KEY_BUCKET, key, value)?;
        }
        self.count += 1;
        self.latest = revision.main;
        (self.progress)(key.len() + value.len());
        Ok(true)
    }
}

fn bumped(latest: i64, amount: Option<u64>) -> Result<Option<i64>, Error> {
    let Some(amount) = amount else { return Ok(None) };
    let bumped = i64::try_from(amount).ok().and_then(|amount| latest.checked_add(amount));
    bumped.map(Some).ok_or(Error::BumpOverflow { amount, latest })
}

fn compacted(meta: &BTreeMap<Vec<u8>, Vec<u8>>) -> Result<i64, Error> {
    let mut compacted = -1;
    for revision in COMPACTION_KEYS.iter().filter_map(|name| meta.get(*name)) {
        let revision = RevisionKey::parse(revision)?.revision.main;
        // Zero means that no compaction was scheduled.
        if revision > 0 {
            compacted = compacted.max(revision);
        }
    }
    Ok(compacted)
}

fn copy_bucket(from: &Reader, name: &[u8], to: &mut dyn Rows, progress: &mut dyn FnMut(usize)) -> Result<(), Error> {
    let corrupt = |_| bbolt::Error::Damaged { page: 0, reason: "a bucket name isn't valid UTF-8" };
    let bucket = std::str::from_utf8(name).map_err(corrupt)?;
    to.start_bucket(bucket)?;
    if let Some(from) = from.bucket(name)? {
        let mut rows = from.rows();
        while let Some(row) = rows.next()? {
            to.put(bucket, &row.key, &row.value)?;
            progress(row.key.len() + row.value.len());
        }
    }
    Ok(())
}

/// Reads a whole bucket into memory, so it is for small buckets only.
pub fn all_rows(from: &Reader, name: &str) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Error> {
    let mut all = BTreeMap::new();
    if let Some(bucket) = from.bucket(name.as_bytes())? {
        let mut rows = bucket.rows();
        while let Some(row) = rows.next()? {
            all.insert(row.key.to_vec(), row.value.to_vec());
        }
    }
    Ok(all)
}

fn put_all(to: &mut dyn Rows, bucket: &str, rows: BTreeMap<Vec<u8>, Vec<u8>>) -> Result<(), Error> {
    to.start_bucket(bucket)?;
    rows.iter().try_for_each(|(key, value)| to.put(bucket, key, value))
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use proptest::prelude::*;
    use prost::Message;
    use quorate_proto::leasepb::Lease;

    use super::*;

    type Rows = Vec<(Vec<u8>, Vec<u8>)>;

    struct ChangeList(std::vec::IntoIter<Change>);

    impl Changes for ChangeList {
        fn next(&mut self) -> Result<Option<Change>, Box<dyn std::error::Error + Send + Sync>> {
            Ok(self.0.next())
        }
    }

    fn list(rows: &Rows, leases: &[(i64, i64)]) -> ChangeList {
        let rows = rows.iter().map(|(key, value)| Change::Row { key: key.clone().into(), value: value.clone().into() });
        let leases = leases.iter().map(|(id, ttl_s)| Change::Lease { id: *id, ttl_s: *ttl_s });
        ChangeList(leases.chain(rows).collect::<Vec<_>>().into_iter())
    }

    fn rows(mains: RangeInclusive<i64>) -> Rows {
        mains.map(|main| (Revision::new(main, 0).to_bytes().to_vec(), format!("value {main}").into_bytes())).collect()
    }

    fn snapshot(rows: &Rows, compacted: i64, leases: &[Lease]) -> Reader {
        let mut writer = RowWriter::create(tempfile::tempfile().unwrap()).unwrap();
        put_all(&mut writer, "key", rows.iter().cloned().collect()).unwrap();
        let compacted = Revision::new(compacted, 0).to_bytes().to_vec();
        put_all(&mut writer, "meta", BTreeMap::from([(b"scheduledCompactRev".to_vec(), compacted)])).unwrap();
        let leases = leases.iter().map(|lease| (lease.id.to_be_bytes().to_vec(), lease.encode_to_vec()));
        put_all(&mut writer, "lease", leases.collect()).unwrap();
        put_all(&mut writer, "members", BTreeMap::from([(b"1".to_vec(), b"{}".to_vec())])).unwrap();
        Reader::new(writer.finish().unwrap().0).unwrap()
    }

    fn restore(snapshot: &Reader, contents: Contents<'_>) -> Result<(Reader, RestoreStats), Error> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let (file, written) = write(snapshot, &path, None, contents, &mut |_| {})?;
        let reader = Reader::new(file).unwrap();
        reader.check().unwrap();
        Ok((reader, written))
    }

    fn key_rows(reader: &Reader) -> Rows {
        all_rows(reader, "key").unwrap().into_iter().collect()
    }

    fn leases(reader: &Reader) -> Vec<(i64, i64, i64)> {
        let leases = all_rows(reader, "lease").unwrap().into_values();
        leases.map(|lease| Lease::decode(lease.as_slice()).unwrap()).map(|l| (l.id, l.ttl, l.remaining_ttl)).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn snapshot_plus_changes_equals_later_snapshot(
            writes in prop::collection::vec((1_usize..4, any::<bool>(), prop::collection::vec(any::<u8>(), 0..2000)), 1..40),
            at in 0_usize..40,
            until in 0_usize..40,
        ) {
            let mut all = Vec::new();
            for (main, (subs, tombstone, value)) in (2..).zip(&writes) {
                for sub in 0..*subs {
                    let key = RevisionKey { revision: Revision::new(main, sub as i64), tombstone: *tombstone };
                    let (bytes, len) = key.to_bytes();
                    all.push((bytes[..len].to_vec(), value.clone()));
                }
            }
            let main = |row: &(Vec<u8>, Vec<u8>)| RevisionKey::parse(&row.0).unwrap().revision.main;
            let (at, until) = (2 + (at % writes.len()) as i64, 2 + (until % writes.len()) as i64);
            let before: Rows = all.iter().filter(|row| main(row) <= at).cloned().collect();
            let after: Rows = all.iter().filter(|row| main(row) > at).cloned().collect();
            let wanted: Rows = all.iter().filter(|row| main(row) <= until).cloned().collect();
            let mut changes = list(&after, &[]);
            let contents = Contents { last_revision: Some(until), changes: Some(&mut changes), ..Contents::default() };
            let (reader, written) = restore(&snapshot(&before, 0, &[]), contents).unwrap();
            prop_assert_eq!(key_rows(&reader), wanted.clone());
            prop_assert_eq!((written.rows, written.latest), (wanted.len() as u64, until));
        }
    }

    #[test]
    fn revision_bump_is_added_to_last_restored_revision() {
        let mut changes = list(&rows(5..=9), &[]);
        let contents = Contents {
            last_revision: Some(7),
            changes: Some(&mut changes),
            bump_revision: Some(100),
            ..Contents::default()
        };
        let (reader, written) = restore(&snapshot(&rows(2..=4), 0, &[]), contents).unwrap();
        assert_eq!(written, RestoreStats { rows: 6, changes: 3, latest: 7, compacted: -1, bumped: Some(107) });
        let bumped = Revision::new(107, 0).to_bytes().to_vec();
        assert_eq!(key_rows(&reader).last(), Some(&(bumped.clone(), Vec::new())));
        assert_eq!(all_rows(&reader, "meta").unwrap()[&b"scheduledCompactRev".to_vec()], bumped);
    }

    #[test]
    fn compacted_target_revision_is_rejected() {
        let snapshot = snapshot(&rows(5..=9), 6, &[]);
        let until = |revision| restore(&snapshot, Contents { last_revision: Some(revision), ..Contents::default() });
        assert!(matches!(until(5), Err(Error::Compacted { wanted: 5, compacted: 6 })));
        assert_eq!(until(6).unwrap().1.latest, 6);
    }

    #[test]
    fn changes_overlapping_snapshot_are_rejected() {
        let mut changes = list(&rows(4..=5), &[]);
        let contents = Contents { changes: Some(&mut changes), ..Contents::default() };
        let error = restore(&snapshot(&rows(2..=4), 0, &[]), contents).unwrap_err();
        assert!(matches!(error, Error::Database(bbolt::Error::KeyOrder { .. })), "{error}");
    }

    #[test]
    fn leases_from_changes_are_merged_with_snapshot_leases() {
        let old = [(3, 30, 7), (5, 50, 9), (8, 80, 2)].map(|(id, ttl, remaining_ttl)| Lease { id, ttl, remaining_ttl });
        let snapshot = snapshot(&rows(2..=4), 0, &old);
        let mut changes = list(&rows(5..=5), &[(9, 90), (5, 55), (4, 40), (3, 30)]);
        let (reader, _) = restore(&snapshot, Contents { changes: Some(&mut changes), ..Contents::default() }).unwrap();
        assert_eq!(leases(&reader), [(3, 30, 0), (4, 40, 0), (5, 55, 0), (8, 80, 0), (9, 90, 0)]);

        let lost = |id| Change::LostLease { id, ttl_s: 60 };
        let known = Change::Lease { id: 9, ttl_s: 90 };
        let mut changes = ChangeList(vec![known, lost(9), lost(8), lost(2)].into_iter());
        let (reader, _) = restore(&snapshot, Contents { changes: Some(&mut changes), ..Contents::default() }).unwrap();
        assert_eq!(leases(&reader), [(2, 60, 0), (3, 30, 0), (5, 50, 0), (8, 80, 0), (9, 90, 0)]);

        let (reader, _) = restore(&snapshot, Contents { remaining_ttl_s: Some(60), ..Contents::default() }).unwrap();
        assert_eq!(leases(&reader), [(3, 30, 60), (5, 50, 60), (8, 80, 0)]);
    }

    #[test]
    fn snapshot_membership_is_kept_without_new_cluster() {
        let (reader, _) = restore(&snapshot(&rows(2..=4), 0, &[]), Contents::default()).unwrap();
        assert_eq!(all_rows(&reader, "members").unwrap().len(), 1);
        assert_eq!(all_rows(&reader, "meta").unwrap().len(), 1);
    }
}
