//! Requests that other members forward to the leader for their clients: proposals, read indexes and membership changes.

use quorate_consensus::{
    self as consensus, ACKNOWLEDGED_HEADER, Handle, PROCESS_HEADER, REASON_HEADER, REMOVED_HEADER, Refusal,
    SnapshotError,
};
use quorate_proto::peer;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

pub async fn propose(raft: &Handle, request: peer::ProposeRequest) -> Result<peer::ProposeResponse, Status> {
    raft.propose_for_peer(request).await.map_err(status)
}

pub async fn read_index(raft: &Handle) -> Result<peer::ReadIndexResponse, Status> {
    raft.read_index_for_peer().await.map_err(status)
}

/// Changes the membership. A refusal has the status that etcd sends to clients, because the calling member passes it on
/// unchanged.
pub async fn change_member(raft: &Handle, request: Request<peer::MemberChange>) -> Result<peer::MemberChanged, Status> {
    let nonce = request.metadata().get(PROCESS_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
    match raft.change_member_for_peer(request.into_inner(), nonce).await {
        Ok(()) => Ok(peer::MemberChanged {}),
        Err(Refusal::Raft(error)) => {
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
pub fn status(refusal: Refusal) -> Status {
    let code = match &refusal {
        Refusal::Invalid(_) => Code::InvalidArgument,
        Refusal::Stopped(_) | Refusal::Raft(consensus::Error::Stopped) => Code::Unavailable,
        Refusal::Snapshot(SnapshotError::Damaged(_)) => Code::DataLoss,
        Refusal::Snapshot(_) => Code::Aborted,
        Refusal::Raft(consensus::Error::NotLeader) => Code::FailedPrecondition,
        Refusal::DataLost(_) | Refusal::Removed | Refusal::Unknown | Refusal::TermForgotten(_) => {
            Code::FailedPrecondition
        }
        Refusal::Raft(_) => Code::Unavailable,
    };
    let mut status = Status::new(code, quorate_member::last_words::chain(&refusal));
    if let Refusal::Removed = refusal {
        status.metadata_mut().insert(REMOVED_HEADER, MetadataValue::from_static("true"));
    }
    if let Refusal::TermForgotten(forgotten) = refusal
        && let Ok(value) = forgotten.to_header().parse()
    {
        status.metadata_mut().insert(ACKNOWLEDGED_HEADER, value);
    }
    status
}
