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

use super::exchange::Question;
use super::material::{Pair, Trust};
use crate::etcd_client::{Target, client_tls};

const TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the TLS alert with which a member rejects an untrusted certificate.
const ALERT: Duration = Duration::from_millis(300);

/// Settings for probing the members' client or peer port.
pub struct Probe {
    pub port: u16,
    pub is_of_peers: bool,
    /// Certificate that the operator presents.
    pub shows: Pair,
    pub trust: Trust,
    /// Certificate that the members should present.
    pub expects: Pair,
}

/// Why a member failed a probe.
#[derive(Clone, Debug, PartialEq)]
pub struct Doubt {
    pub member: String,
    pub why: String,
    /// Whether the member refused the operator's certificate.
    pub is_refusal: bool,
}

/// Probes all members concurrently and returns the failures.
pub async fn doubts(question: Question, probes: &[Probe], members: &[Target]) -> Vec<Doubt> {
    let dials = members.iter().flat_map(|member| {
        // A member that doesn't use TLS yet will read the Secrets when it starts with TLS.
        let is_secured = |probe: &&Probe| if probe.is_of_peers { member.has_secured_peers } else { member.is_secured };
        probes.iter().filter(is_secured).map(move |probe| dial(question, probe, member))
    });
    join_all(dials).await.into_iter().filter_map(Result::err).collect()
}

async fn dial(question: Question, probe: &Probe, member: &Target) -> Result<(), Doubt> {
    let doubt = |why: String, is_refusal| Doubt { member: member.member.clone(), why, is_refusal };
    let config = config(probe).map_err(|why| doubt(why, false))?;
    let dialled = tokio::time::timeout(TIMEOUT, exchange(config, probe.port, member));
    let shown = match dialled.await {
        Err(_) => return Err(doubt(format!("port {} doesn't respond", probe.port), false)),
        Ok(Err(Failure::Connect(error))) => return Err(doubt(format!("port {}: {error}", probe.port), false)),
        Ok(Err(Failure::Refused(error))) => return Err(doubt(format!("port {}: {error}", probe.port), true)),
        Ok(Ok(shown)) => shown,
    };
    let expected = probe.expects.chain().map_err(|why| doubt(why, false))?;
    match question {
        Question::Shows if shown.as_ref() != expected.first() => {
            Err(doubt(format!("port {} presents its old certificate", probe.port), false))
        }
        Question::Shows | Question::Accepts => Ok(()),
    }
}

fn config(probe: &Probe) -> Result<ClientConfig, String> {
    let Pair { certificate, key } = &probe.shows;
    let mut config = client_tls::config(probe.trust.pem().as_bytes(), certificate.as_bytes(), key.as_bytes())?;
    // Every member port serves HTTP/1.1, so ALPN is unnecessary.
    config.alpn_protocols = Vec::new();
    Ok(config)
}

enum Failure {
    Connect(io::Error),
    Refused(io::Error),
}

/// Connects and returns the member's certificate. In TLS 1.3, a rejection arrives only after the handshake, so this
/// also reads a response. `Dial` isn't used because it exposes neither the certificate nor the alert.
async fn exchange(
    config: ClientConfig,
    port: u16,
    member: &Target,
) -> Result<Option<CertificateDer<'static>>, Failure> {
    let stream = TcpStream::connect((member.address, port)).await.map_err(Failure::Connect)?;
    let host = ServerName::try_from(member.host.clone()).map_err(|error| Failure::Connect(io::Error::other(error)))?;
    let opening = TlsConnector::from(Arc::new(config)).connect(host, stream);
    let mut stream = quorate_tls::explain_handshake(Role::Client, opening).await.map_err(Failure::Refused)?;
    let refused = |error| Failure::Refused(quorate_tls::explain_error(Role::Client, error));
    let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first()).cloned();
    let request = format!("GET /version HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", member.host);
    let shown = shown.map(CertificateDer::into_owned);
    // Wait for an alert before sending: if the member closes the socket with unread data, the reset may discard the
    // alert.
    match tokio::time::timeout(ALERT, stream.read_u8()).await {
        Ok(Err(error)) if is_alert(&error) => return Err(refused(error)),
        // The member trusts the certificate, but closes the connection because the certificate isn't valid for the operator's address.
        Ok(_) => return Ok(shown),
        Err(_) => {}
    }
    stream.write_all(request.as_bytes()).await.map_err(Failure::Connect)?;
    stream.flush().await.map_err(Failure::Connect)?;
    match stream.read_u8().await {
        Err(error) if is_alert(&error) => Err(refused(error)),
        Err(error) => Err(Failure::Connect(error)),
        Ok(_) => Ok(shown),
    }
}

fn is_alert(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(inner, Some(rustls::Error::AlertReceived(_)))
}
