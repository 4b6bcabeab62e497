//! Ends a watch stream whose client doesn't read, while it holds memory that other streams need. The client can
//! resume.
//!
//! This needs a task, because a connection doesn't poll the body of a stalled stream.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use quorate_telemetry::throttle::Throttle;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;

use crate::memory::Memory;
use crate::status;

/// The store repeats its report of a stall at this interval.
const CHECK_DELAY: Duration = Duration::from_secs(10);

static WARNINGS: LazyLock<Throttle> = LazyLock::new(Throttle::default);

/// Whether ending a stream would free a part of the budget. A slow client with large buffers looks like a stalled one,
/// but its steps soon need no reservation.
#[derive(Clone, Default)]
pub struct HasReservation(Arc<AtomicBool>);

impl HasReservation {
    pub fn set(&self, has_reservation: bool) {
        self.0.store(has_reservation, Ordering::Relaxed);
    }

    pub fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

struct Shared {
    body: Body,
    polls: u64,
    /// Whether the connection has taken a frame, and hasn't asked for the next.
    is_sending: bool,
}

struct Monitored {
    shared: Arc<Mutex<Shared>>,
    _task: AbortOnDropHandle<()>,
}

pub fn end_if_unread(
    body: Body,
    has_reservation: HasReservation,
    stalls: watch::Receiver<Duration>,
    memory: Arc<Memory>,
) -> Body {
    let shared = Arc::new(Mutex::new(Shared { body, polls: 0, is_sending: false }));
    let _task = AbortOnDropHandle::new(tokio::spawn(monitor(shared.clone(), has_reservation, stalls, memory)));
    Body::new(Monitored { shared, _task })
}

async fn monitor(
    shared: Arc<Mutex<Shared>>,
    has_reservation: HasReservation,
    mut stalls: watch::Receiver<Duration>,
    memory: Arc<Memory>,
) {
    let mut last_poll = (0, Instant::now());
    while stalls.changed().await.is_ok() {
        let (max_stall, polls) = (*stalls.borrow_and_update(), shared.lock().polls);
        if polls != last_poll.0 {
            last_poll = (polls, Instant::now());
        }
        tokio::time::sleep(CHECK_DELAY).await;
        let mut shared = shared.lock();
        let is_unread = shared.is_sending && shared.polls == polls && last_poll.1.elapsed() >= max_stall;
        if is_unread && has_reservation.get() {
            let mut trailers = HeaderMap::new();
            let trailers = status::stalled_client().add_header(&mut trailers).map(|()| trailers);
            shared.body = Body::new(Body::empty().with_trailers(std::future::ready(Some(trailers))));
            memory.count_stall();
            if WARNINGS.allows() {
                tracing::warn!("ending a watch stream, because its client has stopped reading");
            }
            return;
        }
    }
}

impl http_body::Body for Monitored {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut shared = self.shared.lock();
        let frame = Pin::new(&mut shared.body).poll_frame(cx);
        (shared.polls, shared.is_sending) = (shared.polls + 1, frame.is_ready());
        frame
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt, stream};
    use http_body_util::StreamBody;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_unread_stream_with_a_reservation_ends_when_queue_stalls() {
        let stalls = watch::Sender::new(CHECK_DELAY);
        let [mut idle, mut unread, mut slow, mut small] =
            [(0, true), (9, true), (9, true), (9, false)].map(|(frames, has_reservation)| {
                let frames = stream::iter(0..frames).map(|_| Ok::<_, Status>(Frame::data(Bytes::new())));
                let body = Body::new(StreamBody::new(frames.chain(stream::pending())));
                let mut body = end_if_unread(
                    body,
                    HasReservation(Arc::new(has_reservation.into())),
                    stalls.subscribe(),
                    Arc::default(),
                );
                body.frame().now_or_never();
                body
            });
        tokio::time::sleep(9 * CHECK_DELAY).await;
        // `slow` accepts nothing for longer than one check.
        for _ in 0..4 {
            stalls.send_replace(6 * CHECK_DELAY);
            tokio::time::sleep(CHECK_DELAY).await;
        }
        for _ in 0..5 {
            stalls.send_replace(CHECK_DELAY);
            tokio::time::sleep(CHECK_DELAY / 2).await;
            assert!(slow.frame().await.unwrap().unwrap().is_data());
        }
        assert!(small.frame().await.unwrap().unwrap().is_data());
        assert!(idle.frame().now_or_never().is_none());
        assert_eq!(unread.frame().await.unwrap().unwrap().into_trailers().unwrap()["grpc-status"], "14");
    }
}
