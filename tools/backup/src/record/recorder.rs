//! The recorder's main loop, with endpoint failover and graceful shutdown.

use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{Fuse, FusedFuture, OptionFuture};
use jiff::Timestamp;
use quorate_format::short_error_chain;
use quorate_proto::timeline::Timeline;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::BACKOFF;
use super::Error;
use super::access::AccessRecorder;
use super::base_backup;
use super::resume::{self, StoreScan};
use super::status::{Component, Gap, RecordedTo, RecorderMonitor};
use super::upload_queue::{BYTES_MAX, PendingChunk, SHUTDOWN_TIMEOUT, UploadQueue};
use super::watch::{Member, Watch};
use crate::catalogue::CLOCK_SKEW;
use crate::changes::{
    AccessCheck, Chunk, ChunkBuilder, ChunkName, ChunkStore, ChunkStoreError, WatchError, WatchStart,
};
use crate::etcd::ClusterAccess;
use crate::monitor::Monitor;
use crate::report::Reason;
use crate::restore::{self, snapshot};
use crate::timeline::{Fork, Origin, record};

/// After this long or this many intervals without writes, the recorder stores an empty chunk as a heartbeat.
const IDLE_PERIOD: Duration = Duration::from_secs(60);
const IDLE_INTERVALS: u32 = 10;
/// How long to flush buffered changes before reconnecting.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// S3 keeps the times of objects in seconds. A rollback must be stored later than the abandoned chunks.
const STORE_TIME_RESOLUTION: Duration = Duration::from_secs(1);
/// Timeout for a watch that sends nothing, although the recorder regularly requests progress notifications. It is long
/// because etcd can take a minute to fragment a very large revision, and sends nothing meanwhile. Keepalive pings
/// detect a dead connection sooner.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);
/// A member responds to each request for progress. After a longer delay, it or the recorder has been paused.
const RESPONSE_DELAY_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub struct Settings {
    pub members: ClusterAccess,
    pub cluster_id: u64,
    /// Interval between chunks and between watch progress requests. It determines the RPO.
    pub interval: Duration,
    /// Directory for the snapshot from which users and roles are read. `None` means that only keys are recorded.
    pub spool: Option<PathBuf>,
}

/// Records changes until it is stopped. Memory use is bounded by the 16 MiB upload queue, the current chunk and one
/// watch response.
pub struct Recorder {
    settings: Settings,
    chunk_store: ChunkStore,
    monitor: RecorderMonitor,
    stop: CancellationToken,
    uploads: UploadQueue,
    builder: Option<ChunkBuilder>,
    access: Option<AccessRecorder>,
    /// The fingerprint of the access state in the last chunk.
    cut_fingerprint: Option<u64>,
    /// Whether the cluster went back to an earlier revision, and the store doesn't say so yet.
    is_rolled_back: bool,
    /// Later than any watermark of a stored chunk that this recorder can't read.
    unread_until: Timestamp,
    /// Round-robin index of the next endpoint to try.
    endpoint_index: usize,
    /// When the last chunk was cut. The first chunk is written even without changes, to show that a recorder is
    /// running.
    last_cut: Option<Instant>,
}

/// Why a watch ends without an error.
enum WatchExit {
    Stopped,
    /// The upload queue is full: the cluster writes faster than the object store accepts.
    QueueFull,
}

impl Recorder {
    pub fn new(settings: Settings, chunk_store: ChunkStore, monitor: RecorderMonitor, stop: CancellationToken) -> Self {
        let start = |spool| AccessRecorder::start(settings.clone(), spool, chunk_store.clone(), monitor.clone());
        Self {
            access: settings.spool.clone().map(start),
            cut_fingerprint: None,
            settings,
            uploads: UploadQueue::new(chunk_store.clone()),
            chunk_store,
            monitor,
            stop,
            builder: None,
            is_rolled_back: false,
            unread_until: Timestamp::UNIX_EPOCH,
            endpoint_index: 0,
            last_cut: None,
        }
    }

    /// Records until it is stopped. Returns an error if the endpoints belong to another cluster, if the store
    /// refuses plaintext from the start, or if received changes could not be flushed at shutdown.
    pub async fn run(mut self) -> Result<(), Error> {
        loop {
            let Self { settings, chunk_store, monitor, stop, .. } = &self;
            let (settings, chunk_store, monitor, stop) =
                (settings.clone(), chunk_store.clone(), monitor.clone(), stop.clone());
            let check_backups = async {
                // Until then, the timeline isn't known.
                monitor.resumed().await;
                base_backup::check_forever(chunk_store.clone(), monitor.clone()).await
            };
            let result = tokio::select! {
                never = check_backups => match never {},
                result = self.record_until_stopped() => result,
            };
            let Err(Error::OtherTimeline { nonce }) = result else { return result };
            monitor.on_other_timeline();
            self = Self::new(settings, chunk_store.with_nonce(nonce), monitor, stop);
        }
    }

    async fn record_until_stopped(mut self) -> Result<(), Error> {
        let mut backoff = BACKOFF;
        loop {
            let started = Instant::now();
            match self.record().await {
                Ok(WatchExit::Stopped) => break,
                Ok(WatchExit::QueueFull) => {
                    tracing::warn!(bytes = self.uploads.bytes(), "pausing the watch until the store has caught up");
                    self.write_until(|uploads| uploads.is_empty(), None).await;
                    // No backoff: a member may compact what a closed watch needs.
                    if !self.stop.is_cancelled() {
                        continue;
                    }
                }
                Err(error @ Error::OtherTimeline { .. }) => {
                    // The new timeline can't be restored without the end of this one, however long the store is down.
                    self.push_without_ttls();
                    self.write_until(UploadQueue::is_empty, None).await;
                    return self.finish(SHUTDOWN_TIMEOUT).await.and(Err(error));
                }
                Err(error) if matches!(error.reason(), Reason::WrongCluster | Reason::EncryptionRequired) => {
                    return self.finish(SHUTDOWN_TIMEOUT).await.and(Err(error));
                }
                Err(error) => {
                    let message = short_error_chain(&error);
                    tracing::warn!(error = message, "recording is interrupted, retrying");
                    self.monitor.watch_failed();
                    self.monitor.set_error(Component::Cluster, Some(message));
                    self.endpoint_index += 1;
                    // Flush first: if the cluster is lost, the recorder holds the only copy of these changes.
                    self.push_without_ttls();
                    self.write_until(UploadQueue::is_empty, Some(Instant::now() + FLUSH_TIMEOUT)).await;
                }
            }
            if started.elapsed() > IDLE_PERIOD {
                backoff.reset();
            }
            self.write_until(|_| false, Some(Instant::now() + backoff.next_delay())).await;
            if self.stop.is_cancelled() {
                break;
            }
        }
        self.finish(SHUTDOWN_TIMEOUT).await
    }

    /// Records from a single watch until it fails, the upload queue fills up or the recorder is stopped.
    async fn record(&mut self) -> Result<WatchExit, Error> {
        let stop = self.stop.clone();
        let mut watch = tokio::select! {
            () = stop.cancelled() => return Ok(WatchExit::Stopped),
            watch = self.start_watch() => watch?,
        };
        let interval = self.settings.interval;
        let mut tick = tokio::time::interval(interval);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_response = Instant::now();
        let mut reporting = pin!(watch.report_revision(self.monitor.clone()));
        // A lease is looked up at first sight, because its TTL is unknown if the cluster is lost before the next cut.
        let mut lookup = pin!(Fuse::terminated());
        loop {
            tokio::select! {
                () = stop.cancelled() => {
                    self.poll_access(&watch).await;
                    // If querying the leases fails, `finish` writes the chunk without their TTLs.
                    if let Err(error) = self.cut(&watch).await {
                        tracing::warn!(error = short_error_chain(&error), "storing the last changes without TTLs of leases");
                    }
                    return Ok(WatchExit::Stopped);
                }
                written = self.uploads.upload_next() => self.on_upload_result(&written),
                () = &mut reporting => {}
                found = &mut lookup => {
                    // After an error, the next response or cut tries again.
                    if let (Ok(leases), Some(builder)) = (found, &mut self.builder) {
                        builder.add_leases(leases);
                        if builder.has_unknown_leases() {
                            lookup.set(watch.leases(builder.unknown_leases()).fuse());
                        }
                    }
                }
                _ = tick.tick() => {
                    if last_response.elapsed() > STALL_TIMEOUT.max(3 * interval) {
                        return Err(Error::Timeout);
                    }
                    self.poll_access(&watch).await;
                    if self.is_cut_due() {
                        self.cut(&watch).await?;
                    }
                    watch.request_progress();
                }
                response = watch.next() => {
                    let response = response?;
                    let silence = std::mem::replace(&mut last_response, Instant::now()).elapsed();
                    self.monitor.on_received(response.header.as_ref().map_or(0, |header| header.revision));
                    let Some(builder) = &mut self.builder else { return Ok(WatchExit::QueueFull) };
                    if silence > interval + RESPONSE_DELAY_MAX {
                        // The response may have waited in a buffer, so its revision is outdated.
                        builder.mark_outage(watch.current_revision().await?);
                    }
                    if let Err(error) = builder.push(response, Timestamp::now().as_millisecond()) {
                        self.handle_gap(&error, watch.revision);
                        return Err(error.into());
                    }
                    self.monitor.set_error(Component::Cluster, None);
                    if lookup.is_terminated() && builder.has_unknown_leases() {
                        lookup.set(watch.leases(builder.unknown_leases()).fuse());
                    }
                    if builder.is_full() {
                        self.poll_access(&watch).await;
                        self.cut(&watch).await?;
                    }
                    if self.uploads.bytes() > BYTES_MAX {
                        return Ok(WatchExit::QueueFull);
                    }
                }
            }
        }
    }

    /// Must directly precede a cut, so that the chunk has no row that is newer than its check.
    async fn poll_access(&mut self, watch: &Watch) {
        if let Some(access) = &mut self.access {
            access.poll(&watch.session).await;
        }
    }

    fn last_check(&self) -> Option<AccessCheck> {
        self.access.as_ref()?.last
    }

    fn is_cut_due(&self) -> bool {
        let idle_period = IDLE_PERIOD.min(IDLE_INTERVALS * self.settings.interval);
        self.builder.as_ref().is_some_and(ChunkBuilder::has_rows)
            || self.last_check().map(|check| check.fingerprint) != self.cut_fingerprint
            || self.last_cut.is_none_or(|last_cut| last_cut.elapsed() >= idle_period)
    }

    /// Starts a watch at the end of the change log.
    async fn start_watch(&mut self) -> Result<Watch, Error> {
        let Settings { members, cluster_id, .. } = &self.settings;
        let endpoint = members
            .endpoints
            .get(self.endpoint_index % members.endpoints.len().max(1))
            .ok_or(Error::StreamClosed)?
            .clone();
        let mut member = Member::connect(members, &endpoint).await?;
        if member.cluster_id != *cluster_id {
            return Err(Error::WrongCluster { wanted: *cluster_id, found: member.cluster_id });
        }
        let timeline = member.timeline().await?;
        let nonce = timeline.as_ref().map_or(0, |timeline| timeline.nonce);
        if nonce != self.chunk_store.timeline().nonce {
            return Err(Error::OtherTimeline { nonce });
        }
        let backup = self.newest_backup().await?;
        if self.builder.is_none() {
            self.chunk_store.admit().await?;
            let origin = self.announce(&member, timeline, backup).await?;
            // Without a backup of its own, the timeline continues its parent's from its first revision.
            let origin = origin.filter(|_| backup.is_none());
            let start = backup.or(origin.as_ref().map(|origin| origin.first_revision));
            self.builder = Some(self.resume_from_store(start, member.revision, origin.as_ref()).await?);
            origin.as_ref().and_then(gap_before).into_iter().for_each(|gap| self.monitor.on_gap(gap));
        }
        // A backup or another recorder may have stored later revisions meanwhile.
        member.update_revision().await?;
        let (now, backup) = (member.revision, backup.filter(|_| !self.is_rolled_back));
        let checked = self.builder.as_ref().map_or(Ok(()), |builder| builder.check_no_rollback(backup, now));
        if let Err(error) = checked {
            self.handle_gap(&error, now);
            return Err(error.into());
        }
        let revision = self.builder.as_mut().map_or(now, ChunkBuilder::resume);
        self.builder.iter_mut().for_each(|builder| builder.mark_outage(now));
        if self.is_rolled_back {
            self.mark_rollback(revision).await?;
        }
        if let Some(access) = &mut self.access {
            access.on_connected(&endpoint);
        }
        tracing::info!(endpoint, revision, "watching");
        member.watch(revision).await
    }

    /// Stores the timeline's origin. etcd shows it only in a snapshot, so that is fetched if this cluster has nothing in
    /// the store yet, and another one has a backup.
    async fn announce(
        &self,
        member: &Member,
        mut timeline: Option<Timeline>,
        backup: Option<i64>,
    ) -> Result<Option<Origin>, Error> {
        let chunk_store = &self.chunk_store;
        if let (None, None, Some(spool)) = (&timeline, backup, &self.settings.spool)
            && chunk_store.backup_summary().await?.0 > 0
            && chunk_store.log().await?.is_none()
        {
            let read = async { Ok(record::from_etcd_snapshot(&snapshot::open(&member.session, spool).await?)?) };
            timeline = read.await.unwrap_or_else(|error: restore::Error| {
                tracing::warn!(error = short_error_chain(&error), "can't read which timeline this cluster continues");
                None
            });
        }
        let announced =
            Origin::announce(&chunk_store.store, &chunk_store.keys, chunk_store.timeline(), timeline.as_ref());
        announced.await.map_err(Error::Origin)
    }

    /// Returns the highest revision in a backup. A recorder that has started goes on while the store is down.
    async fn newest_backup(&self) -> Result<Option<i64>, Error> {
        let listing = self.chunk_store.newest_backup();
        let newest = match self.builder {
            None => listing.await?,
            Some(_) => tokio::time::timeout(FLUSH_TIMEOUT, listing).await.ok().and_then(Result::ok).unwrap_or_default(),
        };
        Ok(newest.map(|(revision, _)| revision))
    }

    /// Stores that a new history continues after `revision`.
    async fn mark_rollback(&mut self, revision: i64) -> Result<(), Error> {
        // The watermarks of a busy cluster are ahead of the clock.
        let recorded_ms = self.builder.as_ref().map_or(0, ChunkBuilder::last_watermark_ms);
        let recorded = Timestamp::from_millisecond(recorded_ms + 1).unwrap_or_default();
        let time = Timestamp::now().max(recorded).max(self.unread_until);
        self.flush(FLUSH_TIMEOUT).await?;
        tokio::time::sleep(STORE_TIME_RESOLUTION).await;
        self.chunk_store.write_rollback(time, revision).await?;
        wait_for_rollback(time).await;
        self.monitor.on_resumed(revision, RecordedTo { revision, time: None });
        (self.is_rolled_back, self.last_cut) = (false, None);
        self.access.iter_mut().for_each(AccessRecorder::on_rollback);
        Ok(())
    }

    /// Finds the end of the change log in the store. `backup` and `now` are the revisions of the newest backup and of
    /// the cluster.
    async fn resume_from_store(
        &mut self,
        backup: Option<i64>,
        now: i64,
        origin: Option<&Origin>,
    ) -> Result<ChunkBuilder, Error> {
        if let Some(rollback) = self.chunk_store.period().await?.since {
            wait_for_rollback(rollback.time).await;
        }
        let (mut found, mut stored) = (StoreScan::default(), Timestamp::UNIX_EPOCH);
        let listing = self.chunk_store.for_each_current(|chunk| {
            found.add(chunk.name);
            stored = stored.max(chunk.stored);
        });
        listing.await?;
        let revision = found.resume_revision(backup, now);
        let chunk = match found.last {
            Some(name) => self.chunk_store.try_read(&name).await?,
            None => None,
        };
        if chunk.is_none() {
            self.unread_until = stored.min(Timestamp::now()) + CLOCK_SKEW + Duration::from_millis(1);
        }
        if let Some(access) = &mut self.access {
            access.last = access.last.or(chunk.as_ref().and_then(|chunk| chunk.access));
        }
        let last_ms = chunk.as_ref().and_then(|chunk| chunk.watermarks.last()).map(|watermark| watermark.unix_ms);
        let time = last_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
        self.monitor.on_resumed(now, RecordedTo { revision, time });
        let start = match origin.and_then(|origin| origin.parent.as_ref()) {
            // Without a bump, the cluster must still have the write at which the parent's log ends.
            Some(fork) if found.last.is_none() && fork.revision == revision => {
                resume::watch_start(revision, self.chunk_at_fork(fork).await?.as_ref())
            }
            _ => resume::watch_start(revision, chunk.as_ref()),
        };
        let checks_last_change = start.link.is_some();
        let timeline = self.chunk_store.timeline();
        tracing::info!(%timeline, revision, chunks = found.chunks, checks_last_change, "resuming the change log");
        Ok(ChunkBuilder::new(self.settings.cluster_id, start, last_ms.unwrap_or(0)))
    }

    async fn chunk_at_fork(&self, Fork { timeline, revision, .. }: &Fork) -> Result<Option<Chunk>, Error> {
        let parent = ChunkStore::for_timeline(timeline, self.chunk_store.store.clone(), self.chunk_store.keys.clone());
        let mut found = None;
        let has_fork = |name: &ChunkName| name.after < *revision && *revision <= name.last_complete();
        parent.for_each_current(|chunk| found = Some(chunk.name).filter(has_fork).or(found)).await?;
        let Some(name) = found else { return Ok(None) };
        Ok(parent.try_read(&name).await?)
    }

    /// If `error` means that changes were lost, reports the gap and restarts recording after it.
    fn handle_gap(&mut self, error: &WatchError, now: i64) {
        let resumed_at = match error {
            WatchError::Compacted { compacted, .. } => *compacted,
            WatchError::Diverged(_) | WatchError::RolledBack { .. } => now,
            WatchError::Skipped { .. } | WatchError::Cancelled(_) | WatchError::Malformed => return,
        };
        self.is_rolled_back |= !matches!(error, WatchError::Compacted { .. });
        self.push_without_ttls();
        let Some(builder) = &self.builder else { return };
        self.monitor.on_gap(Gap { after: builder.last_complete(), resumed_at, why: error.to_string() });
        let start = WatchStart { revision: resumed_at, link: None };
        self.builder = Some(ChunkBuilder::new(self.settings.cluster_id, start, builder.last_watermark_ms()));
    }

    /// Queries the TTLs of new leases, then cuts the chunk and queues it for upload.
    async fn cut(&mut self, watch: &Watch) -> Result<(), Error> {
        let unknown = self.builder.as_ref().map(ChunkBuilder::unknown_leases).unwrap_or_default();
        let leases = watch.leases(unknown).await?;
        let chunk = self.builder.as_mut().and_then(|builder| builder.cut(leases));
        self.push(chunk);
        Ok(())
    }

    fn push_without_ttls(&mut self) {
        let chunk = self.builder.as_mut().and_then(ChunkBuilder::cut_without_ttls);
        self.push(chunk);
    }

    fn push(&mut self, chunk: Option<Chunk>) {
        let Some(mut chunk) = chunk else { return };
        chunk.access = self.last_check();
        self.cut_fingerprint = chunk.access.map(|check| check.fingerprint);
        self.last_cut = Some(Instant::now());
        let time = chunk.watermarks.last().and_then(|watermark| Timestamp::from_millisecond(watermark.unix_ms).ok());
        let recorded = RecordedTo { revision: chunk.last_complete(), time };
        match self.chunk_store.encode(&chunk) {
            Ok((name, bytes)) => self.uploads.push(PendingChunk { name, bytes, recorded }),
            Err(error) => {
                // Encoding isn't expected to fail. Dropping the builder makes the next watch resume from the stored
                // change log, so these changes are received again.
                self.monitor.set_error(Component::Store, Some(error.to_string()));
                self.builder = None;
            }
        }
    }

    fn on_upload_result(&self, written: &Result<PendingChunk, ChunkStoreError>) {
        match written {
            Ok(PendingChunk { name, bytes, recorded }) => {
                tracing::debug!(%name, bytes = bytes.len(), "written");
                self.monitor.on_uploaded(*recorded, bytes.len());
                self.monitor.set_error(Component::Store, None);
            }
            Err(error) => {
                let message = short_error_chain(error);
                tracing::warn!(error = message, "can't store changes, and will try again");
                self.monitor.store_failed();
                self.monitor.set_error(Component::Store, Some(message));
            }
        }
    }

    /// Writes chunks until `is_done` returns true, the deadline has passed or the recorder is stopped.
    async fn write_until(&mut self, is_done: impl Fn(&UploadQueue) -> bool, deadline: Option<Instant>) {
        let stop = self.stop.clone();
        while !is_done(&self.uploads) {
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep_until(deadline) => return,
                written = self.uploads.upload_next() => self.on_upload_result(&written),
            }
        }
    }

    /// Writes the remaining chunks and the last access state. Fails if the chunks take longer than `timeout`.
    async fn finish(&mut self, timeout: Duration) -> Result<(), Error> {
        self.push_without_ttls();
        let access = OptionFuture::from(self.access.take().map(AccessRecorder::finish));
        tokio::join!(self.flush(timeout), access).0
    }

    async fn flush(&mut self, timeout: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + timeout;
        let mut source = None;
        while !self.uploads.is_empty() {
            let Ok(written) = tokio::time::timeout_at(deadline, self.uploads.upload_next()).await else { break };
            self.on_upload_result(&written);
            source = written.err();
            if source.as_ref().is_some_and(|error| error.reason() == Reason::EncryptionRequired) {
                break;
            }
        }
        let stored = self.monitor.status().recorded_to.map_or(0, |recorded| recorded.revision);
        if self.uploads.is_empty() { Ok(()) } else { Err(Error::Unflushed { stored, source }) }
    }
}

/// Returns the last revisions of the parent, if they weren't recorded. A forced recovery commits the writes that were in
/// progress, and compacts them at once.
fn gap_before(origin: &Origin) -> Option<Gap> {
    let fork = origin.parent.as_ref()?;
    let after = origin.seen.get(&fork.timeline)?.revision;
    let why = "the last writes before the recovery weren't recorded, so a restore needs a new backup".to_owned();
    (after < fork.revision).then_some(Gap { after, resumed_at: origin.first_revision, why })
}

/// Until the time of a rollback, new changes, users and backups would belong to the abandoned history.
async fn wait_for_rollback(time: Timestamp) {
    let lead = time.duration_since(Timestamp::now()).min(CLOCK_SKEW);
    tokio::time::sleep(lead.try_into().unwrap_or_default()).await;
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
    use object_store::memory::InMemory;

    use super::*;

    fn recorder(chunk_store: ChunkStore) -> Recorder {
        let settings = Settings {
            members: ClusterAccess::default(),
            cluster_id: 7,
            interval: Duration::from_secs(3),
            spool: None,
        };
        Recorder::new(settings, chunk_store, RecorderMonitor::default(), CancellationToken::new())
    }

    #[tokio::test(start_paused = true)]
    async fn rollback_follows_watermarks_that_are_ahead_of_the_clock() {
        let mut recorder = recorder(ChunkStore::new(Arc::new(InMemory::new()), 7));
        let ahead_ms = Timestamp::now().as_millisecond() + 30_000;
        recorder.builder = Some(ChunkBuilder::new(7, WatchStart::default(), ahead_ms));
        let started = Instant::now();
        recorder.mark_rollback(5).await.unwrap();
        assert!(started.elapsed() > Duration::from_secs(30), "it waits for the store's next second, and for the mark");
        let period = recorder.chunk_store.period().await.unwrap();
        assert_eq!([ahead_ms, ahead_ms + 1].map(|unix_ms| period.contains(unix_ms)), [false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn rollback_follows_any_watermark_that_an_unreadable_chunk_may_have() {
        let mut recorder = recorder(ChunkStore::new(Arc::new(InMemory::new()), 7));
        let (name, _) = recorder.chunk_store.encode(&Chunk::default()).unwrap();
        recorder.chunk_store.write(&name, "unreadable".into()).await.unwrap();
        recorder.builder = Some(recorder.resume_from_store(None, 5, None).await.unwrap());
        let mut limit = Timestamp::MAX;
        recorder.chunk_store.for_each_current(|chunk| limit = chunk.stored + CLOCK_SKEW).await.unwrap();
        assert!(recorder.unread_until > limit);
        recorder.mark_rollback(5).await.unwrap();
        assert!(!recorder.chunk_store.period().await.unwrap().contains(limit.as_millisecond() - 1));
    }

    #[tokio::test(start_paused = true)]
    async fn restarted_recorder_waits_for_the_time_of_a_rollback() {
        let (mut recorder, started) = (recorder(ChunkStore::new(Arc::new(InMemory::new()), 7)), Instant::now());
        recorder.chunk_store.write_rollback(Timestamp::now() + Duration::from_secs(50), 5).await.unwrap();
        recorder.resume_from_store(None, 5, None).await.unwrap();
        assert!(started.elapsed() > Duration::from_secs(40));
    }

    #[tokio::test]
    async fn shutdown_fails_when_changes_cannot_be_flushed() {
        let dir = tempfile::tempdir().unwrap();
        // A regular file at the change log's path makes every upload fail.
        std::fs::write(dir.path().join(crate::layout::CHANGES), "").unwrap();
        let chunk_store = ChunkStore::new(Arc::new(LocalFileSystem::new_with_prefix(&dir).unwrap()), 7);
        let mut recorder = recorder(chunk_store);
        recorder.push(Some(Chunk::default()));
        let error = recorder.finish(Duration::from_millis(100)).await.unwrap_err();
        assert!(matches!(error, Error::Unflushed { .. }) && error.reason() == Reason::StoreUnavailable, "{error:?}");
    }
}
