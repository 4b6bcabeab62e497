//! Probes by TLS handshake which certificates the members present and trust. Nothing else proves that they reloaded a
//! Secret.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use quorate_tls::Role;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::contents::{CertKind, DesiredSecret, Leaf};
use super::issue;
use super::phases::MemberCheck;
use super::tls_secret::{CaBundle, CertAndKey};
use crate::desired::name;
use crate::etcd_client::{MemberEndpoint, client_tls};

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the TLS alert with which a member rejects an untrusted certificate.
const ALERT_TIMEOUT: Duration = Duration::from_millis(300);

/// Settings for probing the members' client or peer port.
pub struct Probe<'a> {
    pub cluster: String,
    pub now: Timestamp,
    /// The desired Secret of those who connect to the port.
    pub client: &'a DesiredSecret,
    /// The old and the new CAs.
    pub ca_bundle: CaBundle,
    /// Certificate that this EtcdCluster's members should present.
    pub expected_cert: CertAndKey,
}

/// A member's port that uses TLS.
pub struct Port {
    pub member: String,
    /// An IP address, or a DNS name.
    pub address: String,
    pub port: u16,
    /// The name that the member's certificate must be valid for.
    pub host: String,
    pub is_peer: bool,
    /// Whether another EtcdCluster manages the member.
    pub is_remote: bool,
}

/// Returns the ports with TLS. A member that doesn't use TLS yet will read the Secrets when it starts with TLS.
pub fn ports(members: &[MemberEndpoint]) -> Vec<Port> {
    let of_member = |member: &MemberEndpoint| {
        [(member.is_tls, name::CLIENT_PORT), (member.has_peer_tls, name::PEER_PORT)].map(|(is_tls, port)| {
            is_tls.then(|| Port {
                member: member.member.clone(),
                address: member.address.to_string(),
                port: u16::try_from(port).unwrap_or_default(),
                host: member.host.clone(),
                is_peer: port == name::PEER_PORT,
                is_remote: false,
            })
        })
    };
    members.iter().flat_map(of_member).flatten().collect()
}

/// Why a member failed a probe.
#[derive(Clone, Debug, PartialEq)]
pub struct ProbeFailure {
    pub member: String,
    pub why: String,
    /// Whether a member of this EtcdCluster refused the operator's certificate.
    pub is_rejection: bool,
}

/// Probes all ports concurrently and returns the failures.
pub async fn probe_members(check: MemberCheck, probes: &[Probe<'_>], ports: &[Port]) -> Vec<ProbeFailure> {
    let dials = ports.iter().filter_map(|port| {
        let probe = probes.iter().find(|probe| (probe.client.kind == CertKind::Peer) == port.is_peer)?;
        Some(dial(check, probe, port))
    });
    join_all(dials).await.into_iter().filter_map(Result::err).collect()
}

async fn dial(check: MemberCheck, probe: &Probe<'_>, target: &Port) -> Result<(), ProbeFailure> {
    let failure = |why: String, is_rejection| ProbeFailure { member: target.member.clone(), why, is_rejection };
    let port = target.port;
    // The certificate of a remote member is unknown, so it counts as new if the new CA alone verifies it.
    let checks_issuer = target.is_remote && check == MemberCheck::PresentsNewCert;
    let trusted = if checks_issuer { &probe.client.ca_bundle } else { &probe.ca_bundle };
    let presented = match tokio::time::timeout(PROBE_TIMEOUT, handshake(probe, trusted, target)).await {
        Err(_) => return Err(failure(format!("port {port} doesn't respond"), false)),
        Ok(Err(HandshakeError::Connect(error))) => return Err(failure(format!("port {port}: {error}"), false)),
        Ok(Err(HandshakeError::Refused(error))) => {
            return Err(failure(format!("port {port}: {error}"), !target.is_remote));
        }
        Ok(Ok(presented)) => presented,
    };
    let expected = probe.expected_cert.chain().map_err(|why| failure(why, false))?;
    match check {
        MemberCheck::PresentsNewCert if !target.is_remote && presented.as_ref() != expected.first() => {
            Err(failure(format!("port {port} presents its old certificate"), false))
        }
        MemberCheck::PresentsNewCert | MemberCheck::TrustsNewCa => Ok(()),
    }
}

/// Returns the TLS settings of a probe from the address `local`.
fn config(probe: &Probe<'_>, trusted: &CaBundle, local: IpAddr) -> io::Result<ClientConfig> {
    let CertAndKey { certificate, key } = match &probe.client.leaf {
        Leaf::Provided(pair) => pair.clone(),
        Leaf::Issued { ca, names } => {
            // Members match a peer's address against its SANs, which takes DNS lookups unless one is that address.
            let names = [&names[..], &[local.to_string()]].concat();
            issue::leaf(probe.client.kind, &probe.cluster, &names, ca, probe.now).map_err(io::Error::other)?
        }
    };
    let config = client_tls::config(trusted.pem().as_bytes(), certificate.as_bytes(), key.as_bytes());
    let mut config = config.map_err(io::Error::other)?;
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
    probe: &Probe<'_>,
    trusted: &CaBundle,
    member: &Port,
) -> Result<Option<CertificateDer<'static>>, HandshakeError> {
    let stream = TcpStream::connect((member.address.as_str(), member.port)).await.map_err(HandshakeError::Connect)?;
    let config = stream.local_addr().and_then(|local| config(probe, trusted, local.ip()));
    let config = config.map_err(HandshakeError::Connect)?;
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
