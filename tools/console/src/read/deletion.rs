//! Finds the revision before keys of a prefix were deleted.

use bytes::Bytes;
use quorate_client::Error;
use quorate_client::key_range::KeyRange;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::insight::{AuditRecord, AuditRequest};

use super::Cluster;
use super::versions::search_back;

const RECORDS_MAX: u32 = 1000;
/// A user's requests with shorter pauses count as one deletion: scripts delete key by key, and the console in batches.
const PAUSE_MAX_US: i64 = 2_000_000;

/// Returns the revision before the last deletion up to `revision`, which must not be compacted.
pub(crate) async fn before_deletion(cluster: &Cluster, prefix: &Bytes, revision: i64) -> Result<Option<i64>, Error> {
    let range = KeyRange::with_prefix(prefix.clone());
    let kinds = vec!["delete".to_owned()];
    let request = AuditRequest { prefix: prefix.clone(), kinds, limit: RECORDS_MAX, ..Default::default() };
    // Without records, as on etcd, the search below still works.
    let mut records = cluster.audit(request).await.unwrap_or_default().records;
    records.retain(|record| !is_routine(record));
    let recorded = last_deletion(&records, &range, revision);
    let KeyRange { key, range_end } = range;
    let request = RangeRequest { key, range_end, revision, count_only: true, ..Default::default() };
    let remaining = cluster.range(request.clone()).await?.count;
    let counted = search_back(cluster, request, |at, response| (response.count > remaining).then_some(at)).await?;
    // Counts miss keys that existed only briefly. Records miss the requests of a member that is down or has restarted.
    Ok(recorded.filter(|(_, last)| counted < Some(*last)).map(|(first, _)| first - 1).or(counted))
}

/// Returns the first and last revision of the last deletion up to `revision`. The newest record comes first.
fn last_deletion(records: &[AuditRecord], prefix: &KeyRange, revision: i64) -> Option<(i64, i64)> {
    let user = |record: &AuditRecord| record.client.clone().map(|client| (client.user, client.certificate));
    let is_partial = |record: &AuditRecord| !deleted_ranges(record).any(|range| range.includes(prefix));
    let records: Vec<&AuditRecord> =
        records.iter().filter(|record| record.deleted > 0 && record.revision <= revision).collect();
    let mut deletions = records.chunk_by(|later, earlier| {
        later.unix_us - earlier.unix_us < PAUSE_MAX_US
            && user(later) == user(earlier)
            && is_partial(later)
            && is_partial(earlier)
    });
    let revisions = deletions.next()?.iter().map(|record| record.revision);
    revisions.clone().min().zip(revisions.max())
}

/// Returns true for the end of a lease, a lock or a leadership, which nobody restores.
pub(crate) fn is_routine(record: &AuditRecord) -> bool {
    matches!(&*record.method, "LeaseExpiry" | "Unlock" | "Resign")
}

pub(crate) fn deleted_ranges(record: &AuditRecord) -> impl Iterator<Item = KeyRange> {
    let deleted = record.keys.iter().filter(|range| range.access == "delete");
    deleted.map(|range| KeyRange { key: range.key.clone(), range_end: range.range_end.clone() })
}

#[cfg(test)]
mod tests {
    use quorate_proto::insight::{AuditedRange, Client};

    use super::*;

    fn record(revision: i64, second: i64, user: &str, range_end: &'static str) -> AuditRecord {
        AuditRecord {
            revision,
            unix_us: second * 1_000_000,
            client: Some(Client { user: user.to_owned(), ..Default::default() }),
            keys: vec![AuditedRange { access: "delete".to_owned(), key: "/a/".into(), range_end: range_end.into() }],
            deleted: 1,
            ..Default::default()
        }
    }

    fn start(records: &[AuditRecord], revision: i64) -> Option<i64> {
        last_deletion(records, &KeyRange::with_prefix("/a/".into()), revision).map(|(first, _)| first)
    }

    #[test]
    fn deletion_spans_requests_of_one_user_until_a_pause() {
        let records = [record(9, 61, "a", ""), record(8, 60, "a", ""), record(5, 9, "a", ""), record(4, 9, "b", "")];
        assert_eq!([9, 7, 4, 3].map(|revision| start(&records, revision)), [Some(8), Some(5), Some(4), None]);
    }

    #[test]
    fn deletion_of_whole_prefix_stands_alone_and_its_repetition_is_ignored() {
        let repeated = AuditRecord { deleted: 0, ..record(9, 1, "a", "/a0") };
        assert_eq!(start(&[repeated, record(8, 1, "a", "/a0"), record(7, 1, "a", "")], 9), Some(8));
    }
}
