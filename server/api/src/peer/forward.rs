//! Membership changes that other members forward to the leader, and the statuses of rejected peer RPCs.

use quorate_consensus::{
    self as consensus, ACKNOWLEDGED_HEADER, Handle, PROCESS_HEADER, PeerError, PeerHandler, REASON_HEADER,
    REMOVED_HEADER, SnapshotError, parse_header,
};
use quorate_proto::peer;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

/// Changes the membership. A refusal has the status that etcd sends to clients, because the calling member passes it on
/// unchanged.
pub async fn change_member(raft: &Handle, request: Request<peer::MemberChange>) -> Result<peer::MemberChanged, Status> {
    let nonce = parse_header(request.metadata(), PROCESS_HEADER);
    match PeerHandler(raft).change_member(request.into_inner(), nonce).await {
        Ok(()) => Ok(peer::MemberChanged {}),
        Err(PeerError::Raft(error)) => {
            let (reason, mut status) = (error.reason(), crate::status::raft(error));
            if let Some(reason) = reason {
                status.metadata_mut().insert(REASON_HEADER, MetadataValue::from_static(reason.as_str_name()));
            }
            Err(status)
        }
        Err(refusal) => Err(status(refusal)),
    }
}

/// Converts the rejection of a peer RPC to a gRPC status.
pub fn status(refusal: PeerError) -> Status {
    let code = match &refusal {
        PeerError::Invalid(_) => Code::InvalidArgument,
        PeerError::Stopped(_) | PeerError::Raft(consensus::Error::Stopped) => Code::Unavailable,
        PeerError::Snapshot(SnapshotError::Corrupt(_)) => Code::DataLoss,
        PeerError::Snapshot(_) | PeerError::Checkpoint(_) | PeerError::NotAhead(_) => Code::Aborted,
        PeerError::Raft(consensus::Error::NotLeader) => Code::FailedPrecondition,
        PeerError::DataLost(_) | PeerError::Removed | PeerError::Unknown | PeerError::TermForgotten(_) => {
            Code::FailedPrecondition
        }
        PeerError::Raft(_) => Code::Unavailable,
    };
    let mut status = Status::new(code, quorate_format::error_chain(&refusal));
    if let PeerError::Removed = refusal {
        status.metadata_mut().insert(REMOVED_HEADER, MetadataValue::from_static("true"));
    }
    if let PeerError::TermForgotten(forgotten) = refusal
        && let Ok(value) = forgotten.to_header().parse()
    {
        status.metadata_mut().insert(ACKNOWLEDGED_HEADER, value);
    }
    status
}
