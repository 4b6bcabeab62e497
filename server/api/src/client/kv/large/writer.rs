//! Produces a response body as the client reads it, and ends it if the client stops reading.
//!
//! Each body needs a task, because a connection doesn't poll the body of a stalled stream.

use std::collections::VecDeque;
use std::mem;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream};
use futures::{FutureExt, StreamExt, future};
use quorate_activity::rate::RangePermit;
use quorate_activity::{Client, slow};
use quorate_machine::threads;
use quorate_proto::EncodedKeyValue;
use quorate_telemetry::throttle::Throttle;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::sections::{Pairs, Section, Sections};
use crate::client::kv::read_limiter::ReadLimiter;
use crate::memory::{Account, Charge, Memory, Part, Reservation};
use crate::{coop, status};

/// An ended response leaves up to three frames with its connection.
const FRAME_BYTES: usize = 64 << 10;
/// How long a client may read no frame while other reads wait for its pool, and otherwise.
const CONTENDED_STALL: Duration = Duration::from_secs(30);
pub const MAX_STALL: Duration = Duration::from_mins(5);

static STALL_WARNINGS: LazyLock<Throttle> = LazyLock::new(Throttle::default);

pub type Frames = BoxStream<'static, Result<Bytes, Status>>;

/// The client of a large response, and what sending it needs.
pub struct Recipient {
    pub client: Client,
    pub memory: Arc<Memory>,
    pub account: Option<Arc<Account>>,
    pub page_reads: ReadLimiter,
    pub _permit: Option<RangePermit>,
}

pub struct Writer {
    recipient: Recipient,
    /// The memory of the current message.
    reservation: Option<Reservation>,
    /// For a message without a reservation.
    charge: Option<Charge>,
    frame: Vec<u8>,
    sender: mpsc::Sender<Bytes>,
}

impl Recipient {
    /// Returns what `write` writes, followed by its error.
    pub fn send<F>(self, write: impl FnOnce(Writer) -> F) -> Frames
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (sender, frames) = mpsc::channel(1);
        let task =
            write(Writer { recipient: self, reservation: None, charge: None, frame: Vec::new(), sender }).boxed();
        coop::with_yields(ReceiverStream::new(frames), FRAME_BYTES).map(Ok).chain(spawn_for_error(task)).boxed()
    }
}

/// Spawns the task, and returns a stream with its error, if it fails. Dropping the stream cancels the task.
pub fn spawn_for_error<T>(task: BoxFuture<'static, Result<(), Status>>) -> impl Stream<Item = Result<T, Status>> {
    let (task, result) = task.remote_handle();
    threads::spawn_movable(task);
    stream::once(result).filter_map(|result| future::ready(result.err().map(Err)))
}

impl Writer {
    /// Begins a message, and holds its memory until [`Self::finish`].
    pub fn begin(&mut self, message: Sections) -> VecDeque<Section> {
        let account = self.recipient.account.as_ref().filter(|_| message.reservation.is_none());
        self.charge = account.map(|account| account.charge(Part::Responses, message.bytes()));
        self.reservation = message.reservation;
        message.list
    }

    pub async fn finish(&mut self) -> Result<(), Status> {
        self.flush().await?;
        (self.reservation, self.charge) = (None, None);
        Ok(())
    }

    /// Returns `None` at the end.
    pub async fn next_page(&self, pairs: &mut Pairs) -> Result<Option<Vec<EncodedKeyValue>>, Status> {
        pairs.next_page(&self.recipient.page_reads).await
    }

    pub async fn write(&mut self, mut data: &[u8]) -> Result<(), Status> {
        loop {
            let room = FRAME_BYTES - self.frame.len();
            let (part, rest) = data.split_at(room.min(data.len()));
            self.frame.reserve_exact(room);
            self.frame.extend_from_slice(part);
            if rest.is_empty() {
                return Ok(());
            }
            self.flush().await?;
            data = rest;
        }
    }

    async fn flush(&mut self) -> Result<(), Status> {
        let (Recipient { client, memory, .. }, started) = (&self.recipient, Instant::now());
        loop {
            if let Ok(slot) = timeout(CONTENDED_STALL, self.sender.reserve()).await {
                slot.map_err(|_| Status::cancelled("context canceled"))?.send(mem::take(&mut self.frame).into());
                return Ok(());
            }
            let is_preempted = self.reservation.as_ref().is_some_and(|held| held.is_preemptible && held.is_contended());
            if is_preempted || started.elapsed() >= MAX_STALL {
                break;
            }
        }
        memory.count_stall();
        if STALL_WARNINGS.allows() {
            let (remote, user) = (slow::remote(client), slow::user(client));
            tracing::warn!(remote, user, "ending a large response, because its client has stopped reading");
        }
        Err(status::stalled_client())
    }
}

#[cfg(test)]
impl Recipient {
    pub fn for_test() -> Self {
        let memory = Memory::new(crate::memory::Budget { bytes: 800, limit_bytes: 800 });
        Self { client: Client::default(), memory, account: None, page_reads: ReadLimiter::state(), _permit: None }
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;

    use super::*;

    /// Starts a response of ten frames that holds an oversized reservation.
    async fn start(is_preemptible: bool) -> (Arc<Memory>, Frames) {
        let recipient = Recipient::for_test();
        let memory = recipient.memory.clone();
        let mut reservation = memory.streamed.reserve(&Client::default(), 100).await;
        reservation.is_preemptible = is_preemptible;
        let frames = recipient.send(async move |mut writer| {
            writer.reservation = Some(reservation);
            writer.write(&vec![0; 10 * FRAME_BYTES]).await?;
            writer.finish().await
        });
        (memory, frames)
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_response_makes_room_for_waiting_read() {
        for (is_preemptible, stall) in [(true, CONTENDED_STALL), (false, MAX_STALL)] {
            let ((memory, frames), started) = (start(is_preemptible).await, Instant::now());
            memory.streamed.reserve(&Client::default(), 500).await;
            assert_eq!(started.elapsed().as_secs(), stall.as_secs());
            assert_eq!(frames.try_collect::<Vec<_>>().await.unwrap_err().code(), tonic::Code::Unavailable);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn uncontended_response_ends_only_after_longest_stall() {
        let (memory, mut frames) = start(true).await;
        for _ in 0..3 {
            tokio::time::sleep(MAX_STALL - CONTENDED_STALL).await;
            frames.next().await.unwrap().unwrap();
        }
        tokio::time::sleep(MAX_STALL + CONTENDED_STALL).await;
        assert_eq!((memory.streamed.usage().reserved_bytes, memory.stalls()), (0, 1));
    }
}
