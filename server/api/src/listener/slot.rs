//! Limits the number of connections, and keeps room for root.
//!
//! A connection's user is unknown until its first request. So at the limit, anybody gets a spare slot, but only root
//! can keep it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use quorate_activity::open::Connection;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

const SPARE_SLOTS: usize = 32;
/// Short, because root queues behind leaked clients, which reconnect and stay silent.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(500);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Time to send a refusal, which is delayed.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(250);

/// The spare slots. Clones share them.
#[derive(Clone)]
pub struct Spare {
    permits: Arc<Semaphore>,
    has_auth: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Spare {
    pub fn new(has_auth: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { permits: Arc::new(Semaphore::new(SPARE_SLOTS)), has_auth: Arc::new(has_auth) }
    }
}

pub(super) struct Slot {
    permit: OwnedSemaphorePermit,
    regular: Arc<Semaphore>,
}

impl Slot {
    pub async fn acquire(regular: &Arc<Semaphore>, spare: Option<&Spare>) -> Option<Self> {
        let spare = async { spare.filter(|spare| (spare.has_auth)())?.permits.clone().acquire_owned().await.ok() };
        let permit = tokio::select! {
            biased;
            permit = regular.clone().acquire_owned() => permit.ok()?,
            Some(permit) = spare => permit,
        };
        Some(Self { permit, regular: regular.clone() })
    }

    /// Holds the slot, and returns only if the connection must be closed.
    pub async fn hold(mut self, connection: &Connection) {
        if !Arc::ptr_eq(self.permit.semaphore(), &self.regular) {
            tokio::select! {
                biased;
                Ok(permit) = self.regular.clone().acquire_owned() => drop(std::mem::replace(&mut self.permit, permit)),
                false = await_root(connection) => return,
            }
            connection.is_spare.store(false, Ordering::Relaxed);
        }
        std::future::pending().await
    }
}

/// Returns whether root has used the connection in time.
async fn await_root(connection: &Connection) -> bool {
    connection.is_spare.store(true, Ordering::Relaxed);
    tokio::select! {
        false = sleep(SILENCE_TIMEOUT).map(|()| connection.has_request.load(Ordering::Relaxed)) => {}
        () = sleep(LOGIN_TIMEOUT) => {}
        () = connection.drain.cancelled() => sleep(REFUSAL_TIMEOUT).await,
    }
    connection.has_root.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_login_in_progress_gets_time() {
        let (connection, started) = (Connection::default(), tokio::time::Instant::now());
        await_root(&connection).await;
        connection.has_request.store(true, Ordering::Relaxed);
        await_root(&connection).await;
        connection.drain_if_unused();
        await_root(&connection).await;
        assert_eq!(started.elapsed(), SILENCE_TIMEOUT + LOGIN_TIMEOUT + REFUSAL_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn spare_slot_is_kept_only_by_root_or_until_a_regular_one_is_free() {
        for (is_root, freed, is_closed) in [(false, 0, true), (true, 0, false), (false, 1, false)] {
            let (regular, connection) = (Arc::new(Semaphore::new(0)), Connection::default());
            assert!(Slot::acquire(&regular, Some(&Spare::new(|| false))).now_or_never().is_none());
            let slot = Slot::acquire(&regular, Some(&Spare::new(|| true))).await.unwrap();
            connection.has_root.store(is_root, Ordering::Relaxed);
            regular.add_permits(freed);
            assert_eq!(tokio::time::timeout(2 * LOGIN_TIMEOUT, slot.hold(&connection)).await.is_ok(), is_closed);
        }
    }
}
