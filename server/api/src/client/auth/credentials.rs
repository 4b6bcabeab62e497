//! Credentials sent with a request.

use std::sync::Arc;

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
}

impl Credentials {
    pub fn from_parts(metadata: &MetadataMap, extensions: &Extensions) -> Self {
        // HTTP clients send `authorization`. Some of them write `Bearer` before the token.
        let token = header(metadata.as_ref(), "token").or_else(|| metadata.as_ref().get(http::header::AUTHORIZATION));
        // A token that isn't valid UTF-8 must be rejected, not treated as missing.
        let token = token.map(|value| String::from_utf8_lossy(value.as_bytes()));
        Self {
            token: token.map(|token| token.strip_prefix("Bearer ").unwrap_or(&token).to_owned()),
            common_name: extensions.get::<CommonName>().map(|name| name.0.clone()),
            remote: extensions.get().cloned().unwrap_or_default(),
        }
    }

    /// Splits a request into its credentials and its message.
    pub fn split<T>(request: Request<T>) -> (Self, T) {
        let (metadata, extensions, message) = request.into_parts();
        (Self::from_parts(&metadata, &extensions), message)
    }
}
