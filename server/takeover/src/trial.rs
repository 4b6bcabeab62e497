//! Replays etcd's unapplied entries on a copy of the imported store, to find one that only old rules permit.
//!
//! Older patch releases of etcd skip some checks, such as those for nested transactions, and a data directory doesn't
//! name its patch release. Dropping such an entry could lose an acknowledged write. Keeping it could apply a write that
//! etcd has refused. Either way, this member would differ from those whose databases have etcd's result.

use std::path::Path;

use prost::Message;
use quorate_format::position::Position;
use quorate_format::wal::{Entry, EntryType};
use quorate_proto::served::etcdserverpb::InternalRaftRequest;
use quorate_store::apply::{self, Payload, Rules};
use quorate_store::auth::Caller;
use quorate_store::{self as store, Store};

use crate::etcd::{EtcdDir, Release};
use crate::{Error, Layout};

/// Leaves the copy in `scratch`. It shares its SST files with the imported store.
pub(crate) fn replay(source: &EtcdDir, layout: &Layout, scratch: &Path, options: store::Options) -> Result<(), Error> {
    if !may_refuse_a_request(source)? {
        return Ok(());
    }
    if scratch.exists() {
        layout.files().remove(scratch)?;
    }
    Store::open(&layout.partial_store(), options.clone())?.0.checkpoint(scratch)?;
    let (store, mut writer) = Store::open(scratch, options)?;
    let series = [(Release::V3_7, 7), (Release::V3_6, 6)].into_iter().find(|(from, _)| source.release >= Some(*from));
    let oldest = Rules::Etcd { minor: series.map_or(5, |(_, minor)| minor), patch: 0 };
    for_each_request(source, |position, request| {
        let checked = store.check_request(&Caller::from_header(request.header.clone()), &request);
        let refusal = checked.err().filter(|_| position > source.last_reverted());
        writer.set_rules(if refusal.is_some() { oldest } else { Rules::Native });
        let outcomes = writer.apply(vec![apply::Entry { position, payload: Payload::Request(Box::new(request)) }])?;
        match (refusal, &outcomes[..]) {
            (Some(refusal), [Ok(_)]) => {
                Err(Error::UncertainRequest { index: position.index, refusal: refusal.to_string() })
            }
            _ => Ok(()),
        }
    })
}

/// Opening the store reads all of it, so most imports should skip that.
fn may_refuse_a_request(source: &EtcdDir) -> Result<bool, Error> {
    let (mut is_restricted, mut may_refuse) = (source.database.restricts_requests()?, false);
    for_each_request(source, |_, request| {
        may_refuse |= is_restricted;
        is_restricted |= request.auth_enable.is_some() || request.alarm.is_some_and(|alarm| alarm.action != 0);
        Ok(())
    })?;
    Ok(may_refuse)
}

fn for_each_request(
    source: &EtcdDir,
    mut each: impl FnMut(Position, InternalRaftRequest) -> Result<(), Error>,
) -> Result<(), Error> {
    source.converted_entries(|Entry { entry_type, term, index, data }| {
        if entry_type != EntryType::Normal || data.is_empty() {
            return Ok(());
        }
        each(Position::new(term, index), InternalRaftRequest::decode(data).map_err(Error::entry(index))?)
    })
}

#[cfg(test)]
mod tests {
    use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request as Op};

    use super::*;
    use crate::testing::{Fixture, request, state};

    fn txn(op: Op) -> pb::TxnRequest {
        pb::TxnRequest { success: vec![pb::RequestOp { request: Some(op) }], ..Default::default() }
    }

    /// Returns a member whose unapplied entries enable authentication, and end with a transaction of `user`.
    fn member(version: &str, user: &str, txn: pb::TxnRequest) -> Fixture {
        let options = Some(quorate_proto::authpb::UserAddOptions { no_password: true });
        let add = pb::AuthUserAddRequest { name: "root".into(), options, ..Default::default() };
        let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        let header = Some(pb::RequestHeader { id: 1, username: user.into(), auth_revision: 100 });
        let requests = [
            InternalRaftRequest { auth_user_add: Some(add), ..Default::default() },
            InternalRaftRequest { auth_user_grant_role: Some(grant), ..Default::default() },
            InternalRaftRequest { auth_enable: Some(Default::default()), ..Default::default() },
            InternalRaftRequest { header, txn: Some(txn), ..Default::default() },
        ];
        let entries = requests.iter().zip(2..).map(|(one, index)| request(2, index, one));
        Fixture::new(version, 1, &entries.chain([state(2, 1, 5)]).collect::<Vec<_>>())
    }

    #[test]
    fn import_is_refused_only_for_request_on_which_releases_differ() {
        let flat = txn(Op::RequestPut(pb::PutRequest { key: "a".into(), ..Default::default() }));
        let nested = txn(Op::RequestTxn(flat.clone()));
        for (version, user, txn, is_refused) in [
            ("3.6.0", "app", &nested, true),
            ("3.6.0", "root", &nested, false),
            ("3.6.0", "app", &flat, false),
            ("3.7.0", "app", &nested, false),
        ] {
            let fixture = member(version, user, txn.clone());
            let import = fixture.prepare().unwrap().unwrap();
            let checked = import.check_native_replay();
            assert!(!fixture.data_dir().temp_checkpoint_path().exists());
            if is_refused {
                assert!(matches!(checked, Err(Error::UncertainRequest { index: 5, .. })), "{checked:?}");
                continue;
            }
            checked.and_then(|()| import.complete(None)).unwrap();
            let (store, _writer) = Store::open(&fixture.layout.store(), store::Options::default()).unwrap();
            assert_eq!((store.applied().index, fixture.quorate_log().1.len()), (1, 4), "{version} {user}");
        }
    }
}
