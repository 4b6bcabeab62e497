//! JSON responses, and HTTP status codes for gRPC codes.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, Version, header};
use prost_reflect::DynamicMessage;
use serde::Serialize;
use tonic::{Code, Status};

use super::json::AsJson;

/// HTTP/2's default frame size. A connection splits longer lines anyway.
const HTTP2_FRAME_BYTES: usize = 16 << 10;

/// Line of a streaming response: a message, or the error that ends the stream.
pub struct Line {
    pub text: Bytes,
    pub code: Code,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Envelope<'a> {
    Result(AsJson<'a>),
    Error(ErrorBody<'a>),
}

#[derive(Serialize)]
struct ErrorBody<'a> {
    code: i32,
    message: &'a str,
}

impl<'a> ErrorBody<'a> {
    fn new(status: &'a Status) -> Self {
        Self { code: status.code() as i32, message: status.message() }
    }
}

impl Line {
    pub fn result(message: &DynamicMessage) -> Self {
        match serde_json::to_vec(&Envelope::Result(AsJson(message))) {
            Ok(text) => Self::with_newline(text, Code::Ok),
            Err(error) => Self::error(&serialize_error(&error)),
        }
    }

    pub fn error(status: &Status) -> Self {
        Self::with_newline(to_json(&Envelope::Error(ErrorBody::new(status))), status.code())
    }

    /// Returns the body frames for this line. The JSON stays in one, because etcd3gw parses each HTTP chunk by itself.
    ///
    /// An HTTP/2 connection takes a frame of any size, but the next one only when the client has room for both. So a
    /// separate newline keeps a watch response's reservation while the client doesn't read.
    pub fn into_frames(mut self, version: Version) -> impl Iterator<Item = Bytes> {
        let is_split = version == Version::HTTP_2 && self.text.len() > HTTP2_FRAME_BYTES;
        let newline = is_split.then(|| self.text.split_off(self.text.len() - 1));
        [self.text].into_iter().chain(newline)
    }

    fn with_newline(mut text: Vec<u8>, code: Code) -> Self {
        text.push(b'\n');
        Self { text: text.into(), code }
    }
}

pub fn message(message: &DynamicMessage) -> Result<Bytes, Status> {
    serde_json::to_vec(&AsJson(message)).map(Bytes::from).map_err(|error| serialize_error(&error))
}

pub fn serialize_error(error: &dyn std::error::Error) -> Status {
    Status::internal(format!("failed to serialize the response as JSON: {error}"))
}

pub fn error_body(status: &Status) -> Bytes {
    to_json(&ErrorBody::new(status)).into()
}

/// Serializes a value of numbers and strings, which can't fail.
fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

/// Returns the response to a call that has failed.
pub fn error_response(status: &Status) -> Response<axum::body::Body> {
    let mut headers = HeaderMap::new();
    if status.code() == Code::Unauthenticated
        && let Ok(reason) = HeaderValue::from_str(status.message())
    {
        headers.insert(header::WWW_AUTHENTICATE, reason);
    }
    json_response(http_code(status.code()), headers, error_body(status))
}

pub fn json_response(
    code: StatusCode,
    headers: HeaderMap,
    body: impl Into<axum::body::Body>,
) -> Response<axum::body::Body> {
    let mut response = Response::new(body.into());
    *response.status_mut() = code;
    *response.headers_mut() = headers;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Returns the HTTP status for a gRPC code, by Google's table (`google/rpc/code.proto`).
pub fn http_code(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_body_has_grpc_code_and_message() {
        let status = Status::not_found("etcdserver: requested lease not found");
        let text = r#"{"code":5,"message":"etcdserver: requested lease not found"}"#;
        assert_eq!(error_body(&status), text);
        assert_eq!(Line::error(&status).text, format!("{{\"error\":{text}}}\n"));
        assert_eq!(error_response(&status).status(), StatusCode::NOT_FOUND);
    }

    #[test]
    fn unauthenticated_error_sets_www_authenticate() {
        let refused = error_response(&Status::unauthenticated("etcdserver: invalid auth token"));
        assert_eq!(refused.headers()[header::WWW_AUTHENTICATE], "etcdserver: invalid auth token");
    }

    #[test]
    fn long_line_ends_in_frame_of_its_own_only_over_http2() {
        let frames = |bytes, version| {
            Line::with_newline(vec![b'x'; bytes], Code::Ok)
                .into_frames(version)
                .map(|frame| frame.len())
                .collect::<Vec<_>>()
        };
        assert_eq!(frames(20_000, Version::HTTP_2), [20_000, 1]);
        assert_eq!(frames(20_000, Version::HTTP_11), [20_001]);
        assert_eq!(frames(100, Version::HTTP_2), [101]);
    }
}
