//! Errors of requests, and the reasons for which a member stops.

mod start;

use quorate_proto::peer::RefusalReason;
use quorate_store as store;
pub use start::StartError;

use crate::headers::REASON_HEADER;
use crate::membership::change::Refusal;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no leader was known in time")]
    NoLeader,
    #[error("the request timed out")]
    Timeout,
    #[error("the leader was lost before the request was completed")]
    LeaderFailed,
    #[error("the local store did not catch up in time")]
    ApplyTooSlow,
    /// The WAL or the store is stalled on a full disk. Another member may be able to serve the request.
    #[error("no space left on the disk of this member")]
    DiskFull,
    /// No quorum has free disk space, so retrying on another member won't help.
    #[error("no space left on the disks of most members")]
    MostDisksFull,
    #[error("the request has {size} bytes, more than the {limit} of --max-request-bytes")]
    TooLarge { size: usize, limit: usize },
    #[error("too many requests are waiting to be applied")]
    Overloaded,
    #[error("this member is not the leader")]
    NotLeader,
    #[error("member {0:x} is not a voting member of the cluster")]
    BadTransferee(u64),
    #[error("membership change rejected: {0}")]
    Change(#[from] Refusal),
    /// The leader's error for a forwarded request. Its code and message are passed on to the client.
    #[error("the leader returned: {}", .0.message())]
    Leader(Box<tonic::Status>),
    #[error("the server is stopping")]
    Stopped,
    /// The entry was committed, but the store rejected the request when applying it.
    #[error(transparent)]
    Refused(#[from] store::RequestError),
}

/// Reason why a member must stop using its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FatalReason {
    pub reason: String,
    pub remedy: Remedy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// Rejoin under a new member ID, and get the lost data from the other members.
    Replacement,
    /// The next start repairs the data.
    Restart,
    /// An administrator has to decide.
    Manual,
}

impl Error {
    /// Returns the [`REASON_HEADER`] value for errors that the forwarding member needs to recognize.
    pub fn reason(&self) -> Option<RefusalReason> {
        Some(match self {
            Self::NotLeader => RefusalReason::NotLeader,
            Self::Change(Refusal::NotFound) => RefusalReason::MemberNotFound,
            Self::Change(Refusal::NotLearner) => RefusalReason::NotLearner,
            Self::Change(Refusal::IdExists) => RefusalReason::IdExists,
            Self::Change(Refusal::PeerUrlExists) => RefusalReason::PeerUrlExists,
            _ => return None,
        })
    }

    /// Converts the status of a forwarded membership change into the leader's rejection or a transport error.
    pub(crate) fn from_forwarded_change(status: tonic::Status) -> Error {
        match std::error::Error::source(&status) {
            None => Error::from_leader_status(status),
            Some(_) if was_never_sent(&status) => Error::NotLeader,
            Some(_) => Error::LeaderFailed,
        }
    }

    /// Reconstructs the leader's error from its gRPC status.
    fn from_leader_status(mut status: tonic::Status) -> Self {
        // Strip the header, because a status with an unknown reason is passed on to the client.
        let header = status.metadata_mut().remove(REASON_HEADER);
        let reason = header.and_then(|name| RefusalReason::from_str_name(name.to_str().ok()?));
        match reason.unwrap_or_default() {
            RefusalReason::NotLeader => Self::NotLeader,
            RefusalReason::MemberNotFound => Refusal::NotFound.into(),
            RefusalReason::NotLearner => Refusal::NotLearner.into(),
            RefusalReason::IdExists => Refusal::IdExists.into(),
            RefusalReason::PeerUrlExists => Refusal::PeerUrlExists.into(),
            RefusalReason::Unspecified => Self::Leader(Box::new(status)),
        }
    }
}

/// Returns whether an RPC failed because its channel couldn't connect.
pub(crate) fn was_never_sent(status: &tonic::Status) -> bool {
    std::iter::successors(std::error::Error::source(status), |cause| cause.source())
        .any(|cause| cause.is::<tonic::ConnectError>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_header_takes_precedence_over_error_message() {
        for reason in (0..).map_while(|number| RefusalReason::try_from(number).ok()) {
            let mut status = tonic::Status::failed_precondition("etcdserver: not leader");
            status.metadata_mut().insert(REASON_HEADER, reason.as_str_name().parse().unwrap());
            assert_eq!(Error::from_leader_status(status).reason().unwrap_or_default(), reason);
        }
    }
}
