//! Automatic replacement of a member that has lost data.
//!
//! The member stays out of Raft until it has a new ID, because it may have forgotten its votes and acknowledged
//! entries.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_backoff::Backoff;
use quorate_config::Url;
use quorate_consensus::{Asking, CommittedLost, Refused, Replacement};
use quorate_member::data_folder::Loss;
use quorate_member::identity::Identity;
use quorate_member::last_words;
use quorate_member::process_id::ProcessId;
use quorate_wal::Wal;
use tokio::time::Instant;

use super::inspect::Remains;
use super::start::Opened;
use super::{Error, Host, Recovery, former};
use crate::bootstrap::{self, Peers, static_list};
use crate::own_address;

const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_millis(200));
/// Minimum interval between warnings while waiting for the replacement.
const TELL_AGAIN: Duration = Duration::from_secs(30);
/// Extra advice for when `--force-new-cluster` is set but ignored, because it is left over from an earlier start.
const IGNORED: &str = ". The flag already took effect on an earlier start of this member: start it once without the flag, and then with it again";
/// Number of election timeouts after which a "member is running" rejection counts as a duplicate member. Peers need one
/// timeout to notice that the previous process has exited.
const RUNNING_ELECTIONS: u32 = 10;

/// State kept across replacement attempts.
pub struct Request {
    process_id: ProcessId,
    first: Option<Instant>,
    told: Option<Instant>,
}

impl Request {
    /// `process_id` is the ID that this process serves at its peer URLs.
    pub fn new(process_id: ProcessId) -> Self {
        Self { process_id, first: None, told: None }
    }
}

pub enum Outcome {
    /// The replacement is committed.
    Replaced(Loss),
    /// An administrator has removed the member.
    Removed,
    NotYet,
}

/// The result of one round of replacement requests.
enum Reply {
    Replaced,
    Removed,
    /// No peer accepted the request. Holds their errors.
    NotYet(String),
}

impl<H: Host> Recovery<'_, H> {
    /// Runs one round of replacement requests. `reason` describes the data loss.
    pub(super) async fn ask(&self, request: &mut Request, reason: String, remains: &Remains) -> Result<Outcome, Error> {
        let (urls, members) = (self.other_urls(&remains.peer_urls), self.members(remains).await);
        let member_id = remains.identity.member_id;
        if let Some(at) = members.get(&member_id)
            && !self.is_called_here(at).await
            && !ProcessId::at(self.dial, at, self.timing().fetch).await.contains(&request.process_id)
        {
            return Err(Error::DamagedCopy {
                member_id,
                data_dir: self.config.data_dir.clone(),
                at: at.clone(),
                reason,
            });
        }
        let loss = remains.to_loss(reason, self.successor(member_id)?);
        let first = *request.first.get_or_insert_with(|| {
            log_loss(&loss);
            Instant::now()
        });
        // Replacement is irreversible, so first check that the new member could write its data.
        let reasons = match self.folder.check_writable(&self.config.wal_path()) {
            Ok(()) => match self.ask_members(request.process_id, &loss, members, first.elapsed()).await? {
                Reply::Replaced => return Ok(Outcome::Replaced(loss)),
                Reply::Removed => return Ok(Outcome::Removed),
                Reply::NotYet(reasons) => reasons,
            },
            Err(error) => last_words::chain(&error),
        };
        if request.told.is_none_or(|told| told.elapsed() > TELL_AGAIN) {
            request.told = Some(Instant::now());
            tracing::warn!(
                peer_urls = ?urls.iter().map(Url::as_str).collect::<Vec<_>>(),
                reasons,
                "waiting for the other members to elect a leader, which will replace this member by a new one. If too many members are lost for \
                 good, start the one with the newest data with --force-new-cluster: docs/recovery.md says how to find it{}",
                if self.config.force_new_cluster { IGNORED } else { "" }
            );
        }
        Ok(Outcome::NotYet)
    }

    /// Sends the request to each peer in turn until one gives a final response. `waited` is the time since the first
    /// attempt.
    async fn ask_members(
        &self,
        process_id: ProcessId,
        loss: &Loss,
        members: BTreeMap<u64, Vec<String>>,
        waited: Duration,
    ) -> Result<Reply, Error> {
        let Loss { former_id, id, committed, .. } = *loss;
        let replacement = Replacement { former_id, id, committed, is_running: false, requester: None };
        let asking = Asking::new(process_id, replacement, self.timing(), self.dial.clone());
        let mut reasons = Vec::new();
        for (member_id, peer_urls) in members.into_iter().filter(|(other, _)| ![former_id, id].contains(other)) {
            match asking.ask(member_id, &peer_urls).await {
                Ok(()) => return Ok(Reply::Replaced),
                Err(Refused::Removed) => return Ok(Reply::Removed),
                Err(Refused::CommittedMissing(said)) => {
                    return Err(Error::OthersLost { lost: CommittedLost(committed.index), said });
                }
                Err(Refused::Running) if waited > RUNNING_ELECTIONS * self.config.election_timeout => {
                    let data_dir = self.config.data_dir.clone();
                    return Err(Error::FolderCopied { member_id: former_id, data_dir, at: Vec::new() });
                }
                Err(reason) => reasons.push(reason.to_string()),
            }
        }
        Ok(Reply::NotYet(if reasons.is_empty() { "no other member responds".to_owned() } else { reasons.join("; ") }))
    }

    /// Waits until the others have a leader, for at least `shortest` and at most `longest`.
    pub(super) async fn wait_for_leader(&self, remains: &Remains, shortest: Duration, longest: Duration) {
        let (peers, urls) = (Peers::new(self.config, self.dial), self.other_urls(&remains.peer_urls));
        let elected = async {
            let mut backoff = RETRY;
            tokio::time::sleep(shortest.max(backoff.next_delay())).await;
            while !peers.can_read(&urls).await {
                backoff.wait().await;
            }
        };
        // Even on a timeout, the caller inspects the data and retries.
        let _ = tokio::time::timeout(longest, elected).await;
    }

    /// Reinitializes the data directory for the new, empty member.
    pub(super) async fn renew(&self, loss: &Loss) -> Result<Opened, Error> {
        // After a crash, this record makes the next start repeat the steps below.
        self.folder.note_loss(loss)?;
        let dir = self.config.wal_path();
        if let Err(error) = former::set_aside(self.folder, loss.former_id, &dir) {
            tracing::warn!(%error, "cannot keep the old data of this member, which was replaced");
        }
        self.folder.clear_store()?;
        Wal::remove(&dir, &self.host.wal_options())?;
        let opened = self.create(Identity { cluster_id: loss.cluster_id, member_id: loss.id }, &[]).await?;
        self.folder.forget_loss()?;
        tracing::info!(
            local_member_id = format!("{:x}", loss.id),
            "this member was replaced by a new one, to which the others send all data"
        );
        Ok(opened)
    }

    /// Returns the members' peer URLs by ID, as reported by the reachable peers.
    pub(super) async fn members(&self, remains: &Remains) -> BTreeMap<u64, Vec<String>> {
        let urls = self.other_urls(&remains.peer_urls);
        let answers = Peers::new(self.config, self.dial).ask_cluster(remains.identity.cluster_id, &urls).await;
        answers.into_iter().flat_map(|answer| answer.members).map(|member| (member.id, member.peer_urls)).collect()
    }

    /// Returns the other members' URLs: those that are `known` from the data directory, and those in the configuration.
    pub(super) fn other_urls(&self, known: &[String]) -> Vec<Url> {
        let known =
            bootstrap::parse_urls(known).into_iter().filter(|url| !self.config.advertise_peer_urls.contains(url));
        let mut urls: Vec<Url> = known.chain(static_list::others(self.config)).collect();
        urls.sort();
        urls.dedup();
        urls
    }

    pub(super) async fn is_called_here(&self, peer_urls: &[String]) -> bool {
        let urls = bootstrap::parse_urls(peer_urls);
        own_address::is_called_here(self.config, &urls, async |url| self.host.listens_at(url).await).await
    }
}

fn log_loss(loss: &Loss) {
    tracing::error!(
        reason = loss.reason,
        former_member_id = format!("{:x}", loss.former_id),
        local_member_id = format!("{:x}", loss.id),
        last_log_term = loss.last.term,
        last_log_index = loss.last.index,
        "this member has lost a part of its data: it takes no part until the others have replaced it by a new member"
    );
}
