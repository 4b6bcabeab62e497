//! Server-side TLS: the handshake, SAN verification and logging of rejected connections.

use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
use std::net::SocketAddr;
use std::sync::Arc;

use http::Extensions;
use quorate_tls::peer::SubjectAltNames;
use quorate_tls::server::{Acceptor, HandshakeError, TlsStream};

use super::san;
use super::socket::Io;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    Client,
    Peer,
}

#[derive(Clone)]
pub struct ListenerTls {
    pub acceptor: Arc<Acceptor>,
    pub endpoint: Endpoint,
    /// Whether the client certificate's SANs must match the remote address.
    pub verify_san: bool,
}

impl ListenerTls {
    /// Performs the TLS handshake. Returns the connection and the extensions for its requests: [`OverTls`], and
    /// [`CommonName`] if the client has presented a certificate. Returns `None` if the connection was refused.
    pub async fn accept(&self, stream: Box<dyn Io>, remote: Option<SocketAddr>) -> Option<(Box<dyn Io>, Extensions)> {
        match self.acceptor.accept(stream).await {
            Ok(stream) => {
                let names = HandshakeNames::from_stream(&stream);
                if let (true, Some(remote)) = (self.verify_san, remote)
                    && let Err(reason) = san::check(&names.names, remote.ip()).await
                {
                    self.log_rejected(Some(remote), &names, &reason);
                    return None;
                }
                let mut extensions = Extensions::new();
                extensions.insert(OverTls);
                if let Some(certificate) = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first()) {
                    let name = quorate_tls::peer::common_name(certificate).unwrap_or_default();
                    extensions.insert(CommonName(name.into()));
                }
                Some((Box::new(stream), extensions))
            }
            // TCP health checks connect and close at once. HAProxy's close with a reset.
            Err(HandshakeError { error, .. })
                if matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe) =>
            {
                tracing::debug!(?remote, %error, "a client closed its connection during the TLS handshake");
                None
            }
            Err(HandshakeError { server_name, error }) => {
                self.log_rejected(remote, &HandshakeNames { server_name, names: SubjectAltNames::default() }, &error);
                None
            }
        }
    }

    fn log_rejected(&self, remote: Option<SocketAddr>, handshake: &HandshakeNames, error: &dyn std::fmt::Display) {
        let remote = remote.map_or_else(|| "@".to_owned(), |remote| remote.to_string());
        let HandshakeNames { server_name, names: SubjectAltNames { dns, ips } } = handshake;
        macro_rules! warn {
            ($message:literal) => {
                tracing::warn!(
                    "remote-addr" = remote,
                    "server-name" = server_name,
                    "ip-addresses" = ?ips,
                    "dns-names" = ?dns,
                    %error,
                    $message
                )
            };
        }
        match self.endpoint {
            Endpoint::Client => warn!("rejected connection on client endpoint"),
            Endpoint::Peer => warn!("rejected connection on peer endpoint"),
        }
    }
}

/// Request extension that marks a TLS connection.
#[derive(Debug, Clone, Copy)]
pub struct OverTls;

/// Request extension with the client certificate's CN, which is empty if the certificate has none.
#[derive(Debug, Clone)]
pub struct CommonName(pub Arc<str>);

/// SNI server name and client certificate SANs from a handshake.
struct HandshakeNames {
    server_name: String,
    names: SubjectAltNames,
}

impl HandshakeNames {
    fn from_stream(stream: &TlsStream<Box<dyn Io>>) -> Self {
        let (_, session) = stream.get_ref();
        Self {
            server_name: session.server_name().unwrap_or_default().to_owned(),
            names: session
                .peer_certificates()
                .and_then(|chain| chain.first())
                .map(SubjectAltNames::from_der)
                .unwrap_or_default(),
        }
    }
}
