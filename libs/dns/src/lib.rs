//! DNS lookups that the standard library lacks: SRV discovery and reverse DNS (PTR).
//!
//! This crate is internal to Quorate's binaries.

use std::net::IpAddr;

use hickory_resolver::TokioResolver;
pub use hickory_resolver::net::NetError as Error;
use hickory_resolver::proto::rr::RData;

/// Target of an SRV record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SrvTarget {
    /// Host name without the trailing dot.
    pub host: String,
    pub port: u16,
    pub priority: u16,
    pub weight: u16,
}

/// Returns the host names in the PTR records of `address`.
pub async fn reverse_lookup(address: IpAddr) -> Result<Vec<String>, Error> {
    let lookup = system_resolver()?.reverse_lookup(address).await?;
    Ok(lookup
        .answers()
        .iter()
        .filter_map(|record| match &record.data {
            RData::PTR(name) => Some(name.to_string()),
            _ => None,
        })
        .collect())
}

/// A service name and the result of its SRV lookup.
pub type SrvLookup = (String, Result<Vec<SrvTarget>, Error>);

/// SRV records of etcd's client or peer service, with and without TLS.
pub struct SrvRecords {
    /// The `-ssl` service.
    pub tls: SrvLookup,
    pub plain: SrvLookup,
}

/// Looks up `_KIND-ssl._tcp` and `_KIND._tcp`, where `kind` is `etcd-server` or `etcd-client`. If `name` isn't empty,
/// it is appended to both services, for example `_KIND-NAME._tcp`.
pub async fn lookup_srv(kind: &str, name: &str, domain: &str) -> SrvRecords {
    let suffix = if name.is_empty() { String::new() } else { format!("-{name}") };
    let (tls, plain) = (format!("{kind}-ssl{suffix}"), format!("{kind}{suffix}"));
    let (with_tls, without) = futures::join!(srv_targets(&tls, domain), srv_targets(&plain, domain));
    SrvRecords { tls: (tls, with_tls), plain: (plain, without) }
}

/// Returns the SRV targets of `_service._tcp.domain`, sorted by priority. As in Go, an empty result is an error.
async fn srv_targets(service: &str, domain: &str) -> Result<Vec<SrvTarget>, Error> {
    // The trailing dot makes the name fully qualified, so the resolver's search domains don't apply.
    let name = format!("_{service}._tcp.{}.", domain.trim_end_matches('.'));
    let lookup = system_resolver()?.srv_lookup(name).await?;
    let mut targets: Vec<SrvTarget> = lookup
        .answers()
        .iter()
        .filter_map(|record| match &record.data {
            RData::SRV(srv) => Some(SrvTarget {
                host: srv.target.to_string().trim_end_matches('.').to_owned(),
                port: srv.port,
                priority: srv.priority,
                weight: srv.weight,
            }),
            _ => None,
        })
        .collect();
    targets.sort_by(|a, b| (a.priority, &a.host, a.port).cmp(&(b.priority, &b.host, b.port)));
    Ok(targets)
}

/// Creates a resolver from the current system configuration.
fn system_resolver() -> Result<TokioResolver, Error> {
    TokioResolver::builder_tokio()?.build()
}
