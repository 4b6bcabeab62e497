//! Atomically rewrites the bbolt database of a data directory.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_client::go;
use quorate_format::bbolt::{self, Reader, Writer};
use quorate_format::error_chain;

use super::progress::Progress;
use super::source;

const META: &[u8] = b"meta";
/// Prefix of the temporary file. etcd uses the same prefix, so it cleans up these files too.
const TEMPORARY_PREFIX: &str = "db.tmp.";

/// The database of a data directory. It is locked against other processes until this is dropped.
pub(super) struct Database {
    pub path: PathBuf,
    pub reader: Reader,
    /// Size of the file, including unused pages.
    pub file_bytes: u64,
}

/// A change to a row of the bucket `meta`. Without a value, the row is removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MetaRow {
    pub key: &'static [u8],
    pub value: Option<Vec<u8>>,
}

/// Returns the path of Quorate's store, if the data directory has one instead of a database file.
pub(super) fn native_store(data_dir: &str) -> Option<PathBuf> {
    Some(Path::new(data_dir).join("member/store")).filter(|store| store.exists())
}

impl Database {
    pub(super) fn open(data_dir: &str, lock_timeout: Duration) -> Result<Self, String> {
        if let Some(store) = native_store(data_dir) {
            return Err(format!(
                "{} belongs to Quorate: this command works only on data directories of etcd",
                store.display()
            ));
        }
        let path = Path::new(data_dir).join("member/snap/db");
        let file = source::open_exclusively(&path, lock_timeout)?;
        let file_bytes = file.metadata().map_err(|error| go::error_message(&error))?.len();
        let reader = Reader::new(file).map_err(|error| error_chain(&error))?;
        Ok(Self { path, reader, file_bytes })
    }

    /// Writes a new file, syncs and checks it, and then replaces the old one. Returns the new size in bytes. If the
    /// process is killed, the old file stays, and the next call removes the new one.
    pub(super) fn rewrite(&self, task: &'static str, change: Option<&MetaRow>) -> Result<u64, String> {
        let dir = self.path.parent().unwrap_or(Path::new("."));
        let failed = |what: &str, error: io::Error| format!("{what} {}: {}", dir.display(), go::error_message(&error));
        remove_temp_files(dir).map_err(|error| failed("could not remove an incomplete file in", error))?;
        let temporary = tempfile::Builder::new()
            .prefix(TEMPORARY_PREFIX)
            .tempfile_in(dir)
            .map_err(|error| failed("could not create a file in", error))?;
        let size_bytes =
            copy(&self.reader, temporary.as_file(), change, &mut Progress::new(task, self.reader.size_bytes()))
                .map_err(|error| error_chain(&error))?;
        temporary.as_file().sync_all().map_err(|error| failed("could not write to", error))?;
        let written = Reader::open(temporary.path()).and_then(|written| written.check());
        written.map_err(|error| format!("the new file is corrupt: {}", error_chain(&error)))?;
        temporary.persist(&self.path).map_err(|error| failed("could not replace the file in", error.error))?;
        quorate_restore::sync_parent(&self.path).map_err(|error| failed("could not sync", error))?;
        Ok(size_bytes)
    }

    /// Reads a row of the bucket `meta`.
    pub(super) fn meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let to_message = |error: bbolt::Error| error_chain(&error);
        let Some(meta) = self.reader.bucket(META).map_err(to_message)? else { return Ok(None) };
        Ok(meta.get(key).map_err(to_message)?.map(|value| value.to_vec()))
    }
}

/// Removes temporary files left by killed processes. That is safe, because a live writer would hold the database lock.
fn remove_temp_files(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(TEMPORARY_PREFIX.as_bytes()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn copy(reader: &Reader, to: &File, change: Option<&MetaRow>, progress: &mut Progress) -> Result<u64, bbolt::Error> {
    let mut writer = Writer::create(to)?;
    for name in reader.buckets()? {
        let Some(bucket) = reader.bucket(&name)? else { continue };
        let mut copied = writer.bucket(name.to_vec())?;
        let mut change = change.filter(|_| name == META);
        let mut rows = bucket.rows();
        while let Some(row) = rows.next()? {
            progress.add(row.key.len() + row.value.len());
            // Rows must be written in key order, so insert the change at its sorted position.
            if let Some(new) = change.take_if(|new| *new.key <= *row.key) {
                put(&mut copied, new)?;
                if new.key == row.key {
                    continue;
                }
            }
            copied.put(&row.key, &row.value)?;
        }
        if let Some(new) = change {
            put(&mut copied, new)?;
        }
        copied.finish()?;
    }
    Ok(writer.finish()?.1)
}

fn put(bucket: &mut bbolt::BucketWriter<'_, &File>, row: &MetaRow) -> Result<(), bbolt::Error> {
    row.value.as_ref().map_or(Ok(()), |value| bucket.put(row.key, value))
}

/// Creates a data directory for tests. The bucket `meta` gets these rows.
#[cfg(test)]
pub(super) fn test_data_dir(meta: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let snap = dir.path().join("member/snap");
    fs::create_dir_all(&snap).unwrap();
    let mut writer = Writer::create(File::create(snap.join("db")).unwrap()).unwrap();
    let mut keys = writer.bucket("key").unwrap();
    keys.put(b"k", b"v").unwrap();
    keys.finish().unwrap();
    let mut bucket = writer.bucket("meta").unwrap();
    meta.iter().for_each(|(key, value)| bucket.put(key.as_bytes(), value.as_bytes()).unwrap());
    bucket.finish().unwrap();
    writer.finish().unwrap();
    dir
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCK_TIMEOUT: Duration = Duration::from_millis(1);

    #[track_caller]
    fn check(change: &MetaRow, expected: &[(&str, &str)]) {
        let dir = test_data_dir(&[("b", "1"), ("d", "2")]);
        let path = dir.path().to_str().unwrap();
        Database::open(path, LOCK_TIMEOUT).unwrap().rewrite("testing", Some(change)).unwrap();
        let database = Database::open(path, LOCK_TIMEOUT).unwrap();
        let mut found = Vec::new();
        let meta = database.reader.bucket(b"meta").unwrap().unwrap();
        let mut rows = meta.rows();
        while let Some(row) = rows.next().unwrap() {
            found.push((row.key.to_vec(), row.value.to_vec()));
        }
        let expected: Vec<_> =
            expected.iter().map(|(key, value)| (key.as_bytes().to_vec(), value.as_bytes().to_vec())).collect();
        assert_eq!(found, expected);
        assert_eq!(database.reader.bucket(b"key").unwrap().unwrap().get(b"k").unwrap().unwrap(), "v");
        assert_eq!(
            fs::read_dir(dir.path().join("member/snap")).unwrap().count(),
            1,
            "a temporary file was left behind"
        );
    }

    #[test]
    fn rewrite_inserts_replaces_or_removes_meta_row() {
        let row = |key: &'static [u8; 1], value: Option<&str>| MetaRow {
            key,
            value: value.map(|value| value.as_bytes().to_vec()),
        };
        check(&row(b"a", Some("0")), &[("a", "0"), ("b", "1"), ("d", "2")]);
        check(&row(b"c", Some("0")), &[("b", "1"), ("c", "0"), ("d", "2")]);
        check(&row(b"d", Some("0")), &[("b", "1"), ("d", "0")]);
        check(&row(b"e", Some("0")), &[("b", "1"), ("d", "2"), ("e", "0")]);
        check(&row(b"b", None), &[("d", "2")]);
    }

    #[test]
    fn rewrite_removes_temp_file_of_killed_process() {
        let dir = test_data_dir(&[]);
        let snap = dir.path().join("member/snap");
        fs::write(snap.join("db.tmp.123456"), "half").unwrap();
        Database::open(dir.path().to_str().unwrap(), LOCK_TIMEOUT).unwrap().rewrite("testing", None).unwrap();
        assert_eq!(fs::read_dir(snap).unwrap().count(), 1);
    }

    #[test]
    fn locked_or_native_format_data_dir_is_rejected() {
        let dir = test_data_dir(&[]);
        let path = dir.path().to_str().unwrap();
        let held = Database::open(path, LOCK_TIMEOUT).unwrap();
        assert!(Database::open(path, LOCK_TIMEOUT).err().unwrap().contains("timeout"));
        drop(held);
        fs::create_dir(dir.path().join("member/store")).unwrap();
        assert!(Database::open(path, LOCK_TIMEOUT).err().unwrap().contains("member/store"));
    }
}
