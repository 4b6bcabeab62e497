//! Checks that a call comes from a member of this cluster and is meant for this member. IP addresses are reused.
//! Without the check, a leader could count acknowledgements from a member of another cluster.

use std::time::Duration;

use http::HeaderMap;
use quorate_consensus::{CLUSTER_ID_HEADER, FROM_HEADER, Identity, NO_MEMBER, TO_HEADER};
use quorate_telemetry::throttle::Throttle;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

static MEMBER_WARNINGS: Throttle = Throttle::new(WARNING_INTERVAL);
static CLUSTER_WARNINGS: Throttle = Throttle::new(WARNING_INTERVAL);
/// Rate limit for each kind of mismatch warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Checks the headers of a call, and returns the id of the member that calls.
pub fn check(metadata: &MetadataMap, local: Identity) -> Result<u64, Status> {
    let cluster_id = id(metadata, CLUSTER_ID_HEADER)?;
    if cluster_id != local.cluster_id {
        if CLUSTER_WARNINGS.allows() {
            tracing::warn!(
                local_cluster_id = format!("{:x}", local.cluster_id),
                remote_cluster_id = format!("{cluster_id:x}"),
                "request cluster ID mismatch"
            );
        }
        let mut refusal = Status::new(Code::FailedPrecondition, "etcdserver: cluster ID mismatch");
        if let Ok(local) = format!("{:x}", local.cluster_id).parse() {
            refusal.metadata_mut().insert(CLUSTER_ID_HEADER, local);
        }
        return Err(refusal);
    }
    let (member_id, from) = (id(metadata, TO_HEADER)?, id(metadata, FROM_HEADER)?);
    if member_id != local.member_id {
        // Rate-limit the warning: the peer retries about ten times per second.
        if member_id != NO_MEMBER && MEMBER_WARNINGS.allows() {
            tracing::warn!(
                local_member_id = format!("{:x}", local.member_id),
                remote_peer_id_stream_handler = format!("{:x}", local.member_id),
                remote_peer_id_header = format!("{member_id:x}"),
                remote_peer_id_from = format!("{from:x}"),
                cluster_id = format!("{cluster_id:x}"),
                note = "rejected peer request addressed to a different member ID",
                "ignored streaming request; ID mismatch"
            );
        }
        return Err(Status::new(Code::FailedPrecondition, format!("this is member {:x}", local.member_id)));
    }
    Ok(from)
}

/// Returns the id of the member that the call claims to come from. Returns `None` for calls from other clusters.
pub fn caller(headers: &HeaderMap, local: Identity) -> Option<u64> {
    let id = |name| u64::from_str_radix(headers.get(name)?.to_str().ok()?, 16).ok();
    (id(CLUSTER_ID_HEADER)? == local.cluster_id).then(|| id(FROM_HEADER)).flatten()
}

fn id(metadata: &MetadataMap, name: &'static str) -> Result<u64, Status> {
    metadata
        .get(name)
        .and_then(|value| value.to_str().ok())
        .and_then(|value| u64::from_str_radix(value, 16).ok())
        .ok_or_else(|| Status::invalid_argument(format!("the peer protocol requires a valid header {name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_rpc_requires_matching_cluster_and_member_id() {
        let local = Identity { cluster_id: 0xcafe, member_id: 7 };
        let headers = |cluster: &str, to: &str| {
            let mut metadata = MetadataMap::new();
            metadata.insert(CLUSTER_ID_HEADER, cluster.parse().unwrap());
            metadata.insert(TO_HEADER, to.parse().unwrap());
            metadata.insert(FROM_HEADER, "8".parse().unwrap());
            metadata
        };
        assert!(check(&headers("cafe", "7"), local).is_ok());
        assert_eq!(check(&headers("cafe", "8"), local).unwrap_err().code(), Code::FailedPrecondition);
        assert_eq!(check(&headers("beef", "7"), local).unwrap_err().code(), Code::FailedPrecondition);
        assert_eq!(check(&headers("zz", "7"), local).unwrap_err().code(), Code::InvalidArgument);
        assert_eq!(check(&MetadataMap::new(), local).unwrap_err().code(), Code::InvalidArgument);
    }
}
