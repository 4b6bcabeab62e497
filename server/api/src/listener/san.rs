//! Verifies a peer certificate's SANs against the peer's IP address, by etcd's rules.
//!
//! A certificate without SANs matches any address. Otherwise an IP SAN must equal the address, or a DNS SAN must
//! resolve to it or match its reverse DNS name.

use std::net::IpAddr;
use std::time::Duration;

use futures::stream::{self, FuturesUnordered, StreamExt};
use quorate_tls::net::dial::Resolution;
use quorate_tls::peer::SubjectAltNames;

/// After this, a peer is checked against the last known addresses, so that it can reconnect while DNS is down.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

pub async fn check(names: &SubjectAltNames, remote: IpAddr) -> Result<(), String> {
    let remote = remote.to_canonical();
    if names.is_empty() || names.ips.iter().any(|ip| ip.to_canonical() == remote) {
        return Ok(());
    }
    if names.dns.is_empty() {
        let ips: Vec<String> = names.ips.iter().map(IpAddr::to_string).collect();
        return Err(format!("x509: certificate is valid for {}, not {remote}", ips.join(", ")));
    }
    let (wildcards, exact): (Vec<_>, Vec<_>) = names.dns.iter().partition(|name| name.starts_with("*."));
    // Concurrent, because a certificate that all members share has many names, and each lookup may be slow.
    let forward: FuturesUnordered<_> = exact.into_iter().map(|name| resolves_to(name, remote)).collect();
    let reverse = stream::once(has_reverse_name(remote, &names.dns));
    // Without a wildcard, the reverse lookup is rarely needed.
    let mut lookups =
        if wildcards.is_empty() { forward.chain(reverse).boxed() } else { stream::select(forward, reverse).boxed() };
    let mut failures = Vec::new();
    while let Some(result) = lookups.next().await {
        match result {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) => failures.push(error),
        }
    }
    Err(format!(
        "tls: \"{remote}\" does not match any of DNSNames {:?} (lookup errors: {})",
        names.dns,
        failures.join("; ")
    ))
}

async fn resolves_to(name: &str, remote: IpAddr) -> Result<bool, String> {
    let found = match tokio::time::timeout(LOOKUP_TIMEOUT, quorate_tls::lookup(name, 0)).await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(_)) | Err(_) => quorate_tls::resolve(name, 0, Resolution::LastKnown).await,
    };
    Ok(found.map_err(|error| format!("{name}: {error}"))?.iter().any(|address| address.ip().to_canonical() == remote))
}

async fn has_reverse_name(remote: IpAddr, names: &[String]) -> Result<bool, String> {
    let found = quorate_dns::reverse_lookup(remote).await.map_err(|error| error.to_string())?;
    Ok(found.iter().any(|found| names.iter().any(|name| matches_san(found, name))))
}

/// Returns true if a reverse DNS name matches a DNS SAN. As in etcd, a wildcard matches any number of labels here.
fn matches_san(found: &str, name: &str) -> bool {
    let (found, name) = (found.trim_end_matches('.').to_ascii_lowercase(), name.to_ascii_lowercase());
    match name.strip_prefix('*') {
        Some(suffix) if suffix.starts_with('.') => found.len() > suffix.len() && found.ends_with(suffix),
        _ => found == name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dns: &[&str], ips: &[&str]) -> SubjectAltNames {
        SubjectAltNames {
            dns: dns.iter().map(|name| (*name).to_owned()).collect(),
            ips: ips.iter().map(|ip| ip.parse().unwrap()).collect(),
        }
    }

    #[tokio::test]
    async fn peer_address_must_match_ip_or_dns_san() {
        let local: IpAddr = "127.0.0.1".parse().unwrap();
        assert!(check(&names(&[], &[]), local).await.is_ok());
        assert!(check(&names(&[], &["10.0.0.1", "127.0.0.1"]), local).await.is_ok());
        assert!(check(&names(&["localhost"], &["10.0.0.1"]), "::ffff:127.0.0.1".parse().unwrap()).await.is_ok());
        let refused = check(&names(&[], &["10.0.0.1"]), local).await.unwrap_err();
        assert_eq!(refused, "x509: certificate is valid for 10.0.0.1, not 127.0.0.1");
    }

    #[test]
    fn reverse_dns_name_matches_exact_and_wildcard_sans() {
        for (found, name) in [
            ("m1.example.com.", "M1.example.com"),
            ("a.example.com.", "*.example.com"),
            ("a.b.example.com", "*.example.com"),
        ] {
            assert!(matches_san(found, name), "{found} {name}");
        }
        for (found, name) in [
            ("example.com", "*.example.com"),
            ("aexample.com", "*.example.com"),
            ("m1.example.com", "example.com"),
            ("a", "*"),
        ] {
            assert!(!matches_san(found, name), "{found} {name}");
        }
    }
}
