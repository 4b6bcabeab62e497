//! Startup recovery: inspects the data, decides and acts, until the member can run or must exit.

use std::time::Duration;

use quorate_api::waiting::Waiting;
use quorate_consensus as consensus;
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_store::{Store, Writer};
use quorate_wal::{self as wal, Wal};
use tokio::time::Instant;

use super::decision::{FaultState, RecoveryAction, StopReason, decide};
use super::inspect::{FaultReport, Inspection, Intact, newest_members};
use super::replace::{ReplacementAttempts, ReplacementOutcome};
use super::snapshot_space::FetchOutcome;
use super::{Error, Host, Recovery};
use crate::bootstrap::{self, BootstrapInfo};

/// Minimum interval between inspections of faulty data.
const MIN_INSPECT_INTERVAL: Duration = Duration::from_secs(2);
/// An inspection may read all data. Wait at least this multiple of its duration, so that a large store isn't read
/// constantly.
const INSPECT_INTERVAL_FACTOR: u32 = 4;

/// The result of startup recovery.
pub enum StartOutcome {
    /// The data directory has no member yet.
    Empty,
    Member(Box<OpenedMember>),
    /// The member was removed from the cluster.
    Removed,
}

pub struct OpenedMember {
    pub identity: Identity,
    pub wal: Wal,
    pub store: Store,
    pub writer: Writer,
    /// Whether the member has run before.
    pub is_restart: bool,
}

/// The result of all repairs that don't need peers.
enum RepairOutcome {
    Ready(StartOutcome),
    /// A fault remains. The action is to wait, to fetch a store or to request a replacement.
    Pending(Box<FaultReport>, RecoveryAction),
}

impl<H: Host> Recovery<'_, H> {
    /// Opens the WAL and the store, recovering them if needed. Cancel safe: dropping the future is equivalent to a
    /// crash.
    pub async fn start(&self) -> Result<StartOutcome, Error> {
        if self.data_dir.is_removed() && !self.config.force_new_cluster {
            return Ok(StartOutcome::Removed);
        }
        self.data_dir.clean_up(consensus::clean_up_snapshots)?;
        // Before the inspection, because opening the store deletes the SST files of its earlier states.
        if self.host.is_live_copy(self.data_dir) {
            self.rewind_copied_store().await?;
        }
        let started = Instant::now();
        let (report, action) = match self.repair_locally(started).await? {
            RepairOutcome::Ready(start) => return Ok(start),
            RepairOutcome::Pending(report, action) => (report, action),
        };
        let identity = report.surviving.as_ref().map(|surviving| surviving.identity);
        let process_id =
            ProcessId::new(identity.unwrap_or(Identity { cluster_id: 0, member_id: consensus::NO_MEMBER }));
        let waiting = match action {
            RecoveryAction::FetchStore => Waiting::Rebuild,
            _ => Waiting::Replacement { reason: report.reason() },
        };
        self.host.serve_during(waiting, process_id, self.wait(*report, action, started, process_id)).await
    }

    /// Creates a new member's WAL and store. `first` holds the initial entries, and is empty when joining a cluster.
    pub async fn create(&self, identity: Identity, first: &[wal::Entry]) -> Result<OpenedMember, Error> {
        let (dir, metadata) =
            (self.config.wal_path(), wal::Metadata { node_id: identity.member_id, cluster_id: identity.cluster_id });
        // Once the WAL exists, the data directory counts as initialized.
        Wal::write_new(&dir, metadata, first, &self.host.wal_options())?;
        let (wal, _) = self.host.open_wal(&dir)?;
        self.data_dir.mark_initialized(identity)?;
        let (store, writer) = self.open_store().await?;
        Ok(OpenedMember { identity, wal, store, writer, is_restart: false })
    }

    /// Reinspects the data until it is intact or the member has been replaced. Every replacement request follows a
    /// fresh inspection.
    async fn wait(
        &self,
        mut report: FaultReport,
        mut action: RecoveryAction,
        started: Instant,
        process_id: ProcessId,
    ) -> Result<StartOutcome, Error> {
        let mut request = ReplacementAttempts::new(process_id);
        let mut inspect_time = started.elapsed();
        loop {
            let pause = MIN_INSPECT_INTERVAL.max(inspect_time * INSPECT_INTERVAL_FACTOR);
            match (action, &report.surviving) {
                (RecoveryAction::Replace, Some(surviving)) => {
                    match self.try_replace(&mut request, report.reason(), surviving).await? {
                        ReplacementOutcome::Replaced(loss) => {
                            return Ok(StartOutcome::Member(Box::new(self.reinitialize(&loss).await?)));
                        }
                        ReplacementOutcome::Removed => {
                            self.data_dir.mark_removed()?;
                            return Ok(StartOutcome::Removed);
                        }
                        ReplacementOutcome::NotYet => self.wait_for_leader(surviving, inspect_time, pause).await,
                    }
                }
                (RecoveryAction::FetchStore, Some(surviving)) => match self.fetch_store(surviving).await? {
                    FetchOutcome::Done => {}
                    FetchOutcome::Removed => {
                        self.data_dir.mark_removed()?;
                        return Ok(StartOutcome::Removed);
                    }
                    FetchOutcome::NotYet(reasons) => {
                        tracing::warn!(reasons, "waiting for a snapshot from another member");
                        tokio::time::sleep(pause).await;
                    }
                },
                _ => {
                    tracing::warn!(
                        error = report.reason(),
                        "the disk can't read the data of this member; trying again"
                    );
                    tokio::time::sleep(pause).await;
                }
            }
            let inspect_start = Instant::now();
            (report, action) = match self.repair_locally(started).await? {
                RepairOutcome::Ready(start) => return Ok(start),
                RepairOutcome::Pending(report, action) => (*report, action),
            };
            inspect_time = inspect_start.elapsed();
        }
    }

    /// Inspects the data, and performs the repairs that don't need peers. `started` is the time of the first
    /// inspection.
    async fn repair_locally(&self, started: Instant) -> Result<RepairOutcome, Error> {
        let mut last_repair = None;
        loop {
            let report = match self.diagnose().await? {
                Inspection::Empty => return Ok(RepairOutcome::Ready(StartOutcome::Empty)),
                Inspection::Intact(intact) => {
                    return Ok(RepairOutcome::Ready(StartOutcome::Member(Box::new(self.restart(*intact).await?))));
                }
                Inspection::Faulty(report) => report,
            };
            let action = decide(FaultState {
                fault: report.fault,
                lasted: started.elapsed(),
                is_running: false,
                is_live_copy: self.host.is_live_copy(self.data_dir),
                wal_is_complete: report.wal_is_complete,
                can_replace: !self.data_dir.is_mixed()?,
                peers: report.peer_presence(),
                is_forced: self.config.force_new_cluster,
                on_data_loss: self.config.on_data_loss,
            });
            match action {
                // Give up if the same repair was just tried and didn't help.
                _ if last_repair == Some(action) => return Err(report.error),
                RecoveryAction::Wait | RecoveryAction::FetchStore | RecoveryAction::Replace => {
                    return Ok(RepairOutcome::Pending(report, action));
                }
                RecoveryAction::RebuildStore => {
                    tracing::error!(error = report.reason(), "the store is corrupt; rebuilding it from the WAL");
                    self.host.report_rebuilt_store();
                    self.data_dir.clear_store()?;
                }
                RecoveryAction::SalvageWal => self.salvage(&report).await?,
                RecoveryAction::AcceptCopiedWal => self.accept_copied_wal(&report).await?,
                RecoveryAction::Stop(StopReason::Fault) | RecoveryAction::Serve => return Err(report.error),
                RecoveryAction::Stop(StopReason::PeersUnknown) => {
                    return Err(Error::PeersUnknown(quorate_format::error_chain(&report.error)));
                }
                RecoveryAction::Stop(StopReason::Policy) => return Err(Error::Policy(report.reason())),
                RecoveryAction::Stop(StopReason::Mixed) => return Err(Error::Mixed(report.reason())),
            }
            last_repair = Some(action);
        }
    }

    async fn diagnose(&self) -> Result<Inspection, Error> {
        match self.recorded_loss()? {
            // `--force-new-cluster` overrides a recorded loss, provided that no running peer still lists this member.
            Some(FaultReport { surviving: Some(surviving), .. }) if self.config.force_new_cluster => {
                self.ensure_not_listed_by_peers(&surviving).await?;
            }
            Some(report) => return Ok(Inspection::Faulty(Box::new(report))),
            None => {}
        }
        self.inspect().await
    }

    async fn restart(&self, Intact { identity, wal, store, writer }: Intact) -> Result<OpenedMember, Error> {
        self.data_dir.clear_outdated_store()?;
        bootstrap::check_learners(&store, self.config.max_learners)?;
        let members = newest_members(Some(&wal), Some(&store))?;
        // The checks below wait for DNS. Raft needn't wait for it again.
        let peers = members.iter().filter(|member| member.id != identity.member_id);
        let urls = bootstrap::parse_urls(peers.flat_map(|member| &member.peer_urls));
        urls.iter().filter(|url| !url.is_unix()).for_each(|url| self.dial.prefetch(url.host()));
        match self.config.force_new_cluster {
            true => self.ensure_quorum_is_lost(&members, identity).await?,
            false => self.ensure_not_running(&members, identity).await?,
        }
        let (last, commit) = (wal.last(), wal.commit_index());
        // A member that has joined etcd gets its first entries from the leader.
        if self.data_dir.takeover()?.is_none() {
            let info = BootstrapInfo::restarted(identity.member_id, identity.cluster_id);
            bootstrap::ensure_first_entry(self.config, self.dial, &wal, &info).await?;
        }
        if self.config.force_new_cluster {
            self.force(&wal, &store, &members, identity).await?;
        }
        tracing::info!(
            local_member_id = format!("{:x}", identity.member_id),
            cluster_id = format!("{:x}", identity.cluster_id),
            commit_index = commit,
            applied_index = store.applied().index,
            last_log_term = last.term,
            last_log_index = last.index,
            "restarting local member"
        );
        Ok(OpenedMember { identity, wal, store, writer, is_restart: true })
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
        let probe = Box::pin(consensus::is_already_running(identity, &at, self.timing(), self.dial.clone()));
        // A forwarded port leads back to this process, which must respond, or the probe would wait for its timeout.
        if at.is_empty() || !self.host.serve_peers_during(ProcessId::new(identity), probe).await {
            return Ok(());
        }
        Err(Error::DuplicateMember {
            member_id: identity.member_id,
            data_dir: self.config.data_dir.clone(),
            at: at.clone(),
        })
    }

    /// Returns the ID of the member that replaces this one. Chooses and records it at the first call.
    pub(super) fn successor(&self, former_id: u64) -> Result<u64, Error> {
        Ok(self.data_dir.choose_successor(former_id, self.host.successor_of(former_id))?)
    }

    pub(super) fn timing(&self) -> consensus::Timing {
        consensus::Timing::from_config(self.config)
    }
}

/// Tests startup recovery on real files.
#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use quorate_format::position::Position;
    use quorate_member::data_dir::{DataDir, Loss};
    use quorate_member::full_disk::DiskFullGate;
    use quorate_member::identity::Identity;
    use quorate_member::takeover::{EtcdVersion, TakeoverState};
    use quorate_store::apply;
    use quorate_telemetry::metrics::Metrics;
    use quorate_tls::net::dial::Dialer;
    use quorate_wal as wal;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use crate::bootstrap;
    use crate::node::host::Host;
    use crate::node::test_config;
    use crate::recovery::inspect::{Inspection, SurvivingState, newest_members};
    use crate::recovery::{Error, OpenedMember, Recovery, StartOutcome};

    const FORCE: &str = "--force-new-cluster";
    const NO_FORCE: &str = "--force-new-cluster=false";

    /// Runs `work` with a `Recovery` configured by the space-separated `flags`.
    async fn with_recovery<T>(
        data_dir: &DataDir,
        data_path: &Path,
        flags: &str,
        work: impl AsyncFnOnce(&Recovery<'_, Host<'_>>) -> T,
    ) -> T {
        let data_path = format!("--data-dir={}", data_path.display());
        let config =
            test_config::config(&std::iter::once(data_path.as_str()).chain(flags.split(' ')).collect::<Vec<_>>());
        let (metrics, disk_full_gate) = (Arc::new(Metrics::new(false)), DiskFullGate::new());
        let host = Host { config: &config, metrics: &metrics, disk_full_gate: &disk_full_gate, sockets: None };
        let recovery = Recovery { config: &config, data_dir, dial: &Dialer::default(), host: &host };
        // On the heap, because a test with several starts would overflow its stack.
        tokio::time::timeout(Duration::from_secs(60), Box::pin(work(&recovery))).await.expect("the start ends")
    }

    async fn start(data_dir: &DataDir, data_path: &Path, flags: &str) -> OpenedMember {
        try_start(data_dir, data_path, flags).await.unwrap()
    }

    async fn try_start(data_dir: &DataDir, data_path: &Path, flags: &str) -> Result<OpenedMember, Error> {
        with_recovery(data_dir, data_path, flags, async |recovery| match recovery.start().await? {
            StartOutcome::Member(opened) => Ok(*opened),
            StartOutcome::Empty => {
                let info = bootstrap::identify(recovery.config, recovery.dial).await?;
                recovery.create(info.identity(), bootstrap::first_entry(&info)?.as_slice()).await
            }
            StartOutcome::Removed => panic!("the member starts"),
        })
        .await
    }

    /// Inspects a faulty data directory, and returns its surviving state.
    async fn surviving_state(data_dir: &DataDir, data_path: &Path) -> SurvivingState {
        match with_recovery(data_dir, data_path, NO_FORCE, async |recovery| recovery.inspect().await.unwrap()).await {
            Inspection::Faulty(report) => report.surviving.unwrap(),
            Inspection::Empty | Inspection::Intact(_) => panic!("the data has a fault"),
        }
    }

    fn truncate_segments(wal_dir: &Path) {
        let files = std::fs::read_dir(wal_dir).unwrap().map(|entry| entry.unwrap().path());
        for segment in files.filter(|path| path.extension().is_some_and(|extension| extension == "wal")) {
            std::fs::File::options().write(true).open(segment).unwrap().set_len(4096).unwrap();
        }
    }

    fn remove_wal(wal_dir: &Path) {
        std::fs::remove_dir_all(wal_dir).unwrap();
    }

    /// Starts a new member and stops it after its store has applied `last`.
    async fn run_through(last: Position, data_dir: &DataDir, data_path: &Path, flags: &str) -> Identity {
        let OpenedMember { wal, store, mut writer, identity, .. } = start(data_dir, data_path, flags).await;
        writer.apply(vec![apply::Entry { position: last, payload: apply::Payload::Blank }]).unwrap();
        store.flush().unwrap();
        wal.close().await.unwrap();
        identity
    }

    #[tokio::test]
    async fn force_new_cluster_recovers_from_store_when_wal_is_unusable() {
        let cases = [(true, "the log of this member can't be used"), (false, "a part of the data directory is gone")];
        for (is_truncated, reason) in cases {
            let break_wal = if is_truncated { truncate_segments } else { remove_wal };
            let dir = tempfile::tempdir().unwrap();
            let data_dir = DataDir::open(dir.path()).unwrap();
            let (last, wal_dir) = (Position::new(3, 300), dir.path().join("member/wal"));
            let identity = run_through(last, &data_dir, dir.path(), NO_FORCE).await;
            break_wal(&wal_dir);
            let refused = try_start(&data_dir, dir.path(), NO_FORCE).await.err().unwrap().to_string();
            assert!(refused.contains(reason) && refused.contains("--force-new-cluster"), "{refused}");

            for flag in [FORCE, FORCE, NO_FORCE] {
                if flag == FORCE && data_dir.was_forced() {
                    // Lose the WAL a second time.
                    break_wal(&wal_dir);
                }
                let OpenedMember { wal, store, writer, identity: same, .. } = start(&data_dir, dir.path(), flag).await;
                assert_eq!((store.applied(), same.member_id), (last, identity.member_id));
                // The WAL's index and term must not lag the store, or the member couldn't append.
                assert!(wal.last() >= last && wal.state().unwrap().term >= last.term, "{:?}", wal.state());
                wal.close().await.unwrap();
                drop((store, writer));
            }
        }
    }

    /// Fakes a peer whose member list has `identity` and itself.
    async fn fake_peer(identity: Identity, listener: UnixListener) {
        let url = format!("unix://{}", listener.local_addr().unwrap().as_pathname().unwrap().display());
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            let Identity { member_id, cluster_id } = identity;
            let body = serde_json::json!([
                {"id": member_id, "peerURLs": ["http://localhost:2380"]},
                {"id": 2, "peerURLs": [url]},
            ])
            .to_string();
            let head = format!("x-etcd-cluster-id: {cluster_id:x}\r\ncontent-length: {}", body.len());
            stream.write_all(format!("HTTP/1.1 200 OK\r\n{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn force_new_cluster_without_wal_fails_while_peer_lists_member() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        let socket = dir.path().join("other");
        let cluster = format!("--initial-cluster=default=http://localhost:2380,other=unix://{}", socket.display());
        let identity = run_through(Position::new(1, 5), &data_dir, dir.path(), &cluster).await;
        remove_wal(&dir.path().join("member/wal"));

        let forced = format!("{cluster} {FORCE}");
        let other = tokio::spawn(fake_peer(identity, UnixListener::bind(&socket).unwrap()));
        let refused = try_start(&data_dir, dir.path(), &forced).await.err().unwrap().to_string();
        assert!(refused.contains("--force-new-cluster is refused"), "{refused}");
        other.abort();
        assert!(other.await.unwrap_err().is_cancelled());

        // Simulate a crash right after the salvage. The loss record must keep the member out of the old cluster.
        with_recovery(&data_dir, dir.path(), &forced, async |recovery| {
            let Inspection::Faulty(report) = recovery.inspect().await.unwrap() else { panic!("the log is missing") };
            recovery.salvage(&report).await.unwrap();
        })
        .await;
        assert_eq!(data_dir.loss().unwrap().unwrap().last, Position::new(1, 5));
        start(&data_dir, dir.path(), &forced).await;
        assert_eq!(data_dir.loss().unwrap(), None);
    }

    #[tokio::test]
    async fn force_new_cluster_fails_while_peers_have_quorum() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        let socket = dir.path().join("other");
        let cluster = format!("--initial-cluster=default=http://localhost:2380,other=unix://{}", socket.display());
        let OpenedMember { wal, store, writer, identity, .. } = start(&data_dir, dir.path(), &cluster).await;
        wal.close().await.unwrap();
        drop((store, writer));
        // The fake peer also returns 200 for the linearizable read, which implies a quorum.
        let other = tokio::spawn(fake_peer(identity, UnixListener::bind(&socket).unwrap()));
        let refused = try_start(&data_dir, dir.path(), &format!("{cluster} {FORCE}")).await.err().unwrap().to_string();
        assert!(refused.contains("--force-new-cluster is refused") && refused.contains("/other"), "{refused}");
        assert!(data_dir.was_forced(), "a supervisor's restarts would apply the flag once the others are down");
        other.abort();
    }

    /// Release 82d7c89 wrote an empty marker file, without the IDs.
    #[tokio::test]
    async fn force_new_cluster_recovers_member_id_from_corrupt_legacy_wal() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        let identity = run_through(Position::new(1, 5), &data_dir, dir.path(), NO_FORCE).await;
        truncate_segments(&dir.path().join("member/wal"));
        std::fs::write(dir.path().join("member/begun"), "").unwrap();
        assert_eq!(start(&data_dir, dir.path(), FORCE).await.identity.member_id, identity.member_id);
    }

    #[tokio::test]
    async fn force_new_cluster_overrides_pending_replacement() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        let OpenedMember { wal, store, writer, identity, .. } = start(&data_dir, dir.path(), NO_FORCE).await;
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
        data_dir.record_loss(&loss).unwrap();
        let refused = try_start(&data_dir, dir.path(), NO_FORCE).await.err().unwrap().to_string();
        assert!(refused.contains("--initial-cluster"), "{refused}");
        // The second round simulates a crash before the `forced` marker was written.
        for _ in 0..2 {
            data_dir.record_loss(&loss).unwrap();
            let forced = start(&data_dir, dir.path(), FORCE).await;
            assert_eq!((forced.identity.member_id, forced.is_restart), (identity.member_id, true));
            assert_eq!(data_dir.loss().unwrap(), None);
            forced.wal.close().await.unwrap();
        }
    }

    #[tokio::test]
    async fn store_with_io_errors_is_rebuilt_from_wal() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        let flag = NO_FORCE;
        let OpenedMember { wal, store, writer, .. } = start(&data_dir, dir.path(), flag).await;
        wal.close().await.unwrap();
        drop((store, writer));
        let mut files = std::fs::read_dir(data_dir.store().join("rows-1")).unwrap().map(|entry| entry.unwrap().path());
        let manifest = files.find(|path| path.to_string_lossy().contains("/MANIFEST-")).unwrap();
        std::fs::remove_file(&manifest).unwrap();
        // Reading this file at offset 0 fails with `EIO`, like a bad sector.
        std::os::unix::fs::symlink("/proc/self/mem", &manifest).unwrap();
        assert!(start(&data_dir, dir.path(), flag).await.is_restart);
    }

    #[tokio::test]
    async fn member_with_lost_wal_finds_peers_without_initial_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, wal_dir) = (DataDir::open(dir.path()).unwrap(), dir.path().join("member/wal"));
        let other = format!("unix://{}/other", dir.path().display());
        let list = format!("--initial-cluster=default=http://localhost:2380,other={other}");
        let OpenedMember { wal, .. } = start(&data_dir, dir.path(), &list).await;
        // Record the peers, as a running member would.
        data_dir.record_peers(std::slice::from_ref(&other));
        let (last, (done, written)) = (Position::new(1, 2), wal::completion());
        let entry = wal::Entry { kind: wal::EntryKind::Normal, position: last, data: Default::default() };
        wal.append(vec![entry], done).await.unwrap();
        written.await.unwrap();
        wal.close().await.unwrap();
        // The store is empty, as after a crash before the first flush.
        for (break_wal, last) in
            [(truncate_segments as fn(&Path), last), (remove_wal as fn(&Path), Position::default())]
        {
            break_wal(&wal_dir);
            let loss = surviving_state(&data_dir, dir.path()).await;
            assert_eq!((loss.last, loss.peer_urls), (last, vec![other.clone()]));
        }
        std::fs::remove_file(dir.path().join("member/peers")).unwrap();
        let refused = try_start(&data_dir, dir.path(), NO_FORCE).await.err().unwrap().to_string();
        assert!(refused.contains("start this member with --initial-cluster"), "{refused}");
    }

    /// The lost WAL tail held the entry that removed the other members.
    #[tokio::test]
    async fn force_new_cluster_stays_single_member_after_wal_truncation() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        let other = format!("unix://{}/other", dir.path().display());
        let list = format!("--initial-cluster=default=http://localhost:2380,other={other}");
        let OpenedMember { wal, .. } = start(&data_dir, dir.path(), &list).await;
        wal.close().await.unwrap();
        data_dir.mark_forced([], Position::default()).unwrap();
        truncate_segments(&dir.path().join("member/wal"));
        let OpenedMember { wal, store, .. } = start(&data_dir, dir.path(), &format!("{list} {FORCE}")).await;
        assert_eq!(newest_members(Some(&wal), Some(&store)).unwrap().len(), 1);
    }

    #[tokio::test]
    async fn member_that_lost_wal_and_ids_does_not_bootstrap_as_new() {
        for last in [Position::default(), Position::new(3, 300)] {
            let dir = tempfile::tempdir().unwrap();
            let (data_dir, flag) = (DataDir::open(dir.path()).unwrap(), NO_FORCE);
            let OpenedMember { wal, identity, .. } = start(&data_dir, dir.path(), flag).await;
            wal.close().await.unwrap();
            if last.index > 0 {
                run_through(last, &data_dir, dir.path(), flag).await;
            }
            remove_wal(&dir.path().join("member/wal"));
            std::fs::remove_file(dir.path().join("member/begun")).unwrap();
            let refused = try_start(&data_dir, dir.path(), flag).await.err().unwrap().to_string();
            assert!(refused.contains("a part of the data directory is gone"), "{refused}");

            let forced = match try_start(&data_dir, dir.path(), FORCE).await {
                Ok(opened) => Some((opened.store.applied(), opened.identity.member_id)),
                _ => None,
            };
            // `--force-new-cluster` fails if the store is empty too.
            assert_eq!(forced, (last.index > 0).then_some((last, identity.member_id)));
        }
    }

    /// Returns `--initial-cluster` for two members, of which the other is down.
    fn cluster_with_offline_peer(dir: &Path) -> String {
        format!("--initial-cluster=default=http://localhost:2380,other=unix://{}/other", dir.display())
    }

    #[tokio::test]
    async fn member_awaiting_replacement_starts_when_wal_reappears() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, list) = (DataDir::open(dir.path()).unwrap(), cluster_with_offline_peer(dir.path()));
        let identity = run_through(Position::new(1, 1), &data_dir, dir.path(), &list).await;
        let [wal_dir, elsewhere] = ["member/wal", "elsewhere"].map(|name| dir.path().join(name));
        std::fs::rename(&wal_dir, &elsewhere).unwrap();
        let put_back = async {
            while data_dir.successor(identity.member_id).unwrap().is_none() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            std::fs::rename(&elsewhere, &wal_dir).unwrap();
        };
        let (opened, ()) = tokio::join!(start(&data_dir, dir.path(), &list), put_back);
        assert_eq!((opened.identity, data_dir.loss().unwrap()), (identity, None));
    }

    #[tokio::test]
    async fn earlier_releases_data_loss_marker_is_removed_if_data_is_intact() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, list) = (DataDir::open(dir.path()).unwrap(), cluster_with_offline_peer(dir.path()));
        let identity = run_through(Position::new(1, 1), &data_dir, dir.path(), &list).await;
        let Identity { cluster_id, member_id } = identity;
        let lost = serde_json::json!({
            "reason": "Input/output error", "cluster_id": cluster_id, "former_id": member_id, "id": 7, "is_readable": false,
            "committed": Position::default(), "last": Position::default(), "peer_urls": [],
        });
        std::fs::write(dir.path().join("member/lost"), lost.to_string()).unwrap();
        assert_eq!(start(&data_dir, dir.path(), &list).await.identity, identity);
        // The new member ID (7) from the deleted marker is remembered, because the cluster may already have received a
        // request to replace this member with it.
        assert_eq!(data_dir.successor(member_id).unwrap(), Some(7));
    }

    const MIXED: TakeoverState = TakeoverState { etcd_version: EtcdVersion::new(3, 6, 8), finalized: None };

    #[tokio::test]
    async fn mixed_member_skips_etcds_changes_and_exits_after_data_loss() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, list) = (DataDir::open(dir.path()).unwrap(), cluster_with_offline_peer(dir.path()));
        data_dir.record_takeover(Some(MIXED)).unwrap();
        let OpenedMember { wal, .. } = start(&data_dir, dir.path(), &list).await;
        let change = wal::Entry { kind: wal::EntryKind::ConfChange, position: Position::new(1, 2), data: "v1".into() };
        let (done, written) = wal::completion();
        wal.append(vec![change], done).await.unwrap();
        written.await.unwrap();
        assert_eq!(newest_members(Some(&wal), None).unwrap().len(), 2);
        wal.close().await.unwrap();
        truncate_segments(&dir.path().join("member/wal"));
        let refused = try_start(&data_dir, dir.path(), &list).await.err().unwrap();
        assert!(matches!(refused, Error::Mixed(_)) && refused.is_loss(), "{refused}");
    }

    #[tokio::test]
    async fn force_new_cluster_fails_beside_quorum_even_if_mixed_store_lists_no_members() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, list) = (DataDir::open(dir.path()).unwrap(), cluster_with_offline_peer(dir.path()));
        let identity = Identity { cluster_id: 7, member_id: 1 };
        data_dir.record_takeover(Some(MIXED)).unwrap();
        let OpenedMember { wal, .. } =
            with_recovery(&data_dir, dir.path(), &list, async |recovery| recovery.create(identity, &[]).await.unwrap())
                .await;
        wal.close().await.unwrap();
        let other = tokio::spawn(fake_peer(identity, UnixListener::bind(dir.path().join("other")).unwrap()));
        let refused = try_start(&data_dir, dir.path(), &format!("{list} {FORCE}")).await.err().unwrap();
        assert!(matches!(refused, Error::ClusterHasQuorum(_)), "{refused}");
        other.abort();
    }

    #[tokio::test]
    async fn force_new_cluster_commits_finalize_entry_unless_one_is_applied() {
        for (finalized_at, commit) in [(None, 2), (Some(9), 2), (Some(1), 1)] {
            let dir = tempfile::tempdir().unwrap();
            let data_dir = DataDir::open(dir.path()).unwrap();
            let OpenedMember { wal, store, mut writer, .. } = start(&data_dir, dir.path(), NO_FORCE).await;
            let wal::Entry { position, data, .. } = wal.read(1..2, usize::MAX).unwrap().remove(0);
            let payload = apply::Payload::Membership { removed: Vec::new(), data };
            writer.apply(vec![apply::Entry { position, payload }]).unwrap();
            store.flush().unwrap();
            wal.close().await.unwrap();
            drop((store, writer));
            let finalized = finalized_at.map(|index| Position::new(1, index));
            data_dir.record_takeover(Some(TakeoverState { finalized, ..MIXED })).unwrap();

            let OpenedMember { wal, .. } = start(&data_dir, dir.path(), FORCE).await;
            assert_eq!(wal.state().unwrap().commit, commit, "{finalized:?}");
        }
    }

    #[tokio::test]
    async fn on_data_loss_stop_exits_instead_of_replacing_member() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, list) = (DataDir::open(dir.path()).unwrap(), cluster_with_offline_peer(dir.path()));
        let identity = run_through(Position::new(1, 1), &data_dir, dir.path(), &list).await;
        truncate_segments(&dir.path().join("member/wal"));
        let refused = try_start(&data_dir, dir.path(), &format!("{list} --on-data-loss=stop")).await.err().unwrap();
        assert!(matches!(&refused, Error::Policy(reason) if reason.contains(".wal")), "{refused}");
        assert_eq!(data_dir.successor(identity.member_id).unwrap(), None);
    }

    #[tokio::test]
    async fn force_new_cluster_commits_peer_removal_in_new_term() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, list) = (DataDir::open(dir.path()).unwrap(), cluster_with_offline_peer(dir.path()));
        run_through(Position::new(1, 1), &data_dir, dir.path(), &list).await;
        let OpenedMember { wal, .. } = start(&data_dir, dir.path(), &format!("{list} {FORCE}")).await;
        assert_eq!((wal.last(), wal.state().unwrap().commit), (Position::new(2, 3), 3));
    }
}
