//! Credentials sent with a request.

use std::sync::Arc;

use http::HeaderMap;
use quorate_policy::UNDO_HEADER;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request};

use crate::headers::header;
use crate::listener::Remote;
use crate::listener::tls::CommonName;

/// Auth token and client certificate CN, not yet checked against the auth store. Either may be missing.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    pub(crate) token: Option<String>,
    pub(super) common_name: Option<Arc<str>>,
    pub(crate) remote: Remote,
    /// Whether the client requests an exemption from the quotas.
    pub(crate) is_undo: bool,
    /// Whether the client announces API version 3.6 or newer, as etcd's Go client does.
    pub(crate) is_go_3_6: bool,
}

impl Credentials {
    pub fn from_parts(metadata: &MetadataMap, extensions: &Extensions) -> Self {
        Self::from_headers(metadata.as_ref(), extensions)
    }

    pub fn token_header(headers: &HeaderMap) -> Option<&[u8]> {
        // HTTP clients send `authorization`. Some of them write `Bearer` before the token.
        Some(header(headers, "token").or_else(|| headers.get(http::header::AUTHORIZATION))?.as_bytes())
    }

    pub fn from_headers(headers: &HeaderMap, extensions: &Extensions) -> Self {
        // A token that isn't valid UTF-8 must be rejected, not treated as missing.
        let token = Self::token_header(headers).map(String::from_utf8_lossy);
        Self {
            token: token.map(|token| token.strip_prefix("Bearer ").unwrap_or(&token).to_owned()),
            common_name: extensions.get::<CommonName>().map(|name| name.0.clone()),
            remote: extensions.get().cloned().unwrap_or_default(),
            is_undo: header(headers, UNDO_HEADER).is_some(),
            is_go_3_6: header(headers, "client-api-version").is_some_and(|version| {
                matches!(version.as_bytes(), [b'3', b'.', b'6'..=b'9', ..] | [b'3', b'.', _, b'0'..=b'9', ..])
            }),
        }
    }

    /// Splits a request into its credentials and its message.
    pub fn split<T>(request: Request<T>) -> (Self, T) {
        let (metadata, extensions, message) = request.into_parts();
        (Self::from_parts(&metadata, &extensions), message)
    }
}
