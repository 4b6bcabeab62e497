//! The cluster client that all pages share.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use quorate_backoff::Backoff;
use quorate_client::key_range::KeyRange;
use quorate_client::{Call, Client, Error};
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::insight::{AuditRequest, AuditResponse};
use quorate_proto::mvccpb::KeyValue;
use tokio::time::{Instant, sleep, timeout_at};

use super::Listing;

/// Time after which listing stops and returns a partial page.
const LIST_TIME_BUDGET: Duration = Duration::from_millis(1500);
/// How long a member has to report whether it has a leader.
const LEADER_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a member waits for the audit records of an unresponsive one.
const AUDIT_SEARCH_TIME: Duration = Duration::from_secs(5);
/// The error for a request above the user's limit. The member hasn't executed it, so a retry is safe.
const TOO_MANY_REQUESTS: &str = "etcdserver: too many requests";
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));

/// A client that several pages can use at the same time.
#[derive(Clone)]
pub(crate) struct Cluster {
    /// Each RPC uses a clone, which shares the connection and auth token of the previous RPC.
    client: Rc<RefCell<Client>>,
    is_serializable: bool,
    is_undo: bool,
}

impl Cluster {
    pub(crate) fn new(client: Client) -> Self {
        Self { client: Rc::new(RefCell::new(client)), is_serializable: false, is_undo: false }
    }

    /// Returns a handle whose reads of keys are serializable: they need no quorum, but may be stale.
    pub(crate) fn serializable(&self) -> Self {
        Self { is_serializable: true, ..self.clone() }
    }

    pub(crate) fn is_serializable(&self) -> bool {
        self.is_serializable
    }

    /// Returns whether the cluster appears to have lost quorum: at least one endpoint responds, but none has a leader.
    ///
    /// Also switches the shared client to the best endpoint found. An endpoint with a leader is preferred to one that
    /// only responds.
    pub(crate) async fn is_leaderless(&self) -> bool {
        let check = |mut client: Client| async move {
            (client.has_leader(Instant::now() + LEADER_CHECK_TIMEOUT).await, client)
        };
        let (mut best, current) = check(self.client()).await;
        let mut checks: FuturesUnordered<_> = current.per_endpoint().map(check).collect();
        while best != Some(true)
            && let Some((has_leader, client)) = checks.next().await
        {
            if has_leader > best {
                best = has_leader;
                *self.client.borrow_mut() = client;
            }
        }
        best == Some(false)
    }

    /// Runs `work`, but cancels it and returns `None` if there is no leader. Checks first, and then at each `interval`.
    pub(crate) async fn with_leader<T>(&self, interval: Duration, work: impl Future<Output = T>) -> Option<T> {
        if self.is_leaderless().await {
            return None;
        }
        tokio::select! {
            done = work => Some(done),
            () = self.wait_for_leader_loss(interval) => None,
        }
    }

    pub(crate) async fn wait_for_leader_loss(&self, interval: Duration) {
        sleep(interval).await;
        while !self.is_leaderless().await {
            sleep(interval).await;
        }
    }

    /// Logs in, if there is a password. After a failure, the next RPC tries again.
    pub(crate) async fn log_in(&self, timeout: Duration) -> Result<(), Error> {
        let mut client = self.client();
        let mut result = client.log_in_until(Instant::now() + timeout).await;
        if result.as_ref().is_err_and(Error::is_no_leader) && !self.is_leaderless().await {
            client = self.client();
            result = client.log_in_until(Instant::now() + timeout).await;
        }
        *self.client.borrow_mut() = client;
        result
    }

    /// Returns a client for a stream, or for other endpoints.
    pub(crate) fn client(&self) -> Client {
        let mut client = self.client.borrow().clone();
        client.is_undo = self.is_undo;
        client
    }

    /// Returns a handle with which root's writes are exempt from the quotas.
    pub(crate) fn for_undo(&self) -> Self {
        Self { is_undo: true, ..self.clone() }
    }

    /// Sends an RPC with the deadline from `--command-timeout`.
    pub(crate) async fn call<C: Call>(&self, request: C) -> Result<C::Response, Error> {
        let deadline = self.client.borrow().deadline();
        self.call_until(request, deadline).await
    }

    /// Sends an RPC, with retries while it is rate limited. If it times out, later RPCs fail over to the next endpoint.
    pub(crate) async fn call_until<C: Call>(&self, request: C, deadline: Instant) -> Result<C::Response, Error> {
        let mut client = self.client();
        let mut backoff = BACKOFF;
        let response = loop {
            let response = client.call_until(request.clone(), deadline).await;
            let is_limited = response.as_ref().is_err_and(|error| error.message() == Some(TOO_MANY_REQUESTS));
            if !is_limited || timeout_at(deadline, backoff.wait()).await.is_err() {
                break response;
            }
        };
        match &response {
            Ok(_) => {}
            Err(Error::Deadline(_)) => client.next_endpoint(),
            Err(_) => return response,
        }
        *self.client.borrow_mut() = client;
        response
    }

    pub(crate) async fn audit(&self, request: AuditRequest) -> Result<AuditResponse, Error> {
        self.call_until(request, self.client().deadline() + AUDIT_SEARCH_TIME).await
    }

    /// Sends a Range with this handle's consistency.
    pub(crate) async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        self.call(RangeRequest { serializable: request.serializable || self.is_serializable, ..request }).await
    }

    /// Reads a page of the keys with a prefix, from the key `start` on.
    pub(crate) async fn list(&self, prefix: Bytes, start: Bytes) -> Result<Listing, Error> {
        let started = Instant::now();
        let mut listing = Listing::new(prefix, start);
        while let Some(request) = listing.next_request() {
            if started.elapsed() > LIST_TIME_BUDGET && listing.children.len() > 1 {
                listing.finish();
                break;
            }
            listing.on_response(self.range(request).await?);
        }
        Ok(listing)
    }

    /// Reads a key at a revision, or the current one if that is 0. Also returns the current revision.
    pub(crate) async fn get(&self, key: &Bytes, revision: i64) -> Result<(Option<KeyValue>, i64), Error> {
        let response = self.range(RangeRequest { key: key.clone(), revision, ..Default::default() }).await?;
        let revision = response.header.map(|header| header.revision).unwrap_or_default();
        Ok((response.kvs.into_iter().next(), revision))
    }

    /// Counts the keys with a prefix, and returns the first of them without their values.
    pub(crate) async fn first_keys(&self, prefix: &Bytes, limit: i64) -> Result<RangeResponse, Error> {
        let KeyRange { key, range_end } = KeyRange::with_prefix(prefix.clone());
        self.range(RangeRequest { key, range_end, limit, keys_only: true, ..Default::default() }).await
    }
}
