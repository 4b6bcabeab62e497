//! Opens or creates a member's log and store.

use std::error::Error as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_format::go_size::format_size;
use tokio_util::sync::CancellationToken;

use super::observers::{RaftTimes, StoreTimes, WalTimes};
use super::remains::Remains;
use super::{Error, Sockets, agreement};
use crate::bootstrap::{self, Identified};
use crate::config::url::texts;
use crate::config::{Config, Gate};
use crate::data_folder::{DataFolder, Loss, note_peers};
use crate::dial::Dial;
use crate::disk::RealDisk;
use crate::former;
use crate::full_disk::Patience;
use crate::http::waiting::Waiting;
use crate::last_words;
use crate::metrics::Metrics;
use crate::position::Position;
use crate::raft::Identity;
use crate::store::{self, Store, Writer};
use crate::wal::{self, Wal};

/// Number of further attempts to open data that the disk can't read, and the pause before each.
const READS_MAX: usize = 5;
const READ_PAUSE: Duration = Duration::from_secs(2);

pub struct Opened {
    pub wal: Wal,
    pub store: Store,
    pub writer: Writer,
    pub identified: Identified,
    /// Whether the member has run before.
    pub was_here: bool,
}

/// Result of a start.
pub enum Start {
    Member(Box<Opened>),
    /// The member was asked to stop while it was waiting for the other members.
    Stopped,
    /// The other members have removed this one.
    Removed,
}

/// Opens the log and the store, or creates them for a new member.
pub async fn open(
    config: &Config,
    folder: &DataFolder,
    metrics: &Arc<Metrics>,
    dial: &Dial,
    patience: &Patience,
    sockets: &Sockets,
    stop: &CancellationToken,
) -> Result<Start, Error> {
    let opening = Opening { config, folder, metrics, dial, patience, sockets, stop, wal_dir: config.wal_path() };
    bootstrap::import(folder, &opening.wal_dir, &opening.wal_options())?;
    if !config.force_new_cluster {
        // Even if this start fails, the flag has its effect at the next one.
        folder.forget_forced()?;
    }
    if let Some(loss) = folder.loss()? {
        if !opening.forces() {
            return opening.replace(loss).await;
        }
        // If the other members are gone, an administrator continues with what this one has left.
        opening.ensure_not_counted_on(&loss).await?;
    }
    let found = match opening.find().await {
        // Even if an earlier start has carried out the flag, a single member continues with what is left.
        Err(error) if config.force_new_cluster => {
            opening.rescue(error).await?;
            opening.find().await?
        }
        found => found?,
    };
    match found {
        Found::Nothing => opening.begin().await,
        Found::Whole(whole) => opening.restart(*whole).await,
        Found::Lost(loss) => {
            folder.note_loss(&loss)?;
            opening.replace(loss).await
        }
    }
}

/// Content of a data folder.
enum Found {
    Nothing,
    Whole(Box<Whole>),
    /// A part of the data is lost, but other members have it.
    Lost(Loss),
}

struct Whole {
    wal: Wal,
    recovered: wal::Recovered,
    store: Store,
    writer: Writer,
}

pub(super) struct Opening<'a> {
    pub(super) config: &'a Config,
    pub(super) folder: &'a DataFolder,
    metrics: &'a Arc<Metrics>,
    pub(super) dial: &'a Dial,
    patience: &'a Patience,
    /// Answer clients and probes while the member waits for its replacement.
    sockets: &'a Sockets,
    stop: &'a CancellationToken,
    pub(super) wal_dir: PathBuf,
}

impl Opening<'_> {
    pub(super) fn wal_options(&self) -> wal::Options {
        wal::Options {
            observer: Arc::new(WalTimes(self.metrics.clone())),
            disk: Arc::new(RealDisk { skips_syncs: self.config.unsafe_no_fsync }),
            patience: self.patience.clone(),
            ..wal::Options::default()
        }
    }

    pub(super) async fn open_store(&self) -> Result<(Store, Writer), store::Error> {
        let options = store::Options {
            compaction_batch_rows: self.config.compaction_batch_limit,
            compaction_pause: self.config.compaction_sleep_interval,
            patience: self.patience.clone(),
            compaction_hashes: self.config.feature_gates.enabled(Gate::CompactHashCheck),
            ..store::Options::default()
        };
        let dir = self.folder.store();
        let opened = tokio::task::spawn_blocking(move || Store::open(&dir, options)).await;
        let (store, writer) = opened.map_err(|error| store::Error::Folder(error.to_string()))??;
        store.observe(Arc::new(StoreTimes(self.metrics.clone())));
        Ok((store, writer))
    }

    async fn find(&self) -> Result<Found, Error> {
        if !Wal::exists(&self.wal_dir, &self.wal_options())? {
            // A new member gets its store after its log. So this store is another member's, or this member's log is lost. The log had its
            // votes and acknowledgements.
            if !self.folder.store().exists() && !self.folder.has_begun() {
                return Ok(Found::Nothing);
            }
            let missing = Error::LogMissing { member: self.folder.member().to_owned(), wal: self.wal_dir.clone() };
            // With `--wal-dir`, the log's volume may only be missing for the moment.
            if self.config.wal_dir.is_some() {
                return Err(missing);
            }
            let store = match self.open_store().await {
                Err(error) if !error.is_loss() && !error.is_unreadable() => return Err(error.into()),
                opened => opened.ok(),
            };
            return self.lost(missing, None, store.as_ref().map(|(store, _)| store));
        }
        let open_log = async || Wal::open(&self.wal_dir, self.wal_options());
        let (wal, recovered) = match open_patiently(open_log, wal::Error::is_unreadable).await {
            Ok(opened) => opened,
            Err(error) if error.is_loss() || error.is_unreadable() => {
                // Release 0.1 didn't record the ids.
                if self.folder.identity().is_none()
                    && let Some(owner) = Wal::owner(&self.wal_dir, &self.wal_options())
                {
                    self.folder.mark_begun(Identity { cluster_id: owner.cluster_id, member_id: owner.node_id })?;
                }
                let store = self.open_store().await;
                return self.lost(Error::LogDamaged(error), None, store.as_ref().ok().map(|(store, _)| store));
            }
            Err(error) => return Err(error.into()),
        };
        let wal::Metadata { node_id, cluster_id } = recovered.metadata;
        let identity = Identity { cluster_id, member_id: node_id };
        self.folder.mark_begun(identity)?;
        // The log has every entry that was ever written, so it can rebuild the store.
        let log_is_whole = wal.purged().index == 0;
        let is_worth_waiting = |error: &store::Error| error.is_unreadable() && !log_is_whole;
        let is_lost = |error: &store::Error| error.is_loss() || error.is_unreadable();
        let (store, writer) = match open_patiently(async || self.open_store().await, is_worth_waiting).await {
            Ok(opened) => opened,
            Err(error) if is_lost(&error) && log_is_whole => {
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "the store is damaged; rebuilding it from the log"
                );
                self.folder.remove_store()?;
                self.open_store().await?
            }
            Err(error) if is_lost(&error) => match self.mend_if_alone(error, identity, &wal).await {
                Ok(opened) => opened,
                Err(error @ Error::Store(_)) => return self.give_up(error, wal, None).await,
                Err(error) => return Err(error),
            },
            Err(error) => return Err(error.into()),
        };
        match agreement::ensure(&wal, &store, &self.config.data_dir).await {
            Ok(()) => Ok(Found::Whole(Box::new(Whole { wal, recovered, store, writer }))),
            Err(error @ (Error::LogBehindStore { .. } | Error::StoreTooOld { .. })) => {
                self.give_up(error, wal, Some(&store)).await
            }
            Err(error) => Err(error),
        }
    }

    /// Corrects the store if no other member can send the data.
    async fn mend_if_alone(&self, damage: store::Error, own: Identity, wal: &Wal) -> Result<(Store, Writer), Error> {
        let is_alone = self.forces() || self.remains(own, Some(wal), None)?.may_be_alone();
        if is_alone { self.mend_store(damage).await } else { Err(damage.into()) }
    }

    /// Corrects flipped bits until the store can be opened. Returns an error if it has other damage.
    pub(super) async fn mend_store(&self, mut damage: store::Error) -> Result<(Store, Writer), Error> {
        while damage.is_loss() && store::mend(&self.folder.store(), &damage)? {
            damage = match self.open_store().await {
                Ok(opened) => return Ok(opened),
                Err(error) => error,
            };
        }
        Err(damage.into())
    }

    /// Closes a log that won't be used again. Returns the result of [`lost`](Self::lost).
    async fn give_up(&self, reason: Error, wal: Wal, store: Option<&Store>) -> Result<Found, Error> {
        let found = self.lost(reason, Some(&wal), store);
        if let Err(error) = wal.close().await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "failed to close a log that will not be used again"
            );
        }
        found
    }

    /// Returns `reason` as an error if the others can't replace this member, or if an administrator continues without them.
    fn lost(&self, reason: Error, wal: Option<&Wal>, store: Option<&Store>) -> Result<Found, Error> {
        match self.loss(&reason, wal, store)? {
            Some(loss) if !self.forces() => match loss.peer_urls.is_empty() {
                true => Err(bootstrap::Error::OthersUnknown(last_words::chain(&reason)).into()),
                false => Ok(Found::Lost(loss)),
            },
            _ => Err(reason),
        }
    }

    /// Collects what is needed to replace this member by a new one. Returns `None` if there are no other members, or if this member's
    /// identity is unknown.
    pub(super) fn loss(&self, reason: &Error, wal: Option<&Wal>, store: Option<&Store>) -> Result<Option<Loss>, Error> {
        let Some(identity) = self.folder.identity() else { return Ok(None) };
        let Remains { last, others } = self.remains(identity, wal, store)?;
        if others.as_ref().is_some_and(Vec::is_empty) {
            return Ok(None);
        }
        let applied = store.map(Store::applied).unwrap_or_default();
        let in_log = wal.and_then(|wal| {
            let index = wal.state()?.commit;
            Some(Position::new(wal.term_of(index)?, index))
        });
        Ok(Some(Loss {
            // Uses only the cause, because the error itself has advice for administrators.
            reason: reason.source().map_or_else(|| reason.to_string(), last_words::chain),
            cluster_id: identity.cluster_id,
            former_id: identity.member_id,
            // The others may have replaced the member already, while it was still running.
            id: self.folder.successor(identity.member_id).id().unwrap_or_else(rand::random),
            is_readable: false,
            committed: applied.max(in_log.unwrap_or_default()),
            last,
            peer_urls: others.unwrap_or_default(),
        }))
    }

    /// Waits until the other members have replaced this member by a new one. Then starts as the new one, without data.
    async fn replace(&self, loss: Loss) -> Result<Start, Error> {
        tracing::error!(
            reason = loss.reason,
            former_member_id = format!("{:x}", loss.former_id),
            local_member_id = format!("{:x}", loss.id),
            last_log_term = loss.last.term,
            last_log_index = loss.last.index,
            "this member has lost a part of its data: it takes no part until the others have replaced it by a new member"
        );
        let rejoined = bootstrap::rejoin(self.config, self.dial, &loss, self.raft_times(loss.id));
        let rejoined = self.stop.run_until_cancelled(rejoined);
        let waiting = Waiting::Replacement { reason: loss.reason.clone() };
        match self.sockets.answer_during(self.config, self.metrics, waiting, rejoined).await.transpose()? {
            Some(true) => {}
            Some(false) => return Ok(Start::Removed),
            None => return Ok(Start::Stopped),
        }
        // Removes the record of the loss last, so that an interrupted start repeats all of this.
        if loss.is_readable {
            let (store, log) = (self.folder.store(), &self.wal_dir);
            former::set_aside(&self.config.data_dir, loss.former_id, &store, log).map_err(Error::SetAside)?;
        }
        self.folder.remove_store()?;
        Wal::remove(&self.wal_dir, &self.wal_options())?;
        let metadata = wal::Metadata { node_id: loss.id, cluster_id: loss.cluster_id };
        let wal = Wal::create(&self.wal_dir, metadata, self.wal_options())?;
        self.folder.mark_begun(Identity { cluster_id: loss.cluster_id, member_id: loss.id })?;
        let (store, writer) = self.open_store().await?;
        self.folder.forget_loss()?;
        tracing::info!(
            local_member_id = format!("{:x}", loss.id),
            "this member was replaced by a new one, to which the others send all data"
        );
        let identified = Identified::restarted(loss.id, loss.cluster_id);
        Ok(Start::Member(Box::new(Opened { wal, store, writer, identified, was_here: false })))
    }

    /// Returns whether this member must become the only one of its cluster. False if an earlier start has done it and the flag is only
    /// still set.
    pub(super) fn forces(&self) -> bool {
        self.config.force_new_cluster && !self.folder.was_forced()
    }

    async fn ensure_not_running(&self, wal: &Wal, store: &Store, identity: Identity) -> Result<(), Error> {
        let members = bootstrap::newest_members(Some(wal), Some(store))?;
        let own = members.into_iter().find(|member| member.id == identity.member_id);
        let Some(peer_urls) = own.map(|member| member.peer_urls) else { return Ok(()) };
        let observer = self.raft_times(identity.member_id);
        Ok(bootstrap::ensure_not_running(self.config, self.dial, identity, &peer_urls, observer).await?)
    }

    fn raft_times(&self, member_id: u64) -> Arc<RaftTimes> {
        Arc::new(RaftTimes::new(self.metrics.clone(), member_id, self.config.warning_apply_duration))
    }

    async fn restart(&self, whole: Whole) -> Result<Start, Error> {
        let (config, Whole { wal, recovered, store, writer }) = (self.config, whole);
        let identified = Identified::restarted(recovered.metadata.node_id, recovered.metadata.cluster_id);
        defragment_at_start(&store, config.bootstrap_defrag_threshold_megabytes).await?;
        bootstrap::check_learners(&store, config.max_learners)?;
        match self.forces() {
            true => self.ensure_cluster_is_lost(&wal, &store, identified.identity()).await?,
            false => self.ensure_not_running(&wal, &store, identified.identity()).await?,
        }
        let last = wal.last();
        let completed = self.stop.run_until_cancelled(bootstrap::complete(config, self.dial, &wal, &identified)).await;
        let Some(()) = completed.transpose()? else { return Ok(Start::Stopped) };
        if self.forces()
            || config.force_new_cluster
                && !bootstrap::others_run(&wal, &store, self.dial, identified.identity()).await?
        {
            let peer_urls = texts(&config.advertise_peer_urls);
            bootstrap::force_new_cluster(&wal, &store, identified.member_id, peer_urls).await?;
            self.folder.mark_forced()?;
        } else if config.force_new_cluster {
            tracing::warn!(
                "--force-new-cluster was carried out by an earlier start, and the cluster has other members that run: ignoring it"
            );
        }
        tracing::info!(
            local_member_id = format!("{:x}", identified.member_id),
            cluster_id = format!("{:x}", identified.cluster_id),
            commit_index = recovered.state.map(|state| state.commit).unwrap_or_default(),
            applied_index = store.applied().index,
            last_log_term = last.term,
            last_log_index = last.index,
            "restarting local member"
        );
        Ok(Start::Member(Box::new(Opened { wal, store, writer, identified, was_here: true })))
    }

    /// Starts a new member for the first time.
    async fn begin(&self) -> Result<Start, Error> {
        let begun = self.stop.run_until_cancelled(bootstrap::begin(self.config, self.dial)).await;
        let Some(identified) = begun.transpose()? else { return Ok(Start::Stopped) };
        let metadata = wal::Metadata { node_id: identified.member_id, cluster_id: identified.cluster_id };
        if let Some(others) = &identified.joined {
            note_peers(self.folder.member(), others);
        }
        // From then on, the folder counts as a member's.
        let first = bootstrap::first_entry(&identified)?;
        let wal = Wal::create_with(&self.wal_dir, metadata, first.as_slice(), self.wal_options())?;
        self.folder.mark_begun(identified.identity())?;
        let (store, writer) = self.open_store().await?;
        tracing::info!(
            local_member_id = format!("{:x}", identified.member_id),
            cluster_id = format!("{:x}", identified.cluster_id),
            "starting local member"
        );
        Ok(Start::Member(Box::new(Opened { wal, store, writer, identified, was_here: false })))
    }
}

/// Opens a part of the data. If the disk can't read it, tries again for ten seconds: the error may pass, and a member that
/// gives up its data has to wait for a quorum of the others.
async fn open_patiently<T, E: std::error::Error + 'static>(
    open: impl AsyncFn() -> Result<T, E>,
    is_unreadable: impl Fn(&E) -> bool,
) -> Result<T, E> {
    for _ in 0..READS_MAX {
        match open().await {
            Err(error) if is_unreadable(&error) => {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "the disk can't read the data of this member; trying again"
                );
                tokio::time::sleep(READ_PAUSE).await;
            }
            opened => return opened,
        }
    }
    open().await
}

/// Returns the store's free space to the disk, if there is at least as much as the threshold.
async fn defragment_at_start(store: &Store, threshold_megabytes: Option<u64>) -> Result<(), Error> {
    let Some(threshold_megabytes) = threshold_megabytes else { return Ok(()) };
    let size = store.size();
    let free_bytes = (size.total - size.in_use).max(0) as u64;
    let threshold_bytes = threshold_megabytes.saturating_mul(1 << 20);
    if free_bytes < threshold_bytes {
        tracing::info!(
            current_db_size_bytes = size.total,
            current_db_size = format_size(size.total.unsigned_abs()),
            current_db_size_in_use_bytes = size.in_use,
            current_db_size_in_use = format_size(size.in_use.unsigned_abs()),
            bootstrap_defrag_threshold_bytes = threshold_bytes,
            bootstrap_defrag_threshold = format_size(threshold_bytes),
            "Skipping defragmentation"
        );
        return Ok(());
    }
    tracing::info!(free_bytes, threshold_bytes, "Defragmenting before the start");
    let store = store.clone();
    let done = tokio::task::spawn_blocking(move || store.defragment()).await;
    Ok(done.map_err(|error| store::Error::Folder(error.to_string()))??)
}

#[cfg(test)]
pub(super) mod tests {
    use std::path::Path;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::super::test_config;
    use super::*;
    use crate::store::apply;
    use crate::telemetry::capture::Capture;

    /// Returns the configuration for some flags, which are separated by spaces.
    fn config(data_dir: &Path, flags: &str) -> Config {
        let data_dir = format!("--data-dir={}", data_dir.display());
        test_config::config(&std::iter::once(data_dir.as_str()).chain(flags.split(' ')).collect::<Vec<_>>())
    }

    /// Opens the data of a member that is the only one of its cluster.
    pub(in crate::node) async fn start(folder: &DataFolder, data_dir: &Path, flags: &str) -> Opened {
        match try_start(folder, data_dir, flags).await.unwrap() {
            Start::Member(opened) => *opened,
            Start::Stopped | Start::Removed => panic!("the member starts"),
        }
    }

    pub(in crate::node) async fn try_start(folder: &DataFolder, data_dir: &Path, flags: &str) -> Result<Start, Error> {
        let (metrics, patience, stop) = (Arc::new(Metrics::new(false)), Patience::new(), CancellationToken::new());
        let (config, dial) = (config(data_dir, flags), Dial::default());
        let sockets = Sockets::default();
        let opening = open(&config, folder, &metrics, &dial, &patience, &sockets, &stop);
        tokio::time::timeout(Duration::from_secs(30), opening).await.expect("the start ends")
    }

    pub(in crate::node) fn cut_all_segments(log: &Path) {
        let files = std::fs::read_dir(log).unwrap().map(|entry| entry.unwrap().path());
        for segment in files.filter(|path| path.extension().is_some_and(|extension| extension == "wal")) {
            std::fs::File::options().write(true).open(segment).unwrap().set_len(4096).unwrap();
        }
    }

    pub(in crate::node) fn remove_log(log: &Path) {
        std::fs::remove_dir_all(log).unwrap();
    }

    pub(in crate::node) const FORCE: &str = "--force-new-cluster";

    /// Starts a new member and stops it after its store has applied `last`.
    pub(in crate::node) async fn run_through(
        last: Position,
        folder: &DataFolder,
        data_dir: &Path,
        flags: &str,
    ) -> Identified {
        let Opened { wal, store, mut writer, identified, .. } = start(folder, data_dir, flags).await;
        writer.apply(vec![apply::Entry { position: last, payload: apply::Payload::Blank }]).unwrap();
        store.flush().unwrap();
        wal.close().await.unwrap();
        identified
    }

    #[tokio::test]
    async fn a_member_without_a_usable_log_continues_with_its_store_if_an_administrator_consents() {
        let cases = [(true, "the log of this member can't be used"), (false, "a part of the data folder is gone")];
        for (is_cut, reason) in cases {
            let damage = if is_cut { cut_all_segments } else { remove_log };
            let dir = tempfile::tempdir().unwrap();
            let folder = DataFolder::open(dir.path()).unwrap();
            let (last, log) = (Position::new(3, 300), dir.path().join("member/wal"));
            let identified = run_through(last, &folder, dir.path(), "--force-new-cluster=false").await;
            damage(&log);
            let refused = try_start(&folder, dir.path(), "--force-new-cluster=false").await.err().unwrap().to_string();
            assert!(refused.contains(reason) && refused.contains("--force-new-cluster"), "{refused}");

            for flag in [FORCE, FORCE, "--force-new-cluster=false"] {
                if flag == FORCE && folder.was_forced() {
                    // The flag is still set when the log is lost again.
                    damage(&log);
                }
                let Opened { wal, store, writer, identified: same, .. } = start(&folder, dir.path(), flag).await;
                assert_eq!((store.applied(), same.member_id), (last, identified.member_id));
                // Otherwise, the member couldn't write anything after its last entry.
                assert!(wal.last() >= last && wal.state().unwrap().term >= last.term, "{:?}", wal.state());
                wal.close().await.unwrap();
                drop((store, writer));
            }
        }
    }

    /// Returns the loss that a start finds before it waits for the other members.
    pub(in crate::node) async fn find_loss(folder: &DataFolder, data_dir: &Path) -> Result<Option<Loss>, Error> {
        let (metrics, patience, stop) = (Arc::new(Metrics::new(false)), Patience::new(), CancellationToken::new());
        let (config, dial, sockets) =
            (config(data_dir, "--force-new-cluster=false"), Dial::default(), Sockets::default());
        let opening = Opening {
            config: &config,
            folder,
            metrics: &metrics,
            dial: &dial,
            patience: &patience,
            sockets: &sockets,
            stop: &stop,
            wal_dir: config.wal_path(),
        };
        let found = opening.find().await?;
        Ok(if let Found::Lost(loss) = found { Some(loss) } else { None })
    }

    /// Answers as another member that counts on this one.
    async fn count_on(identified: Identified, listener: UnixListener) {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            let Identified { member_id, cluster_id, .. } = identified;
            let body = format!(r#"[{{"id":{member_id}}}]"#);
            let head = format!("x-etcd-cluster-id: {cluster_id:x}\r\ncontent-length: {}", body.len());
            stream.write_all(format!("HTTP/1.1 200 OK\r\n{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_member_without_its_log_continues_alone_only_if_no_member_list_contains_it() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let socket = dir.path().join("other");
        let cluster = format!("--initial-cluster=default=http://localhost:2380,other=unix://{}", socket.display());
        let identified = run_through(Position::new(1, 5), &folder, dir.path(), &cluster).await;
        remove_log(&dir.path().join("member/wal"));

        let forced = format!("{cluster} {FORCE}");
        let other = tokio::spawn(count_on(identified, UnixListener::bind(&socket).unwrap()));
        let refused = try_start(&folder, dir.path(), &forced).await.err().unwrap().to_string();
        assert!(refused.contains("--force-new-cluster is refused"), "{refused}");
        other.abort();
        assert!(other.await.unwrap_err().is_cancelled());

        // If the start ends before the member is the only one, it must not take part in the old cluster without its log.
        let (metrics, patience, stop) = (Arc::new(Metrics::new(false)), Patience::new(), CancellationToken::new());
        let (config, dial, sockets) = (config(dir.path(), &forced), Dial::default(), Sockets::default());
        let opening = Opening {
            config: &config,
            folder: &folder,
            metrics: &metrics,
            dial: &dial,
            patience: &patience,
            sockets: &sockets,
            stop: &stop,
            wal_dir: config.wal_path(),
        };
        let failure = opening.find().await.err().unwrap();
        opening.rescue(failure).await.unwrap();
        assert_eq!(folder.loss().unwrap().unwrap().last, Position::new(1, 5));
        start(&folder, dir.path(), &forced).await;
        assert_eq!(folder.loss().unwrap(), None);
    }

    #[tokio::test]
    async fn a_member_whose_cluster_runs_does_not_become_the_only_one() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let socket = dir.path().join("other");
        let cluster = format!("--initial-cluster=default=http://localhost:2380,other=unix://{}", socket.display());
        let Opened { wal, store, writer, identified, .. } = start(&folder, dir.path(), &cluster).await;
        wal.close().await.unwrap();
        drop((store, writer));
        // It can read, so there must be a quorum.
        let other = tokio::spawn(count_on(identified, UnixListener::bind(&socket).unwrap()));
        let refused = try_start(&folder, dir.path(), &format!("{cluster} {FORCE}")).await.err().unwrap().to_string();
        assert!(refused.contains("--force-new-cluster is refused") && refused.contains("/other"), "{refused}");
        other.abort();
    }

    /// Release 0.1 recorded only that there was a log.
    #[tokio::test]
    async fn a_damaged_log_of_an_earlier_release_can_be_continued_too() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let identified = run_through(Position::new(1, 5), &folder, dir.path(), "--force-new-cluster=false").await;
        cut_all_segments(&dir.path().join("member/wal"));
        std::fs::write(dir.path().join("member/begun"), "").unwrap();
        assert_eq!(start(&folder, dir.path(), FORCE).await.identified.member_id, identified.member_id);
    }

    #[tokio::test]
    async fn a_member_that_waits_for_its_replacement_continues_alone_if_an_administrator_consents() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let Opened { wal, store, writer, identified, .. } =
            start(&folder, dir.path(), "--force-new-cluster=false").await;
        wal.close().await.unwrap();
        drop((store, writer));
        let loss = Loss {
            reason: "its disk has lost the last writes".to_owned(),
            cluster_id: identified.cluster_id,
            former_id: identified.member_id,
            id: 1,
            is_readable: false,
            committed: Position::default(),
            last: Position::default(),
            peer_urls: Vec::new(),
        };
        folder.note_loss(&loss).unwrap();
        let refused = try_start(&folder, dir.path(), "--force-new-cluster=false").await.err().unwrap().to_string();
        assert!(refused.contains("--initial-cluster"), "{refused}");
        // The second start continues after one that ended before it recorded that the member is the only one.
        for _ in 0..2 {
            folder.forget_forced().unwrap();
            folder.note_loss(&loss).unwrap();
            let forced = start(&folder, dir.path(), FORCE).await;
            assert_eq!((forced.identified.member_id, forced.was_here), (identified.member_id, true));
            assert_eq!(folder.loss().unwrap(), None);
            forced.wal.close().await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_store_that_the_disk_cannot_read_is_rebuilt_from_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let flag = "--force-new-cluster=false";
        let Opened { wal, store, writer, .. } = start(&folder, dir.path(), flag).await;
        wal.close().await.unwrap();
        drop((store, writer));
        let mut files = std::fs::read_dir(folder.store().join("rows-1")).unwrap().map(|entry| entry.unwrap().path());
        let manifest = files.find(|path| path.to_string_lossy().contains("/MANIFEST-")).unwrap();
        std::fs::remove_file(&manifest).unwrap();
        // The kernel answers a read at the beginning of this file with an I/O error, as for a bad sector.
        std::os::unix::fs::symlink("/proc/self/mem", &manifest).unwrap();
        assert!(start(&folder, dir.path(), flag).await.was_here);
    }

    #[tokio::test]
    async fn a_defragmentation_at_the_start_is_logged_as_in_etcd() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _writer) = Store::open(&dir.path().join("store"), store::Options::default()).unwrap();
        let capture = Capture::begin();
        defragment_at_start(&store, Some(1)).await.unwrap();
        store.defragment().unwrap();
        let lines = capture.lines().join("\n");
        let bytes = store.size().total;
        let size = format!(r#""current-db-size-bytes":{bytes},"current-db-size":"{}""#, format_size(bytes as u64));
        for line in [
            format!(r#"{{"level":"info","msg":"Skipping defragmentation",{size},"#),
            r#""bootstrap-defrag-threshold-bytes":1048576,"bootstrap-defrag-threshold":"1.0 MB"}"#.to_owned(),
            r#"{"level":"info","msg":"defragmenting","path":""#.to_owned(),
            r#"{"level":"info","msg":"finished defragmenting directory","path":""#.to_owned(),
            format!(r#""current-db-size-bytes-diff":0,{size},"current-db-size-in-use-bytes-diff":0,"#),
        ] {
            assert!(lines.contains(&line), "{line}\n{lines}");
        }
    }
}
