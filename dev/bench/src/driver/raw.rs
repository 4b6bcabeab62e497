//! Requests whose responses are discarded without decoding, so that large ones cost the client little.

use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use hyper::{HeaderMap, Request};
use hyper_util::client::legacy::ResponseFuture;
use quorate_e2e::Error;

pub const GRPC: &str = "application/grpc";
pub const JSON: &str = "application/json";

/// Encodes a length-delimited protobuf field. The value must have fewer than 128 bytes.
pub fn field(number: u8, value: impl AsRef<[u8]>) -> Vec<u8> {
    let value = value.as_ref();
    [&[number << 3 | 2, value.len() as u8], value].concat()
}

/// Adds gRPC's length prefix.
pub fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

pub fn post<B>(endpoint: &str, path: &str, content_type: &str, body: B) -> Result<Request<B>, Error> {
    let request = Request::post(format!("http://{endpoint}/{path}"));
    request.header("content-type", content_type).header("te", "trailers").body(body).map_err(failed)
}

/// Reads a response, which must have at least `bytes` bytes and no gRPC error. An endless one is closed after them.
pub async fn discard(response: ResponseFuture, bytes: usize, is_endless: bool) -> Result<(), Error> {
    let (head, mut body): (_, Incoming) = response.await.map_err(failed)?.into_parts();
    let is_grpc = head.headers.get("content-type").is_some_and(|kind| kind.as_bytes().starts_with(GRPC.as_bytes()));
    // A gRPC response without a message has its status in the headers.
    let mut trailers: HeaderMap = head.headers;
    let mut got = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(failed)?;
        got += frame.data_ref().map_or(0, Bytes::len);
        if is_endless && got >= bytes {
            return Ok(());
        }
        if let Ok(last) = frame.into_trailers() {
            trailers = last;
        }
    }
    if got < bytes || (is_grpc && trailers.get("grpc-status").is_none_or(|status| status.as_bytes() != b"0")) {
        let detail = format!("{got} of {bytes} bytes, {}, {trailers:?}", head.status);
        return Err(Error::Unexpected { what: "a large response".into(), detail });
    }
    Ok(())
}

pub fn failed(error: impl std::fmt::Debug) -> Error {
    Error::Unexpected { what: "a request".into(), detail: format!("{error:?}") }
}
