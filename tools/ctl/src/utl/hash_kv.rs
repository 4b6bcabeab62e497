//! `etcdutl hashkv`

use quorate_client::failure::Failure;
use quorate_client::go;
use quorate_client::output::{Json, Object, OutputLines, Printable, Style, Table};
use quorate_format::bbolt::{Bucket, Error, Reader, Row};
use quorate_format::contents::{self, Contents};
use quorate_format::error_chain;
use quorate_format::hash_kv::{Hasher, KeepSet};
use quorate_format::revision::RevisionKey;

use super::progress::Progress;
use super::{UtlContext, failed, source};

/// Prints the KV history hash of a given file
#[derive(clap::Args, Clone, Debug)]
pub(super) struct HashKv {
    #[arg(value_name = "FILE")]
    path: String,

    /// Last revision to hash; 0 means the latest
    #[arg(long, default_value = "0", value_name = "REVISION", value_parser = go::parse_flag_int)]
    rev: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KvHash {
    hash: u32,
    hash_revision: i64,
    /// -1 if there was no compaction.
    compact_revision: i64,
}

impl HashKv {
    pub(super) fn run(self, session: &UtlContext) -> Result<(), Failure> {
        let output = session.output()?;
        let reader = source::open_database(&self.path, session.lock_timeout)?;
        output.print(&hash(&reader, self.rev).map_err(failed)?)
    }
}

fn hash(reader: &Reader, revision: i64) -> Result<KvHash, String> {
    let to_message = |error: Error| error_chain(&error);
    let keys = reader.bucket(b"key").map_err(to_message)?;
    let Contents { revision: current_revision, compact_revision } =
        contents::of(reader).map_err(|error| match error {
            contents::Error::Database(error) => to_message(error),
            contents::Error::Row(_) => error.to_string(),
        })?;

    if revision > 0 && revision < compact_revision {
        return Err("mvcc: required revision has been compacted".into());
    }
    if revision > current_revision {
        return Err("mvcc: required revision is a future revision".into());
    }
    let hash_revision = if revision == 0 { current_revision } else { revision };

    let mut hasher = Hasher::new(compact_revision, hash_revision);
    if let Some(keys) = keys {
        let mut keep = KeepSet::new(hash_revision);
        // Up to the compact revision, the hash includes only rows that survive compaction. Finding them takes an extra
        // pass, which is skipped if the database was never compacted.
        if compact_revision > 0 {
            let mut progress = Progress::new("indexing", reader.size_bytes());
            each_row(&keys, &mut progress, |key, row| keep.row(key, &row.value).map_err(|error| error.to_string()))?;
        }
        let is_live = keep.finish();
        let mut progress = Progress::new("hashing", reader.size_bytes());
        each_row(&keys, &mut progress, |key, row| {
            hasher.row(key, &row.key, &row.value, &is_live);
            Ok(())
        })?;
    }
    Ok(KvHash { hash: hasher.finish(), hash_revision, compact_revision })
}

fn each_row(
    bucket: &Bucket<'_>,
    progress: &mut Progress,
    mut each: impl FnMut(RevisionKey, &Row) -> Result<(), String>,
) -> Result<(), String> {
    let mut rows = bucket.rows();
    while let Some(row) = rows.next().map_err(|error| error_chain(&error))? {
        progress.add(row.key.len() + row.value.len());
        each(parse(&row.key)?, &row)?;
    }
    Ok(())
}

fn parse(bytes: &[u8]) -> Result<RevisionKey, String> {
    RevisionKey::parse(bytes).map_err(|error| format!("cannot parse revision key: {error}"))
}

impl Printable for KvHash {
    fn simple(&self, _style: Style) -> OutputLines {
        self.rows().lines()
    }

    fn fields(&self, _style: Style) -> Option<OutputLines> {
        let mut text = OutputLines::new();
        text.field("Hash", self.hash);
        text.field("Hash revision", self.hash_revision);
        text.field("Compact revision", self.compact_revision);
        Some(text)
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let object = Object::new()
            .always("hash", self.hash)
            .always("hashRevision", self.hash_revision)
            .always("compactRevision", self.compact_revision);
        Some(object.into())
    }

    fn table(&self) -> Option<Table> {
        Some(self.rows())
    }
}

impl KvHash {
    fn rows(&self) -> Table {
        let row = vec![self.hash.to_string(), self.hash_revision.to_string(), self.compact_revision.to_string()];
        Table { header: &["hash", "hash revision", "compact revision"], rows: vec![row] }
    }
}

#[cfg(test)]
mod tests {
    use quorate_format::bbolt::Writer;
    use quorate_format::revision::Revision;

    use super::*;

    /// Returns a database. Each row has a revision, a key, and whether it is a tombstone.
    fn database(rows: &[(i64, u8, bool)], scheduled: Option<i64>) -> Reader {
        let mut writer = Writer::create(tempfile::tempfile().unwrap()).unwrap();
        let mut bucket = writer.bucket("key").unwrap();
        for (main, key, tombstone) in rows {
            let (bytes, len) = RevisionKey { revision: Revision::new(*main, 0), tombstone: *tombstone }.to_bytes();
            bucket.put(&bytes[..len], &[0x0a, 1, *key]).unwrap();
        }
        bucket.finish().unwrap();
        let mut meta = writer.bucket("meta").unwrap();
        if let Some(scheduled) = scheduled {
            meta.put(b"scheduledCompactRev", &Revision::new(scheduled, 0).to_bytes()).unwrap();
        }
        meta.finish().unwrap();
        Reader::new(writer.finish().unwrap().0).unwrap()
    }

    #[test]
    fn hash_ignores_rows_awaiting_compaction() {
        let before = [(2, b'a', false), (3, b'b', false), (4, b'a', false), (5, b'b', true), (6, b'c', false)];
        let after = [(4, b'a', false), (6, b'c', false)];
        for revision in [5, 6] {
            assert_eq!(hash(&database(&before, Some(5)), revision), hash(&database(&after, Some(5)), revision));
        }
        assert_ne!(hash(&database(&before, None), 6).unwrap().hash, hash(&database(&after, None), 6).unwrap().hash);
    }

    #[test]
    fn hashkv_rejects_compacted_or_future_revision() {
        let reader = database(&[(4, b'a', false), (6, b'c', false)], Some(5));
        assert_eq!(hash(&reader, 4).unwrap_err(), "mvcc: required revision has been compacted");
        assert_eq!(hash(&reader, 7).unwrap_err(), "mvcc: required revision is a future revision");
        assert_eq!(hash(&reader, 0).unwrap().hash_revision, 6);
    }

    #[test]
    fn empty_database_is_at_revision_1() {
        let KvHash { hash: _, hash_revision, compact_revision } = hash(&database(&[], None), 0).unwrap();
        assert_eq!((hash_revision, compact_revision), (1, -1));
    }
}
