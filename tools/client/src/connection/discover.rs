//! `--discovery-srv`: finds endpoints by the SRV records of a domain.

use crate::Error;
use crate::globals::Globals;

/// Replaces the endpoints in the flags with the discovered ones. Endpoints with TLS come first. With
/// `--insecure-discovery=false`, all others are ignored.
pub async fn endpoints(globals: &mut Globals) -> Result<(), Error> {
    let domain = globals.discovery_srv.clone();
    if domain.is_empty() {
        return Ok(());
    }
    let services = quorate_dns::lookup_srv("etcd-client", &globals.discovery_srv_name, &domain).await;
    let mut failures = Vec::new();
    let mut found = Vec::new();
    for (scheme, (_, targets)) in [("https", services.tls), ("http", services.plain)] {
        match targets {
            Ok(targets) => {
                found.extend(targets.iter().map(|target| format!("{scheme}://{}:{}", target.host, target.port)));
            }
            Err(error) => failures.push(error.to_string()),
        }
    }
    if found.is_empty() {
        return Err(Error::Discovery { domain, reason: failures.join("; ") });
    }
    if !globals.insecure_discovery {
        for endpoint in found.extract_if(.., |endpoint| !endpoint.starts_with("https://")) {
            eprintln!("ignoring discovered insecure endpoint \"{endpoint}\"");
        }
    }
    if !found.is_empty() {
        globals.endpoints = found;
    }
    Ok(())
}
