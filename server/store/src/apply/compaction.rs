//! Applies compaction requests. Reads below the compact revision are rejected at once. The compactor removes the rows
//! later, so that writers don't have to wait for it.

use quorate_proto::served::etcdserverpb as pb;

use super::{execution::Execution, header};
use crate::{
    error::{Error, RequestError},
    state::meta,
};

pub(super) fn compact(
    exec: &mut Execution<'_>,
    request: &pb::CompactionRequest,
) -> Result<pb::CompactionResponse, Error> {
    let revision = request.revision;
    if revision <= exec.state.compacted {
        return Err(RequestError::Compacted.into());
    }
    if revision > exec.state.revision {
        return Err(RequestError::FutureRevision.into());
    }
    let before = exec.state.compacted;
    exec.state.compact(revision);
    exec.write_meta(meta::COMPACTED_BEFORE, Some(meta::encode_pair(revision, before)));
    exec.write_meta(meta::COMPACTED, Some(meta::encode_number(revision)));
    Ok(pb::CompactionResponse { header: header(exec.revision()) })
}
