//! Probes by TLS handshake which certificates the members present and trust. Nothing else proves that they reloaded a
//! Secret.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_tls::Role;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::phases::MemberCheck;
use super::tls_secret::{CaBundle, CertAndKey};
use crate::etcd_client::{MemberEndpoint, client_tls};

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the TLS alert with which a member rejects an untrusted certificate.
const ALERT_TIMEOUT: Duration = Duration::from_millis(300);

/// Settings for probing the members' client or peer port.
pub struct Probe {
    pub port: u16,
    pub is_peer: bool,
    /// Certificate that the operator presents.
    pub client_cert: CertAndKey,
    pub ca_bundle: CaBundle,
    /// Certificate that the members should present.
    pub expected_cert: CertAndKey,
}

/// Why a member failed a probe.
#[derive(Clone, Debug, PartialEq)]
pub struct ProbeFailure {
    pub member: String,
    pub why: String,
    /// Whether the member refused the operator's certificate.
    pub is_rejection: bool,
}

/// Probes all members concurrently and returns the failures.
pub async fn probe_members(check: MemberCheck, probes: &[Probe], members: &[MemberEndpoint]) -> Vec<ProbeFailure> {
    let dials = members.iter().flat_map(|member| {
        // A member that doesn't use TLS yet will read the Secrets when it starts with TLS.
        let is_secured = |probe: &&Probe| if probe.is_peer { member.has_peer_tls } else { member.is_tls };
        probes.iter().filter(is_secured).map(move |probe| dial(check, probe, member))
    });
    join_all(dials).await.into_iter().filter_map(Result::err).collect()
}

async fn dial(check: MemberCheck, probe: &Probe, member: &MemberEndpoint) -> Result<(), ProbeFailure> {
    let failure = |why: String, is_rejection| ProbeFailure { member: member.member.clone(), why, is_rejection };
    let config = config(probe).map_err(|why| failure(why, false))?;
    let dialled = tokio::time::timeout(PROBE_TIMEOUT, handshake(config, probe.port, member));
    let presented = match dialled.await {
        Err(_) => return Err(failure(format!("port {} doesn't respond", probe.port), false)),
        Ok(Err(HandshakeError::Connect(error))) => return Err(failure(format!("port {}: {error}", probe.port), false)),
        Ok(Err(HandshakeError::Refused(error))) => return Err(failure(format!("port {}: {error}", probe.port), true)),
        Ok(Ok(presented)) => presented,
    };
    let expected = probe.expected_cert.chain().map_err(|why| failure(why, false))?;
    match check {
        MemberCheck::PresentsNewCert if presented.as_ref() != expected.first() => {
            Err(failure(format!("port {} presents its old certificate", probe.port), false))
        }
        MemberCheck::PresentsNewCert | MemberCheck::TrustsNewCa => Ok(()),
    }
}

fn config(probe: &Probe) -> Result<ClientConfig, String> {
    let CertAndKey { certificate, key } = &probe.client_cert;
    let mut config = client_tls::config(probe.ca_bundle.pem().as_bytes(), certificate.as_bytes(), key.as_bytes())?;
    // Every member port serves HTTP/1.1, so ALPN is unnecessary.
    config.alpn_protocols = Vec::new();
    Ok(config)
}

enum HandshakeError {
    Connect(io::Error),
    Refused(io::Error),
}

/// Connects and returns the member's certificate. In TLS 1.3, a rejection arrives only after the handshake, so this
/// also reads a response. `Dialer` isn't used because it exposes neither the certificate nor the alert.
async fn handshake(
    config: ClientConfig,
    port: u16,
    member: &MemberEndpoint,
) -> Result<Option<CertificateDer<'static>>, HandshakeError> {
    let stream = TcpStream::connect((member.address, port)).await.map_err(HandshakeError::Connect)?;
    let host =
        ServerName::try_from(member.host.clone()).map_err(|error| HandshakeError::Connect(io::Error::other(error)))?;
    let opening = TlsConnector::from(Arc::new(config)).connect(host, stream);
    let mut stream = quorate_tls::explain_handshake(Role::Client, opening).await.map_err(HandshakeError::Refused)?;
    let refused = |error| HandshakeError::Refused(quorate_tls::explain_error(Role::Client, error));
    let presented = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first()).cloned();
    let request = format!("GET /version HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", member.host);
    let presented = presented.map(CertificateDer::into_owned);
    // Wait for an alert before sending: if the member closes the socket with unread data, the reset may discard the
    // alert.
    match tokio::time::timeout(ALERT_TIMEOUT, stream.read_u8()).await {
        Ok(Err(error)) if is_alert(&error) => return Err(refused(error)),
        // The member trusts the certificate, but closes the connection because the certificate isn't valid for the
        // operator's address.
        Ok(_) => return Ok(presented),
        Err(_) => {}
    }
    stream.write_all(request.as_bytes()).await.map_err(HandshakeError::Connect)?;
    stream.flush().await.map_err(HandshakeError::Connect)?;
    match stream.read_u8().await {
        Err(error) if is_alert(&error) => Err(refused(error)),
        Err(error) => Err(HandshakeError::Connect(error)),
        Ok(_) => Ok(presented),
    }
}

fn is_alert(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(inner, Some(rustls::Error::AlertReceived(_)))
}
