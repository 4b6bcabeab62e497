//! Creates the RocksDB store of a restored member, and repairs a corrupt store. It lives outside the library so that
//! only etcdutl links RocksDB.

use std::path::Path;

use quorate_ctl::utl::{Correction, RepairReport};
use quorate_format::error_chain;
use quorate_restore::Error;
use quorate_restore::database::Rows;
use quorate_restore::store::Store;
use quorate_store::repair::{BitFlip, VerifiedStore};
use quorate_store::{Bucket, Import, Options};
use quorate_takeover::MixedState;

struct NewStore(Import);

/// Creates an empty store in a new directory, ready for import.
pub(crate) fn create(dir: &Path) -> Result<Box<dyn Store>, Error> {
    let import = quorate_store::import(dir, &Options::default()).map_err(store_error)?;
    Ok(Box::new(NewStore(import)))
}

/// Corrects the flipped bits of the store in a directory.
pub(crate) fn repair(directory: &Path) -> Result<RepairReport, String> {
    let mut corrections = Vec::new();
    let mut on_flip = |BitFlip { path, byte, bit }: &BitFlip| {
        corrections.push(Correction { path: path.clone(), byte: *byte, bit: *bit });
    };
    let VerifiedStore { applied, revision } =
        quorate_store::repair::repair(directory, &mut on_flip).map_err(|error| error_chain(&error))?;
    Ok(RepairReport { corrections, applied, revision })
}

impl Rows for NewStore {
    fn start_bucket(&mut self, _bucket: &str) -> Result<(), Error> {
        Ok(())
    }

    fn put(&mut self, bucket: &str, key: &[u8], value: &[u8]) -> Result<(), Error> {
        match Bucket::from_name(bucket) {
            Some(bucket) => self.0.row(bucket, key, value).map_err(store_error),
            // The server uses no other buckets.
            None => Ok(()),
        }
    }
}

impl Store for NewStore {
    fn finish(self: Box<Self>, membership: &[u8]) -> Result<(), Error> {
        let Self(mut import) = *self;
        import.set_membership(membership);
        // The member may join a mixed cluster, whose v2 store has counted each entry of the restore.
        let mut state = MixedState::default();
        state.v2.index = import.applied().index;
        import.set_mixed_rows(state.take_rows());
        import.finish().map(drop).map_err(store_error)
    }
}

fn store_error(error: quorate_store::Error) -> Error {
    Error::Store(error.into())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use prost::Message;
    use quorate_format::bbolt::{Reader, RowWriter};
    use quorate_format::position::Position;
    use quorate_format::revision::{Revision, RevisionKey};
    use quorate_proto::mvccpb::KeyValue;
    use quorate_proto::served::etcdserverpb::RangeRequest;
    use quorate_restore::database::Contents;
    use quorate_restore::{Cluster, Format, Staging, TargetDirs};

    use super::*;

    /// Returns a snapshot in which the key `a` has the revisions 2 to `last`.
    fn snapshot(last: i64) -> Reader {
        let mut rows = RowWriter::create(tempfile::tempfile().unwrap()).unwrap();
        for revision in 2..=last {
            let pair = KeyValue {
                key: "a".into(),
                create_revision: 2,
                mod_revision: revision,
                version: revision - 1,
                value: format!("value {revision}").into(),
                lease: 0,
            };
            let (key, key_bytes) = RevisionKey::put(Revision::new(revision, 0)).to_bytes();
            rows.put("key", &key[..key_bytes], &pair.encode_to_vec()).unwrap();
        }
        rows.put("test", b"unknown", b"bucket").unwrap();
        Reader::new(rows.finish().unwrap().0).unwrap()
    }

    fn cluster() -> Cluster {
        let list = "a=http://127.0.0.1:2380,b=http://127.0.0.1:2381";
        Cluster::from_flags(list, "token", "http://127.0.0.1:2380", "a").unwrap()
    }

    fn stage(dirs: &TargetDirs) -> Staging<'_> {
        Staging::create(dirs, Format::Quorate(create), |path, error| panic!("{}: {error}", path.display())).unwrap()
    }

    #[test]
    fn restored_store_has_keys_and_new_membership() {
        let dir = tempfile::tempdir().unwrap();
        let dirs = TargetDirs::lock(dir.path(), None).unwrap();
        let (staging, cluster) = (stage(&dirs), cluster());
        let written = staging.write_data(&snapshot(9), &cluster, Contents::default(), &mut |_| {}).unwrap();
        assert_eq!((written.rows, written.latest), (8, 9));
        staging.write_wal(&cluster).unwrap();
        assert!(!dir.path().join("member").exists());
        staging.publish().unwrap();

        let (store, _writer) =
            quorate_store::Store::open(&dir.path().join("member/store"), Options::default()).unwrap();
        let found = store.range(&RangeRequest { key: "a".into(), ..RangeRequest::default() }).unwrap();
        assert_eq!(found.kvs[0].decode().unwrap().value, "value 9");
        let old = RangeRequest { key: "a".into(), revision: 3, ..RangeRequest::default() };
        assert_eq!(store.range(&old).unwrap().kvs[0].decode().unwrap().value, "value 3");
        // The Raft log has one entry per member, and the store has applied them all.
        let last = Position::new(1, 2);
        assert_eq!((store.applied(), store.revision(), store.key_count()), (last, 9, 1));
        assert_eq!(store.membership().unwrap().0, last);
        let mut names: Vec<String> = store.member_attributes().into_iter().map(|(_, member)| member.name).collect();
        names.sort();
        assert_eq!(names, ["a", "b"]);
    }

    #[test]
    fn failed_restore_leaves_no_store() {
        let dir = tempfile::tempdir().unwrap();
        let mut rows = RowWriter::create(tempfile::tempfile().unwrap()).unwrap();
        rows.put("key", &Revision::new(2, 0).to_bytes(), b"not a pair").unwrap();
        let snapshot = Reader::new(rows.finish().unwrap().0).unwrap();
        let dirs = TargetDirs::lock(dir.path(), None).unwrap();
        let staging = stage(&dirs);
        let failure = staging.write_data(&snapshot, &cluster(), Contents::default(), &mut |_| {}).unwrap_err();
        assert!(matches!(failure, Error::Store(_)), "{failure}");
        drop(staging);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
