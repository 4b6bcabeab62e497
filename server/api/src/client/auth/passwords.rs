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
const WAITING_OF_A_USER: usize = 16;

/// Number of failed logins within [`FLOOD_TIME`] that counts as a flood.
const FLOOD: usize = 10;
const FLOOD_TIME: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct Passwords {
    /// bcrypt cost, from 4 to 31. Each step doubles the time.
    cost: u32,
    /// FIFO semaphore that serializes bcrypt runs. At most one check per user waits on it, so a brute-force attack on
    /// one user delays another user's login by at most one check.
    turn: Arc<Semaphore>,
    /// Pending checks, keyed by the user's stored hash. All unknown users share the key `None`.
    lines: Arc<Mutex<HashMap<Option<String>, Line>>>,
    failures: Arc<Mutex<Failures>>,
}

/// Times of the most recent failed logins, oldest first.
#[derive(Default)]
struct Failures(VecDeque<Instant>);

impl Failures {
    fn add(&mut self, now: Instant) {
        if self.0.len() == FLOOD {
            self.0.pop_front();
        }
        self.0.push_back(now);
    }

    fn is_flood(&self, now: Instant) -> bool {
        self.0.len() == FLOOD && now.saturating_duration_since(self.0[0]) < FLOOD_TIME
    }
}

/// Pending password checks for one user.
struct Line {
    turn: Arc<Semaphore>,
    /// Results by password. If a thousand clients reconnect at once with the same password, it is compared only once.
    asked: HashMap<String, WeakShared<Answer>>,
}

type Answer = BoxFuture<'static, Result<bool, Status>>;

impl Line {
    fn new() -> Self {
        Self { turn: Arc::new(Semaphore::new(1)), asked: HashMap::new() }
    }

    /// Removes finished and abandoned checks. Returns true if any remain.
    fn is_waiting(&mut self) -> bool {
        self.asked.retain(|_, answer| answer.upgrade().is_some_and(|answer| answer.peek().is_none()));
        !self.asked.is_empty()
    }
}

impl Passwords {
    pub fn new(cost: u32) -> Self {
        Self { cost, turn: Arc::new(Semaphore::new(1)), lines: Arc::default(), failures: Arc::default() }
    }

    /// Returns the bcrypt hash of a password, in the version that etcd writes. Errors have the messages of Go's bcrypt, which etcd
    /// returns as well.
    pub async fn hash(&self, password: String) -> Result<String, Status> {
        if password.len() > MAX_PASSWORD_BYTES {
            return Err(Status::unknown(format!("bcrypt: password length exceeds {MAX_PASSWORD_BYTES} bytes")));
        }
        let cost = self.cost;
        let turn = self.turn.clone().acquire_owned().await.map_err(|_| status::stopped())?;
        let hashed = run(turn, false, move || bcrypt::hash_with_result(password, cost)).await?;
        let hashed = hashed.map_err(|error| Status::unknown(format!("bcrypt: {error}")))?;
        Ok(hashed.format_for_version(bcrypt::Version::TwoA))
    }

    /// Returns true if the password matches the hash. `hash` is `None` for an unknown user, which must be
    /// indistinguishable from a wrong password.
    pub async fn check(&self, password: String, hash: Option<String>) -> Result<bool, Status> {
        self.answer(password, hash)?.await
    }

    fn answer(&self, password: String, hash: Option<String>) -> Result<Shared<Answer>, Status> {
        let mut lines = self.lines.lock();
        lines.retain(|_, line| line.is_waiting());
        let line = lines.entry(hash.clone()).or_insert_with(Line::new);
        if let Some(answer) = line.asked.get(&password).and_then(WeakShared::upgrade) {
            return Ok(answer);
        }
        if line.asked.len() >= WAITING_OF_A_USER {
            // An overload error would reveal that the user is unknown. All checks for unknown users fail, so share any
            // pending one.
            if hash.is_none()
                && let Some(answer) = line.asked.values().find_map(WeakShared::upgrade)
            {
                return Ok(answer);
            }
            return Err(status::raft(quorate_consensus::Error::Overloaded));
        }
        let (own_turn, turn, cost, asked) = (line.turn.clone(), self.turn.clone(), self.cost, password.clone());
        let failures = self.failures.clone();
        let compared = async move {
            let _own_turn = own_turn.acquire().await.map_err(|_| status::stopped())?;
            let turn = turn.acquire_owned().await.map_err(|_| status::stopped())?;
            let gives_way = failures.lock().is_flood(Instant::now());
            let compare = move || {
                let is_right = is_right(&asked, hash.as_deref(), cost);
                // Record the failure on the worker thread, because the caller may have disconnected.
                if !is_right {
                    failures.lock().add(Instant::now());
                }
                is_right
            };
            run(turn, gives_way, compare).await
        };
        let answer = compared.boxed().shared();
        line.asked.extend(answer.downgrade().map(|answer| (password, answer)));
        Ok(answer)
    }
}

/// Runs `work` on another thread, optionally at low CPU priority. Holds the permit until the work finishes, even if the
/// caller disconnects.
async fn run<T: Send + 'static>(
    turn: OwnedSemaphorePermit,
    gives_way: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let in_turn = move || {
        let _turn = turn;
        work()
    };
    if !gives_way {
        return threads::spawn_blocking(in_turn).await.map_err(|error| Status::internal(error.to_string()));
    }
    let worked = background::run("password", move || {
        background::be_interruptible();
        in_turn()
    });
    worked.await.map_err(|error| Status::internal(error.to_string()))
}

fn is_right(password: &str, hash: Option<&str>, cost: u32) -> bool {
    /// Dummy hash for unknown users, so that timing doesn't reveal whether a user exists.
    static DECOY: OnceLock<Option<String>> = OnceLock::new();
    let compared = hash.or_else(|| DECOY.get_or_init(|| bcrypt::hash("", cost).ok()).as_deref());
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
        let begun = Instant::now();
        for _ in 0..FLOOD {
            assert!(passwords.check("right".to_owned(), hash.clone()).await.unwrap());
            assert!(!passwords.failures.lock().is_flood(begun));
            assert!(!passwords.check("wrong".to_owned(), hash.clone()).await.unwrap());
        }
        assert!(passwords.failures.lock().is_flood(begun));
        assert!(!passwords.failures.lock().is_flood(Instant::now() + FLOOD_TIME));
    }

    #[tokio::test]
    async fn bcrypt_runs_at_low_priority_only_when_requested() {
        let niceness = || rustix::process::getpriority_process(Some(rustix::thread::gettid())).unwrap();
        for (gives_way, expected) in [(false, niceness()), (true, niceness().max(10))] {
            let turn = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
            assert_eq!(run(turn, gives_way, niceness).await.unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn login_flood_on_one_user_does_not_starve_others() {
        let passwords = Passwords::new(COST);
        let hash = async |password: &str| Some(passwords.hash(password.to_owned()).await.unwrap());
        let (flooded, other) = (hash("right").await, hash("another").await);
        let ask = |hash: &Option<String>, password: &str| passwords.answer(password.to_owned(), hash.clone());
        let running = passwords.turn.clone().acquire_owned().await.unwrap();
        let mut wrong: Vec<_> = (1..WAITING_OF_A_USER).map(|n| ask(&flooded, &n.to_string()).unwrap()).collect();
        let right: Vec<_> = (0..1000).map(|_| ask(&flooded, "right").unwrap()).collect();
        assert_eq!(ask(&flooded, "one too many").err().unwrap().code(), Code::ResourceExhausted);
        for answer in &mut wrong {
            assert!(futures::poll!(answer).is_pending());
        }
        let mut others = ask(&other, "another").unwrap();
        assert!(futures::poll!(&mut others).is_pending());
        drop(running);
        // The other user's check was queued last, but only one check runs before it. The rest aren't polled yet, so
        // they can't finish first.
        assert!(!wrong.remove(0).await.unwrap());
        let others = tokio::time::timeout(Duration::from_secs(30), others).await;
        assert!(others.expect("the flooded user's checks starved the other user").unwrap());
        assert!(join_all(wrong).await.into_iter().all(|is_right| !is_right.unwrap()));
        assert!(join_all(right).await.into_iter().all(|is_right| is_right.unwrap()));
        // Finished checks free their queue slots.
        assert!(!ask(&flooded, "the next").unwrap().await.unwrap());
    }

    #[tokio::test]
    async fn unknown_user_is_rejected() {
        let passwords = Passwords::new(COST);
        assert!(!passwords.check(String::new(), None).await.unwrap());
    }
}
