//! Applies compaction requests. Reads below the compact revision are rejected at once. The compactor removes the rows
//! later, so that writers don't have to wait for it.

use quorate_proto::served::etcdserverpb as pb;

use super::{execution::Execution, header};
use crate::{
    error::{Error, Refusal},
    state::meta,
};

pub(super) fn compact(
    on: &mut Execution<'_>,
    request: &pb::CompactionRequest,
) -> Result<pb::CompactionResponse, Error> {
    let revision = request.revision;
    if revision <= on.state.compacted {
        return Err(Refusal::Compacted.into());
    }
    if revision > on.state.revision {
        return Err(Refusal::FutureRevision.into());
    }
    let before = on.state.compacted;
    on.state.compact(revision);
    on.write_fact(meta::COMPACTED_BEFORE, Some(meta::encode_pair(revision, before)));
    on.write_fact(meta::COMPACTED, Some(meta::encode_number(revision)));
    Ok(pb::CompactionResponse { header: header(on.revision()) })
}
