//! JSON responses, and HTTP status codes for gRPC codes.

use bytes::Bytes;
use http::request::Parts;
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

/// The fields of a JSON error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ErrorFormat {
    Current,
    /// Adds the fields of grpc-gateway 1, by which the clients of etcd 3.5 recognise an error.
    Etcd35,
}

#[derive(Serialize)]
struct ErrorBody<'a> {
    code: i32,
    message: &'a str,
    #[serde(flatten)]
    legacy: Option<LegacyFields<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum LegacyFields<'a> {
    Unary { error: &'a str },
    Stream { grpc_code: i32, http_code: u16, http_status: &'a str },
}

impl<'a> ErrorBody<'a> {
    fn new(status: &'a Status, format: ErrorFormat, legacy: LegacyFields<'a>) -> Self {
        let legacy = (format == ErrorFormat::Etcd35).then_some(legacy);
        Self { code: status.code() as i32, message: status.message(), legacy }
    }
}

impl Line {
    pub fn result(message: &DynamicMessage) -> Self {
        match serde_json::to_vec(&Envelope::Result(AsJson(message))) {
            Ok(text) => Self::with_newline(text, Code::Ok),
            Err(error) => Self::error(&serialize_error(&error), ErrorFormat::Current),
        }
    }

    pub fn error(status: &Status, format: ErrorFormat) -> Self {
        let http = http_code(status.code());
        let http_status = http.canonical_reason().unwrap_or_default();
        let legacy = LegacyFields::Stream { grpc_code: status.code() as i32, http_code: http.as_u16(), http_status };
        Self::with_newline(to_json(&Envelope::Error(ErrorBody::new(status, format, legacy))), status.code())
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

pub fn error_body(status: &Status, format: ErrorFormat) -> Bytes {
    to_json(&ErrorBody::new(status, format, LegacyFields::Unary { error: status.message() })).into()
}

/// Serializes a value of numbers and strings, which can't fail.
fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

/// Returns the response to a call that has failed.
pub fn error_response(status: &Status, format: ErrorFormat) -> Response<axum::body::Body> {
    let mut headers = HeaderMap::new();
    if status.code() == Code::Unauthenticated
        && let Ok(reason) = HeaderValue::from_str(status.message())
    {
        headers.insert(header::WWW_AUTHENTICATE, reason);
    }
    json_response(http_code(status.code()), headers, error_body(status, format))
}

/// Returns a refusal that makes Patroni try another member, or `None` for other clients.
///
/// Patroni 4.0.5 changes members only if its HTTP library fails, as it does after at most two redirects. So the request
/// is redirected to itself. On the way to another member, the library would drop the token.
pub fn divert_patroni(request: &Parts, status: &Status) -> Option<Response<axum::body::Body>> {
    if !request.headers.get(header::USER_AGENT)?.as_bytes().starts_with(b"Patroni/") {
        return None;
    }
    let mut headers = HeaderMap::new();
    headers.insert(header::LOCATION, HeaderValue::from_str(request.uri.path()).ok()?);
    Some(json_response(StatusCode::TEMPORARY_REDIRECT, headers, error_body(status, ErrorFormat::Current)))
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
        assert_eq!(error_body(&status, ErrorFormat::Current), text);
        assert_eq!(Line::error(&status, ErrorFormat::Current).text, format!("{{\"error\":{text}}}\n"));
        assert_eq!(error_response(&status, ErrorFormat::Current).status(), StatusCode::NOT_FOUND);
    }

    #[test]
    fn format_of_etcd_3_5_adds_its_fields() {
        let status = Status::not_found("gone");
        assert_eq!(error_body(&status, ErrorFormat::Etcd35), r#"{"code":5,"message":"gone","error":"gone"}"#);
        let text = r#"{"code":5,"message":"gone","grpc_code":5,"http_code":404,"http_status":"Not Found"}"#;
        assert_eq!(Line::error(&status, ErrorFormat::Etcd35).text, format!("{{\"error\":{text}}}\n"));
    }

    #[test]
    fn only_patroni_is_redirected_to_its_own_request() {
        let divert = |agent: &str| {
            let request = http::Request::post("/v3/kv/put").header(header::USER_AGENT, agent).body(()).unwrap();
            divert_patroni(&request.into_parts().0, &Status::unavailable("refused"))
        };
        let response = divert("Patroni/4.0.5 Python/3.11.7 Linux").unwrap();
        assert_eq!(response.status(), StatusCode::TEMPORARY_REDIRECT);
        assert_eq!(response.headers()[header::LOCATION], "/v3/kv/put");
        assert!(divert("curl/8.0").is_none());
    }

    #[test]
    fn unauthenticated_error_sets_www_authenticate() {
        let refused = error_response(&Status::unauthenticated("etcdserver: invalid auth token"), ErrorFormat::Current);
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
