//! Reads a key's MVCC history back to the last compaction. etcd has no RPC for it, so each version is read at the mod
//! revision of its successor minus one.

use bytes::Bytes;
use quorate_client::Error;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::mvccpb::KeyValue;

use super::Cluster;

/// Reading stops once the values reach this total size.
const HISTORY_BYTES_MAX: usize = 2 << 20;
pub(crate) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// Versions of a key, the newest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub versions: Vec<KeyValue>,
    pub end: HistoryEnd,
}

/// Why there are no earlier versions in a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum HistoryEnd {
    #[default]
    Created,
    Compacted,
    /// Older versions exist, starting at this revision.
    More(i64),
}

/// Reads at most `limit` versions, and fewer if they are large. The first is that of `revision`, or the current one if
/// that is 0.
pub(crate) async fn history(cluster: &Cluster, key: &Bytes, revision: i64, limit: usize) -> Result<History, Error> {
    let mut versions: Vec<KeyValue> = Vec::new();
    let (mut at, mut bytes) = (revision, 0);
    while versions.len() < limit && bytes < HISTORY_BYTES_MAX {
        match cluster.get(key, at).await {
            Ok((Some(kv), _)) => {
                bytes += kv.value.len();
                let (is_first, written) = (kv.version <= 1, kv.mod_revision);
                versions.push(kv);
                if is_first {
                    return Ok(History { versions, end: HistoryEnd::Created });
                }
                at = written - 1;
            }
            Ok((None, _)) => return Ok(History { versions, end: HistoryEnd::Created }),
            Err(error) if error.message() == Some(COMPACTED) => {
                return Ok(History { versions, end: HistoryEnd::Compacted });
            }
            Err(error) => return Err(error),
        }
    }
    Ok(History { versions, end: HistoryEnd::More(at) })
}

/// Searches for the last version of a key that doesn't exist at `revision`, and returns it without its value. It may
/// miss a version that existed for a short time.
pub(crate) async fn last_before(cluster: &Cluster, key: &Bytes, revision: i64) -> Result<Option<KeyValue>, Error> {
    let request = RangeRequest { key: key.clone(), revision, keys_only: true, ..Default::default() };
    search_back(cluster, request, |_, response| response.kvs.into_iter().next()).await
}

/// Repeats a Range at revisions before its own, and returns the latest match of `find`.
pub(super) async fn search_back<T>(
    cluster: &Cluster,
    request: RangeRequest,
    find: impl Fn(i64, RangeResponse) -> Option<T>,
) -> Result<Option<T>, Error> {
    let mut search = Search::new(request.revision);
    while let Some(at) = search.next() {
        match cluster.range(RangeRequest { revision: at, ..request.clone() }).await {
            Ok(response) => search.record(at, Some(find(at, response))),
            Err(error) if error.message() == Some(COMPACTED) => search.record(at, None),
            Err(error) => return Err(error),
        }
    }
    Ok(search.found)
}

/// Finds the last revision that matches: an exponential search backwards until one does, then a binary search.
struct Search<T> {
    start: i64,
    /// Number of revisions from `start` to the next one to read.
    step: i64,
    /// Lower bound of the binary search: a revision that matches, or that is compacted. 0 until such a
    /// revision is found.
    low: i64,
    /// Upper bound of the binary search: a revision that doesn't match.
    high: i64,
    found: Option<T>,
}

impl<T> Search<T> {
    fn new(revision: i64) -> Self {
        Self { start: revision, step: 1, low: 0, high: revision, found: None }
    }

    /// Returns the next revision to read.
    fn next(&self) -> Option<i64> {
        let at = if self.low > 0 { (self.low + self.high) / 2 } else { (self.start - self.step).max(1) };
        (at > self.low && at < self.high).then_some(at)
    }

    /// Records the result of a read at revision `at`. `None` means that the revision is compacted.
    fn record(&mut self, at: i64, read: Option<Option<T>>) {
        match read {
            Some(Some(found)) => (self.low, self.found) = (at, Some(found)),
            Some(None) => (self.high, self.step) = (at, self.step * 2),
            None => self.low = at,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches for a key that existed from one revision to another.
    fn search(exists: std::ops::Range<i64>, compacted: i64, now: i64) -> (Option<i64>, usize) {
        let mut search = Search::new(now);
        let mut reads = 0;
        while let Some(at) = search.next() {
            reads += 1;
            let kv = KeyValue { mod_revision: at, ..Default::default() };
            search.record(at, (at > compacted).then(|| exists.contains(&at).then_some(kv)));
        }
        (search.found.map(|kv| kv.mod_revision), reads)
    }

    #[test]
    fn deleted_key_is_found_in_logarithmic_reads() {
        let (found, reads) = search(20_000..500_000, 0, 1_000_000);
        assert_eq!(found, Some(499_999));
        assert!(reads < 45, "{reads}");
        assert_eq!(search(5..6, 0, 7).0, Some(5));
    }

    #[test]
    fn search_stops_at_compacted_revision() {
        assert_eq!(search(1..100, 99, 1000).0, None);
        assert_eq!(search(1..100, 50, 1000).0, Some(99));
        assert_eq!(search(0..0, 0, 1).0, None);
        assert!(search(1..2, 900_000, 1_000_000).1 < 60);
    }
}
