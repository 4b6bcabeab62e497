//! Hashing and comparison of passwords. Both are slow by design, so they run one at a time. During a flood of wrong passwords, comparisons
//! have low priority. At other times they don't: on a busy machine, logins would miss their time limit.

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

/// Largest number of passwords that may wait to be compared for one user. At etcd's default cost of 10, the last one waits for
/// about a second.
const WAITING_OF_A_USER: usize = 16;

/// This many wrong passwords within [`FLOOD_TIME`] are a flood.
const FLOOD: usize = 10;
const FLOOD_TIME: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct Passwords {
    /// bcrypt cost, from 4 to 31. Each step doubles the time.
    cost: u32,
    /// Permit for hashing, granted in order of arrival. For each user, only one comparison at a time waits for it. Many guesses
    /// for one user therefore delay the login of another user by at most one comparison.
    turn: Arc<Semaphore>,
    /// Comparisons in progress, by the stored hash. `None` is the key for all unknown users.
    lines: Arc<Mutex<HashMap<Option<String>, Line>>>,
    failures: Arc<Mutex<Failures>>,
}

/// Times of the last wrong passwords, the oldest first.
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

/// Comparisons in progress for one user.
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

    /// Removes comparisons that are complete or have no waiting caller. Returns true if others remain.
    fn is_waiting(&mut self) -> bool {
        self.asked.retain(|_, answer| answer.upgrade().is_some_and(|answer| answer.peek().is_none()));
        !self.asked.is_empty()
    }
}

impl Passwords {
    pub fn new(cost: u32) -> Self {
        Self { cost, turn: Arc::new(Semaphore::new(1)), lines: Arc::default(), failures: Arc::default() }
    }

    /// Returns the bcrypt hash of a password, in the version that etcd writes. Errors have the text of Go's bcrypt, which etcd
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

    /// Returns true if the password matches the hash. `None` stands for an unknown user. The caller must not notice the
    /// difference.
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
            // A refusal would reveal that the user is unknown. All of these comparisons fail, so any of them serves.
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
                // Counted on the thread, because the caller may have disconnected.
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

/// Runs `work` on another thread, with low priority if it `gives_way`. Holds the turn until the work is complete, even if the caller has
/// disconnected.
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
    /// Hash that is compared for unknown users, so that the comparison takes the same time.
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
    async fn only_many_wrong_passwords_are_a_flood_and_it_ends_by_itself() {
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
    async fn work_has_low_priority_only_if_it_gives_way() {
        let niceness = || rustix::process::getpriority_process(Some(rustix::thread::gettid())).unwrap();
        for (gives_way, expected) in [(false, niceness()), (true, niceness().max(10))] {
            let turn = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
            assert_eq!(run(turn, gives_way, niceness).await.unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn many_wrong_passwords_of_one_user_wait_for_each_other_and_let_others_in() {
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
        // The comparison for the other user was requested last, but only one runs before it. The rest isn't polled yet, so it can't end.
        assert!(!wrong.remove(0).await.unwrap());
        let others = tokio::time::timeout(Duration::from_secs(30), others).await;
        assert!(others.expect("all that was tried on the one user came first").unwrap());
        assert!(join_all(wrong).await.into_iter().all(|is_right| !is_right.unwrap()));
        assert!(join_all(right).await.into_iter().all(|is_right| is_right.unwrap()));
        // Completed comparisons make room for new ones.
        assert!(!ask(&flooded, "the next").unwrap().await.unwrap());
    }

    #[tokio::test]
    async fn an_unknown_user_is_refused() {
        let passwords = Passwords::new(COST);
        assert!(!passwords.check(String::new(), None).await.unwrap());
    }
}
