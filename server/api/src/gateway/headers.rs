//! Conversion between HTTP headers and gRPC metadata.

use std::time::Duration;

use http::{HeaderMap, HeaderName, header};
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::timeout;

/// Prefix of HTTP headers that contain gRPC metadata, in requests and in responses.
const METADATA_PREFIX: &str = "grpc-metadata-";
/// Prefix of metadata names that are reserved for gRPC.
const RESERVED_PREFIX: &str = "grpc-";

/// Converts the `Authorization` and `Grpc-Metadata-*` headers to gRPC metadata. Other headers are ignored.
pub fn metadata(headers: &HeaderMap) -> MetadataMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let inner = match name.as_str().strip_prefix(METADATA_PREFIX) {
            Some(inner) => HeaderName::try_from(inner).ok(),
            None => (name == header::AUTHORIZATION).then_some(header::AUTHORIZATION),
        };
        if let Some(inner) = inner.filter(|inner| !inner.as_str().starts_with(RESERVED_PREFIX))
            && value.to_str().is_ok()
        {
            metadata.append(inner, value.clone());
        }
    }
    MetadataMap::from_headers(metadata)
}

/// Converts response metadata to `Grpc-Metadata-*` headers.
pub fn from_metadata(metadata: &MetadataMap) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in metadata.as_ref() {
        if let Ok(name) = HeaderName::try_from(format!("{METADATA_PREFIX}{name}")) {
            headers.append(name, value.clone());
        }
    }
    headers
}

/// Returns the client's timeout, or `None` if it hasn't set one.
pub fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(input) = headers.get(timeout::HEADER) else { return Ok(None) };
    let refused =
        || Status::invalid_argument(format!("invalid grpc-timeout: {}", String::from_utf8_lossy(input.as_bytes())));
    timeout::parse(input).map(Some).ok_or_else(refused)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_authorization_and_grpc_metadata_headers_are_forwarded() {
        let input = headers(&[
            ("authorization", "token"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-grpc-timeout", "1S"),
            ("user-agent", "curl"),
            ("cookie", "a=b"),
        ]);
        let metadata = metadata(&input).into_headers();
        assert_eq!(metadata, headers(&[("authorization", "token"), ("hasleader", "true")]));
    }

    #[test]
    fn response_metadata_gets_grpc_metadata_prefix() {
        let metadata = MetadataMap::from_headers(headers(&[("content-type", "application/grpc")]));
        assert_eq!(
            from_metadata(&metadata)["grpc-metadata-content-type"],
            HeaderValue::from_static("application/grpc")
        );
    }

    #[test]
    fn invalid_grpc_timeout_is_rejected() {
        assert_eq!(timeout(&headers(&[("grpc-timeout", "2S")])).unwrap(), Some(Duration::from_secs(2)));
        assert_eq!(timeout(&HeaderMap::new()).unwrap(), None);
        let refused = timeout(&headers(&[("grpc-timeout", "1x")])).unwrap_err();
        assert_eq!(refused.message(), "invalid grpc-timeout: 1x");
    }
}
