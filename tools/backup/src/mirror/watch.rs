//! The watch on the source cluster, with backpressure.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, mpsc};

use super::assembler::RevisionAssembler;
use super::error::{Error, Side};
use super::member::Member;
use super::revision::SourceRevision;
use super::status::MirrorMonitor;

/// Timeout for starting the watch.
const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between reads of the source's revision.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a watch that sends nothing although the source has new revisions. It is long because etcd can take a
/// minute to split a revision with very many events into fragments, and sends nothing meanwhile.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);
/// Backpressure limits: the number of queued revisions and their total size in KiB. A larger revision is queued alone.
pub(super) const QUEUED_MAX: usize = 1024;
const QUEUED_KIB_MAX: u32 = 16 << 10;

/// Watches all keys of the source and sends complete revisions, in order, to a channel.
pub(super) struct RevisionFeed {
    source: Member,
    monitor: MirrorMonitor,
    sender: mpsc::Sender<SourceRevision>,
    memory: Arc<Semaphore>,
}

impl RevisionFeed {
    pub(super) fn new(source: Member, monitor: MirrorMonitor) -> (Self, mpsc::Receiver<SourceRevision>) {
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        let memory = Arc::new(Semaphore::new(QUEUED_KIB_MAX as usize));
        (Self { source, monitor, sender, memory }, receiver)
    }

    /// Runs until the watch ends or the receiver is dropped.
    pub(super) async fn run(&self, first: i64) -> Result<Infallible, Error> {
        let watch = self.source.session.watch_all(first);
        let (_requests, mut responses) = self.source.with_timeout(RPC_TIMEOUT, watch).await?;
        let mut assembler = RevisionAssembler::new(first);
        let mut last_response = Instant::now();
        let mut ticker = tokio::time::interval(CHECK_INTERVAL);
        ticker.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut received = first - 1;
        loop {
            tokio::select! {
                response = responses.message() => {
                    let response = response.map_err(|status| self.source.rpc_error(status))?;
                    let response = response.ok_or(Error::StreamClosed(Side::Source))?;
                    let now = response.header.as_ref().map_or(0, |header| header.revision);
                    self.monitor.observe_source(now);
                    for revision in assembler.push(response)? {
                        received = revision.number;
                        self.enqueue(revision).await?;
                    }
                    // Reset after enqueueing, so that backpressure isn't mistaken for a stalled watch.
                    last_response = Instant::now();
                }
                _ = ticker.tick() => {
                    let now = self.source.revision().await?;
                    self.monitor.observe_source(now);
                    if now > received && last_response.elapsed() > STALL_TIMEOUT {
                        return Err(Error::Timeout(Side::Source));
                    }
                }
            }
        }
    }

    async fn enqueue(&self, mut revision: SourceRevision) -> Result<(), Error> {
        let kib = u32::try_from(revision.bytes / 1024 + 1).unwrap_or(u32::MAX).min(QUEUED_KIB_MAX);
        revision.permit = self.memory.clone().acquire_many_owned(kib).await.ok();
        self.sender.send(revision).await.map_err(|_| Error::StreamClosed(Side::Source))
    }
}
