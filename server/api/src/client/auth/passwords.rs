//! bcrypt password hashing and verification. Both are slow by design, so they run one at a time.
//!
//! During a flood of failed logins, verification runs at low CPU priority. Otherwise it runs at normal priority, so
//! that logins don't time out on a busy machine.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use quorate_machine::{background, threads};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use crate::status;

/// bcrypt ignores all bytes after this length.
const MAX_PASSWORD_BYTES: usize = 72;

/// Maximum number of queued password checks per user. At etcd's default cost of 10, the last waits for about a second.
const MAX_PENDING_PER_USER: usize = 16;

/// Number of failed logins within [`FLOOD_WINDOW`] that counts as a flood.
const FLOOD_THRESHOLD: usize = 10;
const FLOOD_WINDOW: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct Passwords {
    /// bcrypt cost, from 4 to 31. Each step doubles the time.
    cost: u32,
    /// FIFO semaphore that serializes bcrypt runs. At most one check per user waits on it, so a brute-force attack on
    /// one user delays another user's login by at most one check.
    semaphore: Arc<Semaphore>,
    /// Pending checks, keyed by the user's stored hash. All unknown users share the key `None`.
    queues: Arc<Mutex<HashMap<Option<String>, UserQueue>>>,
    failures: Arc<Mutex<Failures>>,
}

/// Times of the most recent failed logins, oldest first.
#[derive(Default)]
struct Failures(VecDeque<Instant>);

impl Failures {
    fn add(&mut self, now: Instant) {
        if self.0.len() == FLOOD_THRESHOLD {
            self.0.pop_front();
        }
        self.0.push_back(now);
    }

    fn is_flood(&self, now: Instant) -> bool {
        self.0.len() == FLOOD_THRESHOLD && now.saturating_duration_since(self.0[0]) < FLOOD_WINDOW
    }
}

/// Pending password checks for one user.
struct UserQueue {
    semaphore: Arc<Semaphore>,
    /// Results by password. If a thousand clients reconnect at once with the same password, it is compared only once.
    pending: HashMap<String, WeakShared<PendingCheck>>,
}

type PendingCheck = BoxFuture<'static, Result<bool, Status>>;

impl UserQueue {
    fn new() -> Self {
        Self { semaphore: Arc::new(Semaphore::new(1)), pending: HashMap::new() }
    }

    /// Removes finished and abandoned checks. Returns true if any remain.
    fn prune(&mut self) -> bool {
        self.pending.retain(|_, check| check.upgrade().is_some_and(|check| check.peek().is_none()));
        !self.pending.is_empty()
    }
}

impl Passwords {
    pub fn new(cost: u32) -> Self {
        Self { cost, semaphore: Arc::new(Semaphore::new(1)), queues: Arc::default(), failures: Arc::default() }
    }

    /// Returns the bcrypt hash of a password, in the version that etcd writes. Errors have the messages of Go's bcrypt,
    /// which etcd returns as well.
    pub async fn hash(&self, password: String) -> Result<String, Status> {
        if password.len() > MAX_PASSWORD_BYTES {
            return Err(Status::unknown(format!("bcrypt: password length exceeds {MAX_PASSWORD_BYTES} bytes")));
        }
        let cost = self.cost;
        let permit = self.semaphore.clone().acquire_owned().await.map_err(|_| status::stopped())?;
        let hashed = run(permit, false, move || bcrypt::hash_with_result(password, cost)).await?;
        let hashed = hashed.map_err(|error| Status::unknown(format!("bcrypt: {error}")))?;
        Ok(hashed.format_for_version(bcrypt::Version::TwoA))
    }

    /// Returns true if the password matches the hash. `hash` is `None` for an unknown user, which must be
    /// indistinguishable from a wrong password.
    pub async fn check(&self, password: String, hash: Option<String>) -> Result<bool, Status> {
        self.enqueue(password, hash)?.await
    }

    fn enqueue(&self, password: String, hash: Option<String>) -> Result<Shared<PendingCheck>, Status> {
        let mut queues = self.queues.lock();
        queues.retain(|_, queue| queue.prune());
        let queue = queues.entry(hash.clone()).or_insert_with(UserQueue::new);
        if let Some(check) = queue.pending.get(&password).and_then(WeakShared::upgrade) {
            return Ok(check);
        }
        if queue.pending.len() >= MAX_PENDING_PER_USER {
            // All unknown users share one queue, so a "queue full" error would reveal that this user doesn't exist.
            // Wait for any check that is already queued instead. Its result is right, because every check for an
            // unknown user fails.
            if hash.is_none()
                && let Some(check) = queue.pending.values().find_map(WeakShared::upgrade)
            {
                return Ok(check);
            }
            return Err(status::raft(quorate_consensus::Error::Overloaded));
        }
        let (user_permit, permit, cost, candidate) =
            (queue.semaphore.clone(), self.semaphore.clone(), self.cost, password.clone());
        let failures = self.failures.clone();
        let compared = async move {
            let _user_permit = user_permit.acquire().await.map_err(|_| status::stopped())?;
            let permit = permit.acquire_owned().await.map_err(|_| status::stopped())?;
            let low_priority = failures.lock().is_flood(Instant::now());
            let compare = move || {
                let is_valid = verify(&candidate, hash.as_deref(), cost);
                // Record the failure on the worker thread, because the caller may have disconnected.
                if !is_valid {
                    failures.lock().add(Instant::now());
                }
                is_valid
            };
            run(permit, low_priority, compare).await
        };
        let check = compared.boxed().shared();
        queue.pending.extend(check.downgrade().map(|check| (password, check)));
        Ok(check)
    }
}

/// Runs `work` on another thread, optionally at low CPU priority. Holds the permit until the work finishes, even if the
/// caller disconnects.
async fn run<T: Send + 'static>(
    permit: OwnedSemaphorePermit,
    low_priority: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let task = move || {
        let _permit = permit;
        work()
    };
    if !low_priority {
        return threads::spawn_blocking(task).await.map_err(|error| Status::internal(error.to_string()));
    }
    let result = background::run("password", move || {
        background::set_preemptible();
        task()
    });
    result.await.map_err(|error| Status::internal(error.to_string()))
}

fn verify(password: &str, hash: Option<&str>, cost: u32) -> bool {
    /// Dummy hash for unknown users, so that timing doesn't reveal whether a user exists.
    static DUMMY_HASH: OnceLock<Option<String>> = OnceLock::new();
    let compared = hash.or_else(|| DUMMY_HASH.get_or_init(|| bcrypt::hash("", cost).ok()).as_deref());
    let is_same = compared.is_some_and(|hash| bcrypt::verify(password, hash).unwrap_or(false));
    hash.is_some() && is_same && password.len() <= MAX_PASSWORD_BYTES
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tonic::Code;

    use super::*;

    const COST: u32 = 4;

    #[tokio::test]
    async fn login_flood_is_detected_at_threshold_and_expires() {
        let passwords = Passwords::new(COST);
        let hash = Some(passwords.hash("right".to_owned()).await.unwrap());
        let started = Instant::now();
        for _ in 0..FLOOD_THRESHOLD {
            assert!(passwords.check("right".to_owned(), hash.clone()).await.unwrap());
            assert!(!passwords.failures.lock().is_flood(started));
            assert!(!passwords.check("wrong".to_owned(), hash.clone()).await.unwrap());
        }
        assert!(passwords.failures.lock().is_flood(started));
        assert!(!passwords.failures.lock().is_flood(Instant::now() + FLOOD_WINDOW));
    }

    #[tokio::test]
    async fn bcrypt_runs_at_low_priority_only_when_requested() {
        let niceness = || rustix::process::getpriority_process(Some(rustix::thread::gettid())).unwrap();
        for (low_priority, expected) in [(false, niceness()), (true, niceness().max(10))] {
            let permit = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
            assert_eq!(run(permit, low_priority, niceness).await.unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn login_flood_on_one_user_does_not_starve_others() {
        let passwords = Passwords::new(COST);
        let hash = async |password: &str| Some(passwords.hash(password.to_owned()).await.unwrap());
        let (flooded, other) = (hash("right").await, hash("another").await);
        let enqueue = |hash: &Option<String>, password: &str| passwords.enqueue(password.to_owned(), hash.clone());
        let running = passwords.semaphore.clone().acquire_owned().await.unwrap();
        let mut wrong: Vec<_> = (1..MAX_PENDING_PER_USER).map(|n| enqueue(&flooded, &n.to_string()).unwrap()).collect();
        let right: Vec<_> = (0..1000).map(|_| enqueue(&flooded, "right").unwrap()).collect();
        assert_eq!(enqueue(&flooded, "one too many").err().unwrap().code(), Code::ResourceExhausted);
        for check in &mut wrong {
            assert!(futures::poll!(check).is_pending());
        }
        let mut others = enqueue(&other, "another").unwrap();
        assert!(futures::poll!(&mut others).is_pending());
        drop(running);
        // The other user's check was queued last, but only one check runs before it. The rest aren't polled yet, so
        // they can't finish first.
        assert!(!wrong.remove(0).await.unwrap());
        let others = tokio::time::timeout(Duration::from_secs(30), others).await;
        assert!(others.expect("the flooded user's checks starved the other user").unwrap());
        assert!(join_all(wrong).await.into_iter().all(|is_valid| !is_valid.unwrap()));
        assert!(join_all(right).await.into_iter().all(|is_valid| is_valid.unwrap()));
        // Finished checks free their queue slots.
        assert!(!enqueue(&flooded, "the next").unwrap().await.unwrap());
    }

    #[tokio::test]
    async fn unknown_user_is_rejected() {
        let passwords = Passwords::new(COST);
        assert!(!passwords.check(String::new(), None).await.unwrap());
    }
}
