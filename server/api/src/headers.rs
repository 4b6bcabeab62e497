//! Reads the headers that every request is checked for.

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Request};

/// Finds a header by its lowercase name. gRPC requests have so few that a scan is faster than hashing the name.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a HeaderValue> {
    headers.keys().find(|key| key.as_str() == name).and_then(|key| headers.get(key))
}

pub fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE);
    content_type.is_some_and(|content_type| content_type.as_bytes().starts_with(b"application/grpc"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_is_detected_by_content_type() {
        for (content_type, expected) in
            [("application/grpc", true), ("application/grpc+proto", true), ("text/plain", false)]
        {
            let request = Request::post("/etcdserverpb.KV/Range").header(CONTENT_TYPE, content_type).body(()).unwrap();
            assert_eq!(is_grpc(&request), expected, "{content_type}");
        }
        assert!(!is_grpc(&Request::new(())));
    }
}
