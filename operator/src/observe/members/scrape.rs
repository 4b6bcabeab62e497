//! Reads a member's position in the Raft log from its metrics port, which needs no login.
//!
//! Without a quorum, a member accepts no login, and after a restart it serves no RPC at all. Disaster recovery must
//! choose the survivor all the same. The Status RPC also lacks the log's last entry.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_rpc::metrics;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;

use super::etcd::EndpointStatus;
use crate::desired::name::METRICS_PORT;
use crate::etcd_client::MemberEndpoint;

const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Returns the member's id, and a status with only its name, its cluster, its role, and how far its log and its store
/// reach.
pub async fn status(target: &MemberEndpoint) -> Option<(u64, EndpointStatus)> {
    let address = SocketAddr::new(target.address, METRICS_PORT.try_into().ok()?);
    let address = Address::parse(&address.to_string(), false).ok()?;
    let text =
        tokio::time::timeout(SCRAPE_TIMEOUT, metrics::scrape(&Dialer::default(), &address, MAX_RESPONSE_BYTES)).await;
    parse(&target.member, &text.ok()?.ok()?)
}

fn parse(member: &str, text: &str) -> Option<(u64, EndpointStatus)> {
    let id = metrics::label(text, "etcd_server_id", "server_id")?;
    let cluster_id = metrics::timeline(text).and_then(|name| u64::from_str_radix(name.split('-').next()?, 16).ok());
    let status = EndpointStatus {
        cluster_id: cluster_id.unwrap_or_default(),
        auth_revision: metrics::auth_revision(text),
        revision_before_expiry: metrics::value(text, "quorate_server_revision_before_lease_expiry")
            .map(|revision| revision as i64)
            .filter(|revision| *revision > 0),
        last_entry: metrics::last_entry(text),
        revision: metrics::value(text, "etcd_debugging_mvcc_current_revision").unwrap_or_default() as i64,
        applied: metrics::value(text, "etcd_server_proposals_applied_total").unwrap_or_default() as u64,
        member: member.to_owned(),
        committed: metrics::value(text, "etcd_server_proposals_committed_total")? as u64,
        is_learner: metrics::value(text, "etcd_server_is_learner")? > 0.0,
        ..EndpointStatus::default()
    };
    Some((u64::from_str_radix(id, 16).ok()?, status))
}

#[cfg(test)]
mod tests {
    use quorate_format::position::Position;

    use super::*;

    #[test]
    fn commit_index_is_parsed_in_exponent_notation() {
        let metrics = "# TYPE etcd_server_id gauge\netcd_server_id{server_id=\"1f\"} 1\netcd_server_is_learner 0\n";
        assert_eq!(parse("a-1", metrics), None);
        let (id, status) =
            parse("a-1", &format!("{metrics}etcd_server_proposals_committed_total 1.234567e+06\n")).unwrap();
        assert_eq!((id, status.committed, status.is_learner), (0x1f, 1_234_567, false));
        assert_eq!(status.last_entry, None);
    }

    #[test]
    fn last_entry_is_parsed() {
        let metrics = "etcd_server_id{server_id=\"1f\"} 1\netcd_server_is_learner 0\n\
            etcd_server_proposals_committed_total 7\nquorate_server_last_entry_term 2\nquorate_server_last_entry_index 9\n";
        assert_eq!(parse("a-1", metrics).unwrap().1.last_entry, Some(Position::new(2, 9)));
    }
}
