//! gRPC request metadata.

use tonic::metadata::{AsciiMetadataValue, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::Error;

/// An interceptor that adds the auth token and the `hasleader` header to each RPC.
#[derive(Clone, Default)]
pub struct CallMetadata {
    pub(crate) token: Option<AsciiMetadataValue>,
    /// Whether the server must end the stream when it loses its leader.
    pub(crate) require_leader: bool,
}

impl Interceptor for CallMetadata {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        if let Some(token) = &self.token {
            metadata.insert("token", token.clone());
        }
        if self.require_leader {
            metadata.insert("hasleader", MetadataValue::from_static("true"));
        }
        Ok(request)
    }
}

/// Converts an auth token to a metadata value that is marked as sensitive.
pub(crate) fn token(token: &str) -> Result<AsciiMetadataValue, Error> {
    let mut value: AsciiMetadataValue = token.parse().map_err(|_| Error::BadToken)?;
    value.set_sensitive(true);
    Ok(value)
}
