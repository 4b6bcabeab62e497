//! `--force-new-cluster`: after permanent quorum loss, one member continues alone with its data and IDs.
//!
//! A new membership entry removes all other members. Uncommitted entries are kept: a quorum may have acknowledged them,
//! and no peer is left to tell. So a write that seemed to fail may still take effect.
//!
//! Another entry begins a timeline. If the removed members include voters, it does so at a much higher revision.
//!
//! In a mixed cluster, the membership entry is also the finalize entry.
//!
//! The flag often stays in a settings file. Applied at some later start, it would discard the writes that this member
//! has missed by then. So one start uses it up: see [`ForceFlag`].

use std::time::Duration;

use quorate_config::url::to_strings;
use quorate_config::{Config, Url};
use quorate_consensus as consensus;
use quorate_format::data_dir::MEMBER;
use quorate_format::position::Position;
use quorate_machine::mark;
use quorate_member::data_dir::{self, DataDir};
use quorate_member::identity::Identity;
use quorate_store::Store;
use quorate_store::apply::ForcedRecovery;
use quorate_wal::{self as wal, EntryKind, HardState, Wal, completion};
use tokio::time::Instant;

use super::{Error, Host, Recovery};
use crate::bootstrap::{ListedMember, PeerHttpClient, parse_urls};

/// The term of a restored member, until its first election.
const RESTORED_TERM: u64 = 1;

/// The state of `--force-new-cluster`. A start uses the flag up if it applies it, refuses it because peers are
/// running, or has no data. So does a restore for several members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForceFlag {
    Unset,
    Requested,
    UsedUp,
}

impl ForceFlag {
    /// Clears the flag in `config` if it is used up, so that nothing else in the process sees it.
    pub fn resolve(config: &mut Config) -> Self {
        let marker = data_dir::forced_marker(&config.data_dir.join(MEMBER));
        match (config.force_new_cluster, marker.exists()) {
            (false, _) => Self::Unset,
            (true, false) => Self::Requested,
            (true, true) => {
                tracing::warn!(
                    marker = %marker.display(),
                    "ignoring --force-new-cluster, which is left over from an earlier start. To force a new cluster \
                     again, delete the marker file and restart this member"
                );
                config.force_new_cluster = false;
                Self::UsedUp
            }
        }
    }

    /// Lets the flag work again once it was unset. Call it first, so that it holds even if this start fails.
    pub fn renew_if_unset(self, data_dir: &DataDir) -> Result<(), data_dir::Error> {
        if self == Self::Unset { data_dir.clear_forced() } else { Ok(()) }
    }
}

/// A running peer whose member list still includes this member.
struct RunningPeer {
    id: u64,
    urls: Vec<Url>,
    /// The peer's member list.
    members: Vec<ListedMember>,
    /// The time until that list arrived, including the DNS lookups of both sides.
    latency: Duration,
}

impl<H: Host> Recovery<'_, H> {
    /// Applies `--force-new-cluster`.
    pub(super) async fn force(
        &self,
        wal: &Wal,
        store: &Store,
        members: &[consensus::Member],
        identity: Identity,
    ) -> Result<(), Error> {
        // Even if a finalize entry is recorded, the WAL may lack it, and no peer is left to send it.
        let finalizes = self
            .data_dir
            .takeover()?
            .is_some_and(|state| state.finalized.is_none_or(|entry| store.applied().index < entry.index));
        if finalizes
            && !self.config.discard_v2_keys
            && quorate_takeover::has_v2_keys(store, wal).map_err(crate::bootstrap::Error::from)?
        {
            return Err(Error::ForceLosesV2Keys);
        }
        let peer_urls = to_strings(&self.config.advertise_peer_urls);
        let last = wal.last();
        force_new_cluster(wal, members, identity, peer_urls, finalizes).await?;
        let removed = members.iter().map(|member| member.id).filter(|id| *id != identity.member_id);
        Ok(self.data_dir.mark_forced(removed, last)?)
    }

    /// Rejects `--force-new-cluster` if the other members still have a quorum. The flag would take down their working
    /// cluster: this member would tell them that they were removed, and they would exit. Peers that have already
    /// removed this member don't contact it, so they don't count, unless one did that by force: the flag is then left
    /// over in settings that both members share.
    pub(super) async fn ensure_quorum_is_lost(
        &self,
        members: &[consensus::Member],
        identity: Identity,
    ) -> Result<(), Error> {
        let members = self.with_listed_members(members, identity).await?;
        let own = members.iter().find(|member| member.id == identity.member_id);
        if !self.serves_peer_urls(own.map_or(&[], |own| &own.peer_urls)).await {
            return Ok(());
        }
        let all_urls: Vec<String> = members.iter().flat_map(|member| member.peer_urls.clone()).collect();
        if self.forced_removal(&all_urls, identity.member_id).await.is_some() {
            return Err(self.refuse_force(Error::ForceRefused(
                "another member has already forced a new cluster without this one, and is running. Later starts ignore \
                 the flag. To continue with this member's data alone, stop that member, and delete member/forced in \
                 this one's data directory",
            )));
        }
        let (peers, started) = (PeerHttpClient::new(self.config, self.dial), Instant::now());
        let probe = async |other: &consensus::Member| {
            let urls = parse_urls(&other.peer_urls);
            let responses = peers.member_lists_in(identity.cluster_id, &urls).await;
            let mut lists = responses.into_iter().map(|response| response.members);
            let members = lists.find(|members| members.iter().any(|member| member.id == identity.member_id))?;
            Some(RunningPeer { id: other.id, urls, members, latency: started.elapsed() })
        };
        let probes = members.iter().filter(|member| member.id != identity.member_id).map(probe);
        let running: Vec<RunningPeer> = futures::future::join_all(probes).await.into_iter().flatten().collect();
        let ids: Vec<u64> = running.iter().map(|other| other.id).collect();
        let urls: Vec<Url> = running.iter().flat_map(|other| other.urls.clone()).collect();
        // Also try a linearizable read: the quorum may include members whose URLs this one doesn't know.
        let timeout = peers.timeout + running.iter().map(|other| other.latency).max().unwrap_or_default();
        if !running.iter().any(|other| ListedMember::are_quorum(&other.members, &ids))
            && tokio::time::timeout(timeout, peers.has_quorum(&urls)).await != Ok(true)
        {
            return Ok(());
        }
        mark!("recovery: quorum prevents a forced cluster");
        let named =
            running.iter().map(|RunningPeer { id, urls, .. }| format!("{id:x} at {}", to_strings(urls).join(", ")));
        Err(self.refuse_force(Error::ClusterHasQuorum(named.collect::<Vec<_>>().join("; "))))
    }

    /// Uses up a flag that running peers rule out. A supervisor would otherwise repeat the start until they are down.
    pub(super) fn refuse_force(&self, refusal: Error) -> Error {
        self.data_dir.use_up_force_flag().map_or_else(Error::from, |()| refusal)
    }

    /// After a takeover, adds the members that the peers list. `members` lacks etcd's changes that the store hasn't
    /// flushed, so it may be outdated or empty.
    async fn with_listed_members(
        &self,
        members: &[consensus::Member],
        identity: Identity,
    ) -> Result<Vec<consensus::Member>, Error> {
        let mut members = members.to_vec();
        if self.data_dir.takeover()?.is_some() {
            let urls = self.other_urls(&self.data_dir.peers().unwrap_or_default());
            let lists = PeerHttpClient::new(self.config, self.dial).member_lists_in(identity.cluster_id, &urls).await;
            for ListedMember { id, peer_urls, is_learner, .. } in lists.into_iter().flat_map(|list| list.members) {
                members.retain(|member| member.id != id);
                members.push(consensus::Member { id, peer_urls, is_learner });
            }
        }
        Ok(members)
    }
}

/// Removes all other `members`. `peer_urls` is the fallback if this member isn't in the list. With `finalizes`, it
/// appends the membership even if that is unchanged.
async fn force_new_cluster(
    wal: &Wal,
    members: &[consensus::Member],
    Identity { cluster_id, member_id }: Identity,
    peer_urls: Vec<String>,
    finalizes: bool,
) -> Result<(), Error> {
    // Write the new membership in a new term, so that it can't share its term and index with a different entry on a
    // former peer. Take the higher of two terms, because after a crash the last entry may be newer than the hard state.
    let state = wal.state().unwrap_or_default();
    let last_term = state.term.max(wal.last().term);
    let term = last_term + 1;
    let state = HardState { term, vote: member_id, commit: state.commit, vote_committed: false };
    save_state(wal, state).await?;
    // Without a readable membership, there may have been any number of them.
    let drops_voters = members.is_empty() || members.iter().any(|member| member.id != member_id && !member.is_learner);
    let mut payloads = Vec::new();
    if !finalizes && matches!(members, [only] if only.id == member_id && !only.is_learner) {
        tracing::info!("--force-new-cluster: this member is already the only one");
    } else {
        let own = members.iter().find(|member| member.id == member_id);
        let data =
            consensus::membership_entry(vec![(member_id, own.map_or(peer_urls, |own| own.peer_urls.clone()), false)])?;
        mark!("recovery: forced cluster removes the other members");
        payloads.push((EntryKind::ConfChangeV2, data));
        let removed = members.iter().filter(|member| member.id != member_id).map(|member| format!("{:x}", member.id));
        tracing::warn!(
            local_member_id = format!("{member_id:x}"),
            removed_members = removed.collect::<Vec<_>>().join(","),
            bumps_revision = drops_voters,
            "--force-new-cluster: this member is now the only one; the removed members stop when they reach it"
        );
    }
    // Many procedures for etcd force a member right after its restore, which has begun a timeline already.
    if drops_voters || last_term > RESTORED_TERM {
        let uncommitted = wal.last().index.saturating_sub(state.commit);
        let forced = ForcedRecovery { cluster_id, nonce: rand::random(), keeps_revision: !drops_voters, uncommitted };
        payloads.push((EntryKind::Normal, forced.to_entry()));
    }
    let entry = |(index, (kind, data))| wal::Entry { kind, position: Position::new(term, index), data };
    let entries = Vec::from_iter((wal.last().index + 1..).zip(payloads).map(entry));
    if !entries.is_empty() {
        let (done, written) = completion();
        wal.append(entries, done).await?;
        written.await.map_err(Error::Force)?;
    }
    // Commit the entries now. Startup applies them before serving peers, so removed members are rejected from their first
    // RPC.
    save_state(wal, HardState { commit: wal.last().index, ..state }).await
}

async fn save_state(wal: &Wal, state: HardState) -> Result<(), Error> {
    let (done, written) = completion();
    wal.save_state(state, done).await?;
    written.await.map_err(Error::Force)
}
