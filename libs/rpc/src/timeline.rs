//! Reads the timeline that a member reports with its status.

use prost::Message;
use quorate_proto::etcdserverpb::StatusResponse;
use quorate_proto::timeline::Timeline;
use tonic::Response;

/// Returns `None` for etcd, and for a cluster that began before release 0.3.0.
pub fn from_status(response: &Response<StatusResponse>) -> Option<Timeline> {
    Timeline::decode(response.metadata().get_bin(Timeline::HEADER)?.to_bytes().ok()?).ok()
}
