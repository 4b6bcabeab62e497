//! Writes the new database: the snapshot's rows, the changes after it, the new membership and the new log position.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use bytes::Bytes;
use quorate_format::{
    bbolt::{self, Bucket, Reader, RowWriter},
    revision::{Revision, RevisionKey},
};

use crate::leases::Leases;
use crate::log::{COMMIT_TERM, commit_index};
use crate::{Cluster, Error};

/// etcd's buckets that a restore rewrites.
const CHANGED: [&str; 5] = ["key", "lease", "meta", "members", "members_removed"];
const KEY: &str = "key";
const MEMBERSHIP: [&str; 2] = ["members", "members_removed"];
/// Rows of the bucket `meta` with the revisions of the last scheduled and the last finished compaction.
const COMPACTIONS: [&[u8]; 2] = [b"scheduledCompactRev", b"finishedCompactRev"];

/// Options for the new database's contents, besides the rows of the snapshot.
#[derive(Default)]
pub struct Contents<'a> {
    /// Last revision to include. It limits keys only: users, roles and leases stay as in the snapshot.
    pub last_revision: Option<i64>,
    pub changes: Option<&'a mut dyn Changes>,
    /// Number to add to the latest revision. The resulting revision is marked as compacted.
    pub bump_revision: Option<u64>,
    /// Remaining TTL in seconds that every lease gets, whatever TTL it was granted. It counts from the first election.
    pub remaining_ttl_s: Option<i64>,
}

/// Receives the rows of the new database. All rows of a bucket come together, with keys in ascending order.
pub trait Rows {
    /// Begins a bucket. It exists even if it gets no rows.
    fn begin(&mut self, bucket: &str) -> Result<(), Error>;
    fn put(&mut self, bucket: &str, key: &[u8], value: &[u8]) -> Result<(), Error>;
}

impl<W: Write + Seek> Rows for RowWriter<W> {
    fn begin(&mut self, bucket: &str) -> Result<(), Error> {
        Ok(Self::begin(self, bucket)?)
    }

    fn put(&mut self, bucket: &str, key: &[u8], value: &[u8]) -> Result<(), Error> {
        Ok(Self::put(self, bucket, key, value)?)
    }
}

/// Source of the changes after the snapshot, ordered by revision.
pub trait Changes {
    fn next(&mut self) -> Result<Option<Change>, Box<dyn std::error::Error + Send + Sync>>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A row of the bucket `key`. Its revision is later than the snapshot's last.
    Row { key: Bytes, value: Bytes },
    /// A lease that rows refer to, with its granted TTL.
    Lease { id: i64, ttl_s: i64 },
    /// A lease that rows refer to, but whose grant was not recorded. `ttl_s` applies only if no granted TTL is known.
    LostLease { id: i64, ttl_s: i64 },
}

/// Summary of the database that was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// Number of rows in the bucket `key`, without the row that stands for a bumped revision.
    pub rows: u64,
    /// Number of these rows that came from the changes.
    pub changes: u64,
    /// Revision of the last row; 0 if there are no rows.
    pub latest: i64,
    /// Revision of the snapshot's latest compaction, scheduled or finished; -1 without a compaction. It can be later
    /// than `latest`, if the compaction removed the last rows.
    pub compacted: i64,
    pub bumped: Option<i64>,
}

/// Writes the database as a file in etcd's format, and syncs it. `cluster` is the new membership. Without it, the
/// membership and the log position stay those of the snapshot.
///
/// Calls `progress` with the size in bytes of each row.
pub fn write(
    snapshot: &Reader,
    path: &Path,
    cluster: Option<&Cluster>,
    contents: Contents<'_>,
    progress: &mut dyn FnMut(usize),
) -> Result<Written, Error> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let file = file.map_err(|source| Error::Open { path: path.to_owned(), source })?;
    let mut rows = RowWriter::create(file)?;
    let written = copy(snapshot, &mut rows, cluster, contents, progress)?;
    let (file, _) = rows.finish()?;
    file.sync_all().map_err(|source| Error::Sync { path: path.to_owned(), source })?;
    Ok(written)
}

/// Passes all rows of the new database to `rows`. The other parameters are those of [`write()`].
pub(crate) fn copy(
    snapshot: &Reader,
    rows: &mut dyn Rows,
    cluster: Option<&Cluster>,
    contents: Contents<'_>,
    progress: &mut dyn FnMut(usize),
) -> Result<Written, Error> {
    let Contents { last_revision, changes, bump_revision, remaining_ttl_s } = contents;
    let mut meta = all_rows(snapshot, "meta")?;
    let compacted = compacted(&meta)?;
    if let Some(wanted) = last_revision.filter(|wanted| *wanted < compacted) {
        return Err(Error::Compacted { wanted, compacted });
    }

    let is_changed = |name: &[u8]| {
        let kept = cluster.is_none() && MEMBERSHIP.iter().any(|kept| kept.as_bytes() == name);
        !kept && CHANGED.iter().any(|changed| changed.as_bytes() == name)
    };
    for name in snapshot.buckets()?.iter().filter(|name| !is_changed(name)) {
        copy_bucket(snapshot, name, rows, progress)?;
    }

    let mut leases = Leases::default();
    rows.begin(KEY)?;
    let mut keys = Keys { rows: &mut *rows, last_revision, count: 0, latest: 0, progress };
    if let Some(bucket) = snapshot.bucket(b"key")? {
        keys.copy(&bucket)?;
    }
    let of_snapshot = keys.count;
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
    let mut written =
        Written { rows: keys.count, changes: keys.count - of_snapshot, latest: keys.latest, compacted, bumped: None };
    written.bumped = bumped(written.latest, bump_revision)?;
    if let Some(bumped) = written.bumped {
        // Like etcd, adds a row without a value: only its revision matters.
        rows.put(KEY, &Revision::new(bumped, 0).to_bytes(), &[])?;
        meta.insert(b"scheduledCompactRev".to_vec(), Revision::new(bumped, 0).to_bytes().to_vec());
    }

    leases.write(snapshot, rows, remaining_ttl_s)?;
    if let Some(cluster) = cluster {
        // The first entries of the new log add the members. The database already has them, so it has applied these
        // entries.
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
struct Keys<'a> {
    rows: &'a mut dyn Rows,
    last_revision: Option<i64>,
    count: u64,
    latest: i64,
    progress: &'a mut dyn FnMut(usize),
}

impl Keys<'_> {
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
        let revision = RevisionKey::parse(key)?.revision.main;
        if self.last_revision.is_some_and(|last| last < revision) {
            return Ok(false);
        }
        self.rows.put(KEY, key, value)?;
        self.count += 1;
        self.latest = revision;
        (self.progress)(key.len() + value.len());
        Ok(true)
    }
}

fn bumped(latest: i64, amount: Option<u64>) -> Result<Option<i64>, Error> {
    let Some(amount) = amount else { return Ok(None) };
    let bumped = i64::try_from(amount).ok().and_then(|amount| latest.checked_add(amount));
    bumped.map(Some).ok_or(Error::BumpTooFar { amount, latest })
}

fn compacted(meta: &BTreeMap<Vec<u8>, Vec<u8>>) -> Result<i64, Error> {
    let mut compacted = -1;
    for revision in COMPACTIONS.iter().filter_map(|name| meta.get(*name)) {
        let revision = RevisionKey::parse(revision)?.revision.main;
        // Zero means that no compaction was scheduled.
        if revision > 0 {
            compacted = compacted.max(revision);
        }
    }
    Ok(compacted)
}

fn copy_bucket(from: &Reader, name: &[u8], to: &mut dyn Rows, progress: &mut dyn FnMut(usize)) -> Result<(), Error> {
    let damaged = |_| bbolt::Error::Damaged { page: 0, reason: "the name of a bucket isn't text" };
    let bucket = std::str::from_utf8(name).map_err(damaged)?;
    to.begin(bucket)?;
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
fn all_rows(from: &Reader, name: &str) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Error> {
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
    to.begin(bucket)?;
    rows.iter().try_for_each(|(key, value)| to.put(bucket, key, value))
}

#[cfg(test)]
mod tests;
