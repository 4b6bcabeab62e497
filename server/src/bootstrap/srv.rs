//! DNS discovery (`--discovery-srv`): finds the initial members in a domain's SRV records.
//!
//! `_etcd-server-ssl._tcp` records give https URLs, and `_etcd-server._tcp` records http URLs. Either may be missing.
//! The record that resolves to an advertised peer URL gets this member's name, and the others are numbered in order.

use std::net::SocketAddr;

use quorate_config::{Config, Scheme, Url};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to resolve --initial-advertise-peer-urls {url}")]
    Advertised { url: String, source: std::io::Error },
    #[error(
        "error querying DNS SRV records for _{service} of --discovery-srv={domain}: {reason}; check the records and \
         the name servers in /etc/resolv.conf"
    )]
    Query { service: String, domain: String, reason: String },
    #[error(
        "cannot find local etcd member {name:?} in SRV records: none of {found} is one of \
         --initial-advertise-peer-urls={advertised}{details}"
    )]
    LocalMemberMissing { name: String, found: String, advertised: String, details: String },
}

/// Returns the members in `--initial-cluster` format.
pub async fn list(config: &Config, domain: &str) -> Result<String, Error> {
    let mut own = Vec::new();
    for url in &config.advertise_peer_urls {
        let address = first_address(url.host(), url.port()).await;
        own.push((address.map_err(|source| Error::Advertised { url: url.to_string(), source })?, url));
    }
    let name = config.discovery_srv_name.as_deref().unwrap_or_default();
    let services = quorate_dns::lookup_srv("etcd-server", name, domain).await;
    let secured = members(Scheme::Https, services.tls, domain, &config.name, &own).await;
    let plain = members(Scheme::Http, services.plain, domain, &config.name, &own).await;
    let ServiceMembers { members: found, skipped } = match (secured, plain) {
        (Err(first), Err(second)) => {
            tracing::warn!(error = %second, "found no members without TLS in DNS");
            return Err(first);
        }
        (secured, plain) => {
            let (mut secured, plain) = (secured.unwrap_or_default(), plain.unwrap_or_default());
            secured.members.extend(plain.members);
            secured.skipped.extend(plain.skipped);
            secured
        }
    };
    for member in &found {
        tracing::info!(node = member.as_str(), "got bootstrap from DNS for etcd-server");
    }
    let list = found.join(",");
    let is_own = |member: &String| member.strip_prefix(&config.name).is_some_and(|rest| rest.starts_with('='));
    match found.iter().any(is_own) {
        true => Ok(list),
        false => {
            let advertised = quorate_config::url::join(&config.advertise_peer_urls);
            let details = skipped.iter().map(|reason| format!("; {reason}")).collect();
            Err(Error::LocalMemberMissing { name: config.name.clone(), found: list, advertised, details })
        }
    }
}

#[derive(Default)]
struct ServiceMembers {
    /// The members, each as `name=url`.
    members: Vec<String>,
    /// Reasons why records were left out.
    skipped: Vec<String>,
}

/// Finds the members in the records of one service.
async fn members(
    scheme: Scheme,
    (service, targets): quorate_dns::SrvLookup,
    domain: &str,
    own_name: &str,
    own: &[(SocketAddr, &Url)],
) -> Result<ServiceMembers, Error> {
    let failed = |reason: String| Error::Query { service: service.clone(), domain: domain.to_owned(), reason };
    let targets = targets.map_err(|error| failed(error.to_string()))?;
    let mut found = ServiceMembers::default();
    let mut nameless = 0;
    for target in targets {
        let host = match target.host.contains(':') {
            true => format!("[{}]", target.host),
            false => target.host.clone(),
        };
        let url = format!("{}://{host}:{}", scheme.as_str(), target.port);
        let address = match first_address(&target.host, target.port).await {
            Ok(address) => address,
            Err(error) => {
                tracing::warn!(host = target.host, %error, "a host in the SRV records has no address");
                found.skipped.push(format!("{}: {error}", target.host));
                continue;
            }
        };
        let name = match own.iter().find(|(known, _)| *known == address) {
            Some((_, expected)) if expected.scheme() != scheme => {
                found.skipped.push(format!(
                    "bootstrap at {url} from DNS for {service} has scheme mismatch with expected peer {expected}"
                ));
                continue;
            }
            Some(_) => own_name.to_owned(),
            None => {
                nameless += 1;
                (nameless - 1).to_string()
            }
        };
        found.members.push(format!("{name}={url}"));
    }
    match found.members.is_empty() {
        true => Err(failed(found.skipped.join("; "))),
        false => Ok(found),
    }
}

/// Returns the first address of a host. Prefers IPv4, as Go's resolver does.
async fn first_address(host: &str, port: u16) -> std::io::Result<SocketAddr> {
    let mut addresses: Vec<SocketAddr> = tokio::net::lookup_host((host, port)).await?.collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    addresses.into_iter().next().ok_or_else(|| std::io::Error::other("no address"))
}
