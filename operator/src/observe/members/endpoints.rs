//! Resolves `bootstrap.join.endpoints`. The name of a headless Service yields all its pods.

use std::io;
use std::time::Duration;

use futures::future::join_all;

use crate::desired::name;
use crate::etcd_client::MemberEndpoint;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_ADDRESSES_PER_URL: usize = 16;

/// Returns the addresses of the URLs, and an error message for each URL without any.
pub async fn resolve(urls: &[String]) -> (Vec<MemberEndpoint>, Vec<String>) {
    let (mut targets, mut errors) = (Vec::new(), Vec::new());
    for (url, result) in urls.iter().zip(join_all(urls.iter().map(|url| resolve_one(url))).await) {
        match result {
            Ok(found) => targets.extend(found),
            Err(error) => errors.push(format!("{url} can't be resolved: {error}")),
        }
    }
    (targets, errors)
}

async fn resolve_one(url: &str) -> io::Result<Vec<MemberEndpoint>> {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/');
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    let addresses = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(authority)).await??;
    let targets = addresses.take(MAX_ADDRESSES_PER_URL).map(|address| MemberEndpoint {
        member: url.to_owned(),
        address: address.ip(),
        port: address.port(),
        host: host.to_owned(),
        is_tls: name::is_tls(url),
        has_peer_tls: false,
    });
    Ok(targets.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn urls_yield_addresses_or_errors() {
        let urls = ["https://[::1]:2379/", "http://127.0.0.1:65536", "http://127.0.0.1:1"].map(str::to_owned);
        let (targets, errors) = resolve(&urls).await;
        let found = Vec::from_iter(targets.iter().map(|one| (one.host.as_str(), one.port, one.is_tls)));
        assert_eq!(found, [("[::1]", 2379, true), ("127.0.0.1", 1, false)]);
        assert!(errors.len() == 1 && errors[0].contains(":65536"), "{errors:?}");
    }
}
