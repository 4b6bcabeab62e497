//! Scrapes the members' plaintext metrics port through the API server's pod proxy.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_operator::desired::name::METRICS_PORT;

use crate::Error;
use crate::kube_client::KubeClient;

/// A member that takes longer is reported without metrics.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);

/// The metrics of a member that the report needs.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Gauges {
    pub committed: Option<u64>,
    pub applied: Option<u64>,
    pub database_bytes: Option<u64>,
    pub quota_bytes: Option<u64>,
}

/// Returns the metrics of all members that respond. Returns an error if the user isn't allowed to use the proxy.
pub async fn read(access: &KubeClient, pods: &[String]) -> Result<BTreeMap<String, Gauges>, Error> {
    let responses = join_all(pods.iter().map(async |pod| (pod.clone(), scrape(access, pod).await))).await;
    let mut gauges = BTreeMap::new();
    for (pod, response) in responses {
        match response {
            Some(Ok(text)) => drop(gauges.insert(pod, parse(&text))),
            // A 403 applies to all pods in the namespace. Any other error means that this member is starting or
            // terminating.
            Some(Err(error)) => {
                if let refusal @ Error::Forbidden { .. } = access.subresource_error("get", "pods/proxy", error) {
                    return Err(refusal);
                }
            }
            None => {}
        }
    }
    Ok(gauges)
}

async fn scrape(access: &KubeClient, pod: &str) -> Option<kube::Result<String>> {
    let path = format!("/api/v1/namespaces/{}/pods/{pod}:{METRICS_PORT}/proxy/metrics", access.namespace);
    let request = http::Request::get(path).body(Vec::new()).ok()?;
    tokio::time::timeout(SCRAPE_TIMEOUT, access.client.request_text(request)).await.ok()
}

pub fn parse(text: &str) -> Gauges {
    let find = |name| quorate_rpc::metrics::value(text, name).filter(|value| *value >= 0.0).map(|value| value as u64);
    Gauges {
        committed: find("etcd_server_proposals_committed_total"),
        applied: find("etcd_server_proposals_applied_total"),
        database_bytes: find("etcd_mvcc_db_total_size_in_bytes"),
        quota_bytes: find("etcd_server_quota_backend_bytes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_gauges_by_exact_name_including_exponent_notation() {
        let text = "# TYPE etcd_server_proposals_committed_total gauge\netcd_server_proposals_committed_total 1.234567e+06\n\
            etcd_server_proposals_applied_total 1234560\netcd_mvcc_db_total_size_in_bytes_more 9\n\
            etcd_mvcc_db_total_size_in_bytes 2.097152e+07\n";
        assert_eq!(
            parse(text),
            Gauges {
                committed: Some(1_234_567),
                applied: Some(1_234_560),
                database_bytes: Some(20 << 20),
                quota_bytes: None
            }
        );
        assert_eq!(parse("<html>no metrics</html>"), Gauges::default());
    }
}
