//! Starts a member with the data that it has: inspects the data, decides, and acts, until the member can run or has to stop.

use std::time::Duration;

use tokio::time::Instant;

use super::decision::{Action, Facts, Force, Obstacle, decide};
use super::inspect::{Finding, Found, Whole, newest_members};
use super::replace::{Outcome, Request};
use super::{Error, Host, Recovery};
use crate::bootstrap::{self, Identified};
use crate::identity::Identity;
use crate::process_id::ProcessId;
use crate::raft;
use crate::store::{Store, Writer};
use crate::wal::{self, Wal};

/// Shortest time between two looks at data that has a fault.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// A look reads all data. The pause after it is at least this many times as long, so that a large store isn't read all the time.
const PAUSE_FACTOR: u32 = 4;

/// Result of a start.
pub enum Start {
    /// The data directory has no member yet.
    Empty,
    Member(Box<Opened>),
    /// The other members have removed this one.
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

/// State of the data after all repairs that need no other member.
enum Settled {
    Ready(Start),
    /// The action is to wait, or to ask for a replacement.
    Waits(Box<Finding>, Action),
}

impl<H: Host> Recovery<'_, H> {
    /// Opens the log and the store. The caller may drop the future at any time, as a crash would.
    pub async fn start(&self) -> Result<Start, Error> {
        if !self.config.force_new_cluster {
            if self.folder.is_removed() {
                return Ok(Start::Removed);
            }
            // Even if this start fails, the flag has its effect at the next one.
            self.folder.forget_forced()?;
        }
        self.folder.tidy(raft::tidy_snapshots)?;
        let begun = Instant::now();
        let (finding, action) = match self.settle(begun).await? {
            Settled::Ready(start) => return Ok(start),
            Settled::Waits(finding, action) => (finding, action),
        };
        let identity = finding.remains.as_ref().map(|remains| remains.identity);
        let process_id = ProcessId::new(identity.unwrap_or(Identity { cluster_id: 0, member_id: raft::NO_MEMBER }));
        self.host.answer_during(finding.reason(), process_id, self.wait(*finding, action, begun, process_id)).await
    }

    /// Creates the log and the store of a new member. `first` are the entries of a cluster's founder.
    pub async fn create(&self, identity: Identity, first: &[wal::Entry]) -> Result<Opened, Error> {
        let (dir, metadata) =
            (self.config.wal_path(), wal::Metadata { node_id: identity.member_id, cluster_id: identity.cluster_id });
        // From then on, the directory counts as a member's.
        Wal::write_new(&dir, metadata, first, &self.host.wal_options())?;
        let (wal, _) = self.host.open_wal(&dir)?;
        self.folder.mark_begun(identity)?;
        let (store, writer) = self.open_store().await?;
        Ok(Opened { identity, wal, store, writer, was_here: false })
    }

    /// Looks at the data again and again, until it is whole or the others have replaced this member. Each request for that directly follows
    /// a look.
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

    /// Inspects the data, and carries out the repairs that need no other member. `begun` is the time of this process's first look.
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
                    tracing::error!(error = finding.reason(), "the store is damaged; rebuilding it from the log");
                    self.folder.clear_store()?;
                }
                Action::SalvageWal => self.salvage(&finding).await?,
                Action::Stop(Obstacle::Fault) | Action::Serve => return Err(finding.error),
                Action::Stop(Obstacle::OthersUnknown) => {
                    return Err(Error::OthersUnknown(crate::last_words::chain(&finding.error)));
                }
                Action::Stop(Obstacle::Policy) => return Err(Error::Policy(finding.reason())),
            }
            last_repair = Some(action);
        }
    }

    async fn look(&self) -> Result<Found, Error> {
        match self.recorded()? {
            // If the other members are gone, an administrator continues with what this one has left.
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

    /// Returns an error if another process runs as this member. Two processes with the same id could elect two leaders.
    async fn ensure_not_running(&self, members: &[raft::Member], identity: Identity) -> Result<(), Error> {
        let own = members.iter().filter(|member| member.id == identity.member_id);
        let mut at = Vec::new();
        for url in bootstrap::parse_urls(own.flat_map(|member| &member.peer_urls)) {
            if !self.host.listens_at(&url).await {
                at.push(url.to_string());
            }
        }
        if at.is_empty() || !raft::runs_already(identity, &at, self.timing(), self.dial.clone()).await {
            return Ok(());
        }
        Err(Error::FolderCopied { member_id: identity.member_id, data_dir: self.config.data_dir.clone(), at })
    }

    /// Returns the id of the member that replaces this one. Chooses and records it at the first call.
    pub(super) fn successor(&self, former_id: u64) -> Result<u64, Error> {
        Ok(self.folder.choose_successor(former_id, self.host.successor_of(former_id))?)
    }

    pub(super) fn timing(&self) -> raft::Timing {
        raft::Timing::of(self.config)
    }
}
