//! Encodes and validates etcd's membership changes.

use bytes::Bytes;
use prost::Message;
use quorate_consensus::{self as consensus, Change, ChangeRefusal};
use quorate_member::takeover::EtcdVersion;
use quorate_proto::raftpb::ConfChange;
use quorate_proto::raftpb::ConfChangeType::{
    self, ConfChangeAddLearnerNode as AddLearner, ConfChangeAddNode as Add, ConfChangeRemoveNode as Remove,
    ConfChangeUpdateNode as Update,
};
use quorate_store::Store;
use quorate_store::apply::{Payload, Rules};
use quorate_takeover::MixedState;
use quorate_takeover::etcd::Mismatches;
use quorate_takeover::etcd::cluster::{Cluster, Invalid, Member};
use serde_json::json;

use super::{Effect, Settings, Unsupported, malformed};

/// Encodes a change as etcd's `ConfChange`. Returns `None` for a replacement, which etcd doesn't have.
pub fn encode_change(request_id: u64, change: &Change, members: &[consensus::Member]) -> Option<Bytes> {
    // etcd panics unless the context repeats the member's ID.
    let (kind, id, context) = match change {
        Change::Add { id, peer_urls, learner } => {
            let kind = if *learner { AddLearner } else { Add };
            (kind, id, Some(json!({"id": id, "peerURLs": peer_urls, "isLearner": learner})))
        }
        Change::Promote(id) => (Add, id, Some(json!({"id": id, "isPromote": true}))),
        Change::Update { id, peer_urls } => {
            // Some releases overwrite the learner flag.
            let is_learner = members.iter().any(|member| member.id == *id && member.is_learner);
            (Update, id, Some(json!({"id": id, "peerURLs": peer_urls, "isLearner": is_learner})))
        }
        Change::Remove(id) => (Remove, id, None),
        Change::Replace(_) => return None,
    };
    let context = context.map(|context| context.to_string().into());
    let change = ConfChange { id: Some(request_id), r#type: Some(kind as i32), node_id: Some(*id), context };
    Some(change.encode_to_vec().into())
}

/// Returns the ID and the effect of a `ConfChange`. etcd validates it by its member list, not by Raft's configuration.
pub(super) fn change(
    store: &Store,
    state: &mut MixedState,
    settings: Settings,
    version: EtcdVersion,
    data: Bytes,
) -> Result<(u64, Effect), Unsupported> {
    let change = ConfChange::decode(data).map_err(malformed)?;
    let kind = ConfChangeType::try_from(change.r#type.unwrap_or_default()).map_err(malformed)?;
    let id = change.node_id();
    let before = applied(store)?;
    let mut listed = state.listed(&before);
    listed.removed.extend(store.is_removed_member(id).then_some(id));
    // etcd 3.5 has no `--max-learners`.
    let max_learners = if version.minor == 5 { 1 } else { settings.max_learners };
    if let Err(invalid) = listed.apply(&change, max_learners).map_err(malformed)? {
        let error = refusal(invalid);
        tracing::warn!(member_id = format!("{id:x}"), %error, "skipped an invalid membership change");
        return Ok((change.id(), Effect::Refuse(error)));
    }
    if let Some(member) = listed.members.get_mut(&id) {
        let context: Member = serde_json::from_slice(change.context()).map_err(malformed)?;
        if context.id != id {
            return Err(malformed("its context names another member"));
        }
        if kind == Update && !Rules::from(version).keeps_learner_on_update() {
            member.is_learner = context.is_learner;
        }
    }
    let mut cluster = listed.clone();
    for member in cluster.members.values_mut() {
        member.is_learner =
            if member.id == id && kind != Update { kind == AddLearner } else { before.is_learner(member.id) };
    }
    if cluster.members.values().all(|member| member.is_learner) {
        return Err(Unsupported::NoVoter);
    }
    state.mislisted = Mismatches::between(&listed, &cluster).known;
    state.v2.count_change(kind);
    let payload = Payload::Membership { data: cluster.to_membership(), removed: cluster.removed.into_iter().collect() };
    Ok((change.id(), Effect::ApplyWithState(payload)))
}

/// Returns the effect of the finalize entry. That of `--force-new-cluster` also removes members.
pub(super) fn finalize(store: &Store, data: Bytes) -> Result<Effect, Unsupported> {
    let remaining = decode(&data)?.members;
    let removed = applied(store)?.members.into_keys().filter(|id| !remaining.contains_key(id)).collect();
    Ok(Effect::Apply(Payload::Membership { data, removed }))
}

/// Returns the store's members, without their attributes and without the removed ones.
pub(super) fn applied(store: &Store) -> Result<Cluster, Unsupported> {
    store.membership().map_or(Ok(Cluster::default()), |(_, data)| decode(&data))
}

fn decode(membership: &[u8]) -> Result<Cluster, Unsupported> {
    let convert = |consensus::Member { id, peer_urls, is_learner }| {
        (id, Member { id, peer_urls, is_learner, ..Member::default() })
    };
    let members = consensus::members_of(membership).map_err(malformed)?.into_iter().map(convert).collect();
    Ok(Cluster { members, ..Cluster::default() })
}

fn refusal(invalid: Invalid) -> ChangeRefusal {
    match invalid {
        Invalid::IdRemoved => ChangeRefusal::IdRemoved,
        Invalid::IdExists => ChangeRefusal::IdExists,
        Invalid::NotFound => ChangeRefusal::NotFound,
        Invalid::NotLearner => ChangeRefusal::NotLearner,
        Invalid::PeerUrlExists => ChangeRefusal::PeerUrlExists,
        Invalid::TooManyLearners => ChangeRefusal::TooManyLearners,
    }
}
