//! Builds the tree from range requests, for servers that have only etcd's API.

use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::insight::UsageRequest;
use quorate_usage::{TreeBuilder, Usage};
use tonic::Status;

use super::Report;
use crate::key_range::KeyRange;
use crate::scan::Scan;
use crate::{Client, Error};

/// Reads all pages at one revision. The reads are serializable, so they need no quorum.
pub(super) async fn scan(client: &mut Client, request: &UsageRequest) -> Result<Report, Error> {
    let mut tree = TreeBuilder::new(request).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let mut scan = Scan::values(KeyRange::with_prefix(request.prefix.clone()), 0);
    while let Some(batch) = scan.next_batch(|range| client.call(RangeRequest { serializable: true, ..range })).await? {
        for pair in batch {
            let live_bytes = (pair.key.len() + pair.value.len()) as u64;
            tree.add(&pair.key, Usage { keys: 1, live_bytes, history_bytes: 0, versions: 0 });
        }
    }
    Ok(Report { revision: scan.revision(), root: tree.finish(), is_partial: false, has_history: false })
}
