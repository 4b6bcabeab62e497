//! The recorder's main loop, with endpoint failover and graceful shutdown.

use std::time::Duration;

use jiff::Timestamp;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::BACKOFF;
use super::Error;
use super::begin::{self, Begin, Recorded};
use super::outbox::{BYTES_MAX, LAST_LIMIT, Letter, Outbox};
use super::status::{Board, Gap, RecordedTo, Source};
use super::watch::{Member, Watch};
use crate::changes::{Chunk, ChunkStore, ChunkStoreError, Gatherer, Start, Trouble};
use crate::etcd::Members;
use crate::report::sentence;

/// After this long or this many intervals without writes, the recorder stores an empty chunk as a heartbeat.
const IDLE_LIMIT: Duration = Duration::from_secs(60);
const IDLE_INTERVALS: u32 = 10;
/// How long to flush buffered changes before reconnecting.
const FLUSH_LIMIT: Duration = Duration::from_secs(5);
/// Timeout for a watch that stays unresponsive despite a progress request at every interval. It is long because etcd
/// can take a minute to fragment a very large revision, and sends nothing meanwhile. Keepalive pings detect a dead
/// connection sooner.
const SILENCE_LIMIT: Duration = Duration::from_secs(180);
const NO_BACKUP: &str = "there is no backup yet, and without one the recorded changes can't be restored";

#[derive(Clone, Debug)]
pub struct Settings {
    pub members: Members,
    pub cluster_id: u64,
    /// Interval between chunks and between watch progress requests. It determines the RPO.
    pub interval: Duration,
}

/// Records changes until it is stopped. Memory use is bounded by the 16 MiB upload queue, the current chunk and one
/// watch response.
pub struct Recorder {
    settings: Settings,
    chunk_store: ChunkStore,
    board: Board,
    stop: CancellationToken,
    outbox: Outbox,
    gatherer: Option<Gatherer>,
    /// Round-robin index of the next endpoint to try.
    endpoint: usize,
    /// When the last chunk was cut. The first chunk is written even without changes, to show that a recorder is
    /// running.
    last_cut: Option<Instant>,
    /// When to check again for a backup. Set only while the store has no backup.
    look_for_backup_at: Option<Instant>,
}

/// Why a watch ends without an error.
enum End {
    Stopped,
    /// The upload queue is full: the cluster writes faster than the object store accepts.
    Full,
}

impl Recorder {
    pub fn new(settings: Settings, chunk_store: ChunkStore, board: Board, stop: CancellationToken) -> Self {
        Self {
            settings,
            outbox: Outbox::new(chunk_store.clone()),
            chunk_store,
            board,
            stop,
            gatherer: None,
            endpoint: 0,
            last_cut: None,
            look_for_backup_at: None,
        }
    }

    /// Records until it is stopped. Returns an error if the endpoints belong to another cluster, or if received changes
    /// could not be flushed at shutdown.
    pub async fn run(mut self) -> Result<(), Error> {
        let mut backoff = BACKOFF;
        loop {
            let begun = Instant::now();
            match self.record().await {
                Ok(End::Stopped) => break,
                Ok(End::Full) => {
                    tracing::warn!(bytes = self.outbox.bytes(), "pausing the watch until the store has caught up");
                    self.write_until(|outbox| outbox.is_empty(), None).await;
                }
                Err(error @ Error::WrongCluster { .. }) => return self.finish(LAST_LIMIT).await.and(Err(error)),
                Err(error) => {
                    let words = sentence(&error);
                    tracing::warn!(error = words, "recording is interrupted, retrying");
                    self.board.watch_failed();
                    self.board.trouble(Source::Cluster, Some(words));
                    self.endpoint += 1;
                    // Flush first: if the cluster is lost, the recorder holds the only copy of these changes.
                    self.push_without_ttls();
                    self.write_until(Outbox::is_empty, Some(Instant::now() + FLUSH_LIMIT)).await;
                }
            }
            if begun.elapsed() > IDLE_LIMIT {
                backoff.reset();
            }
            self.write_until(|_| false, Some(Instant::now() + backoff.next_delay())).await;
            if self.stop.is_cancelled() {
                break;
            }
        }
        self.finish(LAST_LIMIT).await
    }

    /// Records from a single watch until it fails, the upload queue fills up or the recorder is stopped.
    async fn record(&mut self) -> Result<End, Error> {
        let stop = self.stop.clone();
        let mut watch = tokio::select! {
            () = stop.cancelled() => return Ok(End::Stopped),
            watch = self.begin() => watch?,
        };
        let interval = self.settings.interval;
        let mut tick = tokio::time::interval(interval);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_response = Instant::now();
        loop {
            tokio::select! {
                () = stop.cancelled() => {
                    // If querying the leases fails, `finish` writes the chunk without their TTLs.
                    if let Err(error) = self.cut(&mut watch).await {
                        tracing::warn!(error = sentence(&error), "storing the last changes without TTLs of leases");
                    }
                    return Ok(End::Stopped);
                }
                written = self.outbox.step() => self.note(&written),
                _ = tick.tick() => {
                    if last_response.elapsed() > SILENCE_LIMIT.max(3 * interval) {
                        return Err(Error::Silent);
                    }
                    if self.is_cut_due() {
                        self.cut(&mut watch).await?;
                    }
                    self.look_for_backup().await;
                    watch.ask_progress();
                }
                response = watch.next() => {
                    let response = response?;
                    last_response = Instant::now();
                    self.board.received(response.header.as_ref().map_or(0, |header| header.revision));
                    let Some(gatherer) = &mut self.gatherer else { return Ok(End::Full) };
                    if let Err(trouble) = gatherer.take(response, Timestamp::now().as_millisecond()) {
                        self.lose(&trouble, watch.revision);
                        return Err(trouble.into());
                    }
                    self.board.trouble(Source::Cluster, None);
                    if gatherer.is_full() {
                        self.cut(&mut watch).await?;
                    }
                    if self.outbox.bytes() > BYTES_MAX {
                        return Ok(End::Full);
                    }
                }
            }
        }
    }

    fn is_cut_due(&self) -> bool {
        let idle_limit = IDLE_LIMIT.min(IDLE_INTERVALS * self.settings.interval);
        self.gatherer.as_ref().is_some_and(Gatherer::has_rows)
            || self.last_cut.is_none_or(|last_cut| last_cut.elapsed() >= idle_limit)
    }

    /// Starts a watch at the end of the change log.
    async fn begin(&mut self) -> Result<Watch, Error> {
        let Settings { members, cluster_id, .. } = &self.settings;
        let endpoint =
            members.endpoints.get(self.endpoint % members.endpoints.len().max(1)).ok_or(Error::Ended)?.clone();
        let member = Member::connect(members, &endpoint).await?;
        if member.cluster_id != *cluster_id {
            return Err(Error::WrongCluster { wanted: *cluster_id, found: member.cluster_id });
        }
        if self.gatherer.is_none() {
            self.gatherer = Some(self.find(member.revision).await?);
        }
        let checked = self.gatherer.as_ref().map_or(Ok(()), |gatherer| gatherer.check(member.revision));
        if let Err(trouble) = checked {
            self.lose(&trouble, member.revision);
            return Err(trouble.into());
        }
        let revision = self.gatherer.as_mut().map_or(member.revision, Gatherer::resume);
        tracing::info!(endpoint, revision, "watching");
        member.watch(revision).await
    }

    /// Finds the end of the change log in the store. `now` is the cluster's revision.
    async fn find(&mut self, now: i64) -> Result<Gatherer, Error> {
        let mut found = Recorded::at(now);
        self.chunk_store.each(|name, _| found.add(name)).await?;
        found.backup = self.chunk_store.newest_backup(now).await?;
        let Begin { revision, chunk: name, gone_back_from, has_backup } = found.begin();
        if let Some(recorded) = gone_back_from {
            tracing::warn!(
                recorded,
                now,
                "the cluster has gone back to an earlier revision than the last recorded one"
            );
        }
        if !has_backup {
            self.board.trouble(Source::Backup, Some(NO_BACKUP.into()));
            self.look_for_backup_at = Some(Instant::now() + IDLE_LIMIT);
        }
        let chunk = match name {
            Some(name) => self.chunk_store.read_if_able(&name).await?,
            None => None,
        };
        let last_ms = chunk.as_ref().and_then(|chunk| chunk.moments.last()).map(|moment| moment.unix_ms);
        let time = last_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
        self.board.begun(now, RecordedTo { revision, time });
        let start = begin::start(revision, chunk.as_ref());
        let is_compared = start.link.is_some();
        tracing::info!(
            revision,
            chunks = found.chunks,
            compares = is_compared,
            checks_last_change = is_compared,
            "resuming the change log"
        );
        Ok(Gatherer::new(self.settings.cluster_id, start, last_ms.unwrap_or(0)))
    }

    /// If `trouble` means that changes were lost, reports the gap and restarts recording after it.
    fn lose(&mut self, trouble: &Trouble, now: i64) {
        let resumed_at = match trouble {
            Trouble::Compacted { compacted, .. } => *compacted,
            Trouble::Diverged(_) | Trouble::GoneBack { .. } => now,
            Trouble::Skipped { .. } | Trouble::Cancelled(_) | Trouble::Malformed => return,
        };
        self.push_without_ttls();
        let Some(gatherer) = &self.gatherer else { return };
        let gap = Gap { after: gatherer.done(), resumed_at, why: trouble.to_string() };
        tracing::error!(after = gap.after, resumed_at, why = gap.why, "changes were not recorded");
        self.board.gap(gap);
        let start = Start { revision: resumed_at, link: None };
        self.gatherer = Some(Gatherer::new(self.settings.cluster_id, start, gatherer.last_moment_ms()));
    }

    /// Queries the TTLs of new leases, then cuts the chunk and queues it for upload.
    async fn cut(&mut self, watch: &mut Watch) -> Result<(), Error> {
        let unknown = self.gatherer.as_ref().map(Gatherer::unknown_leases).unwrap_or_default();
        let leases = watch.leases(&unknown).await?;
        let chunk = self.gatherer.as_mut().and_then(|gatherer| gatherer.cut(leases));
        self.push(chunk);
        Ok(())
    }

    fn push_without_ttls(&mut self) {
        let chunk = self.gatherer.as_mut().and_then(Gatherer::cut_without_ttls);
        self.push(chunk);
    }

    fn push(&mut self, chunk: Option<Chunk>) {
        let Some(chunk) = chunk else { return };
        self.last_cut = Some(Instant::now());
        let time = chunk.moments.last().and_then(|moment| Timestamp::from_millisecond(moment.unix_ms).ok());
        let recorded = RecordedTo { revision: chunk.done(), time };
        match self.chunk_store.seal(&chunk) {
            Ok((name, bytes)) => self.outbox.push(Letter { name, bytes, recorded }),
            Err(error) => {
                // Encoding isn't expected to fail. Dropping the builder makes the next watch resume from the stored
                // change log, so these changes are received again.
                self.board.trouble(Source::Store, Some(error.to_string()));
                self.gatherer = None;
            }
        }
    }

    fn note(&self, written: &Result<Letter, ChunkStoreError>) {
        match written {
            Ok(Letter { name, bytes, recorded }) => {
                tracing::debug!(%name, bytes = bytes.len(), "written");
                self.board.written(*recorded, bytes.len());
                self.board.trouble(Source::Store, None);
            }
            Err(error) => {
                let words = sentence(error);
                tracing::warn!(error = words, "can't store changes, and will try again");
                self.board.store_failed();
                self.board.trouble(Source::Store, Some(words));
            }
        }
    }

    /// Writes chunks until `is_done` returns true, the deadline has passed or the recorder is stopped.
    async fn write_until(&mut self, is_done: impl Fn(&Outbox) -> bool, deadline: Option<Instant>) {
        let stop = self.stop.clone();
        while !is_done(&self.outbox) {
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep_until(deadline) => return,
                written = self.outbox.step() => self.note(&written),
            }
        }
    }

    async fn look_for_backup(&mut self) {
        if self.look_for_backup_at.is_none_or(|at| at > Instant::now()) {
            return;
        }
        self.look_for_backup_at = Some(Instant::now() + IDLE_LIMIT);
        if let Ok(Some(_)) = self.chunk_store.newest_backup(i64::MAX).await {
            self.look_for_backup_at = None;
            self.board.trouble(Source::Backup, None);
        }
    }

    /// Writes the remaining chunks, and fails if that takes longer than `limit`.
    async fn finish(&mut self, limit: Duration) -> Result<(), Error> {
        self.push_without_ttls();
        let deadline = Instant::now() + limit;
        let mut source = None;
        while !self.outbox.is_empty() {
            let Ok(written) = tokio::time::timeout_at(deadline, self.outbox.step()).await else {
                let stored = self.board.status().recorded_to.map_or(0, |recorded| recorded.revision);
                return Err(Error::Unstored { stored, source });
            };
            self.note(&written);
            source = written.err();
        }
        Ok(())
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::local::LocalFileSystem;

    use super::*;
    use crate::report::Reason;

    #[tokio::test]
    async fn shutdown_fails_when_changes_cannot_be_flushed() {
        let folder = tempfile::tempdir().unwrap();
        // A regular file at the change log's path makes every upload fail.
        std::fs::write(folder.path().join(crate::layout::CHANGES), "").unwrap();
        let chunk_store = ChunkStore::new(Arc::new(LocalFileSystem::new_with_prefix(&folder).unwrap()), 7);
        let settings = Settings { members: Members::default(), cluster_id: 7, interval: Duration::from_secs(3) };
        let mut recorder = Recorder::new(settings, chunk_store, Board::default(), CancellationToken::new());
        recorder.push(Some(Chunk::default()));
        let error = recorder.finish(Duration::from_millis(100)).await.unwrap_err();
        assert!(matches!(error, Error::Unstored { .. }) && error.reason() == Reason::StoreUnavailable, "{error:?}");
    }
}
