//! Connects, logs in and sends RPCs.

use std::time::Duration;

use quorate_format::short_error_chain;
use quorate_proto::etcdserverpb::AuthenticateRequest;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;
use quorate_tls::net::grpc;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::interceptor::{InterceptedService, Interceptor};
use tonic::transport::{self, Channel};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use crate::Call;

/// gRPC's default.
const DEFAULT_MAX_RESPONSE_BYTES: usize = 4 << 20;

/// A channel to one member, and the settings for RPCs on it. Clones share only the channel.
#[derive(Clone, Debug)]
pub struct Connection {
    pub channel: Channel,
    pub token: Option<Token>,
    /// Whether a member without a leader must reject RPCs and end streams, instead of waiting for an election.
    pub require_leader: bool,
    /// Whether an administrator's transactions are exempt from the quotas.
    pub is_undo: bool,
    /// The gRPC timeout, which the member enforces too.
    pub timeout: Option<Duration>,
    /// Applies to [`Connection::call`]. Generated clients have their own limit.
    pub max_response_bytes: usize,
}

pub type Token = AsciiMetadataValue;
pub type Transport = InterceptedService<Channel, Connection>;

impl Connection {
    pub fn new(channel: Channel) -> Self {
        let max_response_bytes = DEFAULT_MAX_RESPONSE_BYTES;
        Self { channel, token: None, require_leader: false, is_undo: false, timeout: None, max_response_bytes }
    }

    pub async fn open(dialer: Dialer, address: Address, connect_timeout: Duration) -> Result<Self, transport::Error> {
        let endpoint = grpc::endpoint(&address).connect_timeout(connect_timeout);
        endpoint.connect_with_connector(dialer.connector(address)).await.map(Self::new)
    }

    /// Returns a new auth token, or `None` if the member's token isn't valid in a header.
    pub async fn authenticate(&self, name: &str, password: &str) -> Result<Option<Token>, Status> {
        // The member would reject a login that carries a stale token.
        let anonymous = Self { token: None, ..self.clone() };
        let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        Ok(parse_token(&anonymous.call(request).await?.token))
    }

    pub async fn call<C: Call>(&self, request: C) -> Result<C::Response, Status> {
        Ok(self.call_with_headers(request).await?.into_inner())
    }

    pub async fn call_with_headers<C: Call>(&self, request: C) -> Result<tonic::Response<C::Response>, Status> {
        let mut grpc = Grpc::new(self.transport()).max_decoding_message_size(self.max_response_bytes);
        grpc.ready().await.map_err(|error| Status::unavailable(short_error_chain(&error)))?;
        let path = PathAndQuery::from_static(C::PATH);
        grpc.unary(Request::new(request), path, ProstCodec::default()).await
    }

    /// Returns the transport for a generated client, which streaming RPCs need.
    pub fn transport(&self) -> Transport {
        InterceptedService::new(self.channel.clone(), self.clone())
    }
}

impl Interceptor for Connection {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        if self.require_leader {
            request.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
        }
        if self.is_undo {
            request.metadata_mut().insert(quorate_policy::UNDO_HEADER, AsciiMetadataValue::from_static("true"));
        }
        if let Some(timeout) = self.timeout {
            request.set_timeout(timeout);
        }
        Ok(request)
    }
}

/// Returns `None` if the text isn't valid in a header. The token is marked as sensitive, so `Debug` hides it.
pub fn parse_token(text: &str) -> Option<Token> {
    let mut token: Token = text.parse().ok()?;
    token.set_sensitive(true);
    Some(token)
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::StatusRequest;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn timeout_ends_call_to_silent_member() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = Address::parse(&listener.local_addr().unwrap().to_string(), false).unwrap();
        let limit = Duration::from_secs(10);
        let mut connection = Connection::open(Dialer::default(), address, limit).await.unwrap();
        connection.timeout = Some(Duration::from_millis(10));
        let response = tokio::time::timeout(limit, connection.call(StatusRequest {})).await.unwrap();
        assert_eq!(response.unwrap_err().message(), "Timeout expired");
    }
}
