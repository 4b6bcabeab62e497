//! Carries the reason for a rejected membership change from the leader to the forwarding member, in gRPC metadata.

use quorate_proto::peer::RefusalReason;
use tonic::Status;

use super::reconfigure::Refusal;
use crate::handle::Error;
use crate::transport::REASON_HEADER;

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

    /// Reconstructs the leader's error from its gRPC status.
    pub(super) fn from_leader_status(mut status: Status) -> Self {
        // Strip the header, because a status with an unknown reason is passed on to the client.
        let reason = match status.metadata_mut().remove(REASON_HEADER) {
            Some(name) => name.to_str().ok().and_then(RefusalReason::from_str_name),
            None => legacy_reason(status.message()),
        };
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

/// Derives the reason from the error message, because release 90d04af5 sends no reason header.
fn legacy_reason(message: &str) -> Option<RefusalReason> {
    Some(match message {
        "etcdserver: not leader" => RefusalReason::NotLeader,
        "etcdserver: member not found" => RefusalReason::MemberNotFound,
        "etcdserver: can only promote a learner member" => RefusalReason::NotLearner,
        "etcdserver: member ID already exist" => RefusalReason::IdExists,
        "etcdserver: Peer URLs already exists" => RefusalReason::PeerUrlExists,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_header_takes_precedence_over_error_message() {
        for reason in (0..).map_while(|number| RefusalReason::try_from(number).ok()) {
            let mut status = Status::failed_precondition("etcdserver: not leader");
            status.metadata_mut().insert(REASON_HEADER, reason.as_str_name().parse().unwrap());
            assert_eq!(Error::from_leader_status(status).reason().unwrap_or_default(), reason);
        }
    }
}
