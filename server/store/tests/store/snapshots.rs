//! Tests of checkpoints, snapshot installation, export and import.

use std::fs;

use super::*;
use prost::Message;
use quorate_proto::leasepb::Lease;
use quorate_store::snapshot::{
    checkpoint::Checkpoint,
    export::{Bucket, MemberRows},
    import::import,
};

fn filled(dir: &Path, value: &str) -> TestStore {
    let mut subject = TestStore::in_dir(dir);
    subject.grant(7);
    for key in ["a", "b", "c"] {
        subject.apply(put_leased(key, value, 7)).unwrap();
        subject.put(key, value);
    }
    subject.delete("c", "");
    subject.compact(4);
    let position = Position::new(2, subject.index + 1);
    subject
        .writer
        .apply(vec![Entry { position, payload: Payload::Membership { data: bytes("members"), removed: vec![9] } }])
        .unwrap();
    subject.index += 1;
    subject
}

#[test]
fn checkpoint_opens_as_point_in_time_copy() {
    let dir = tempfile::tempdir().unwrap();
    let mut subject = filled(&dir.path().join("store"), "1");
    let copy = dir.path().join("copy");
    let Checkpoint { applied: position, membership, .. } = subject.store.checkpoint(&copy).unwrap();
    assert_eq!(position, subject.store.applied());
    assert_eq!(membership, Some((position, bytes("members"))));
    let hash = subject.store.hash_kv(0).unwrap();
    subject.put("later", "1");
    let copy = TestStore::in_dir(&copy);
    assert_eq!(copy.store.applied(), position);
    assert_eq!(copy.store.hash_kv(0).unwrap(), hash);
    assert_eq!(copy.value("later"), None);
}

#[test]
fn open_without_current_file_fails_and_keeps_sst_files() {
    let dir = tempfile::tempdir().unwrap();
    let subject = filled(dir.path(), "1");
    subject.store.flush().unwrap();
    let hash = subject.store.hash_kv(0).unwrap();
    drop(subject);
    let [current, away] = ["CURRENT", "away"].map(|name| dir.path().join("rows-1").join(name));
    fs::rename(&current, &away).unwrap();
    for _ in 0..2 {
        assert!(matches!(Store::open(dir.path(), options()), Err(Error::Corrupt(_))));
    }
    fs::rename(&away, &current).unwrap();
    assert_eq!(TestStore::in_dir(dir.path()).store.hash_kv(0).unwrap(), hash);
}

#[test]
fn installed_snapshot_is_visible_to_all_handles() {
    let dir = tempfile::tempdir().unwrap();
    let leader = filled(&dir.path().join("leader"), "leader's");
    let received = dir.path().join("received");
    let position = leader.store.checkpoint(&received).unwrap().applied;

    let store_dir = dir.path().join("follower");
    let mut follower = TestStore::in_dir(&store_dir);
    follower.put("old", "1");
    let handle = follower.store.clone();
    follower.install_snapshot(&received).unwrap();
    assert!(!received.exists());
    assert_eq!((handle.applied(), handle.flushed(), handle.revision()), (position, position, leader.store.revision()));
    assert_eq!(handle.hash_kv(0).unwrap(), leader.store.hash_kv(0).unwrap());
    assert_eq!(handle.watch().revision(), leader.store.revision());
    assert_eq!(handle.lease(7).unwrap(), leader.store.lease(7).unwrap());
    assert_eq!(handle.size().in_use, leader.store.size().in_use);
    assert_eq!(fs::read_dir(&store_dir).unwrap().count(), 1, "the old rows are gone");

    follower.index = position.index;
    follower.put("new", "1");
    drop((follower, handle));
    let follower = TestStore::in_dir(&store_dir);
    assert_eq!(follower.value("new").unwrap(), "1");
    assert_eq!(follower.value("a").unwrap(), "leader's");
}

#[test]
fn snapshot_with_diverged_history_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let mut leader = TestStore::in_dir(&dir.path().join("leader"));
    for key in ["a", "b", "c"] {
        leader.put(key, "1");
    }
    let received = dir.path().join("received");
    leader.store.checkpoint(&received).unwrap();
    let check = |name: &str, is_refused: bool, prepare: &dyn Fn(&mut TestStore)| {
        let mut follower = TestStore::in_dir(&dir.path().join(name));
        prepare(&mut follower);
        let prepared = follower.store.prepare(&received);
        assert_eq!(matches!(prepared, Err(Error::DivergedHistory)), is_refused, "{name}: {prepared:?}");
    };
    let blank = |follower: &mut TestStore, term| {
        let entry = Entry { position: Position::new(term, 1), payload: Payload::Blank };
        follower.writer.apply(vec![entry]).unwrap();
    };
    check("nothing yet", false, &|_| {});
    check("a part of it", false, &|follower| assert_eq!(follower.put("a", "1"), 2));
    check("another value", true, &|follower| assert_eq!(follower.put("a", "2"), 2));
    check("the same term", false, &|follower| blank(follower, 2));
    check("another term", true, &|follower| blank(follower, 1));
}

#[test]
fn corrupt_snapshot_leaves_store_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let mut subject = filled(&dir.path().join("store"), "1");
    let broken = dir.path().join("broken");
    subject.store.checkpoint(&broken).unwrap();
    for file in fs::read_dir(&broken).unwrap() {
        let file = file.unwrap().path();
        if file.extension().is_some_and(|extension| extension == "sst") {
            // Unlink the file first, because it is a hard link to the store's file.
            fs::remove_file(&file).unwrap();
            fs::write(file, b"not a table").unwrap();
        }
    }
    assert!(subject.install_snapshot(&broken).is_err());
    assert_eq!(subject.value("a").unwrap(), "1");
    subject.put("a", "2");
}

#[test]
fn open_removes_old_database_after_interrupted_install() {
    let dir = tempfile::tempdir().unwrap();
    let leader = filled(&dir.path().join("leader"), "leader's");
    let store_dir = dir.path().join("follower");
    let mut follower = TestStore::in_dir(&store_dir);
    follower.put("old", "1");
    drop(follower);
    // Simulate a crash right after the snapshot was renamed into place.
    leader.store.checkpoint(&store_dir.join("rows-2")).unwrap();
    let follower = TestStore::in_dir(&store_dir);
    assert_eq!(follower.value("a").unwrap(), "leader's");
    assert_eq!(fs::read_dir(&store_dir).unwrap().count(), 1);
}

#[test]
fn export_and_import_round_trip() {
    let dir = tempfile::tempdir().unwrap();
    let mut subject = filled(&dir.path().join("store"), "1");
    let version = quorate_proto::membershippb::ClusterVersionSetRequest { ver: "3.7.0".to_owned() };
    subject.apply(pb::InternalRaftRequest { cluster_version_set: Some(version), ..Default::default() }).unwrap();

    let mut rows: Vec<(Bucket, Vec<u8>, Vec<u8>)> = Vec::new();
    let member = r#"{"id":9372538179322589801,"peerURLs":["http://a:2380"],"name":"m","clientURLs":["http://a:2379"]}"#;
    let exported = subject
        .store
        .export::<Error>(
            |exported| {
                assert_eq!(exported.membership.as_ref().unwrap().1, bytes("members"));
                MemberRows { members: vec![(bytes("8211f1d0f64f3269"), bytes(member))], conf_state: Some(bytes("{}")) }
            },
            |bucket, key, value| {
                rows.push((bucket, key.to_vec(), value.to_vec()));
                Ok(())
            },
        )
        .unwrap();
    assert_eq!(exported.applied, subject.store.applied());
    assert!(rows.is_sorted_by(|a, b| (a.0, &a.1) < (b.0, &b.1)));

    let store_dir = dir.path().join("imported");
    let mut into = import(&store_dir, &options()).unwrap();
    for (bucket, key, value) in &rows {
        into.row(*bucket, key, value).unwrap();
    }
    into.set_membership(b"members");
    let imported = into.finish().unwrap();
    assert_eq!(imported.applied, subject.store.applied());
    assert_eq!((&exported.removed, &imported.removed_members), (&vec![9], &vec![9]));
    assert_eq!(imported.members[0].peer_urls, ["http://a:2380"]);
    assert!(import(&store_dir, &options()).is_err());

    let copy = TestStore::in_dir(&store_dir);
    assert_eq!(copy.store.hash_kv(0).unwrap(), subject.store.hash_kv(0).unwrap());
    assert_eq!((copy.store.applied(), copy.store.revision()), (imported.applied, subject.store.revision()));
    assert_eq!(copy.store.membership(), Some((imported.applied, bytes("members"))));
    assert_eq!(copy.store.compact_revision(), 4);
    assert_eq!(copy.store.lease(7), subject.store.lease(7));
    assert_eq!(copy.store.cluster_version().as_deref(), Some("3.7.0"));
    assert_eq!(copy.store.member_attributes()[0].1.name, "m");
}

#[test]
fn exported_storage_version_follows_cluster_version() {
    let mut subject = TestStore::in_memory();
    let format = |subject: &TestStore| {
        let mut found = None;
        let row = |bucket: Bucket, key: &[u8], value: &[u8]| {
            if bucket == Bucket::Meta && key == b"storageVersion" {
                found = Some(String::from_utf8(value.to_vec()).unwrap());
            }
            Ok::<_, Error>(())
        };
        subject.store.export(|_| MemberRows::default(), row).unwrap();
        found.unwrap()
    };
    assert_eq!(format(&subject), "3.7.0");
    let version = quorate_proto::membershippb::ClusterVersionSetRequest { ver: "3.6.0".to_owned() };
    subject.apply(pb::InternalRaftRequest { cluster_version_set: Some(version), ..Default::default() }).unwrap();
    assert_eq!(format(&subject), "3.6.0");
}

/// By default, etcd never clears a checkpoint, and each renewal extends the lease only by its remaining TTL.
#[test]
fn exported_leases_have_no_checkpoint() {
    let mut subject = TestStore::in_memory();
    subject.grant(7);
    let request = pb::LeaseCheckpointRequest { checkpoints: vec![pb::LeaseCheckpoint { id: 7, remaining_ttl: 3 }] };
    subject.apply(pb::InternalRaftRequest { lease_checkpoint: Some(request), ..Default::default() }).unwrap();
    let mut leases = Vec::new();
    let row = |bucket: Bucket, _: &[u8], value: &[u8]| {
        leases.extend((bucket == Bucket::Lease).then(|| Lease::decode(value).unwrap()));
        Ok::<_, Error>(())
    };
    subject.store.export(|_| MemberRows::default(), row).unwrap();
    assert_eq!(leases, [Lease { id: 7, ttl: 60, remaining_ttl: 0 }]);
}
