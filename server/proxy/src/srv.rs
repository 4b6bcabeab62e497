//! `--discovery-srv` of the gateway and the gRPC proxy.

use quorate_dns::SrvTarget;

/// Returns the members of `domain` with their URL schemes, and the reasons why others may be missing.
pub async fn members(domain: &str, name: &str, allow_plain: bool) -> (Vec<(&'static str, SrvTarget)>, Vec<String>) {
    let services = quorate_dns::lookup_srv("etcd-client", name, domain).await;
    let mut found = Vec::new();
    let mut reasons = Vec::new();
    for (scheme, (_, targets)) in [("https", services.tls), ("http", services.plain)] {
        match targets {
            Ok(_) if scheme == "http" && !allow_plain => {
                reasons.push("members without TLS are skipped, see --insecure-discovery".to_owned());
            }
            Ok(targets) => found.extend(targets.into_iter().map(|target| (scheme, target))),
            Err(error) => reasons.push(error.to_string()),
        }
    }
    (found, reasons)
}
