//! Follows the members and the v2 store through etcd's Raft log, and converts its entries to Quorate's.
//!
//! The conversion is deterministic, because members compare the entries that they share.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use quorate_format::position::Position;
use quorate_format::wal::{Entry, EntryType};
use quorate_proto::membershippb::{ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use quorate_proto::served::etcdserverpb::InternalRaftRequest;
use quorate_store::auth::ROOT;

use super::cluster::parse_id;
use super::v2_store::{self, V2Store};
use super::{Cluster, Member, Mismatches, Release, lenient};
use crate::Error;

/// etcd's default for `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;
/// etcd's minimum with the default election timeout. It enforces that at apply time, and Quorate before it proposes.
const MIN_LEASE_TTL_SECONDS: i64 = 2;

/// The state that a conversion needs, as of one entry.
#[derive(Clone, Default)]
pub struct Replay {
    /// The members of Raft's configuration.
    pub cluster: Cluster,
    pub mismatches: Mismatches,
    pub release: Option<Release>,
    pub v2: V2Store,
    pub max_learners: usize,
    /// The users that have the root role.
    pub admins: BTreeSet<String>,
    /// The last entry that Quorate wrote before a revert. Members that weren't reverted still have its bytes.
    pub last_reverted: Position,
}

/// What the database shows of the membership changes that etcd has applied.
pub struct AppliedChanges<'a> {
    pub listed: &'a Cluster,
    pub voters: &'a [u64],
}

/// What an entry does to the data that Quorate keeps.
enum Effect {
    None,
    Membership,
    Request(Box<InternalRaftRequest>),
    /// A request that Quorate can't decode. That is harmless if etcd has applied it.
    Unknown(lenient::Error),
}

impl Replay {
    /// Follows an entry whose result the database has.
    pub fn skip(&mut self, entry: &Entry, applied: &AppliedChanges<'_>) -> Result<(), Error> {
        self.step(entry, Some(applied)).map(drop)
    }

    /// Follows an entry, and returns the entry that has the same effect in Quorate.
    pub fn convert(&mut self, entry: &Entry) -> Result<Entry, Error> {
        let &Entry { term, index, .. } = entry;
        let (entry_type, data) = match self.step(entry, None)? {
            Effect::None => (EntryType::Normal, Bytes::new()),
            Effect::Membership => (EntryType::ConfChangeV2, self.cluster.to_membership()),
            Effect::Request(_) if Position::new(term, index) <= self.last_reverted => {
                (EntryType::Normal, entry.data.clone())
            }
            Effect::Request(mut request) => {
                adapt_caller(&mut request, &self.admins);
                hash_password(&mut request, index).map_err(Error::entry(index))?;
                if let Some(grant) = &mut request.lease_grant {
                    grant.ttl = grant.ttl.max(MIN_LEASE_TTL_SECONDS);
                }
                (EntryType::Normal, request.encode_to_vec().into())
            }
            Effect::Unknown(error) => return Err(Error::entry(index)(error)),
        };
        // A native member decodes strictly, and so allows fewer nested transactions.
        if entry_type == EntryType::Normal {
            InternalRaftRequest::decode(data.clone()).map_err(Error::entry(index))?;
        }
        Ok(Entry { entry_type, term, index, data })
    }

    fn step(
        &mut self,
        &Entry { entry_type, index, ref data, .. }: &Entry,
        applied: Option<&AppliedChanges<'_>>,
    ) -> Result<Effect, Error> {
        match entry_type {
            EntryType::Normal if data.is_empty() => Ok(Effect::None),
            EntryType::Normal => match v2_store::Request::from_entry(data).map_err(Error::entry(index))? {
                Some(request) => self.v2_request(&request).map_err(Error::entry(index)),
                None => Ok(lenient::decode_request(data).map_or_else(Effect::Unknown, |request| self.request(request))),
            },
            EntryType::ConfChange => {
                let change = ConfChange::decode(data.clone()).map_err(Error::entry(index))?;
                if !self.change_members(index, &change, applied)? {
                    return Ok(Effect::None);
                }
                self.v2.count_change(change.r#type());
                Ok(Effect::Membership)
            }
            EntryType::ConfChangeV2 => Err(Error::entry(index)("etcd didn't write it")),
        }
    }

    /// Applies a change unless etcd skips it, and returns whether it did.
    fn change_members(
        &mut self,
        index: u64,
        change: &ConfChange,
        applied: Option<&AppliedChanges<'_>>,
    ) -> Result<bool, Error> {
        let Self { cluster, mismatches, .. } = self;
        let id = change.node_id();
        // etcd doesn't promote a learner that it lists as a voter.
        if change.r#type() == ConfChangeType::ConfChangeAddNode && cluster.is_learner(id) && mismatches.contains(id) {
            let is_promoted = match applied {
                Some(applied) => applied.voters.contains(&id),
                None if mismatches.known.contains(&id) => false,
                None => return Err(Error::UncertainPromotion { index, id }),
            };
            if !is_promoted {
                mismatches.known.insert(id);
                return Ok(false);
            }
        }
        let max_learners = match applied.map(|applied| applied.listed) {
            // `--max-learners` may have changed since. A learner beyond the default was added only if the database has it.
            Some(listed) if listed.members.contains_key(&id) || listed.removed.contains(&id) => usize::MAX,
            Some(_) => 1,
            // etcd counts only the learners that it lists as such.
            None => {
                self.max_learners.saturating_add(mismatches.known.iter().filter(|id| cluster.is_learner(**id)).count())
            }
        };
        let is_valid = cluster.apply(change, max_learners).map_err(Error::entry(index))?.is_ok();
        if is_valid && self.release < Some(Release::V3_7) {
            mismatches.follow(change, cluster).map_err(Error::entry(index))?;
        }
        Ok(is_valid)
    }

    fn v2_request(&mut self, request: &v2_store::Request) -> Result<Effect, serde_json::Error> {
        let Some(converted) = to_v3(request)? else {
            self.v2.apply(request);
            return Ok(Effect::None);
        };
        Ok(self.request(converted))
    }

    fn request(&mut self, request: InternalRaftRequest) -> Effect {
        let sets_attributes = request.cluster_member_attr_set.as_ref().is_some_and(|set| {
            self.cluster.set_attributes(set.member_id, set.member_attributes.clone().unwrap_or_default())
        });
        self.v2.index += u64::from(sets_attributes || request.cluster_version_set.is_some());
        if let Some(grant) = request.auth_user_grant_role.as_ref().filter(|grant| grant.role == ROOT) {
            self.admins.insert(grant.user.clone());
        } else if let Some(revoke) = request.auth_user_revoke_role.as_ref().filter(|revoke| revoke.role == ROOT) {
            self.admins.remove(&revoke.name);
        } else if let Some(delete) = &request.auth_user_delete {
            self.admins.remove(&delete.name);
        }
        Effect::Request(Box::new(request))
    }
}

/// etcd 3.4 and 3.5 publish member attributes and the cluster version with v2 requests, even without the v2 API.
/// Returns `None` for other requests.
pub fn to_v3(request: &v2_store::Request) -> Result<Option<InternalRaftRequest>, serde_json::Error> {
    let (path, is_put) = (v2_store::text(&request.path), request.method == "PUT");
    let member = path.strip_prefix(v2_store::MEMBERS).and_then(|rest| parse_id(rest.strip_suffix("/attributes")?));
    let mut converted = InternalRaftRequest::default();
    if is_put && let Some(member_id) = member {
        let member_attributes = Some(serde_json::from_slice::<Member>(&request.value)?.into_attributes());
        converted.cluster_member_attr_set = Some(ClusterMemberAttrSetRequest { member_id, member_attributes });
    } else if is_put && path == v2_store::VERSION {
        converted.cluster_version_set = Some(ClusterVersionSetRequest { ver: v2_store::text(&request.value) });
    } else {
        return Ok(None);
    }
    Ok(Some(converted))
}

/// Lets a request pass the permission checks that Quorate makes at apply time, but etcd doesn't.
fn adapt_caller(request: &mut InternalRaftRequest, admins: &BTreeSet<String>) {
    let is_unchecked = request.compaction.is_some() || request.lease_grant.is_some();
    if !is_unchecked && request.lease_revoke.is_none() {
        return;
    }
    let header = request.header.get_or_insert_default();
    if is_unchecked {
        ROOT.clone_into(&mut header.username);
    }
    // Admins may revoke any lease, even with an old auth revision. An anonymous caller may revoke one without keys.
    if header.username == ROOT || admins.contains(&header.username) || header.username.is_empty() {
        header.auth_revision = u64::MAX;
    }
}

/// etcd 3.4 logs passwords in plain text, and hashes them at apply time.
pub fn hash_password(request: &mut InternalRaftRequest, index: u64) -> Result<(), bcrypt::BcryptError> {
    let (password, hashed) = match (&mut request.auth_user_add, &mut request.auth_user_change_password) {
        (Some(add), _) => (&mut add.password, &mut add.hashed_password),
        (_, Some(change)) => (&mut change.password, &mut change.hashed_password),
        _ => return Ok(()),
    };
    if hashed.is_empty() && !password.is_empty() {
        // The request ID and the index make a salt that is unique, but the same on every member.
        let id = request.header.as_ref().map_or(0, |header| header.id);
        let salt = (u128::from(id) << 64 | u128::from(index)).to_be_bytes();
        let hash = bcrypt::hash_with_salt(std::mem::take(password), BCRYPT_COST, salt)?;
        *hashed = STANDARD.encode(hash.format_for_version(bcrypt::Version::TwoA));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_proto::served::etcdserverpb::{AuthUserAddRequest, RequestHeader};

    use super::lenient::wrap;
    use super::*;

    fn convert(entry_type: EntryType, data: Vec<u8>) -> Result<Entry, Error> {
        let mut replay = Replay { admins: ["admin".to_owned()].into(), ..Replay::default() };
        replay.convert(&Entry { entry_type, term: 2, index: 5, data: data.into() })
    }

    #[test]
    fn plain_password_gets_same_hash_on_every_member() {
        let add = AuthUserAddRequest { name: "app".into(), password: "secret".into(), ..Default::default() };
        let data = InternalRaftRequest { auth_user_add: Some(add), ..Default::default() }.encode_to_vec();
        let converted = convert(EntryType::Normal, data.clone()).unwrap();
        assert_eq!(converted, convert(EntryType::Normal, data).unwrap());
        let add = InternalRaftRequest::decode(converted.data).unwrap().auth_user_add.unwrap();
        assert_eq!(add.password, "");
        assert!(bcrypt::verify("secret", &v2_store::text(&STANDARD.decode(add.hashed_password).unwrap())).unwrap());
    }

    #[test]
    fn old_auth_revision_blocks_lease_revoke_except_for_admins() {
        for (user, expected) in [("root", u64::MAX), ("admin", u64::MAX), ("app", 3)] {
            let header = Some(RequestHeader { id: 1, username: user.to_owned(), auth_revision: 3 });
            let request = InternalRaftRequest { header, lease_revoke: Some(Default::default()), ..Default::default() };
            let converted = convert(EntryType::Normal, request.encode_to_vec()).unwrap();
            assert_eq!(InternalRaftRequest::decode(converted.data).unwrap().header.unwrap().auth_revision, expected);
        }
    }

    #[test]
    fn request_is_converted_only_if_native_member_can_decode_it() {
        let converted = convert(EntryType::Normal, wrap(1100, &wrap(1, b"\xff"))).unwrap();
        assert_eq!(InternalRaftRequest::decode(converted.data).unwrap().auth_user_add.unwrap().name, "\u{fdd0}ff");
        let nested = (0..100).fold(Vec::new(), |txn, _| wrap(2, &wrap(4, &txn)));
        assert!(matches!(convert(EntryType::Normal, wrap(6, &nested)), Err(Error::Entry { index: 5, .. })));
    }

    proptest! {
        #[test]
        fn arbitrary_entry_is_converted_or_refused_by_index(data: Vec<u8>, is_normal: bool) {
            match convert(if is_normal { EntryType::Normal } else { EntryType::ConfChange }, data) {
                Ok(Entry { index, .. }) | Err(Error::Entry { index, .. }) => prop_assert_eq!(index, 5),
                Err(error) => panic!("{error}"),
            }
        }
    }
}
