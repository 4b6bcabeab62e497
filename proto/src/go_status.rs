//! gRPC statuses in grpc-go's wording, which etcd clients and their users expect instead of tonic's.

use tonic::{Code, Status};

/// Returns Go's name of a status code.
pub fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "Canceled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

/// Formats a status like grpc-go's `Error()`.
pub fn describe(status: &Status) -> String {
    format!("rpc error: code = {} desc = {}", code_name(status.code()), status.message())
}

/// Converts tonic's "message too large" status to grpc-go's. Returns `None` for any other status.
pub fn too_large(status: &Status) -> Option<Status> {
    let sizes = status.message().strip_prefix("Error, decoded message length too large: found ")?;
    let (found, limit) = sizes.strip_suffix(" bytes")?.split_once(" bytes, the limit is: ")?;
    Some(Status::resource_exhausted(format!("grpc: received message larger than max ({found} vs. {limit})")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_messages_match_grpc_go() {
        assert_eq!(describe(&Status::cancelled("x")), "rpc error: code = Canceled desc = x");
        let tonic_status =
            Status::out_of_range("Error, decoded message length too large: found 42 bytes, the limit is: 1 bytes");
        let text = "rpc error: code = ResourceExhausted desc = grpc: received message larger than max (42 vs. 1)";
        assert_eq!(too_large(&tonic_status).as_ref().map(describe).as_deref(), Some(text));
        assert!(too_large(&Status::out_of_range("x")).is_none());
    }
}
