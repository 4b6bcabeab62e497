//! Automatic replacement of a member that has lost data.
//!
//! The member stays out of Raft until it has a new ID, because it may have forgotten its votes and acknowledged
//! entries.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_backoff::Backoff;
use quorate_config::Url;
use quorate_consensus::{CommittedLost, Replacement, ReplacementClient, ReplacementError};
use quorate_format::error_chain;
use quorate_machine::mark;
use quorate_member::data_dir::Loss;
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_telemetry::throttle::Throttle;
use quorate_tls::net::dial::Resolution;
use quorate_wal::Wal;
use tokio::time::Instant;

use super::inspect::SurvivingState;
use super::start::OpenedMember;
use super::{Error, Host, Recovery, quarantine};
use crate::bootstrap::{self, PeerHttpClient, static_list};
use crate::own_address;

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_millis(200));
/// How many election timeouts to keep retrying when the leader refuses a replacement because this member is "still
/// running". The leader needs one timeout to notice that the previous process has exited. If the refusal persists,
/// another process is using this member's ID.
const DUPLICATE_GRACE_ELECTIONS: u32 = 10;

/// State kept across replacement attempts.
pub struct ReplacementAttempts {
    process_id: ProcessId,
    first: Option<Instant>,
    warnings: Throttle,
}

impl ReplacementAttempts {
    /// `process_id` is the ID that this process serves at its peer URLs.
    pub fn new(process_id: ProcessId) -> Self {
        Self { process_id, first: None, warnings: Throttle::default() }
    }
}

pub enum ReplacementOutcome {
    /// The replacement is committed.
    Replaced(Loss),
    /// An administrator has removed the member.
    Removed,
    NotYet,
}

/// The result of one round of replacement requests.
enum RoundResult {
    Replaced,
    Removed,
    /// No peer accepted the request. Holds their errors.
    NotYet(String),
}

impl<H: Host> Recovery<'_, H> {
    /// Runs one round of replacement requests. `reason` describes the data loss.
    pub(super) async fn try_replace(
        &self,
        attempts: &mut ReplacementAttempts,
        reason: String,
        surviving: &SurvivingState,
    ) -> Result<ReplacementOutcome, Error> {
        let (urls, members) = (self.other_urls(&surviving.peer_urls), self.members(surviving).await);
        let member_id = surviving.identity.member_id;
        if let Some(at) = members.get(&member_id)
            && !self.serves_peer_urls(at).await
            // That check has just looked up the names.
            && let dial = self.dial.clone().with_resolution(Resolution::LastKnown)
            && !ProcessId::fetch_all(&dial, at, self.timing().fetch).await.contains(&attempts.process_id)
        {
            mark!("recovery: corrupt copy of a member exits");
            return Err(Error::CorruptCopy {
                member_id,
                data_dir: self.config.data_dir.clone(),
                at: at.clone(),
                reason,
            });
        }
        let loss = surviving.to_loss(reason, self.successor(member_id)?);
        let first = *attempts.first.get_or_insert_with(|| {
            log_loss(&loss);
            Instant::now()
        });
        // Replacement is irreversible, so first check that the new member could write its data.
        let reasons = match self.data_dir.check_writable(&self.config.wal_path()) {
            Ok(()) => match self.request_from_peers(attempts.process_id, &loss, members, first.elapsed()).await? {
                RoundResult::Replaced => return Ok(ReplacementOutcome::Replaced(loss)),
                RoundResult::Removed => return Ok(ReplacementOutcome::Removed),
                RoundResult::NotYet(reasons) => reasons,
            },
            Err(error) => error_chain(&error),
        };
        if attempts.warnings.allows() {
            tracing::warn!(
                peer_urls = ?urls.iter().map(Url::as_str).collect::<Vec<_>>(),
                reasons,
                "waiting for the other members to elect a leader, which will replace this member by a new one. If too \
                 many members are lost for good, start the one with the newest data with --force-new-cluster: \
                 docs/operate/recovery.md says how to find it"
            );
        }
        Ok(ReplacementOutcome::NotYet)
    }

    /// Sends the request to each peer in turn until one gives a final response. `waited` is the time since the first
    /// attempt.
    async fn request_from_peers(
        &self,
        process_id: ProcessId,
        loss: &Loss,
        members: BTreeMap<u64, Vec<String>>,
        waited: Duration,
    ) -> Result<RoundResult, Error> {
        let Loss { former_id, id, committed, .. } = *loss;
        let replacement = Replacement { former_id, id, committed, is_running: false, requester: None };
        let client = ReplacementClient::new(process_id, replacement, self.timing(), self.dial.clone());
        let mut reasons = Vec::new();
        for (member_id, peer_urls) in members.into_iter().filter(|(other, _)| ![former_id, id].contains(other)) {
            match client.send(member_id, &peer_urls).await {
                Ok(()) => return Ok(RoundResult::Replaced),
                Err(ReplacementError::Removed) => return Ok(RoundResult::Removed),
                Err(ReplacementError::CommittedMissing(detail)) => {
                    mark!("recovery: peers lack committed entries");
                    return Err(Error::PeersLostData { lost: CommittedLost(committed.index), detail });
                }
                Err(ReplacementError::Running) if waited > DUPLICATE_GRACE_ELECTIONS * self.config.election_timeout => {
                    mark!("recovery: member to replace is still running");
                    let data_dir = self.config.data_dir.clone();
                    return Err(Error::DuplicateMember { member_id: former_id, data_dir, at: Vec::new() });
                }
                Err(reason) => reasons.push(reason.to_string()),
            }
        }
        Ok(RoundResult::NotYet(if reasons.is_empty() {
            "no other member responds".to_owned()
        } else {
            reasons.join("; ")
        }))
    }

    /// Waits until the others have a leader, for at least `shortest` and at most `longest`.
    pub(super) async fn wait_for_leader(&self, surviving: &SurvivingState, shortest: Duration, longest: Duration) {
        let (peers, urls) = (PeerHttpClient::new(self.config, self.dial), self.other_urls(&surviving.peer_urls));
        let elected = async {
            let mut backoff = RETRY_BACKOFF;
            tokio::time::sleep(shortest.max(backoff.next_delay())).await;
            while !peers.has_quorum(&urls).await {
                backoff.wait().await;
            }
        };
        // Even on a timeout, the caller inspects the data and retries.
        let _ = tokio::time::timeout(longest, elected).await;
    }

    /// Reinitializes the data directory for the new, empty member.
    pub(super) async fn reinitialize(&self, loss: &Loss) -> Result<OpenedMember, Error> {
        // After a crash, this record makes the next start repeat the steps below.
        self.data_dir.record_loss(loss)?;
        let dir = self.config.wal_path();
        if let Err(error) = quarantine::move_aside(self.data_dir, loss.former_id, &dir) {
            tracing::warn!(%error, "cannot keep the old data of this member, which was replaced");
        }
        self.data_dir.clear_store()?;
        Wal::remove(&dir, &self.host.wal_options())?;
        self.data_dir.record_takeover(None)?;
        self.data_dir.clear_outdated_store()?;
        let opened = self.create(Identity { cluster_id: loss.cluster_id, member_id: loss.id }, &[]).await?;
        self.data_dir.clear_loss()?;
        tracing::info!(
            local_member_id = format!("{:x}", loss.id),
            "this member was replaced by a new one, to which the others send all data"
        );
        Ok(opened)
    }

    /// Returns the members' peer URLs by ID, as reported by the reachable peers.
    pub(super) async fn members(&self, surviving: &SurvivingState) -> BTreeMap<u64, Vec<String>> {
        let urls = self.other_urls(&surviving.peer_urls);
        let responses =
            PeerHttpClient::new(self.config, self.dial).member_lists_in(surviving.identity.cluster_id, &urls).await;
        responses
            .into_iter()
            .flat_map(|response| response.members)
            .map(|member| (member.id, member.peer_urls))
            .collect()
    }

    /// Returns the other members' URLs: those that are `known` from the data directory, and those in the configuration.
    pub(super) fn other_urls(&self, known: &[String]) -> Vec<Url> {
        let known =
            bootstrap::parse_urls(known).into_iter().filter(|url| !self.config.advertise_peer_urls.contains(url));
        let mut urls: Vec<Url> = known.chain(static_list::other_peer_urls(self.config)).collect();
        urls.sort();
        urls.dedup();
        urls
    }

    pub(super) async fn serves_peer_urls(&self, peer_urls: &[String]) -> bool {
        let urls = bootstrap::parse_urls(peer_urls);
        own_address::serves_peer_urls(self.config, &urls, async |url| self.host.listens_at(url).await).await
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
