//! Backend quota (space quota, NOSPACE alarm): estimates how much a request grows the database and checks that it fits,
//! by etcd's rules.

use std::time::Duration;

use quorate_format::go_size::format_size;
use quorate_proto::served::etcdserverpb as pb;
use tonic::Status;

/// Estimated storage overhead per key-value pair: its index entry and metadata.
const PAIR_OVERHEAD_BYTES: usize = 256;
pub const LEASE_BYTES: usize = 64;
/// How long writes wait after the disks have filled up. `etcdctl` gives up after five seconds.
const RECLAIM_TIME: Duration = Duration::from_secs(3);
const RECLAIM_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The reason why the database may not grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoSpace {
    /// A majority of members have a full disk.
    DisksFull,
    /// The database would reach its quota.
    Quota { size_bytes: u64, quota_bytes: u64 },
}

/// Returns whether most disks are still full once the members have had time to reclaim space. They purge their WAL when
/// their disk fills up, which usually frees enough. A single member gets that time too, while `is_filling`.
pub async fn disks_stay_full(full_for: impl Fn() -> Option<Duration>, is_filling: impl Fn() -> bool) -> bool {
    let mut waited = Duration::ZERO;
    loop {
        match full_for() {
            Some(time) if time >= RECLAIM_TIME => return true,
            None if waited >= RECLAIM_TIME || !is_filling() => return false,
            _ => waited += RECLAIM_POLL_INTERVAL,
        }
        // The box keeps this rare case out of every write's future.
        Box::pin(tokio::time::sleep(RECLAIM_POLL_INTERVAL)).await;
    }
}

/// Returns why a request that adds `cost_bytes` doesn't fit, or `None` if it does. A zero-cost request always fits, so
/// that deletes can free space. The size is read last, because it may change while the request waits for the disks.
pub async fn check<E>(
    cost_bytes: usize,
    disks_stay_full: impl Future<Output = bool>,
    size_bytes: impl Future<Output = Result<u64, E>>,
    quota_bytes: Option<u64>,
) -> Result<Option<NoSpace>, E> {
    if cost_bytes == 0 {
        return Ok(None);
    }
    let (disks_are_full, size_bytes) = (disks_stay_full.await, size_bytes.await?);
    if disks_are_full {
        return Ok(Some(NoSpace::DisksFull));
    }
    let reached = quota_bytes.filter(|quota| size_bytes + cost_bytes as u64 >= *quota);
    Ok(reached.map(|quota_bytes| NoSpace::Quota { size_bytes, quota_bytes }))
}

/// Logs that the database has reached its quota, as etcd does.
pub fn log_exceeded(size_bytes: u64, quota_bytes: u64, refusal: &Status) {
    tracing::warn!(
        quota_size_bytes = quota_bytes,
        quota_size = format_size(quota_bytes),
        current_db_size_bytes = size_bytes,
        error = refusal.message(),
        note = "raised the NOSPACE alarm: the database has reached its quota",
        "message exceeded backend quota; raising alarm"
    );
}

pub fn put(request: &pb::PutRequest) -> usize {
    PAIR_OVERHEAD_BYTES + request.key.len() + request.value.len()
}

/// Returns the larger estimate of the two branches.
pub fn txn(request: &pb::TxnRequest) -> usize {
    branch(&request.success).max(branch(&request.failure))
}

fn branch(ops: &[pb::RequestOp]) -> usize {
    ops.iter()
        .map(|op| match &op.request {
            Some(pb::request_op::Request::RequestPut(request)) => put(request),
            Some(pb::request_op::Request::RequestTxn(request)) => txn(request),
            _ => 0,
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use futures::FutureExt;
    use quorate_telemetry::capture;

    use super::*;
    use crate::status;

    fn check(cost_bytes: usize, disks_are_full: bool, size_bytes: u64, quota_bytes: Option<u64>) -> Option<NoSpace> {
        let checked = super::check::<()>(cost_bytes, ready(disks_are_full), ready(Ok(size_bytes)), quota_bytes);
        checked.now_or_never().unwrap().unwrap()
    }

    #[tokio::test]
    async fn write_that_has_waited_for_the_disks_is_checked_against_the_size_after_that() {
        let size_bytes = Cell::new(0);
        let wait = async {
            tokio::task::yield_now().await;
            size_bytes.set(100);
            false
        };
        let refusal = super::check::<()>(1, wait, async { Ok(size_bytes.get()) }, Some(100)).await;
        assert_eq!(refusal, Ok(Some(NoSpace::Quota { size_bytes: 100, quota_bytes: 100 })));
    }

    #[test]
    fn delete_only_txn_is_accepted_when_out_of_space() {
        let deletion = pb::request_op::Request::RequestDeleteRange(pb::DeleteRangeRequest::default());
        let deletes = pb::TxnRequest { success: vec![pb::RequestOp { request: Some(deletion) }], ..Default::default() };
        assert_eq!(check(txn(&deletes), true, 100, Some(100)), None);
        assert_eq!(check(txn(&deletes), false, 100, Some(100)), None);
    }

    #[test]
    fn exceeded_quota_is_logged_like_etcd() {
        let lines = capture::lines(|| log_exceeded(2_000_000_000, 2_147_483_648, &status::no_space()));
        assert_eq!(
            lines,
            [concat!(
                r#"{"level":"warn","msg":"message exceeded backend quota; raising alarm","quota-size-bytes":2147483648,"#,
                r#""quota-size":"2.1 GB","current-db-size-bytes":2000000000,"#,
                r#""error":"etcdserver: mvcc: database space exceeded","#,
                r#""note":"raised the NOSPACE alarm: the database has reached its quota"}"#
            )]
        );
    }

    #[test]
    fn write_is_rejected_at_quota_or_when_disks_are_full() {
        assert_eq!(check(9, false, 90, Some(100)), None);
        assert_eq!(check(10, false, 90, Some(100)), Some(NoSpace::Quota { size_bytes: 90, quota_bytes: 100 }));
        assert_eq!(check(10, false, 90, None), None);
        assert_eq!(check(1, true, 0, None), Some(NoSpace::DisksFull));
    }

    #[tokio::test(start_paused = true)]
    async fn writes_wait_only_just_after_the_disks_have_filled_up() {
        let write = async |full_before, full_until| {
            let started = tokio::time::Instant::now();
            let full_for = || Some(full_before + started.elapsed()).filter(|time| *time < full_until);
            (disks_stay_full(full_for, || false).await, started.elapsed())
        };
        let (zero, brief, long) = (Duration::ZERO, Duration::from_secs(1), Duration::MAX);
        assert_eq!(write(zero, zero).await, (false, zero));
        assert_eq!(write(zero, brief).await, (false, brief));
        assert_eq!(write(zero, long).await, (true, RECLAIM_TIME));
        assert_eq!(write(RECLAIM_TIME, long).await, (true, zero));

        let started = tokio::time::Instant::now();
        assert_eq!((disks_stay_full(|| None, || true).await, started.elapsed()), (false, RECLAIM_TIME));
    }
}
