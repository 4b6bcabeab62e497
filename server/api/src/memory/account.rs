//! The memory that each client connection holds outside the pools.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_telemetry::throttle::Throttle;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::Memory;
use crate::status;

/// Estimates for tasks, buffers and protocol state.
const CONNECTION_BYTES: usize = 48 << 10;
const STREAM_BYTES: usize = 16 << 10;
const UNARY_BYTES: usize = 8 << 10;
/// The small requests, and the small responses, that a connection may have whatever the others hold.
const ALLOWANCE_BYTES: usize = 256 << 10;
/// How long responses wait for a client that reads none of the earlier ones.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The part of the HTTP/2 connection window that waiting requests can't fill.
const FREE_WINDOW_BYTES: usize = 4 << 20;

static REFUSAL_WARNINGS: LazyLock<Throttle> = LazyLock::new(Throttle::default);

#[derive(Clone, Copy)]
pub(crate) enum Part {
    /// Includes streaming RPCs and their unsent data.
    Connections,
    Requests,
    Responses,
}

#[derive(Default)]
pub(super) struct BytesByPart([AtomicUsize; 3]);

impl BytesByPart {
    pub fn get(&self, part: Part) -> usize {
        self.0[part as usize].load(Relaxed)
    }

    pub fn total(&self) -> usize {
        self.0.iter().map(|bytes| bytes.load(Relaxed)).sum()
    }
}

#[derive(Default)]
pub(super) struct Accounts {
    pub bytes: BytesByPart,
    /// Notified when a part has grown by about 1% of the limit.
    pub grown: Notify,
    open: Mutex<BTreeMap<u64, Weak<Account>>>,
    next_id: AtomicU64,
}

impl Accounts {
    pub fn all(&self) -> Vec<Arc<Account>> {
        self.open.lock().values().filter_map(Weak::upgrade).collect()
    }
}

pub struct Account {
    pub(crate) memory: Arc<Memory>,
    /// What a client can send of a request that waits.
    pub(crate) stream_window_bytes: usize,
    pub(crate) connection_window_bytes: usize,
    pub(super) address: Option<SocketAddr>,
    pub(super) abort: CancellationToken,
    pub(super) bytes: BytesByPart,
    response_allowance: Arc<Semaphore>,
    /// The waits for `response_allowance` that have succeeded.
    response_grants: AtomicU64,
    id: u64,
}

/// Memory that counts for a connection until this is dropped.
pub(crate) struct Charge {
    account: Arc<Account>,
    part: Part,
    bytes: usize,
    _allowance: Option<OwnedSemaphorePermit>,
}

impl Charge {
    pub fn account(&self) -> &Arc<Account> {
        &self.account
    }

    /// Returns whether [`Account::charge_rpc`] has made this charge for a streaming RPC.
    pub(super) fn is_for_stream(&self) -> bool {
        matches!(self.part, Part::Connections)
    }
}

impl Account {
    pub(crate) fn open(memory: &Arc<Memory>, address: Option<SocketAddr>, abort: CancellationToken) -> Arc<Self> {
        let budget = memory.budget();
        let account = Arc::new(Self {
            memory: memory.clone(),
            // Leaves room for about a thousand waiting requests.
            stream_window_bytes: (budget.bytes / 4096).clamp(64 << 10, 1 << 20),
            connection_window_bytes: (budget.limit_bytes / 3).min(1 << 30) + FREE_WINDOW_BYTES,
            address,
            abort,
            bytes: BytesByPart::default(),
            response_allowance: Arc::new(Semaphore::new(ALLOWANCE_BYTES)),
            response_grants: AtomicU64::new(0),
            id: memory.accounts.next_id.fetch_add(1, Relaxed),
        });
        memory.accounts.open.lock().insert(account.id, Arc::downgrade(&account));
        account.add(Part::Connections, CONNECTION_BYTES);
        account
    }

    pub(crate) fn charge(self: &Arc<Self>, part: Part, bytes: usize) -> Charge {
        self.add(part, bytes);
        Charge { account: self.clone(), part, bytes, _allowance: None }
    }

    pub(crate) fn charge_rpc(self: &Arc<Self>, streams: bool) -> Charge {
        if streams { self.charge(Part::Connections, STREAM_BYTES) } else { self.charge(Part::Requests, UNARY_BYTES) }
    }

    /// Returns whether both this connection and the member have many requests in progress.
    pub(super) fn has_request_backlog(&self) -> bool {
        self.bytes.get(Part::Requests) > ALLOWANCE_BYTES
            && self.memory.accounts.bytes.get(Part::Requests) > self.memory.budget().bytes / 16
    }

    /// Refuses the large requests of busy connections first, and never the small requests of the others.
    pub(super) fn charge_request(self: &Arc<Self>, bytes: usize, is_large: bool) -> Result<Charge, Status> {
        let (own, all) = (self.bytes.get(Part::Requests), self.memory.accounts.bytes.get(Part::Requests));
        let limit = self.memory.budget().limit_bytes;
        let fits = match (is_large, own > ALLOWANCE_BYTES) {
            (true, true) => all < limit / 4,
            (true, false) | (false, true) => all < limit / 3,
            (false, false) => true,
        };
        let has_window = own < self.connection_window_bytes - FREE_WINDOW_BYTES;
        if fits && has_window { Ok(self.charge(Part::Requests, bytes)) } else { Err(self.refuse()) }
    }

    /// Returns `None` if the member has many unsent responses, and this connection has used its allowance.
    pub(crate) fn try_charge_response(self: &Arc<Self>, bytes: usize) -> Option<Charge> {
        let mut charge = self.charge(Part::Responses, bytes);
        if self.memory.accounts.bytes.get(Part::Responses) > self.memory.budget().bytes / 16 {
            charge._allowance = Some(self.response_allowance.clone().try_acquire_many_owned(permits(bytes)).ok()?);
        }
        Some(charge)
    }

    /// Waits for the connection's allowance.
    pub(crate) async fn charge_response(self: &Arc<Self>, bytes: usize) -> Result<Charge, Status> {
        let mut wait = pin!(self.response_allowance.clone().acquire_many_owned(permits(bytes)));
        let allowance = loop {
            let grants = self.response_grants.load(Relaxed);
            match tokio::time::timeout(RESPONSE_TIMEOUT, &mut wait).await {
                Ok(allowance) => break allowance,
                Err(_) if self.response_grants.load(Relaxed) == grants => return Err(self.refuse()),
                Err(_) => {}
            }
        };
        self.response_grants.fetch_add(1, Relaxed);
        let mut charge = self.charge(Part::Responses, bytes);
        charge._allowance = allowance.ok();
        Ok(charge)
    }

    fn refuse(&self) -> Status {
        self.memory.refused_requests.fetch_add(1, Relaxed);
        if REFUSAL_WARNINGS.allows() {
            tracing::warn!(
                remote = self.address.map(display),
                "refusing a request for lack of memory; send fewer at once, or raise the memory limit"
            );
        }
        status::raft(quorate_consensus::Error::Overloaded)
    }

    fn add(&self, part: Part, bytes: usize) {
        self.bytes.0[part as usize].fetch_add(bytes, Relaxed);
        let before = self.memory.accounts.bytes.0[part as usize].fetch_add(bytes, Relaxed);
        let step = (self.memory.budget().limit_bytes / 128).next_power_of_two();
        if before / step < (before + bytes) / step {
            self.memory.accounts.grown.notify_one();
        }
    }

    fn remove(&self, part: Part, bytes: usize) {
        self.bytes.0[part as usize].fetch_sub(bytes, Relaxed);
        self.memory.accounts.bytes.0[part as usize].fetch_sub(bytes, Relaxed);
    }
}

fn permits(bytes: usize) -> u32 {
    bytes.min(ALLOWANCE_BYTES) as u32
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Account").finish_non_exhaustive()
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.remove(Part::Connections, CONNECTION_BYTES);
        self.memory.accounts.open.lock().remove(&self.id);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.account.remove(self.part, self.bytes);
    }
}

#[cfg(test)]
pub(super) fn for_test<const N: usize>(hosts: [u8; N]) -> [Arc<Account>; N] {
    let memory = Memory::new(super::Budget { bytes: 96 << 20, limit_bytes: 96 << 20 });
    hosts.map(|host| Account::open(&memory, Some(([127, 0, 0, host], 0).into()), CancellationToken::new()))
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    #[test]
    fn large_requests_of_busy_connection_are_refused_first() {
        let [busy, other] = for_test([1, 1]);
        let fill = |is_large| iter::from_fn(|| busy.charge_request(1 << 20, is_large).ok()).collect::<Vec<_>>();
        let large = fill(true);
        assert!(other.charge_request(1, true).is_ok());
        let small = fill(false);
        assert_eq!((large.len(), small.len()), (24, 8));
        assert!(other.charge_request(1, true).is_err() && other.charge_request(1, false).is_ok());
        drop((large, small, busy));
        assert_eq!(other.memory.accounts.bytes.total(), CONNECTION_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn unread_responses_delay_only_their_connection() {
        let [stalled, other] = for_test([1, 1]);
        let mut unread: Vec<_> = iter::from_fn(|| stalled.try_charge_response(100_000)).collect();
        assert!(other.try_charge_response(100_000).is_some());
        assert!(stalled.charge_response(100_000).await.is_err());
        unread.pop();
        assert!(stalled.charge_response(100_000).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn responses_wait_as_long_as_their_client_reads() {
        let [account] = for_test([1]);
        let respond = async |_| {
            let _charge = account.charge_response(ALLOWANCE_BYTES).await.unwrap();
            tokio::time::sleep(RESPONSE_TIMEOUT / 2).await;
        };
        futures::future::join_all((0..5).map(respond)).await;
    }
}
