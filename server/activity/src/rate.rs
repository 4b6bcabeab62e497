//! Enforces users' request rates and concurrent expensive ranges on this member.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_policy::{Maximum, Refusal};
use quorate_proto::policy::UserLimit;
use tonic::Status;

/// An idle user may send the requests of this period at once.
const BURST: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cost {
    Read,
    Write,
}

/// The limit that a request exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Exceeded {
    #[error("{0} reads per second")]
    Reads(u32),
    #[error("{0} writes per second")]
    Writes(u32),
    #[error("{0} concurrent expensive ranges")]
    ExpensiveRanges(u32),
}

impl Exceeded {
    pub fn refusal(self, user: &str) -> Refusal {
        let (maximum, value) = match self {
            Self::Reads(value) => (Maximum::Reads, value),
            Self::Writes(value) => (Maximum::Writes, value),
            Self::ExpensiveRanges(value) => (Maximum::ExpensiveRanges, value),
        };
        Refusal::for_user(user, maximum, value.into())
    }

    /// etcd's client retries a read with backoff after `Unavailable`, unless it knows the message. It never retries a
    /// write, so writes get the exact `ErrTooManyRequests`, which tells applications that nothing was written.
    pub fn status(self, cost: Cost) -> Status {
        match cost {
            Cost::Read => Status::unavailable(format!("etcdserver: too many requests: the user's limit is {self}")),
            Cost::Write => Status::resource_exhausted("etcdserver: too many requests"),
        }
    }
}

/// Counts as one running expensive range until it is dropped.
pub struct RangePermit {
    _running: Arc<()>,
}

#[derive(Default)]
pub struct RateLimiter {
    /// Has only users and verified CNs, so clients can't make it grow.
    users: Mutex<HashMap<String, User>>,
}

struct User {
    reads: TokenBucket,
    writes: TokenBucket,
    /// Each [`RangePermit`] holds a clone.
    running: Arc<()>,
}

impl RateLimiter {
    /// Admits a request, with a permit if it is expensive. A refused request uses up nothing.
    pub fn admit(
        &self,
        limit: &UserLimit,
        cost: Cost,
        is_expensive: bool,
        now: Instant,
    ) -> Result<Option<RangePermit>, Exceeded> {
        let mut users = self.users.lock();
        let full = TokenBucket { full_at: now };
        let user = users.entry(limit.user.clone()).or_insert_with(|| User {
            reads: full,
            writes: full,
            running: Arc::default(),
        });
        let needs_permit = is_expensive && limit.max_expensive_ranges > 0;
        if needs_permit && Arc::strong_count(&user.running) > limit.max_expensive_ranges as usize {
            return Err(Exceeded::ExpensiveRanges(limit.max_expensive_ranges));
        }
        match cost {
            Cost::Read if !user.reads.take(limit.reads_per_second, now) => Err(Exceeded::Reads(limit.reads_per_second)),
            Cost::Write if !user.writes.take(limit.writes_per_second, now) => {
                Err(Exceeded::Writes(limit.writes_per_second))
            }
            Cost::Read | Cost::Write => Ok(needs_permit.then(|| RangePermit { _running: user.running.clone() })),
        }
    }
}

#[derive(Clone, Copy)]
struct TokenBucket {
    full_at: Instant,
}

impl TokenBucket {
    fn take(&mut self, per_second: u32, now: Instant) -> bool {
        let Some(interval) = Duration::from_secs(1).checked_div(per_second) else { return true };
        let full_at = self.full_at.max(now) + interval;
        let has_token = full_at <= now + BURST;
        if has_token {
            self.full_at = full_at;
        }
        has_token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(user: &str) -> UserLimit {
        UserLimit { user: user.to_owned(), reads_per_second: 0, writes_per_second: 10, max_expensive_ranges: 2 }
    }

    #[test]
    fn each_user_gets_one_burst_and_then_the_rate() {
        let (limiter, start) = (RateLimiter::default(), Instant::now());
        let admitted = |user, cost, ms| {
            let now = start + Duration::from_millis(ms);
            (0..100).filter(|_| limiter.admit(&limit(user), cost, false, now).is_ok()).count()
        };
        assert_eq!(admitted("a", Cost::Write, 0), 10);
        assert_eq!(admitted("b", Cost::Write, 0), 10);
        assert_eq!(admitted("a", Cost::Read, 0), 100);
        assert_eq!(admitted("a", Cost::Write, 300), 3);
        assert_eq!(admitted("a", Cost::Write, 60_000), 10);
    }

    #[test]
    fn expensive_range_counts_until_its_permit_is_dropped() {
        let limiter = RateLimiter::default();
        let admit = |is_expensive| limiter.admit(&limit("a"), Cost::Read, is_expensive, Instant::now());
        let (first, _second) = (admit(true).unwrap(), admit(true).unwrap());
        assert_eq!(admit(true).err(), Some(Exceeded::ExpensiveRanges(2)));
        assert!(admit(false).is_ok());
        drop(first);
        assert!(admit(true).is_ok());
    }
}
