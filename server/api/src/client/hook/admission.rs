//! Decides which requests count against a user's limit, and refuses those above it.

use std::time::{Duration, Instant};

use quorate_activity::rate::{Cost, RangePermit};
use quorate_activity::{Call, Kind};
use quorate_policy::{Maxima, v1};
use quorate_store::Store;
use tonic::Status;

use super::request::Description;
use crate::client::auth::Credentials;
use crate::client::member::Member;
use crate::client::policy::exemption::COMPACTION_KEY;
use crate::status;

/// A request is expensive if its ranges read more than either of these.
const EXPENSIVE_KEYS: usize = 100;
const EXPENSIVE_BYTES: usize = 4 << 20;
/// Slows down clients that retry at once. Their refusals would otherwise use as much CPU as their requests.
const REFUSAL_DELAY: Duration = Duration::from_millis(200);

pub async fn admit(
    member: &Member,
    credentials: &Credentials,
    request: &Description,
) -> Result<Option<RangePermit>, Status> {
    if member.store().policy().rules(quorate_policy::Kind::Limit).is_empty() {
        return Ok(None);
    }
    let client = member.client(credentials);
    let maxima = member.user_limits(client.name());
    if maxima == Maxima::default() {
        return Ok(None);
    }
    let limit = &v1::limit(client.name().as_bytes(), maxima);
    let Some(cost) = cost(member.store(), &request.call) else { return Ok(None) };
    let is_expensive = limit.max_expensive_ranges > 0 && is_expensive(member, request).await?;
    match member.hook().rates.admit(limit, cost, is_expensive, Instant::now()) {
        Ok(permit) => Ok(permit),
        Err(exceeded) => {
            let refusal = exceeded.refusal(client.name());
            member.count_refusal(&refusal);
            member.hook().metrics.rate_limited.inc();
            Err(delayed(status::with_rule(exceeded.status(cost), &refusal)).await)
        }
    }
}

pub async fn delayed(refusal: Status) -> Status {
    tokio::time::sleep(REFUSAL_DELAY).await;
    refusal
}

/// Returns `None` for a request that is never limited.
fn cost(store: &Store, call: &Call) -> Option<Cost> {
    match call.kind {
        Kind::Read if is_health_check(store, call) => None,
        Kind::Read => Some(Cost::Read),
        Kind::Write
            if !call.keys.is_empty()
                && call.keys.iter().all(|range| range.key == COMPACTION_KEY && range.range_end.is_empty()) =>
        {
            None
        }
        Kind::Write | Kind::Delete | Kind::Lease => Some(Cost::Write),
        // etcd's client doesn't create a refused watcher again.
        Kind::Watch => None,
        Kind::Renewal | Kind::Login | Kind::Admin | Kind::Maintenance | Kind::Status => None,
    }
}

/// `etcdctl endpoint health` reads `health`, and kube-apiserver the missing key `PREFIX/health`.
fn is_health_check(store: &Store, call: &Call) -> bool {
    let [range] = &call.keys[..] else { return false };
    let is_missing = || store.try_count(&range.key, &[]) != Some(1);
    range.range_end.is_empty() && (range.key == "health" || (range.key.ends_with(b"/health") && is_missing()))
}

async fn is_expensive(member: &Member, request: &Description) -> Result<bool, Status> {
    if request.scans.is_empty() {
        return Ok(false);
    }
    let (store, scans) = (member.store().clone(), request.scans.clone());
    let measure = move || {
        let (mut keys, mut bytes) = (0, 0);
        scans.into_iter().any(|mut scan| {
            scan.limit = scan.limit.min(EXPENSIVE_KEYS as i64 + 1);
            let size = store.read_size(&scan);
            (keys, bytes) = (keys + size.pairs, bytes + size.pair_bytes);
            keys > EXPENSIVE_KEYS || bytes > EXPENSIVE_BYTES
        })
    };
    member.short_reads().run(measure).await
}
