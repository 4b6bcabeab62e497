//! Fuzz targets for the JSON gateway's request bodies and headers.

use std::sync::LazyLock;

use bytes::Bytes;
use futures::executor::block_on;
use futures::stream;
use http::{HeaderMap, HeaderName, HeaderValue};
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use quorate_api::client::auth::Credentials;
use quorate_api::gateway::json::{self, AsJson};
use quorate_api::gateway::objects::ObjectReader;
use quorate_api::gateway::{Routes, headers, web_socket};

use crate::{Verdict, rejected};

const MAX_BODY_BYTES: usize = 1 << 20;
/// Maximum number of headers that the server accepts, with HTTP/1.1 and with HTTP/2.
const MAX_HEADERS: usize = 100;

static ROUTES: LazyLock<Routes> = LazyLock::new(|| Routes::load().expect("the embedded descriptors are valid"));

/// Fuzzes a request body. The input's first line is the path, and the rest is the body.
///
/// The result must not depend on how the body is chunked. Messages must round-trip through JSON and protobuf.
pub fn body(input: &[u8]) -> Verdict {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let (Some(path), Some(body)) = (parts.next(), parts.next()) else { return Verdict::Rejected };
    let route = str::from_utf8(path).ok().and_then(|path| ROUTES.find(path));
    let Some(kind) = route.map(|route| route.input()) else { return Verdict::Rejected };

    let (objects, end) = split_objects(body, body.len());
    assert_eq!(split_objects(body, 3), (objects.clone(), end.clone()), "the result depends on the chunk size");
    if let Some(reason) = end {
        rejected(reason);
    }
    let verdicts = objects.iter().map(|object| match json::read(kind.clone(), object) {
        Ok(message) => check_message(&kind, &message),
        Err(error) => rejected(error),
    });
    verdicts.fold(Verdict::Rejected, Verdict::or)
}

/// Returns the objects of a body that arrives in chunks of this size. Also returns the error if parsing stopped before
/// the end.
fn split_objects(body: &[u8], chunk_bytes: usize) -> (Vec<Bytes>, Option<String>) {
    let chunks: Vec<_> = body.chunks(chunk_bytes.max(1)).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
    let mut objects = ObjectReader::new(Box::pin(stream::iter(chunks)), MAX_BODY_BYTES);
    let mut found = Vec::new();
    loop {
        match block_on(objects.next()) {
            Ok(Some(object)) => found.push(object),
            Ok(None) => return (found, None),
            Err(error) => return (found, Some(error.to_string())),
        }
    }
}

fn check_message(kind: &MessageDescriptor, message: &DynamicMessage) -> Verdict {
    let encoded = message.encode_to_vec();
    let text = serde_json::to_vec(&AsJson(message)).expect("what was read can be written");
    let reparsed = json::read(kind.clone(), &text).expect("what was written can be read");
    assert_eq!(reparsed.encode_to_vec(), encoded, "{}", text.escape_ascii());
    // Protobuf's decoder rejects messages that are nested too deeply. In the server, the client gets this error from
    // the service.
    if let Ok(decoded) = DynamicMessage::decode(kind.clone(), &*encoded) {
        assert_eq!(decoded.encode_to_vec(), encoded);
    }
    Verdict::Accepted
}

/// Fuzzes request headers. The input has one `name: value` per line.
///
/// Headers that gRPC reserves must not become metadata. Metadata must round-trip through headers.
pub fn headers(input: &[u8]) -> Verdict {
    let mut headers = HeaderMap::new();
    for line in input.split(|byte| *byte == b'\n').take(MAX_HEADERS) {
        let Some(colon) = line.iter().position(|byte| *byte == b':') else { continue };
        let name = HeaderName::from_bytes(&line[..colon]);
        let value = HeaderValue::from_bytes(line[colon + 1..].trim_ascii());
        if let (Ok(name), Ok(value)) = (name, value) {
            headers.append(name, value);
        }
    }
    let metadata = headers::metadata(&headers);
    assert!(metadata.as_ref().keys().all(|name| !name.as_str().starts_with("grpc-")), "{metadata:?}");
    let marked = headers::from_metadata(&metadata);
    assert_eq!(headers::metadata(&marked).into_headers(), metadata.clone().into_headers());

    let _ = Credentials::from_parts(&metadata, &tonic::Extensions::new());
    let _ = (web_socket::is_upgrade(&headers), web_socket::token(&headers));
    match headers::timeout(&headers) {
        Ok(_) if headers.is_empty() => Verdict::Rejected,
        Ok(_) => Verdict::Accepted,
        Err(status) => rejected(status.message()),
    }
}
