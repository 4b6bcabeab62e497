//! Startup recovery: inspects the data, decides and acts, until the member can run or must exit.

use std::time::Duration;

use quorate_consensus as consensus;
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_store::{Store, Writer};
use quorate_wal::{self as wal, Wal};
use tokio::time::Instant;

use super::decision::{Action, Facts, Force, Obstacle, decide};
use super::inspect::{Finding, Found, Whole, newest_members};
use super::replace::{Outcome, Request};
use super::{Error, Host, Recovery};
use crate::bootstrap::{self, Identified};

/// Minimum interval between inspections of faulty data.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// An inspection reads all data. Wait at least this multiple of its duration, so that a large store isn't read
/// constantly.
const PAUSE_FACTOR: u32 = 4;

/// The result of startup recovery.
pub enum Start {
    /// The data directory has no member yet.
    Empty,
    Member(Box<Opened>),
    /// The member was removed from the cluster.
    Removed,
}

pub struct Opened {
    pub identity: Identity,
    pub wal: Wal,
    pub store: Store,
    pub writer: Writer,
    /// Whether the member has run before.
    pub was_here: bool,
}

/// The result of all repairs that don't need peers.
enum Settled {
    Ready(Start),
    /// A fault remains. The action is either to wait or to request a replacement.
    Waits(Box<Finding>, Action),
}

impl<H: Host> Recovery<'_, H> {
    /// Opens the WAL and the store, recovering them if needed. Cancel safe: dropping the future is equivalent to a
    /// crash.
    pub async fn start(&self) -> Result<Start, Error> {
        if !self.config.force_new_cluster {
            if self.folder.is_removed() {
                return Ok(Start::Removed);
            }
            // Rearm `--force-new-cluster` now, so that it works next time even if this start fails.
            self.folder.forget_forced()?;
        }
        self.folder.tidy(consensus::tidy_snapshots)?;
        let begun = Instant::now();
        let (finding, action) = match self.settle(begun).await? {
            Settled::Ready(start) => return Ok(start),
            Settled::Waits(finding, action) => (finding, action),
        };
        let identity = finding.remains.as_ref().map(|remains| remains.identity);
        let process_id =
            ProcessId::new(identity.unwrap_or(Identity { cluster_id: 0, member_id: consensus::NO_MEMBER }));
        self.host.answer_during(finding.reason(), process_id, self.wait(*finding, action, begun, process_id)).await
    }

    /// Creates a new member's WAL and store. `first` holds the initial entries, and is empty when joining a cluster.
    pub async fn create(&self, identity: Identity, first: &[wal::Entry]) -> Result<Opened, Error> {
        let (dir, metadata) =
            (self.config.wal_path(), wal::Metadata { node_id: identity.member_id, cluster_id: identity.cluster_id });
        // Once the WAL exists, the data directory counts as initialized.
        Wal::write_new(&dir, metadata, first, &self.host.wal_options())?;
        let (wal, _) = self.host.open_wal(&dir)?;
        self.folder.mark_begun(identity)?;
        let (store, writer) = self.open_store().await?;
        Ok(Opened { identity, wal, store, writer, was_here: false })
    }

    /// Reinspects the data until it is intact or the member has been replaced. Every replacement request follows a
    /// fresh inspection.
    async fn wait(
        &self,
        mut finding: Finding,
        mut action: Action,
        begun: Instant,
        process_id: ProcessId,
    ) -> Result<Start, Error> {
        let mut request = Request::new(process_id);
        let mut look = begun.elapsed();
        loop {
            let pause = LOOK_AGAIN.max(look * PAUSE_FACTOR);
            match (action, &finding.remains) {
                (Action::Replace, Some(remains)) => match self.ask(&mut request, finding.reason(), remains).await? {
                    Outcome::Replaced(loss) => return Ok(Start::Member(Box::new(self.renew(&loss).await?))),
                    Outcome::Removed => {
                        self.folder.mark_removed()?;
                        return Ok(Start::Removed);
                    }
                    Outcome::NotYet => self.wait_for_leader(remains, look, pause).await,
                },
                _ => {
                    tracing::warn!(
                        error = finding.reason(),
                        "the disk can't read the data of this member; trying again"
                    );
                    tokio::time::sleep(pause).await;
                }
            }
            let looked = Instant::now();
            (finding, action) = match self.settle(begun).await? {
                Settled::Ready(start) => return Ok(start),
                Settled::Waits(finding, action) => (*finding, action),
            };
            look = looked.elapsed();
        }
    }

    /// Inspects the data, and performs the repairs that don't need peers. `begun` is the time of the first inspection.
    async fn settle(&self, begun: Instant) -> Result<Settled, Error> {
        let mut last_repair = None;
        loop {
            let finding = match self.look().await? {
                Found::Nothing => return Ok(Settled::Ready(Start::Empty)),
                Found::Whole(whole) => return Ok(Settled::Ready(Start::Member(Box::new(self.restart(*whole).await?)))),
                Found::Faulty(finding) => finding,
            };
            let action = decide(Facts {
                fault: finding.fault,
                lasted: begun.elapsed(),
                is_running: false,
                wal_is_complete: finding.wal_is_complete,
                others: finding.others(),
                force: self.force(),
                on_data_loss: self.config.on_data_loss,
            });
            match action {
                // A repair that hasn't helped isn't repeated.
                _ if last_repair == Some(action) => return Err(finding.error),
                Action::Wait | Action::Replace => return Ok(Settled::Waits(finding, action)),
                Action::RebuildStore => {
                    tracing::error!(error = finding.reason(), "the store is corrupt; rebuilding it from the WAL");
                    self.folder.clear_store()?;
                }
                Action::SalvageWal => self.salvage(&finding).await?,
                Action::Stop(Obstacle::Fault) | Action::Serve => return Err(finding.error),
                Action::Stop(Obstacle::OthersUnknown) => {
                    return Err(Error::OthersUnknown(quorate_member::last_words::chain(&finding.error)));
                }
                Action::Stop(Obstacle::Policy) => return Err(Error::Policy(finding.reason())),
            }
            last_repair = Some(action);
        }
    }

    async fn look(&self) -> Result<Found, Error> {
        match self.recorded()? {
            // `--force-new-cluster` overrides a recorded loss, provided that no running peer still lists this member.
            Some(Finding { remains: Some(remains), .. }) if self.force() == Force::Requested => {
                self.ensure_not_counted_on(&remains).await?;
            }
            Some(finding) => return Ok(Found::Faulty(Box::new(finding))),
            None => {}
        }
        self.inspect().await
    }

    pub(super) fn force(&self) -> Force {
        match (self.config.force_new_cluster, self.folder.was_forced()) {
            (false, _) => Force::Unset,
            (true, false) => Force::Requested,
            (true, true) => Force::StillSet,
        }
    }

    async fn restart(&self, Whole { identity, wal, store, writer }: Whole) -> Result<Opened, Error> {
        bootstrap::check_learners(&store, self.config.max_learners)?;
        let members = newest_members(Some(&wal), Some(&store))?;
        match self.force() {
            Force::Requested => self.ensure_cluster_is_lost(&members, identity).await?,
            Force::Unset | Force::StillSet => self.ensure_not_running(&members, identity).await?,
        }
        let (last, commit) = (wal.last(), wal.state().unwrap_or_default().commit);
        let identified = Identified::restarted(identity.member_id, identity.cluster_id);
        bootstrap::complete(self.config, self.dial, &wal, &identified).await?;
        self.force_if_due(&wal, &members, identity).await?;
        tracing::info!(
            local_member_id = format!("{:x}", identity.member_id),
            cluster_id = format!("{:x}", identity.cluster_id),
            commit_index = commit,
            applied_index = store.applied().index,
            last_log_term = last.term,
            last_log_index = last.index,
            "restarting local member"
        );
        Ok(Opened { identity, wal, store, writer, was_here: true })
    }

    /// Returns an error if another process runs as this member. Two processes with the same ID could elect two leaders.
    async fn ensure_not_running(&self, members: &[consensus::Member], identity: Identity) -> Result<(), Error> {
        let own = members.iter().filter(|member| member.id == identity.member_id);
        let mut at = Vec::new();
        for url in bootstrap::parse_urls(own.flat_map(|member| &member.peer_urls)) {
            if !self.host.listens_at(&url).await {
                at.push(url.to_string());
            }
        }
        if at.is_empty() || !consensus::runs_already(identity, &at, self.timing(), self.dial.clone()).await {
            return Ok(());
        }
        Err(Error::FolderCopied { member_id: identity.member_id, data_dir: self.config.data_dir.clone(), at })
    }

    /// Returns the ID of the member that replaces this one. Chooses and records it at the first call.
    pub(super) fn successor(&self, former_id: u64) -> Result<u64, Error> {
        Ok(self.folder.choose_successor(former_id, self.host.successor_of(former_id))?)
    }

    pub(super) fn timing(&self) -> consensus::Timing {
        consensus::Timing::of(self.config)
    }
}

/// Tests startup recovery on real files.
#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use quorate_format::position::Position;
    use quorate_member::data_folder::{DataFolder, Loss};
    use quorate_member::full_disk::Patience;
    use quorate_member::identity::Identity;
    use quorate_store::apply;
    use quorate_telemetry::metrics::Metrics;
    use quorate_tls::net::dial::Dialer;
    use quorate_wal as wal;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use crate::bootstrap;
    use crate::node::host::Host;
    use crate::node::test_config;
    use crate::recovery::inspect::{Found, Remains, newest_members};
    use crate::recovery::{Error, Opened, Recovery, Start};

    const FORCE: &str = "--force-new-cluster";
    const NO_FORCE: &str = "--force-new-cluster=false";

    /// Runs `work` with a `Recovery` configured by the space-separated `flags`.
    async fn with_recovery<T>(
        folder: &DataFolder,
        data_dir: &Path,
        flags: &str,
        work: impl AsyncFnOnce(&Recovery<'_, Host<'_>>) -> T,
    ) -> T {
        let data_dir = format!("--data-dir={}", data_dir.display());
        let config =
            test_config::config(&std::iter::once(data_dir.as_str()).chain(flags.split(' ')).collect::<Vec<_>>());
        let (metrics, patience) = (Arc::new(Metrics::new(false)), Patience::new());
        let host = Host { config: &config, metrics: &metrics, patience: &patience, sockets: None };
        let recovery = Recovery { config: &config, folder, dial: &Dialer::default(), host: &host };
        // On the heap, because a test with several starts would overflow its stack.
        tokio::time::timeout(Duration::from_secs(60), Box::pin(work(&recovery))).await.expect("the start ends")
    }

    async fn start(folder: &DataFolder, data_dir: &Path, flags: &str) -> Opened {
        try_start(folder, data_dir, flags).await.unwrap()
    }

    async fn try_start(folder: &DataFolder, data_dir: &Path, flags: &str) -> Result<Opened, Error> {
        with_recovery(folder, data_dir, flags, async |recovery| match recovery.start().await? {
            Start::Member(opened) => Ok(*opened),
            Start::Empty => {
                let identified = bootstrap::begin(recovery.config, recovery.dial).await?;
                recovery.create(identified.identity(), bootstrap::first_entry(&identified)?.as_slice()).await
            }
            Start::Removed => panic!("the member starts"),
        })
        .await
    }

    /// Inspects a faulty data directory, and returns its surviving state.
    async fn remains(folder: &DataFolder, data_dir: &Path) -> Remains {
        match with_recovery(folder, data_dir, NO_FORCE, async |recovery| recovery.inspect().await.unwrap()).await {
            Found::Faulty(finding) => finding.remains.unwrap(),
            Found::Nothing | Found::Whole(_) => panic!("the data has a fault"),
        }
    }

    fn cut_all_segments(log: &Path) {
        let files = std::fs::read_dir(log).unwrap().map(|entry| entry.unwrap().path());
        for segment in files.filter(|path| path.extension().is_some_and(|extension| extension == "wal")) {
            std::fs::File::options().write(true).open(segment).unwrap().set_len(4096).unwrap();
        }
    }

    fn remove_log(log: &Path) {
        std::fs::remove_dir_all(log).unwrap();
    }

    /// Starts a new member and stops it after its store has applied `last`.
    async fn run_through(last: Position, folder: &DataFolder, data_dir: &Path, flags: &str) -> Identity {
        let Opened { wal, store, mut writer, identity, .. } = start(folder, data_dir, flags).await;
        writer.apply(vec![apply::Entry { position: last, payload: apply::Payload::Blank }]).unwrap();
        store.flush().unwrap();
        wal.close().await.unwrap();
        identity
    }

    #[tokio::test]
    async fn force_new_cluster_recovers_from_store_when_wal_is_unusable() {
        let cases = [(true, "the log of this member can't be used"), (false, "a part of the data directory is gone")];
        for (is_cut, reason) in cases {
            let damage = if is_cut { cut_all_segments } else { remove_log };
            let dir = tempfile::tempdir().unwrap();
            let folder = DataFolder::open(dir.path()).unwrap();
            let (last, log) = (Position::new(3, 300), dir.path().join("member/wal"));
            let identity = run_through(last, &folder, dir.path(), NO_FORCE).await;
            damage(&log);
            let refused = try_start(&folder, dir.path(), NO_FORCE).await.err().unwrap().to_string();
            assert!(refused.contains(reason) && refused.contains("--force-new-cluster"), "{refused}");

            for flag in [FORCE, FORCE, NO_FORCE] {
                if flag == FORCE && folder.was_forced() {
                    // Lose the WAL a second time, with the flag still set.
                    damage(&log);
                }
                let Opened { wal, store, writer, identity: same, .. } = start(&folder, dir.path(), flag).await;
                assert_eq!((store.applied(), same.member_id), (last, identity.member_id));
                // The WAL's index and term must not lag the store, or the member couldn't append.
                assert!(wal.last() >= last && wal.state().unwrap().term >= last.term, "{:?}", wal.state());
                wal.close().await.unwrap();
                drop((store, writer));
            }
        }
    }

    /// Fakes a peer whose member list includes `identity`.
    async fn count_on(identity: Identity, listener: UnixListener) {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            let Identity { member_id, cluster_id } = identity;
            let body = format!(r#"[{{"id":{member_id},"peerURLs":["http://localhost:2380"]}}]"#);
            let head = format!("x-etcd-cluster-id: {cluster_id:x}\r\ncontent-length: {}", body.len());
            stream.write_all(format!("HTTP/1.1 200 OK\r\n{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn force_new_cluster_without_wal_fails_while_peer_lists_member() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let socket = dir.path().join("other");
        let cluster = format!("--initial-cluster=default=http://localhost:2380,other=unix://{}", socket.display());
        let identity = run_through(Position::new(1, 5), &folder, dir.path(), &cluster).await;
        remove_log(&dir.path().join("member/wal"));

        let forced = format!("{cluster} {FORCE}");
        let other = tokio::spawn(count_on(identity, UnixListener::bind(&socket).unwrap()));
        let refused = try_start(&folder, dir.path(), &forced).await.err().unwrap().to_string();
        assert!(refused.contains("--force-new-cluster is refused"), "{refused}");
        other.abort();
        assert!(other.await.unwrap_err().is_cancelled());

        // Simulate a crash right after the salvage. The loss record must keep the member out of the old cluster.
        with_recovery(&folder, dir.path(), &forced, async |recovery| {
            let Found::Faulty(finding) = recovery.inspect().await.unwrap() else { panic!("the log is missing") };
            recovery.salvage(&finding).await.unwrap();
        })
        .await;
        assert_eq!(folder.loss().unwrap().unwrap().last, Position::new(1, 5));
        start(&folder, dir.path(), &forced).await;
        assert_eq!(folder.loss().unwrap(), None);
    }

    #[tokio::test]
    async fn force_new_cluster_fails_while_peers_have_quorum() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let socket = dir.path().join("other");
        let cluster = format!("--initial-cluster=default=http://localhost:2380,other=unix://{}", socket.display());
        let Opened { wal, store, writer, identity, .. } = start(&folder, dir.path(), &cluster).await;
        wal.close().await.unwrap();
        drop((store, writer));
        // The fake peer also returns 200 for the linearizable read, which implies a quorum.
        let other = tokio::spawn(count_on(identity, UnixListener::bind(&socket).unwrap()));
        let refused = try_start(&folder, dir.path(), &format!("{cluster} {FORCE}")).await.err().unwrap().to_string();
        assert!(refused.contains("--force-new-cluster is refused") && refused.contains("/other"), "{refused}");
        other.abort();
    }

    /// Release 82d7c89 wrote an empty marker file, without the IDs.
    #[tokio::test]
    async fn force_new_cluster_recovers_member_id_from_corrupt_legacy_wal() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let identity = run_through(Position::new(1, 5), &folder, dir.path(), NO_FORCE).await;
        cut_all_segments(&dir.path().join("member/wal"));
        std::fs::write(dir.path().join("member/begun"), "").unwrap();
        assert_eq!(start(&folder, dir.path(), FORCE).await.identity.member_id, identity.member_id);
    }

    #[tokio::test]
    async fn force_new_cluster_overrides_pending_replacement() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let Opened { wal, store, writer, identity, .. } = start(&folder, dir.path(), NO_FORCE).await;
        wal.close().await.unwrap();
        drop((store, writer));
        let loss = Loss {
            reason: "its disk has lost the last writes".to_owned(),
            cluster_id: identity.cluster_id,
            former_id: identity.member_id,
            id: 1,
            is_readable: true,
            is_final: true,
            committed: Position::default(),
            last: Position::default(),
            peer_urls: Vec::new(),
        };
        folder.note_loss(&loss).unwrap();
        let refused = try_start(&folder, dir.path(), NO_FORCE).await.err().unwrap().to_string();
        assert!(refused.contains("--initial-cluster"), "{refused}");
        // The second round simulates a crash before the `forced` marker was written.
        for _ in 0..2 {
            folder.forget_forced().unwrap();
            folder.note_loss(&loss).unwrap();
            let forced = start(&folder, dir.path(), FORCE).await;
            assert_eq!((forced.identity.member_id, forced.was_here), (identity.member_id, true));
            assert_eq!(folder.loss().unwrap(), None);
            forced.wal.close().await.unwrap();
        }
    }

    #[tokio::test]
    async fn store_with_io_errors_is_rebuilt_from_wal() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let flag = NO_FORCE;
        let Opened { wal, store, writer, .. } = start(&folder, dir.path(), flag).await;
        wal.close().await.unwrap();
        drop((store, writer));
        let mut files = std::fs::read_dir(folder.store().join("rows-1")).unwrap().map(|entry| entry.unwrap().path());
        let manifest = files.find(|path| path.to_string_lossy().contains("/MANIFEST-")).unwrap();
        std::fs::remove_file(&manifest).unwrap();
        // Reading this file at offset 0 fails with `EIO`, like a bad sector.
        std::os::unix::fs::symlink("/proc/self/mem", &manifest).unwrap();
        assert!(start(&folder, dir.path(), flag).await.was_here);
    }

    #[tokio::test]
    async fn member_with_lost_wal_finds_peers_without_initial_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, log) = (DataFolder::open(dir.path()).unwrap(), dir.path().join("member/wal"));
        let other = format!("unix://{}/other", dir.path().display());
        let list = format!("--initial-cluster=default=http://localhost:2380,other={other}");
        let Opened { wal, .. } = start(&folder, dir.path(), &list).await;
        // Record the peers, as a running member would.
        folder.note_peers(std::slice::from_ref(&other));
        let (last, (done, written)) = (Position::new(1, 2), wal::receipt());
        let entry = wal::Entry { kind: wal::EntryKind::Normal, position: last, data: Default::default() };
        wal.append(vec![entry], done).await.unwrap();
        written.await.unwrap();
        wal.close().await.unwrap();
        // The store is empty, as after a crash before the first flush.
        for (damage, last) in [(cut_all_segments as fn(&Path), last), (remove_log as fn(&Path), Position::default())] {
            damage(&log);
            let loss = remains(&folder, dir.path()).await;
            assert_eq!((loss.last, loss.peer_urls), (last, vec![other.clone()]));
        }
        std::fs::remove_file(dir.path().join("member/peers")).unwrap();
        let refused = try_start(&folder, dir.path(), NO_FORCE).await.err().unwrap().to_string();
        assert!(refused.contains("start this member with --initial-cluster"), "{refused}");
    }

    /// `--force-new-cluster` is still set, and the lost WAL tail held the entry that removed the other members.
    #[tokio::test]
    async fn forced_member_with_truncated_wal_does_not_wait_for_old_peers() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let other = format!("unix://{}/other", dir.path().display());
        let list = format!("--initial-cluster=default=http://localhost:2380,other={other}");
        let Opened { wal, .. } = start(&folder, dir.path(), &list).await;
        wal.close().await.unwrap();
        folder.mark_forced().unwrap();
        cut_all_segments(&dir.path().join("member/wal"));
        let Opened { wal, store, .. } = start(&folder, dir.path(), &format!("{list} {FORCE}")).await;
        assert_eq!(newest_members(Some(&wal), Some(&store)).unwrap().len(), 1);
    }

    #[tokio::test]
    async fn member_that_lost_wal_and_ids_does_not_bootstrap_as_new() {
        for last in [Position::default(), Position::new(3, 300)] {
            let dir = tempfile::tempdir().unwrap();
            let (folder, flag) = (DataFolder::open(dir.path()).unwrap(), NO_FORCE);
            let Opened { wal, identity, .. } = start(&folder, dir.path(), flag).await;
            wal.close().await.unwrap();
            if last.index > 0 {
                run_through(last, &folder, dir.path(), flag).await;
            }
            remove_log(&dir.path().join("member/wal"));
            std::fs::remove_file(dir.path().join("member/begun")).unwrap();
            let refused = try_start(&folder, dir.path(), flag).await.err().unwrap().to_string();
            assert!(refused.contains("a part of the data directory is gone"), "{refused}");

            let forced = match try_start(&folder, dir.path(), FORCE).await {
                Ok(opened) => Some((opened.store.applied(), opened.identity.member_id)),
                _ => None,
            };
            // `--force-new-cluster` fails if the store is empty too.
            assert_eq!(forced, (last.index > 0).then_some((last, identity.member_id)));
        }
    }

    /// Returns `--initial-cluster` for two members, of which the other is down.
    fn beside_silent_member(dir: &Path) -> String {
        format!("--initial-cluster=default=http://localhost:2380,other=unix://{}/other", dir.display())
    }

    #[tokio::test]
    async fn member_awaiting_replacement_starts_when_wal_reappears() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, list) = (DataFolder::open(dir.path()).unwrap(), beside_silent_member(dir.path()));
        let identity = run_through(Position::new(1, 1), &folder, dir.path(), &list).await;
        let [log, elsewhere] = ["member/wal", "elsewhere"].map(|name| dir.path().join(name));
        std::fs::rename(&log, &elsewhere).unwrap();
        let put_back = async {
            while folder.successor(identity.member_id).unwrap().is_none() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            std::fs::rename(&elsewhere, &log).unwrap();
        };
        let (opened, ()) = tokio::join!(start(&folder, dir.path(), &list), put_back);
        assert_eq!((opened.identity, folder.loss().unwrap()), (identity, None));
    }

    #[tokio::test]
    async fn legacy_loss_record_is_dropped_when_data_is_intact() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, list) = (DataFolder::open(dir.path()).unwrap(), beside_silent_member(dir.path()));
        let identity = run_through(Position::new(1, 1), &folder, dir.path(), &list).await;
        let Identity { cluster_id, member_id } = identity;
        let lost = serde_json::json!({
            "reason": "Input/output error", "cluster_id": cluster_id, "former_id": member_id, "id": 7, "is_readable": false,
            "committed": Position::default(), "last": Position::default(), "peer_urls": [],
        });
        std::fs::write(dir.path().join("member/lost"), lost.to_string()).unwrap();
        assert_eq!(start(&folder, dir.path(), &list).await.identity, identity);
        // The replacement's ID is kept, because the peers may have received the request.
        assert_eq!(folder.successor(member_id).unwrap(), Some(7));
    }

    #[tokio::test]
    async fn on_data_loss_stop_exits_instead_of_replacing_member() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, list) = (DataFolder::open(dir.path()).unwrap(), beside_silent_member(dir.path()));
        let identity = run_through(Position::new(1, 1), &folder, dir.path(), &list).await;
        cut_all_segments(&dir.path().join("member/wal"));
        let refused = try_start(&folder, dir.path(), &format!("{list} --on-data-loss=stop")).await.err().unwrap();
        assert!(matches!(&refused, Error::Policy(reason) if reason.contains(".wal")), "{refused}");
        assert_eq!(folder.successor(identity.member_id).unwrap(), None);
    }

    #[tokio::test]
    async fn force_new_cluster_commits_peer_removal_in_new_term() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, list) = (DataFolder::open(dir.path()).unwrap(), beside_silent_member(dir.path()));
        run_through(Position::new(1, 1), &folder, dir.path(), &list).await;
        let Opened { wal, .. } = start(&folder, dir.path(), &format!("{list} {FORCE}")).await;
        assert_eq!((wal.last(), wal.state().unwrap().commit), (Position::new(2, 2), 2));
    }
}
