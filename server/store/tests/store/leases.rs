//! Tests of leases and their keys.

use super::*;
use quorate_store::lease::{LeaseChange, LeaseView, MAX_TTL_SECONDS};

fn attached(subject: &TestStore, id: i64) -> Vec<String> {
    subject.store.lease(id).unwrap().keys.iter().map(|key| string(key)).collect()
}

#[test]
fn revoke_deletes_attached_keys_in_one_revision() {
    on_each_backend(|mut subject| {
        subject.grant(7);
        for key in ["b", "a", "c"] {
            subject.apply(put_leased(key, "1", 7)).unwrap();
        }
        subject.put("d", "1");
        assert_eq!(attached(&subject, 7), ["a", "b", "c"]);
        let Ok(Response::LeaseRevoke(response, _)) = subject.apply(revoke(7)) else { panic!() };
        assert_eq!(response.header.unwrap().revision, 6);
        assert_eq!(keys(&subject.range(range("\0", "\0")).kvs), ["d"]);
        assert_eq!((subject.store.lease(7), subject.store.leases()), (None, vec![]));
        assert_eq!(subject.apply(revoke(7)), Err(RequestError::LeaseNotFound));
    });
}

#[test]
fn revoking_lease_without_keys_does_not_bump_revision() {
    on_each_backend(|mut subject| {
        subject.grant(7);
        subject.apply(revoke(7)).unwrap();
        assert_eq!(subject.store.revision(), 1);
    });
}

#[test]
fn key_is_attached_to_lease_of_latest_put() {
    on_each_backend(|mut subject| {
        subject.grant(7);
        subject.grant(8);
        subject.apply(put_leased("a", "1", 7)).unwrap();
        subject.apply(put_leased("a", "2", 8)).unwrap();
        assert!(attached(&subject, 7).is_empty());
        assert_eq!(attached(&subject, 8), ["a"]);
        subject.put("a", "3");
        assert!(attached(&subject, 8).is_empty());
        subject.apply(put_leased("a", "4", 8)).unwrap();
        subject.delete("a", "");
        assert!(attached(&subject, 8).is_empty());
        subject.apply(revoke(8)).unwrap();
        assert_eq!(subject.store.revision(), 6);
    });
}

#[test]
fn grant_rejects_duplicate_id_zero_id_and_excessive_ttl() {
    let mut subject = TestStore::in_memory();
    let granted = |id, ttl| pb::InternalRaftRequest {
        lease_grant: Some(pb::LeaseGrantRequest { id, ttl }),
        ..Default::default()
    };
    subject.apply(granted(7, MAX_TTL_SECONDS)).unwrap();
    assert_eq!(subject.apply(granted(7, 10)), Err(RequestError::LeaseExists));
    assert_eq!(subject.apply(granted(0, 10)), Err(RequestError::LeaseNotFound));
    assert_eq!(subject.apply(granted(8, MAX_TTL_SECONDS + 1)), Err(RequestError::LeaseTtlTooLarge));
    assert_eq!(subject.apply(put_leased("a", "1", 8)), Err(RequestError::LeaseNotFound));
    assert_eq!(subject.store.leases(), [7]);
}

#[test]
fn leases_attachments_and_checkpoints_survive_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut subject = TestStore::in_dir(dir.path());
    subject.grant(7);
    subject.grant(8);
    subject.apply_all(vec![
        put_leased("a", "1", 7),
        put_leased("b", "1", 7),
        put_leased("b", "2", 8),
        put_leased("c", "1", 7),
        put("c", "2"),
    ]);
    subject.apply_all(vec![put_leased("d", "1", 8), delete("d", "")]);
    let checkpoint = |id, remaining_ttl| pb::LeaseCheckpoint { id, remaining_ttl };
    let request = pb::LeaseCheckpointRequest { checkpoints: vec![checkpoint(7, 33), checkpoint(99, 1)] };
    subject.apply(pb::InternalRaftRequest { lease_checkpoint: Some(request), ..Default::default() }).unwrap();
    let size = subject.store.size();
    drop(subject);
    let subject = TestStore::in_dir(dir.path());
    let lease = subject.store.lease(7).unwrap();
    assert_eq!((lease.ttl, lease.remaining_ttl), (60, 33));
    let times = [7, 8].map(|id| subject.store.lease_ttl(id).unwrap());
    assert_eq!(times[0], LeaseView { keys: Vec::new(), ..lease });
    assert_eq!(subject.store.lease_ttls(), times);
    assert_eq!(attached(&subject, 7), ["a"]);
    assert_eq!(attached(&subject, 8), ["b"]);
    assert_eq!(subject.store.size(), size);
}

#[test]
fn subscriber_receives_lease_changes_in_order() {
    let mut subject = TestStore::in_memory();
    subject.grant(7);
    let (_, mut replaced) = subject.store.subscribe_leases();
    let (leases, mut changes) = subject.store.subscribe_leases();
    assert_eq!(leases.iter().map(|lease| (lease.id, lease.ttl)).collect::<Vec<_>>(), [(7, 60)]);
    let checkpoints = vec![pb::LeaseCheckpoint { id: 7, remaining_ttl: 33 }];
    let record = pb::InternalRaftRequest {
        lease_checkpoint: Some(pb::LeaseCheckpointRequest { checkpoints }),
        ..Default::default()
    };
    subject.apply_all(vec![grant(8), record, revoke(7)]);
    let received = std::iter::from_fn(|| changes.try_recv().ok()).collect::<Vec<_>>();
    let expected = [
        LeaseChange::Granted { id: 8, ttl: 60 },
        LeaseChange::Checkpointed { id: 7, remaining_ttl: 33 },
        LeaseChange::Revoked { id: 7 },
    ];
    assert_eq!(received, expected);
    assert!(replaced.try_recv().is_err() && replaced.is_closed());
}

#[test]
fn lagging_lease_subscriber_is_dropped_without_blocking_writer() {
    let mut subject = TestStore::in_memory();
    let (_, mut changes) = subject.store.subscribe_leases();
    let capacity = changes.max_capacity() as i64;
    subject.apply_all((1..=capacity + 2).map(grant).collect());
    let received = std::iter::from_fn(|| changes.try_recv().ok()).count();
    assert_eq!(received as i64, capacity);
    assert!(changes.is_closed());
}
