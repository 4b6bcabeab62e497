//! Builds the tree from range requests, for servers that have only etcd's API.

use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::insight::UsageRequest;
use quorate_usage::{TreeBuilder, Usage};
use tonic::Status;

use super::Report;
use crate::key_range::{KeyRange, next_key};
use crate::{Client, Error};

/// Intended size of a response. Requests can limit only the number of keys, so it is estimated from the last page.
const PAGE_BYTES: u64 = 8 << 20;
const FIRST_PAGE_KEYS: u64 = 32;
/// etcd counts all remaining keys for each page, so small pages are slow. Large ones are risky where values grow.
const MAX_PAGE_KEYS: u64 = 5000;

/// Reads all pages at one revision. The reads are serializable, so they need no quorum.
pub(super) async fn scan(client: &mut Client, request: &UsageRequest) -> Result<Report, Error> {
    let mut tree = TreeBuilder::new(request).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let KeyRange { key, range_end } = KeyRange::with_prefix(request.prefix.clone());
    let mut range = RangeRequest { key, range_end, serializable: true, ..RangeRequest::default() };
    let mut page_keys = FIRST_PAGE_KEYS;
    loop {
        let page = client.call(RangeRequest { limit: page_keys as i64, ..range.clone() }).await?;
        if range.revision == 0 {
            range.revision = page.header.map_or(0, |header| header.revision);
        }
        let mut page_bytes = 0;
        for pair in &page.kvs {
            let live_bytes = (pair.key.len() + pair.value.len()) as u64;
            tree.add(&pair.key, Usage { keys: 1, live_bytes, history_bytes: 0 });
            page_bytes += live_bytes;
        }
        let Some(last) = page.kvs.last().filter(|_| page.more) else {
            return Ok(Report { revision: range.revision, root: tree.finish(), is_partial: false, has_history: false });
        };
        range.key = next_key(&last.key);
        page_keys = (page_keys * PAGE_BYTES / page_bytes.max(1)).clamp(1, MAX_PAGE_KEYS.min(2 * page_keys));
    }
}
