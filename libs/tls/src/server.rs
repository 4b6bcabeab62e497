//! Server side of TLS connections.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::sign::SingleCertAndKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio_rustls::LazyConfigAcceptor;
pub use tokio_rustls::server::TlsStream;

use super::allowed::CertPolicy;
use super::certificate::rejection::Role;
use super::crl::RevokedSerials;
use super::protocol::Protocol;
use super::reload::Reloading;
use super::trust_store::TrustStore;
use super::verifier::ClientVerifier;
use super::{AllowedNames, Error, handshake, pem};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of handshake signatures computed before other tasks run. Each takes up to 1 ms.
const SIGNING_PERMITS: usize = 8;

#[derive(Debug, Clone)]
pub struct Settings {
    pub cert: PathBuf,
    pub key: PathBuf,
    /// Whether to require mTLS, with a client certificate signed by a CA in [`Settings::ca_file`].
    pub verify_clients: bool,
    /// CA bundle; `None` for the system trust store.
    pub ca_file: Option<PathBuf>,
    pub crl_file: Option<PathBuf>,
    pub allowed: AllowedNames,
    pub protocol: Protocol,
}

/// TLS acceptor that hot-reloads its certificate files.
pub struct Acceptor {
    config: Arc<Reloading<ServerConfig>>,
    /// Limits concurrent signing. Thousands of clients may reconnect at once after a network failure, and their
    /// handshakes would otherwise starve Raft heartbeats.
    signing: Semaphore,
}

impl Acceptor {
    pub fn new(settings: Settings) -> Result<Self, Error> {
        let files = [Some(&settings.cert), Some(&settings.key), settings.ca_file.as_ref(), settings.crl_file.as_ref()];
        let files = files.into_iter().flatten().cloned().collect();
        let config = Reloading::new(files, move || load_config(&settings))?;
        Ok(Self { config, signing: Semaphore::new(SIGNING_PERMITS) })
    }

    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> Result<TlsStream<S>, HandshakeError> {
        let mut server_name = String::new();
        let handshake = handshake::explain_handshake(Role::Server, async {
            let start =
                LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await.map_err(normalize_eof)?;
            start.client_hello().server_name().unwrap_or_default().clone_into(&mut server_name);
            let config = self.config.current().await;
            let accepting = self.sign(|| start.into_stream(config)).await;
            accepting.await
        });
        let done = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
        let done = done.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "TLS handshake timed out")));
        done.map_err(|error| HandshakeError { server_name, error })
    }

    async fn sign<T>(&self, work: impl FnOnce() -> T) -> T {
        // The semaphore is never closed.
        let _permit = self.signing.acquire().await.ok();
        let signed = work();
        // Yield while holding the permit, so that other tasks, such as Raft heartbeats, can run between batches of
        // handshakes. Otherwise a single-threaded runtime would release each permit at once and never reach the limit.
        tokio::task::yield_now().await;
        signed
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct HandshakeError {
    /// The client's SNI. Empty if it dialed an IP address or sent no ClientHello.
    pub server_name: String,
    pub error: io::Error,
}

/// Gives an EOF before the ClientHello the same message as an EOF later in the handshake. Log filters match it, because
/// many health probes connect and close at once.
fn normalize_eof(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::new(io::ErrorKind::UnexpectedEof, "tls handshake eof"),
        _ => error,
    }
}

fn load_config(settings: &Settings) -> Result<ServerConfig, Error> {
    let Settings { cert, key, verify_clients, ca_file, crl_file, allowed, protocol } = settings;
    let pair = pem::load_key_pair(cert, key, &protocol.provider)?;
    let verifier: Arc<dyn ClientCertVerifier> = match verify_clients {
        true => {
            let revoked = crl_file.as_deref().map_or_else(|| Ok(RevokedSerials::default()), RevokedSerials::read)?;
            let checks = CertPolicy { allowed: allowed.clone(), revoked };
            Arc::new(ClientVerifier { trust_store: TrustStore::read(ca_file.as_deref())?, checks })
        }
        false => Arc::new(NoClientAuth),
    };
    let builder = ServerConfig::builder_with_provider(protocol.provider.clone())
        .with_protocol_versions(&protocol.versions)
        .map_err(Error::Settings)?;
    let mut config =
        builder.with_client_cert_verifier(verifier).with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    if *verify_clients {
        // A resumed session skips the verifier, so it would outlive the client's certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::client::{self, Connector};
    use crate::self_signed;

    fn both_sides(dir: &Path) -> (Connector, Acceptor) {
        let (cert, key) = self_signed::ensure_key_pair(dir, &["member.test".to_owned()], 1).unwrap();
        let ca_file = Some(cert.clone());
        let connector = Connector::new(client::Settings { ca_file, ..client::Settings::default() }).unwrap();
        let acceptor = Acceptor::new(Settings {
            cert,
            key,
            verify_clients: false,
            ca_file: None,
            crl_file: None,
            allowed: AllowedNames::default(),
            protocol: Protocol::default(),
        });
        (connector, acceptor.unwrap())
    }

    #[tokio::test]
    async fn handshake_waits_for_signing_permit() {
        let dir = tempfile::tempdir().unwrap();
        let (connector, acceptor) = both_sides(dir.path());
        let others = acceptor.signing.acquire_many(SIGNING_PERMITS as u32).await.unwrap();
        let (near, far) = tokio::io::duplex(16 << 10);
        let handshake = futures::future::join(connector.connect("member.test", near), acceptor.accept(far));
        tokio::pin!(handshake);
        assert!(tokio::time::timeout(Duration::from_millis(100), &mut handshake).await.is_err());
        drop(others);
        let (opened, accepted) = handshake.await;
        assert!(opened.is_ok() && accepted.is_ok());
    }

    #[tokio::test]
    async fn eof_before_client_hello_reports_tls_handshake_eof() {
        let dir = tempfile::tempdir().unwrap();
        let (_, acceptor) = both_sides(dir.path());
        let (near, far) = tokio::io::duplex(64);
        drop(near);
        assert_eq!(acceptor.accept(far).await.err().unwrap().to_string(), "tls handshake eof");
    }

    #[tokio::test]
    async fn handshake_error_includes_sni() {
        let dir = tempfile::tempdir().unwrap();
        let (connector, acceptor) = both_sides(dir.path());
        let (near, far) = tokio::io::duplex(16 << 10);
        let (_, accepted) = tokio::join!(connector.connect("other.test", near), acceptor.accept(far));
        assert_eq!(accepted.err().unwrap().server_name, "other.test");
    }

    /// Without the yield, a single-threaded runtime would sign all pending handshakes before it handles a Raft
    /// heartbeat.
    #[tokio::test]
    async fn signatures_are_computed_in_batches() {
        let dir = tempfile::tempdir().unwrap();
        let ((_, acceptor), signed) = (both_sides(dir.path()), std::cell::Cell::new(0));
        let handshakes = (0..2 * SIGNING_PERMITS).map(|_| acceptor.sign(|| signed.set(signed.get() + 1)));
        let mut all = futures::future::join_all(handshakes);
        assert!((&mut all).now_or_never().is_none());
        assert_eq!(signed.get(), SIGNING_PERMITS);
        all.await;
        assert_eq!(signed.get(), 2 * SIGNING_PERMITS);
    }

    #[tokio::test]
    async fn client_verifies_server_on_every_connection() {
        let dir = tempfile::tempdir().unwrap();
        let (connector, acceptor) = both_sides(dir.path());
        for _ in 0..2 {
            let (near, far) = tokio::io::duplex(16 << 10);
            let (opened, accepted) = tokio::join!(connector.connect("member.test", near), acceptor.accept(far));
            let (mut opened, mut accepted) = (opened.unwrap(), accepted.unwrap());
            // Session tickets arrive before the first data.
            accepted.write_u8(0).await.unwrap();
            opened.read_u8().await.unwrap();
            assert_ne!(opened.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Resumed));
        }
    }
}
