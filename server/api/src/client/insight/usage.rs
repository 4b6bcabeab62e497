//! `Insight.Usage`. It uses only this member's memory, so it needs neither a quorum nor free space.

use bytes::Bytes;
use quorate_format::prefix_end;
use quorate_proto::insight::{UsageRequest, UsageResponse};
use quorate_store::kv::index::KeyRange;
use quorate_usage::TreeBuilder;
use tonic::Status;

use crate::client::auth::Credentials;
use crate::client::member::Member;

pub(super) async fn usage(
    member: &Member,
    credentials: &Credentials,
    request: UsageRequest,
) -> Result<UsageResponse, Status> {
    let tree = TreeBuilder::new(&request).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let range_end = prefix_end(&request.prefix);
    // No key is empty, and a permission for all keys starts at the zero byte.
    let key = if request.prefix.is_empty() { Bytes::from_static(b"\0") } else { request.prefix };
    let mut ranges = Vec::new();
    let permit = member
        .authorize(credentials, |caller, auth_store| {
            ranges = caller.readable(auth_store, &key, &range_end)?;
            Ok(())
        })
        .await?;
    let is_partial = ranges != [KeyRange::new(&key, &range_end)];
    let store = member.store().clone();
    let response = member.long_reads().run(move || store.usage(ranges, tree)).await?;
    permit.confirm(member)?;
    Ok(UsageResponse { is_partial, ..response })
}
