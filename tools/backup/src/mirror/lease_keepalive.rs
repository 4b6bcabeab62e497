//! Sends lease keepalives to the target.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::error::{Error, Side};
use super::lease::Leases;
use super::member::Member;

/// Interval between checks for leases to renew. The shortest lease lasts 1 s.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of renewals in flight.
const IN_FLIGHT_MAX: usize = 64;
/// Maximum number of leases renewed after one check.
const BATCH_MAX: usize = 4096;
const RPC_TIMEOUT: Duration = Duration::from_secs(10);

/// Renews the target's leases.
pub(super) struct LeaseRenewer {
    target: Member,
    leases: Leases,
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    responses: Streaming<LeaseKeepAliveResponse>,
}

impl LeaseRenewer {
    /// Opens the keepalive stream by renewing the lease `first`, because members send no response headers before the
    /// first request.
    async fn open(target: Member, leases: Leases, first: i64) -> Result<Self, Error> {
        let (requests, receiver) = mpsc::channel(IN_FLIGHT_MAX);
        // The channel is empty, so it has space for the request.
        let _ = requests.try_send(LeaseKeepAliveRequest { id: first });
        let mut client = LeaseClient::new(target.session.connection().transport());
        let responses =
            target.with_timeout(RPC_TIMEOUT, client.lease_keep_alive(ReceiverStream::new(receiver))).await?;
        Ok(Self { target, leases, requests, responses: responses.into_inner() })
    }

    /// Renews the given leases once. Returns how many of them still exist.
    ///
    /// Each call opens a new stream, because a stream's auth token can't be replaced when it expires.
    pub(super) async fn renew_once(target: Member, leases: Leases, ids: &[i64]) -> Result<usize, Error> {
        let Some((first, _)) = ids.split_first() else { return Ok(0) };
        target.with_login(|| async { Self::open(target.clone(), leases.clone(), *first).await?.renew(ids).await }).await
    }

    /// Renews leases when they are due, until that fails.
    pub(super) async fn run(target: Member, leases: Leases) -> Result<Infallible, Error> {
        let mut ticker = tokio::time::interval(CHECK_INTERVAL);
        ticker.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticker.tick().await;
            let due = leases.due(Instant::now(), BATCH_MAX);
            Self::renew_once(target.clone(), leases.clone(), &due).await?;
        }
    }

    /// Renews `ids`, the first of which has opened the stream.
    async fn renew(mut self, ids: &[i64]) -> Result<usize, Error> {
        let mut waiting = ids.iter().skip(1).peekable();
        let mut in_flight: usize = 1;
        let mut renewed = 0;
        while in_flight > 0 || waiting.peek().is_some() {
            while in_flight < IN_FLIGHT_MAX
                && let Some(&&id) = waiting.peek()
                && self.requests.try_send(LeaseKeepAliveRequest { id }).is_ok()
            {
                waiting.next();
                in_flight += 1;
            }
            let response = self.target.with_timeout(RPC_TIMEOUT, self.responses.message()).await?;
            let LeaseKeepAliveResponse { id, ttl, .. } = response.ok_or(Error::StreamClosed(Side::Target))?;
            in_flight = in_flight.saturating_sub(1);
            if ttl > 0 {
                self.leases.renewed(id, ttl, Instant::now());
                renewed += 1;
            } else {
                self.leases.remove(id);
            }
        }
        Ok(renewed)
    }
}
