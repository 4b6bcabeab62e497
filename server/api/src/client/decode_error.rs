//! Maps tonic's request decoding errors to the codes and messages that etcd clients expect.

use http::Response;
use quorate_proto::go_status::too_large;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::status::{Invalid, invalid};

/// Maps the status of a trailers-only response, which is how tonic rejects an undecodable unary request.
pub fn map_response(response: Response<Body>) -> Response<Body> {
    let refused = Status::from_header_map(response.headers());
    // For a truncated message, etcd's gRPC library returns the decoder's error with the code `Unknown`.
    match refused.and_then(|status| to_etcd_status(&status, Code::Unknown)) {
        Some(status) => status.into_http(),
        None => response,
    }
}

/// Converts the error that ends a stream because the next request can't be decoded.
pub fn map_status(status: Status) -> Status {
    to_etcd_status(&status, Code::Internal).unwrap_or(status)
}

/// Returns etcd's status for a decoding error, or `None` for any other status. `truncated_code` is the code for a
/// truncated message.
fn to_etcd_status(status: &Status, truncated_code: Code) -> Option<Status> {
    let text = status.message();
    if text == "Unexpected EOF decoding stream." {
        return Some(Status::new(truncated_code, "unexpected EOF"));
    }
    // The transactions are nested too deeply for the decoder. etcd can decode them, but refuses them because of the
    // number of operations.
    if text.ends_with("recursion limit reached") && text.contains("TxnRequest") {
        return Some(invalid(Invalid::TooManyOps));
    }
    if let Some(rest) = text.strip_prefix("Error decompressing: size limit, of ")
        && let Some((limit, _)) = rest.split_once(' ')
    {
        let text = format!("grpc: received message after decompression larger than max {limit}");
        return Some(Status::resource_exhausted(text));
    }
    too_large(status)
}
