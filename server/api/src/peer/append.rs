//! AppendEntries: Raft log entries and heartbeats from the leader.

use std::pin::Pin;

use futures::{Stream, StreamExt};
use quorate_consensus::{ACKNOWLEDGED_HEADER, Acknowledged, Handle, PeerHandler};
use quorate_proto::peer;
use tonic::metadata::MetadataMap;
use tonic::{Status, Streaming};

use super::forward::status;

pub type Responses = Pin<Box<dyn Stream<Item = Result<peer::AppendResponse, Status>> + Send>>;

pub fn stream(raft: &Handle, requests: Streaming<peer::AppendRequest>) -> Responses {
    // A read error ends the stream, and the leader opens a new one.
    let requests =
        requests.take_while(|request| futures::future::ready(request.is_ok())).filter_map(async |request| request.ok());
    Box::pin(PeerHandler(raft).append_stream(Box::pin(requests)).map(|response| response.map_err(status)))
}

/// Rejects a peer's RPC if it shows that this member has lost data that counted towards a quorum.
///
/// In a request header, the peer reports what it remembers of this member: the last entry that this member
/// acknowledged, or a term in which this member was leader. A local Raft log that is behind this has lost data.
pub fn check_acknowledged(raft: &Handle, metadata: &MetadataMap) -> Result<(), Status> {
    let reported = metadata.get(ACKNOWLEDGED_HEADER).and_then(|value| Acknowledged::from_header(value.to_str().ok()?));
    reported.map_or(Ok(()), |reported| PeerHandler(raft).check_acknowledged(reported).map_err(status))
}
