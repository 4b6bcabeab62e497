//! Server side of TLS connections.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::NoClientAuth;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio_rustls::LazyConfigAcceptor;
pub use tokio_rustls::server::TlsStream;

use super::allowed::Checks;
use super::authorities::Authorities;
use super::certificate::refusal::End;
use super::files::Made;
use super::protocol::Protocol;
use super::revoked::Revoked;
use super::verifier::Clients;
use super::{Allowed, Error, handshake, pem};

const HANDSHAKE: Duration = Duration::from_secs(10);
/// Maximum number of handshake signatures computed before other tasks run. Each takes up to 1 ms.
const SIGNATURES: usize = 8;

#[derive(Debug, Clone)]
pub struct Settings {
    pub cert: PathBuf,
    pub key: PathBuf,
    /// Whether to require mTLS, with a client certificate signed by a CA in [`Settings::authorities`].
    pub verify_clients: bool,
    /// CA bundle; `None` for the system trust store.
    pub authorities: Option<PathBuf>,
    pub revocations: Option<PathBuf>,
    pub allowed: Allowed,
    pub protocol: Protocol,
}

/// TLS acceptor that hot-reloads its certificate files.
pub struct Acceptor {
    config: Made<ServerConfig>,
    /// Limits concurrent signing. Thousands of clients may reconnect at once after a network failure, and their
    /// handshakes would otherwise starve Raft heartbeats.
    signing: Semaphore,
}

impl Acceptor {
    pub fn new(settings: Settings) -> Result<Self, Error> {
        let files =
            [Some(&settings.cert), Some(&settings.key), settings.authorities.as_ref(), settings.revocations.as_ref()];
        let files = files.into_iter().flatten().cloned().collect();
        let config = Made::new(files, move || make(&settings))?;
        Ok(Self { config, signing: Semaphore::new(SIGNATURES) })
    }

    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> Result<TlsStream<S>, Refused> {
        let mut server_name = String::new();
        let handshake = handshake::explained(End::Server, async {
            let begun = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await.map_err(named)?;
            begun.client_hello().server_name().unwrap_or_default().clone_into(&mut server_name);
            let answered = {
                // The semaphore is never closed.
                let _permit = self.signing.acquire().await.ok();
                let answered = begun.into_stream(self.config.current());
                // Yield while holding the permit. On a single-threaded runtime the semaphore would otherwise never be
                // contended, and all pending handshakes would be signed back to back.
                tokio::task::yield_now().await;
                answered
            };
            answered.await
        });
        let done = tokio::time::timeout(HANDSHAKE, handshake).await;
        let done = done.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "TLS handshake timed out")));
        done.map_err(|error| Refused { server_name, error })
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct Refused {
    /// The client's SNI. Empty if it dialed an IP address or sent no ClientHello.
    pub server_name: String,
    pub error: io::Error,
}

/// Gives an EOF before the ClientHello the same message as an EOF later in the handshake. Log filters match it, because
/// many health probes connect and close at once.
fn named(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::new(io::ErrorKind::UnexpectedEof, "tls handshake eof"),
        _ => error,
    }
}

fn make(settings: &Settings) -> Result<ServerConfig, Error> {
    let Settings { cert, key, verify_clients, authorities, revocations, allowed, protocol } = settings;
    let pair = pem::pair(cert, key, &protocol.provider)?;
    let verifier: Arc<dyn ClientCertVerifier> = match verify_clients {
        true => {
            let revoked = revocations.as_deref().map_or_else(|| Ok(Revoked::default()), Revoked::read)?;
            let checks = Checks { allowed: allowed.clone(), revoked };
            Arc::new(Clients { authorities: Authorities::read(authorities.as_deref())?, checks })
        }
        false => Arc::new(NoClientAuth),
    };
    let builder = ServerConfig::builder_with_provider(protocol.provider.clone())
        .with_protocol_versions(&protocol.versions)
        .map_err(Error::Settings)?;
    let mut config =
        builder.with_client_cert_verifier(verifier).with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;
    use crate::client::{self, Connector};
    use crate::self_signed;

    fn both_sides(folder: &Path) -> (Connector, Acceptor) {
        let (cert, key) = self_signed::pair(folder, &["member.test".to_owned()], 1).unwrap();
        let authorities = Some(cert.clone());
        let connector = Connector::new(client::Settings { authorities, ..client::Settings::default() }).unwrap();
        let acceptor = Acceptor::new(Settings {
            cert,
            key,
            verify_clients: false,
            authorities: None,
            revocations: None,
            allowed: Allowed::default(),
            protocol: Protocol::default(),
        });
        (connector, acceptor.unwrap())
    }

    #[tokio::test]
    async fn handshake_waits_for_signing_permit() {
        let folder = tempfile::tempdir().unwrap();
        let (connector, acceptor) = both_sides(folder.path());
        let others = acceptor.signing.acquire_many(SIGNATURES as u32).await.unwrap();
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
        let folder = tempfile::tempdir().unwrap();
        let (_, acceptor) = both_sides(folder.path());
        let (near, far) = tokio::io::duplex(64);
        drop(near);
        assert_eq!(acceptor.accept(far).await.err().unwrap().to_string(), "tls handshake eof");
    }

    #[tokio::test]
    async fn handshake_error_includes_sni() {
        let folder = tempfile::tempdir().unwrap();
        let (connector, acceptor) = both_sides(folder.path());
        let (near, far) = tokio::io::duplex(16 << 10);
        let (_, accepted) = tokio::join!(connector.connect("other.test", near), acceptor.accept(far));
        assert_eq!(accepted.err().unwrap().server_name, "other.test");
    }

    /// A single-threaded runtime would otherwise sign all pending handshakes before it handles a heartbeat.
    #[tokio::test]
    async fn handshake_yields_while_holding_signing_permit() {
        let folder = tempfile::tempdir().unwrap();
        let (connector, acceptor) = both_sides(folder.path());
        let (near, far) = tokio::io::duplex(16 << 10);
        let mut opening = pin!(connector.connect("member.test", near));
        let mut accepting = pin!(acceptor.accept(far));
        // The client sends its ClientHello, and the server signs the response.
        assert!(opening.as_mut().now_or_never().is_none() && accepting.as_mut().now_or_never().is_none());
        assert_eq!(acceptor.signing.available_permits(), SIGNATURES - 1);
        let (opened, accepted) = futures::future::join(opening, accepting).await;
        assert!(opened.is_ok() && accepted.is_ok());
        assert_eq!(acceptor.signing.available_permits(), SIGNATURES);
    }
}
