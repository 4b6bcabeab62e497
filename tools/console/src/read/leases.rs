//! Leases with their keys, a page at a time.

use bytes::Bytes;
use quorate_client::Error;
use quorate_proto::etcdserverpb::{LeaseLeasesRequest, LeaseTimeToLiveRequest};

use super::Cluster;
use super::concurrent::map_concurrent;

/// Number of leases on a page.
const PAGE_SIZE: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub id: i64,
    /// Remaining TTL in seconds. Zero or negative if the lease has expired.
    pub ttl_s: i64,
    pub granted_s: i64,
    pub keys: Vec<Bytes>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    /// Total number of leases.
    pub count: usize,
    pub rows: Vec<Lease>,
    /// The last id of this page, if there are more.
    pub next: Option<i64>,
}

/// Returns the ids of all leases, sorted.
pub(super) async fn ids(cluster: &Cluster) -> Result<Vec<i64>, Error> {
    let mut ids: Vec<i64> = cluster.call(LeaseLeasesRequest {}).await?.leases.iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    Ok(ids)
}

/// Reads the page of leases with IDs greater than `after`, or the first page.
pub(crate) async fn leases(cluster: &Cluster, after: Option<i64>) -> Result<Leases, Error> {
    let ids = ids(cluster).await?;
    let (page, next) = page(&ids, after);
    let rows = map_concurrent(page.iter().copied(), |id| lease(cluster, id)).await?;
    Ok(Leases { count: ids.len(), rows, next })
}

/// Returns the ids of a page, and the last one if there are more. Ids may be negative.
fn page(ids: &[i64], after: Option<i64>) -> (&[i64], Option<i64>) {
    let start = after.map_or(0, |after| ids.partition_point(|id| *id <= after));
    let rest = &ids[start..];
    let page = &rest[..rest.len().min(PAGE_SIZE)];
    (page, page.last().copied().filter(|_| page.len() < rest.len()))
}

pub(crate) async fn lease(cluster: &Cluster, id: i64) -> Result<Lease, Error> {
    let response = cluster.call(LeaseTimeToLiveRequest { id, keys: true }).await?;
    Ok(Lease { id, ttl_s: response.ttl, granted_s: response.granted_ttl, keys: response.keys })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pagination_covers_every_lease() {
        let ids: Vec<i64> = [i64::MIN, -7].into_iter().chain(1..=120).collect();
        let (mut seen, mut after) = (Vec::new(), None);
        loop {
            let (page, next) = page(&ids, after);
            seen.extend_from_slice(page);
            match next {
                Some(_) => after = next,
                None => break,
            }
        }
        assert_eq!(seen, ids);
        assert_eq!(page(&[], Some(3)), (&[][..], None));
    }
}
