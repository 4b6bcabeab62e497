//! Quorate's native format: a store that a member opens without importing it, and a WAL that starts after the store's
//! applied index.

use std::path::Path;

use quorate_format::position::Position;
use quorate_wal::{Metadata, Options, Wal};

use crate::database::Rows;
use crate::etcd_wal::{COMMIT_TERM, commit_index};
use crate::{Cluster, Error};

/// A store that is being written. Dropping it before [`Store::finish`] leaves it incomplete.
pub trait Store: Rows {
    /// Completes the store and makes it durable. `membership` is encoded as in a log entry.
    fn finish(self: Box<Self>, membership: &[u8]) -> Result<(), Error>;
}

/// Creates a store in a new directory. The caller supplies it, because most binaries that use this crate don't link
/// RocksDB.
pub type StoreFactory = fn(&Path) -> Result<Box<dyn Store>, Error>;

/// Writes an empty WAL that starts after the bootstrap entries, which the store has already applied.
pub(crate) fn write_wal(dir: &Path, cluster: &Cluster) -> Result<(), Error> {
    let owner = Metadata { node_id: cluster.local_id, cluster_id: cluster.id };
    let last = Position::new(COMMIT_TERM, commit_index(cluster));
    Ok(Wal::write_after(dir, owner, last, &Options::default())?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_format::bbolt::{Reader, RowWriter};

    use super::*;
    use crate::database::Contents;
    use crate::{Format, Staging, TargetDirs};

    /// A fake store that creates one empty file per bucket.
    struct FakeStore(std::path::PathBuf);

    fn begin(dir: &Path) -> Result<Box<dyn Store>, Error> {
        fs::create_dir(dir).unwrap();
        Ok(Box::new(FakeStore(dir.to_owned())))
    }

    impl Rows for FakeStore {
        fn start_bucket(&mut self, bucket: &str) -> Result<(), Error> {
            fs::write(self.0.join(bucket), "").unwrap();
            Ok(())
        }

        fn put(&mut self, bucket: &str, _key: &[u8], value: &[u8]) -> Result<(), Error> {
            assert!(self.0.join(bucket).exists());
            if value == b"unreadable" { Err(Error::Store("unreadable".into())) } else { Ok(()) }
        }
    }

    impl Store for FakeStore {
        fn finish(self: Box<Self>, membership: &[u8]) -> Result<(), Error> {
            fs::write(self.0.join("complete"), membership).unwrap();
            Ok(())
        }
    }

    fn snapshot(value: &[u8]) -> Reader {
        let mut rows = RowWriter::create(tempfile::tempfile().unwrap()).unwrap();
        rows.put("auth", b"a", value).unwrap();
        Reader::new(rows.finish().unwrap().0).unwrap()
    }

    fn restore(data_dir: &Path, wal_dir: Option<&Path>, value: &[u8]) -> Result<Cluster, Error> {
        let url = "http://127.0.0.1:2380";
        let cluster = Cluster::from_flags(&format!("a={url}"), "token", url, "a")?;
        let dirs = TargetDirs::lock(data_dir, wal_dir)?;
        let staging =
            Staging::create(&dirs, Format::Quorate(begin), |path, error| panic!("{}: {error}", path.display()))?;
        staging.write_data(&snapshot(value), &cluster, Contents::default(), &mut |_| {})?;
        staging.write_wal(&cluster)?;
        assert!(!data_dir.join("member").exists());
        staging.publish()?;
        Ok(cluster)
    }

    #[test]
    fn restored_wal_starts_after_applied_index_of_store() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, own) = (dir.path().join("data"), dir.path().join("volume"));
        for wal_dir in [None, Some(own.as_path())] {
            let cluster = restore(&data_dir, wal_dir, b"b").unwrap();
            assert!(data_dir.join("member/store/complete").exists());
            assert!(!data_dir.join("member/snap/db").exists());
            let log = wal_dir.map_or_else(|| data_dir.join("member/wal"), Path::to_owned);
            // Open without background threads, which could still use the directory while it is removed.
            let (wal, recovered, _writer) = Wal::open_without_thread(&log, Options::default()).unwrap();
            assert_eq!(recovered.metadata, Metadata { node_id: cluster.local_id, cluster_id: cluster.id });
            assert_eq!((wal.purged(), wal.last()), (Position::new(1, 1), Position::new(1, 1)));
            fs::remove_dir_all(&data_dir).unwrap();
        }
    }

    #[test]
    fn failed_store_write_leaves_no_directory() {
        let dir = tempfile::tempdir().unwrap();
        let failure = restore(&dir.path().join("data"), None, b"unreadable").unwrap_err();
        assert!(matches!(failure, Error::Store(_)), "{failure}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
