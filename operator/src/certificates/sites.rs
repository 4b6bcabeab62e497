//! Finds the members of a spanning cluster that other sites manage. A site that changed its CA before they trust the new
//! one would be cut off from them.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use quorate_tls::client::Connector;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;
use rustls::ClientConfig;
use serde::Deserialize;

use super::probe::{Port, ProbeFailure};
use crate::desired::name;
use crate::etcd_client::MemberEndpoint;
use crate::kubernetes::api_error::format_error;

const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_BODY_BYTES: usize = 1 << 20;

/// An entry of `/members` on the peer port. Unlike the RPC, that needs no login.
#[derive(Deserialize)]
struct Listed {
    #[serde(default)]
    name: String,
    #[serde(default, rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(default, rename = "clientURLs")]
    client_urls: Vec<String>,
}

/// Returns the TLS ports of the members that aren't in `own`. `tls` has the current peer certificate.
pub(super) async fn remote_ports(
    own: &[MemberEndpoint],
    tls: Option<Arc<ClientConfig>>,
) -> Result<Vec<Port>, ProbeFailure> {
    let dialer = tls.map(|config| Dialer::new(Connector::fixed(config))).unwrap_or_default().with_http1();
    let mut result = Ok(Vec::new());
    for member in own {
        let why = match tokio::time::timeout(TIMEOUT, list(&dialer, member)).await {
            Ok(Ok(listed)) => return Ok(ports(&listed, own)),
            Ok(Err(error)) => format!("it doesn't list the members of the other sites: {}", format_error(&*error)),
            Err(_) => format!("port {} doesn't respond", name::PEER_PORT),
        };
        result = Err(ProbeFailure { member: member.member.clone(), why, is_rejection: false });
    }
    result
}

async fn list(
    dialer: &Dialer,
    member: &MemberEndpoint,
) -> Result<Vec<Listed>, Box<dyn std::error::Error + Send + Sync>> {
    let address = Address::parse(&format!("{}:{}", member.host, name::PEER_PORT), member.has_peer_tls)?;
    let response = dialer.get(&address.with_ip(member.address), "/members").await?;
    Ok(serde_json::from_slice(&Limited::new(response.into_body(), MAX_BODY_BYTES).collect().await?.to_bytes())?)
}

fn ports(listed: &[Listed], own: &[MemberEndpoint]) -> Vec<Port> {
    // A member without a name has never started.
    let is_remote = |one: &&Listed| !one.name.is_empty() && own.iter().all(|member| member.member != one.name);
    let port = |member: &str, urls: &[String], is_peer| {
        let address = Address::parse(urls.iter().find(|url| name::is_tls(url))?, true).ok()?;
        let host = address.uri().host()?.trim_matches(['[', ']']).to_owned();
        let port = address.uri().port_u16().unwrap_or(443);
        Some(Port { member: member.to_owned(), address: host.clone(), port, host, is_peer, is_remote: true })
    };
    let both = |one: &Listed| [port(&one.name, &one.peer_urls, true), port(&one.name, &one.client_urls, false)];
    listed.iter().filter(is_remote).flat_map(both).flatten().collect()
}
