//! Reads the body of a unary request only when there is memory for it. Flow control stops the client meanwhile.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body::{Body, Frame};
use parking_lot::Mutex;
use quorate_activity::Client;
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;
use tower::BoxError;

use super::{Account, Charge, Reservation};
use crate::client::GRPC_HEADER_BYTES;
use crate::status;

const LARGE_BYTES: usize = 64 << 10;
/// Smaller requests never wait. Those up to [`LARGE_BYTES`] wait only in a bulk load.
const MEDIUM_BYTES: usize = 8 << 10;
/// The decoded request and its proposal.
const COPIES: usize = 2;
/// A request that takes longer to arrive moves to the pool for slow requests, if that has room.
const SLOW_UPLOAD: Duration = Duration::from_millis(250);
/// While others wait for its memory, a large request must progress by this much in this time.
const MIN_PROGRESS_BYTES: usize = 16 << 10;
const MAX_STALL: Duration = Duration::from_secs(10);
/// A request's wait counts as a stall, except for this. Otherwise the stalls of dead clients would add up.
const MIN_STALL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub enum Encoding {
    Grpc,
    /// Has the `Content-Length`.
    Json(Option<usize>),
}

/// The memory of a request. Its handler holds it until the response, which is longer than the body lives.
pub struct Admission<C> {
    account: Arc<Account>,
    encoding: Encoding,
    max_bytes: usize,
    /// Names the sender of a large request. Without it, the request doesn't use the pool.
    client: Option<C>,
    held: Mutex<(Option<Charge>, Option<Reservation>)>,
}

impl<C: Fn() -> Client + Send + Sync + 'static> Admission<C> {
    /// Only KV requests use the pool, because a lock or a campaign could hold it for ever.
    pub fn new(account: Arc<Account>, path: &str, encoding: Encoding, max_bytes: usize, client: C) -> Arc<Self> {
        let client = path.starts_with("/etcdserverpb.KV/").then_some(client);
        Arc::new(Self { account, encoding, max_bytes, client, held: Mutex::default() })
    }

    /// Estimates a request's size from its newest `data`, which ends at `received_bytes`.
    fn expected_bytes(&self, data: &[u8], received_bytes: usize) -> usize {
        let announced = match (self.encoding, data.first_chunk::<GRPC_HEADER_BYTES>()) {
            (Encoding::Json(length), _) => length,
            (Encoding::Grpc, Some([_, length @ ..])) if data.len() == received_bytes => {
                Some(GRPC_HEADER_BYTES + u32::from_be_bytes(*length) as usize)
            }
            (Encoding::Grpc, _) => None,
        };
        announced.unwrap_or(if received_bytes <= LARGE_BYTES { received_bytes } else { usize::MAX })
    }

    /// Returns the wait of a large request.
    fn admit(self: &Arc<Self>, bytes: usize) -> Result<Option<BoxFuture<'static, ()>>, Status> {
        let (bytes, is_large) = (bytes.min(self.max_bytes), bytes > LARGE_BYTES);
        let waits = is_large || bytes > MEDIUM_BYTES && self.account.has_request_backlog();
        let Some(client) = self.client.as_ref().filter(|_| waits) else {
            *self.held.lock() = (Some(self.account.charge_request(COPIES * bytes, is_large)?), None);
            return Ok(None);
        };
        // All requests that wait count as large, so that a bulk load leaves room for small ones.
        let received = self.account.charge_request(bytes.min(self.account.stream_window_bytes), true)?;
        *self.held.lock() = (Some(received), None);
        let (admission, client) = (self.clone(), client());
        Ok(Some(Box::pin(async move {
            let pool = &admission.account.memory.requests;
            // One slow sender must not hold its user's whole share.
            let reservation = pool.reserve(&client, (COPIES * bytes).min(pool.size_bytes() / 8)).await;
            *admission.held.lock() = (None, Some(reservation));
        })))
    }
}

/// A request body. Its error is a [`Status`] if the request is refused.
pub struct Gate<B, C> {
    body: B,
    admission: Option<Arc<Admission<C>>>,
    received_bytes: usize,
    admitted_bytes: usize,
    /// Returns the frame that has begun the wait, and its arrival.
    waiting: Option<BoxFuture<'static, (Frame<Bytes>, Instant)>>,
    slow: Option<Pin<Box<Sleep>>>,
    stall: Option<Pin<Box<Sleep>>>,
    /// The `received_bytes` at which the client last paused. Data that was buffered before its turn is no progress.
    paused_at: Option<usize>,
}

impl<B, C> Gate<B, C> {
    pub fn new(body: B, admission: Option<Arc<Admission<C>>>) -> Self {
        Self {
            body,
            admission,
            received_bytes: 0,
            admitted_bytes: 0,
            waiting: None,
            slow: None,
            stall: None,
            paused_at: None,
        }
    }

    fn poll_stall(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        let (Some(stall), Some(admission)) = (&mut self.stall, &self.admission) else { return Poll::Pending };
        if self.slow.take_if(|slow| slow.poll_unpin(cx).is_ready()).is_some()
            && let Some(moved) =
                admission.account.memory.slow_requests.try_reserve(self.admitted_bytes.min(admission.max_bytes))
        {
            *admission.held.lock() = (None, Some(moved));
        }
        if self.received_bytes >= *self.paused_at.get_or_insert(self.received_bytes) + MIN_PROGRESS_BYTES {
            self.paused_at = Some(self.received_bytes);
            stall.as_mut().reset(Instant::now() + MAX_STALL);
        }
        loop {
            ready!(stall.poll_unpin(cx));
            if admission.account.memory.requests.usage().waiting > 0 {
                admission.account.memory.count_stall();
                return Poll::Ready(status::stalled_request());
            }
            stall.as_mut().reset(Instant::now() + MIN_STALL);
        }
    }
}

impl<B, C> Body for Gate<B, C>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
    C: Fn() -> Client + Send + Sync + 'static,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let gate = &mut *self;
        if let Some(waiting) = &mut gate.waiting {
            let (frame, arrival) = ready!(waiting.poll_unpin(cx));
            let stall = sleep(MAX_STALL.saturating_sub(arrival.elapsed()).max(MIN_STALL));
            (gate.waiting, gate.slow, gate.stall) = (None, Some(Box::pin(sleep(SLOW_UPLOAD))), Some(Box::pin(stall)));
            return Poll::Ready(Some(Ok(frame)));
        }
        let frame = match Pin::new(&mut gate.body).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => frame,
            Poll::Pending => return gate.poll_stall(cx).map(|status| Some(Err(status.into()))),
            end => return end.map_err(Into::into),
        };
        if let (Some(admission), Some(data)) = (&gate.admission, frame.data_ref()) {
            gate.received_bytes += data.len();
            if gate.received_bytes > gate.admitted_bytes && gate.stall.is_none() {
                gate.admitted_bytes = admission.expected_bytes(data, gate.received_bytes);
                if let Some(wait) = admission.admit(gate.admitted_bytes)? {
                    let arrival = Instant::now();
                    gate.waiting = Some(wait.map(move |()| (frame, arrival)).boxed());
                    return self.poll_frame(cx);
                }
            }
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};
    use http_body_util::{BodyExt, StreamBody};

    use super::*;
    use crate::memory::{Part, account};

    /// Returns a request that stalls after `data`.
    fn request(account: &Arc<Account>, encoding: Encoding, data: &[u8]) -> impl Body<Error = BoxError> + Unpin + use<> {
        let frames =
            stream::iter([Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(data)))]).chain(stream::pending());
        let admission = Admission::new(account.clone(), "/etcdserverpb.KV/Put", encoding, 2 << 20, Client::default);
        Gate::new(StreamBody::new(frames), Some(admission))
    }

    #[tokio::test(start_paused = true)]
    async fn slow_uploads_leave_pool() {
        let [account] = account::for_test([1]);
        let mut uploads = [(); 5].map(|()| request(&account, Encoding::Json(Some(1 << 20)), b"{"));
        for upload in &mut uploads {
            assert!(upload.frame().now_or_never().is_some());
            assert!(tokio::time::timeout(2 * SLOW_UPLOAD, upload.frame()).await.is_err());
        }
        let memory = &account.memory;
        assert_eq!([&memory.requests, &memory.slow_requests].map(|pool| pool.usage().reserved_bytes), [0, 5 << 20]);
        assert_eq!(account.bytes.get(Part::Requests), 0, "they must not cause refusals");
        let mut more = [(); 8].map(|()| request(&account, Encoding::Json(Some(1 << 20)), b"{"));
        for upload in &mut more {
            assert!(tokio::time::timeout(2 * SLOW_UPLOAD, upload.collect()).await.is_err());
        }
        assert!(memory.slow_requests.usage().reserved_bytes <= memory.budget().bytes / 8);
    }

    #[tokio::test(start_paused = true)]
    async fn without_spare_memory_large_request_waits_until_stalled_one_fails() {
        let [account] = account::for_test([1]);
        account.memory.slow_requests.resize(0);
        for (encoding, data) in [
            (Encoding::Grpc, &[0, 0, 32, 0, 0][..]),
            (Encoding::Json(Some(2 << 20)), b"{"),
            (Encoding::Json(None), &[b' '; LARGE_BYTES + 1]),
        ] {
            let mut admitted = [(); 3].map(|()| request(&account, encoding, data));
            assert!(admitted.iter_mut().all(|request| request.frame().now_or_never().is_some()));
            let [mut stalled, _second, _third] = admitted;
            assert!(tokio::time::timeout(3 * MAX_STALL, stalled.frame()).await.is_err(), "nobody waits yet");
            let [mut next, mut last] = [(); 2].map(|()| request(&account, encoding, data));
            assert!(
                tokio::time::timeout(MAX_STALL, next.frame()).await.is_err() && last.frame().now_or_never().is_none()
            );
            assert!(request(&account, Encoding::Grpc, &[0, 0, 0, 1, 0]).frame().now_or_never().is_some());
            assert!(stalled.frame().await.unwrap().is_err());
            drop(stalled);
            assert!(next.frame().await.unwrap().is_ok());
            assert!(tokio::time::timeout(2 * MIN_STALL, next.frame()).await.unwrap().unwrap().is_err());
        }
    }
}
