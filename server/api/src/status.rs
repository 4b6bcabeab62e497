//! The only mapping from our errors to gRPC codes and etcd's messages. Clients match on the exact message.
//!
//! Codes and messages come from etcd's `rpctypes` (API 3.7). No `match` has a wildcard arm, so the compiler reports
//! every error that is missing here.

use quorate_consensus::{self as consensus, ChangeRefusal, StrictRefusal};
use quorate_policy::{REFUSAL_HEADER, Refusal};
use quorate_store::{self as store, RequestError};
use tonic::{Code, Status};

use crate::gateway::JsonError;

/// Reasons to refuse a request because of its content, before any state is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invalid {
    EmptyKey,
    ValueProvided,
    LeaseProvided,
    TooManyOps,
    DuplicateKey,
    SortOption,
    /// Empty operation in a transaction. etcd reports it as "key not found".
    EmptyOp,
}

pub fn invalid(reason: Invalid) -> Status {
    let message = match reason {
        Invalid::EmptyKey => "etcdserver: key is not provided",
        Invalid::ValueProvided => "etcdserver: value is provided",
        Invalid::LeaseProvided => "etcdserver: lease is provided",
        Invalid::TooManyOps => "etcdserver: too many operations in txn request",
        Invalid::DuplicateKey => "etcdserver: duplicate key given in txn request",
        Invalid::SortOption => "etcdserver: invalid sort option",
        Invalid::EmptyOp => "etcdserver: key not found",
    };
    Status::new(Code::InvalidArgument, message)
}

/// Reasons to refuse a request about a downgrade of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DowngradeRefusal {
    Format,
    Target,
    VersionUnknown,
    InProgress,
    NoneInFlight,
}

pub fn downgrade(reason: DowngradeRefusal) -> Status {
    let (code, message) = match reason {
        DowngradeRefusal::Format => (Code::InvalidArgument, "etcdserver: wrong downgrade target version format"),
        DowngradeRefusal::Target => (Code::InvalidArgument, "etcdserver: invalid downgrade target version"),
        DowngradeRefusal::VersionUnknown => {
            (Code::FailedPrecondition, "etcdserver: cluster version not found during downgrade")
        }
        DowngradeRefusal::InProgress => {
            (Code::FailedPrecondition, "etcdserver: cluster has a downgrade job in progress")
        }
        DowngradeRefusal::NoneInFlight => (Code::FailedPrecondition, "etcdserver: no inflight downgrade job"),
    };
    Status::new(code, message)
}

/// Returns the status for an unknown action in a downgrade request. etcd doesn't give it a specific code either.
pub fn unknown_method() -> Status {
    Status::new(Code::Unknown, "etcdserver: unknown method")
}

pub fn refusal(refusal: RequestError) -> Status {
    let (code, message) = match refusal {
        RequestError::KeyNotFound => (Code::InvalidArgument, "etcdserver: key not found"),
        RequestError::Compacted => (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
        RequestError::FutureRevision => (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision"),
        RequestError::LeaseNotFound => (Code::NotFound, "etcdserver: requested lease not found"),
        RequestError::LeaseExists => (Code::FailedPrecondition, "etcdserver: lease already exists"),
        RequestError::LeaseTtlTooLarge => (Code::OutOfRange, "etcdserver: too large lease TTL"),
        RequestError::NoSpace => return no_space(),
        RequestError::QuotaExceeded(refusal) => return with_rule(no_space(), &refusal),
        RequestError::TooManyLeases(_) => return Status::resource_exhausted(format!("etcdserver: {refusal}")),
        RequestError::PolicyTooLarge => return Status::invalid_argument(format!("etcdserver: {refusal}")),
        RequestError::Corrupt => (Code::DataLoss, "etcdserver: corrupt cluster"),
        RequestError::Auth(reason) => return auth(reason),
        RequestError::NotSupported(what) => {
            return Status::new(Code::Unimplemented, format!("etcdserver: {what} is not supported"));
        }
    };
    Status::new(code, message)
}

/// Names the rule in the metadata of a status that must keep etcd's message.
pub fn with_rule(mut status: Status, refusal: &Refusal) -> Status {
    if let Ok(text) = refusal.to_string().parse() {
        status.metadata_mut().insert(REFUSAL_HEADER, text);
    }
    status
}

pub fn auth(reason: store::auth::AuthError) -> Status {
    use store::auth::AuthError;
    let (code, message) = match reason {
        AuthError::NotEnabled => (Code::FailedPrecondition, "etcdserver: authentication is not enabled"),
        AuthError::RootUserMissing => (Code::FailedPrecondition, "etcdserver: root user does not exist"),
        AuthError::RootRoleMissing => (Code::FailedPrecondition, "etcdserver: root user does not have root role"),
        AuthError::UserEmpty => (Code::InvalidArgument, "etcdserver: user name is empty"),
        AuthError::UserExists => (Code::FailedPrecondition, "etcdserver: user name already exists"),
        AuthError::UserNotFound => (Code::FailedPrecondition, "etcdserver: user name not found"),
        AuthError::NameTooLong => (Code::InvalidArgument, "etcdserver: name is too long, 32768 bytes are allowed"),
        AuthError::RoleEmpty => (Code::InvalidArgument, "etcdserver: role name is empty"),
        AuthError::RoleExists => (Code::FailedPrecondition, "etcdserver: role name already exists"),
        AuthError::RoleNotFound => (Code::FailedPrecondition, "etcdserver: role name not found"),
        AuthError::RoleNotGranted => (Code::FailedPrecondition, "etcdserver: role is not granted to the user"),
        AuthError::PermissionNotGiven => (Code::InvalidArgument, "etcdserver: permission not given"),
        AuthError::PermissionNotGranted => {
            (Code::FailedPrecondition, "etcdserver: permission is not granted to the role")
        }
        AuthError::PermissionDenied => (Code::PermissionDenied, "etcdserver: permission denied"),
        AuthError::Failed => (Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password"),
        AuthError::NoPasswordUser => {
            (Code::Unknown, "auth: authentication failed, password was given for no password user")
        }
        AuthError::InvalidToken => (Code::Unauthenticated, "etcdserver: invalid auth token"),
        AuthError::InvalidManagement => (Code::InvalidArgument, "etcdserver: invalid auth management"),
        AuthError::OldRevision => (Code::InvalidArgument, "etcdserver: revision of auth store is old"),
    };
    Status::new(code, message)
}

/// Returns the status for a login on a member that can't sign tokens, because it has only the public key.
pub fn verify_only() -> Status {
    Status::new(Code::Unknown, "auth: token signing attempted with verify-only key")
}

pub fn no_space() -> Status {
    Status::new(Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded")
}

pub fn store(error: store::Error) -> Status {
    match error {
        store::Error::Rejected(reason) => refusal(reason),
        store::Error::MessageTooLarge(_) => Status::resource_exhausted(error.to_string()),
        store::Error::NoMemory => {
            tracing::warn!(%error, "refusing a read");
            Status::resource_exhausted(format!("etcdserver: {error}"))
        }
        store::Error::NeedsReopen => stopped(),
        store::Error::Database(_)
        | store::Error::File { .. }
        | store::Error::Corrupt(_)
        | store::Error::OutOfOrder { .. }
        | store::Error::DivergedHistory
        | store::Error::CrashesEtcd { .. }
        | store::Error::Dir(_) => {
            tracing::error!(error = &error as &dyn std::error::Error, "store request failed");
            Status::new(Code::Internal, "etcdserver: the store failed, see the server's log")
        }
    }
}

pub fn raft(error: consensus::Error) -> Status {
    let (code, message) = match error {
        consensus::Error::Refused(reason) => return refusal(reason),
        consensus::Error::Timeout => (Code::Unavailable, "etcdserver: request timed out"),
        consensus::Error::NoLeader | consensus::Error::LeaderFailed => {
            (Code::Unavailable, "etcdserver: request timed out, possibly due to previous leader failure")
        }
        consensus::Error::ApplyTooSlow => {
            (Code::Unavailable, "etcdserver: request timed out, waiting for the applied index took too long")
        }
        // `etcdctl` matches on "this member" and fails over to other endpoints.
        consensus::Error::DiskFull => (Code::Unavailable, "etcdserver: no space left on the disk of this member"),
        // Not `Unavailable`, which clients would keep retrying.
        consensus::Error::MostDisksFull => (
            Code::ResourceExhausted,
            "etcdserver: no space left on the disk: free some first, because even deletes and compactions need a \
             little",
        ),
        consensus::Error::TooLarge { .. } => (Code::InvalidArgument, "etcdserver: request is too large"),
        consensus::Error::Overloaded => (Code::ResourceExhausted, "etcdserver: too many requests"),
        consensus::Error::NotLeader => (Code::FailedPrecondition, "etcdserver: not leader"),
        consensus::Error::BadTransferee(_) => (Code::FailedPrecondition, "etcdserver: bad leader transferee"),
        consensus::Error::Change(reason) => return change_refusal(reason),
        consensus::Error::Leader(status) => return *status,
        consensus::Error::Stopped => return stopped(),
    };
    Status::new(code, message)
}

fn change_refusal(refusal: ChangeRefusal) -> Status {
    let message = match refusal {
        ChangeRefusal::IdExists => "etcdserver: member ID already exist",
        ChangeRefusal::PeerUrlExists => "etcdserver: Peer URLs already exists",
        ChangeRefusal::NotFound | ChangeRefusal::IdRemoved => return Status::not_found("etcdserver: member not found"),
        ChangeRefusal::NotLearner => "etcdserver: can only promote a learner member",
        ChangeRefusal::LearnerNotReady => "etcdserver: can only promote a learner member which is in sync with leader",
        ChangeRefusal::TooManyLearners => "etcdserver: too many learner members in cluster",
        // In these two cases, etcd's server returns an error of its client library. It has no gRPC code, so clients get
        // `Unknown`.
        ChangeRefusal::LastVoter | ChangeRefusal::Strict(StrictRefusal::NotEnoughStarted) => {
            return Status::unknown("etcdserver: re-configuration failed due to not enough started members");
        }
        ChangeRefusal::Strict(StrictRefusal::Unhealthy) => return Status::unavailable("etcdserver: unhealthy cluster"),
        // Only returned to a member that has lost data and asks to rejoin under a new ID.
        ChangeRefusal::NotAtPeerUrls => return Status::unavailable(refusal.to_string()),
        ChangeRefusal::Running => return Status::already_exists("the member is running"),
        ChangeRefusal::CommittedMissing { .. } => return Status::data_loss(refusal.to_string()),
    };
    Status::failed_precondition(message)
}

pub fn bad_member_urls() -> Status {
    Status::invalid_argument("etcdserver: given member URLs are invalid")
}

pub fn stopped() -> Status {
    Status::new(Code::Unavailable, "etcdserver: server stopped")
}

pub fn no_leader() -> Status {
    Status::new(Code::Unavailable, "etcdserver: no leader")
}

pub(crate) fn disk_full() -> Status {
    raft(consensus::Error::DiskFull)
}

/// A shadow member may stay for weeks, so it uses the code that makes the client try another member. That is
/// `Unavailable`, except for the unary calls of etcd's Go client since 3.6, which retries only its own release's code.
pub fn not_for_learner(is_mixed: bool, is_go_3_6_unary: bool) -> Status {
    let code = if is_mixed && !is_go_3_6_unary { Code::Unavailable } else { Code::FailedPrecondition };
    Status::new(code, "etcdserver: rpc not supported for learner")
}

/// Replaces the code of a status with `Unknown` and keeps the message. etcd's Lock and Election services do this with
/// the errors of the services that they call.
pub fn erase_code(status: Status) -> Status {
    let mut erased = Status::new(Code::Unknown, status.message());
    erased.set_source(std::sync::Arc::new(status));
    erased
}

/// Returns the code that a status had before [`erase_code`].
pub fn original_code(status: &Status) -> Code {
    std::error::Error::source(status).and_then(|source| source.downcast_ref::<Status>()).unwrap_or(status).code()
}

/// Clients take `ResourceExhausted` to mean that nothing was written.
pub fn no_memory_after_write() -> Status {
    let error = store::Error::NoMemory;
    tracing::warn!(%error, "dropping the response to a write");
    Status::unavailable(format!("etcdserver: the request was applied, but there is {error}"))
}

pub fn stalled_request() -> Status {
    Status::unavailable("etcdserver: the client has stopped sending the request")
}

pub fn stalled_client() -> Status {
    Status::unavailable("etcdserver: the client has stopped reading the response")
}

pub fn session_expired() -> Status {
    Status::new(Code::Unknown, "mutex: session is expired")
}

pub fn no_leader_elected() -> Status {
    Status::new(Code::Unknown, "election: no leader")
}

/// Returns the error for a response of the wrong type from the store, which is always a bug.
pub fn wrong_response() -> Status {
    Status::internal("etcdserver: unexpected response type for the request")
}

pub fn not_elected() -> Status {
    Status::new(Code::Unknown, "election: not leader")
}

pub fn leader_not_given() -> Status {
    Status::new(Code::Unknown, "\"leader\" field must be provided")
}

/// Returns the status for a JSON request that can't be decoded.
pub fn json(error: JsonError) -> Status {
    match error {
        JsonError::TooLarge(_) => Status::resource_exhausted(error.to_string()),
        JsonError::Incomplete | JsonError::NotAnObject(_) | JsonError::InvalidMessage(_) | JsonError::Body(_) => {
            Status::invalid_argument(error.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_codes_and_messages_match_etcd() {
        for (status, code, message) in [
            (
                refusal(RequestError::Compacted),
                Code::OutOfRange,
                "etcdserver: mvcc: required revision has been compacted",
            ),
            (refusal(RequestError::LeaseNotFound), Code::NotFound, "etcdserver: requested lease not found"),
            (refusal(RequestError::NoSpace), Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
            (raft(consensus::Error::NotLeader), Code::FailedPrecondition, "etcdserver: not leader"),
            (invalid(Invalid::EmptyKey), Code::InvalidArgument, "etcdserver: key is not provided"),
        ] {
            assert_eq!((status.code(), status.message()), (code, message));
        }
    }
}
