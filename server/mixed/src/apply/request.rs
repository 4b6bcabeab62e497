//! Decodes normal entries.

use bytes::Bytes;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::Store;
use quorate_store::apply::Payload;
use quorate_takeover::etcd::{lenient, replay, v2_store};
use quorate_takeover::{FINALIZE_INTENT, MixedState};

use super::{Effect, Settings, Unsupported, malformed, membership};
use crate::compare::is_marker;
use crate::version;

/// Returns the request ID and the effect of the entry at `index`.
pub(super) fn decode(
    store: &Store,
    state: &mut MixedState,
    settings: Settings,
    index: u64,
    data: &Bytes,
) -> Result<(u64, Effect), Unsupported> {
    if data.is_empty() || data == FINALIZE_INTENT {
        state.is_finalizing = !data.is_empty();
        return Ok((0, Effect::ApplyWithState(Payload::Blank)));
    }
    let mut request = match v2_store::Request::from_entry(data).map_err(malformed)? {
        None => lenient::decode_request(data)?,
        Some(v2) => match replay::to_v3(&v2).map_err(malformed)? {
            Some(converted) => converted,
            None => {
                state.v2.apply(&v2);
                return Ok((0, Effect::ApplyWithState(Payload::Blank)));
            }
        },
    };
    let header = request.header.take().unwrap_or_default();
    let id = header.id;
    if request == (pb::InternalRaftRequest { id: request.id, ..Default::default() }) {
        return Err(Unsupported::UnknownRequest);
    }
    if is_marker(&request) {
        return Ok((id, Effect::RecordDigest(request.id)));
    }
    // A new member has its version from its peers. etcd may have been upgraded since an earlier marker.
    if let Some(version) = version::from_marker(&request)
        && membership::applied(store)?.members.contains_key(&settings.member_id)
    {
        return Ok((id, Effect::SetVersion(version)));
    }
    request.header = Some(header);
    if let Some(set) = &request.cluster_member_attr_set
        && !membership::applied(store)?.members.contains_key(&set.member_id)
    {
        return Ok((id, Effect::Apply(Payload::Blank)));
    }
    if let Some(grant) = &mut request.lease_grant {
        grant.ttl = grant.ttl.max(min_lease_ttl_s(settings));
    }
    if !request.auth_user_add.as_ref().and_then(|add| add.options).is_some_and(|options| options.no_password) {
        replay::hash_password(&mut request, index).map_err(malformed)?;
    }
    if request.cluster_member_attr_set.is_some() || request.cluster_version_set.is_some() {
        state.v2.index += 1;
        return Ok((id, Effect::ApplyWithState(Payload::Request(Box::new(request)))));
    }
    Ok((id, Effect::Apply(Payload::Request(Box::new(request)))))
}

/// Returns 1.5 election timeouts, rounded as in etcd: down to heartbeats, then up to seconds.
fn min_lease_ttl_s(settings: Settings) -> i64 {
    let heartbeat_ms = settings.heartbeat.as_millis().max(1);
    let election_ticks = settings.election.as_millis() / heartbeat_ms;
    (3 * election_ticks / 2 * heartbeat_ms).div_ceil(1000) as i64
}
