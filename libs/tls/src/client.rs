//! Client side of TLS connections.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
pub use tokio_rustls::client::TlsStream;

use super::allowed::CertPolicy;
use super::certificate::rejection::Role;
use super::crl::RevokedSerials;
use super::pem::{self, Pem};
use super::protocol::Protocol;
use super::reload::Reloading;
use super::trust_store::TrustStore;
use super::verifier::ServerVerifier;
use super::{AllowedNames, Error, handshake};

#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// Client certificate and key, for mTLS.
    pub pair: Option<(PathBuf, PathBuf)>,
    /// CA bundle; `None` for the system trust store.
    pub ca_file: Option<PathBuf>,
    /// Accept any server certificate, like Go's `InsecureSkipVerify`. The connection is encrypted but not
    /// authenticated.
    pub skip_verification: bool,
    /// Overrides the host name for SNI and certificate verification.
    pub server_name: Option<String>,
    pub allowed: AllowedNames,
    pub protocol: Protocol,
}

/// Pairs a certificate file with its key file. Fails with `incomplete` if only one of them is given.
pub fn key_pair<E>(cert: Option<&Path>, key: Option<&Path>, incomplete: E) -> Result<Option<(PathBuf, PathBuf)>, E> {
    match (cert, key) {
        (Some(cert), Some(key)) => Ok(Some((cert.to_owned(), key.to_owned()))),
        (None, None) => Ok(None),
        _ => Err(incomplete),
    }
}

/// TLS connector that hot-reloads its certificate files.
pub struct Connector {
    server_name: Option<String>,
    current: Box<dyn Fn() -> BoxFuture<'static, Arc<ClientConfig>> + Send + Sync>,
}

impl Connector {
    pub fn new(settings: Settings) -> Result<Self, Error> {
        let (cert, key) = settings.pair.clone().unzip();
        let files = [cert, key, settings.ca_file.clone()].into_iter().flatten().collect();
        let server_name = settings.server_name.clone();
        let config = Reloading::new(files, move || load_config(&settings))?;
        let current = move || {
            let config = config.clone();
            async move { config.current().await }.boxed()
        };
        Ok(Self { server_name, current: Box::new(current) })
    }

    /// Creates a connector from a fixed configuration, without reloading.
    pub fn fixed(config: Arc<ClientConfig>) -> Self {
        Self { server_name: None, current: Box::new(move || std::future::ready(config.clone()).boxed()) }
    }

    /// Returns a connector that offers no application protocol, so that servers expect HTTP/1.1.
    pub(crate) fn without_alpn(self: Arc<Self>) -> Self {
        let server_name = self.server_name.clone();
        let clear = |mut config: Arc<ClientConfig>| {
            Arc::make_mut(&mut config).alpn_protocols.clear();
            config
        };
        Self { server_name, current: Box::new(move || (self.current)().map(clear).boxed()) }
    }

    /// Performs the handshake. `host` is a name, or an IP address without brackets.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>> {
        let host = self.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            let why = format!("{host:?} can't be the name of a TLS server: use a host name or an IP address");
            io::Error::new(io::ErrorKind::InvalidInput, why)
        })?;
        let connector = TlsConnector::from((self.current)().await);
        handshake::explain_handshake(Role::Client, connector.connect(name, stream)).await
    }
}

/// Builds a client configuration from in-memory PEM.
pub fn config(ca: Pem<'_>, certificate: Pem<'_>, key: Pem<'_>) -> Result<ClientConfig, Error> {
    let protocol = Protocol::default();
    let pair = certificate.with_key(key, &protocol.provider)?;
    build(Some(TrustStore::from_pem(ca)?), AllowedNames::default(), Some(pair), &protocol)
}

fn load_config(settings: &Settings) -> Result<ClientConfig, Error> {
    let Settings { pair, ca_file, skip_verification, server_name: _, allowed, protocol } = settings;
    let trusted = match skip_verification {
        true => None,
        false => Some(TrustStore::read(ca_file.as_deref())?),
    };
    let pair = pair.as_ref().map(|(cert, key)| pem::load_key_pair(cert, key, &protocol.provider)).transpose()?;
    build(trusted, allowed.clone(), pair, protocol)
}

/// Builds the configuration. Without a trust store, it skips server verification.
fn build(
    trust_store: Option<TrustStore>,
    allowed: AllowedNames,
    pair: Option<Arc<CertifiedKey>>,
    protocol: &Protocol,
) -> Result<ClientConfig, Error> {
    let checks = CertPolicy { allowed, revoked: RevokedSerials::default() };
    let builder = ClientConfig::builder_with_provider(protocol.provider.clone())
        .with_protocol_versions(&protocol.versions)
        .map_err(Error::Settings)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier { trust_store, checks }));
    let mut config = match pair {
        Some(pair) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair))),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // A resumed session skips the verifier, so it would outlive the server's certificate.
    config.resumption = Resumption::disabled();
    Ok(config)
}
