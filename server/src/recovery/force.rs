//! `--force-new-cluster`: if a cluster has lost its quorum for good, one member continues alone, with its data and its ids.
//!
//! A new entry at the end of the log makes this member the only one. Uncommitted entries stay in the log: a quorum may have
//! acknowledged them, and no other member is left to ask. So a write that seemed to fail may still take effect.

use quorate_config::Url;
use quorate_config::url::texts;
use quorate_consensus as consensus;
use quorate_format::position::Position;
use quorate_member::identity::Identity;
use quorate_wal::{self as wal, EntryKind, HardState, Wal, receipt};

use super::decision::Force;
use super::{Error, Host, Recovery};
use crate::bootstrap::{Listed, Peers, parse_urls};

/// Another member that runs, and knows this one as a member.
struct Running {
    id: u64,
    urls: Vec<Url>,
    /// The members that it knows.
    members: Vec<Listed>,
}

impl<H: Host> Recovery<'_, H> {
    /// Makes this member the only one of its cluster if the flag asks for that.
    pub(super) async fn force_if_due(
        &self,
        wal: &Wal,
        members: &[consensus::Member],
        identity: Identity,
    ) -> Result<(), Error> {
        let force = self.force();
        if force == Force::Unset {
            return Ok(());
        }
        if force == Force::StillSet && self.others_run(members, identity).await {
            tracing::warn!(
                "--force-new-cluster was carried out by an earlier start, and the cluster has other members that run: ignoring it"
            );
            return Ok(());
        }
        force_new_cluster(wal, members, identity.member_id, texts(&self.config.advertise_peer_urls)).await?;
        Ok(self.folder.mark_forced()?)
    }

    /// Returns whether any other member of this cluster answers.
    async fn others_run(&self, members: &[consensus::Member], identity: Identity) -> bool {
        let others = members.iter().filter(|member| member.id != identity.member_id);
        let urls = parse_urls(others.flat_map(|other| &other.peer_urls));
        !Peers::new(self.config, self.dial).ask_cluster(identity.cluster_id, &urls).await.is_empty()
    }

    /// Returns an error if the other members have a quorum without this one and call it. If this member became the only one, they would learn
    /// from it that they were removed, and end. Members that have removed this one don't call it.
    pub(super) async fn ensure_cluster_is_lost(
        &self,
        members: &[consensus::Member],
        identity: Identity,
    ) -> Result<(), Error> {
        let own = members.iter().find(|member| member.id == identity.member_id);
        if !self.is_called_here(own.map_or(&[], |own| &own.peer_urls)).await {
            return Ok(());
        }
        let peers = Peers::new(self.config, self.dial);
        let ask = async |other: &consensus::Member| {
            let urls = parse_urls(&other.peer_urls);
            let answers = peers.ask_cluster(identity.cluster_id, &urls).await;
            let mut lists = answers.into_iter().map(|answer| answer.members);
            let members = lists.find(|members| members.iter().any(|member| member.id == identity.member_id))?;
            Some(Running { id: other.id, urls, members })
        };
        let asked = members.iter().filter(|member| member.id != identity.member_id).map(ask);
        let running: Vec<Running> = futures::future::join_all(asked).await.into_iter().flatten().collect();
        let ids: Vec<u64> = running.iter().map(|other| other.id).collect();
        let urls: Vec<Url> = running.iter().flat_map(|other| other.urls.clone()).collect();
        // Members that run at addresses unknown to this one may belong to the quorum too.
        if !running.iter().any(|other| Listed::are_quorum(&other.members, &ids)) && !peers.can_read(&urls).await {
            return Ok(());
        }
        let named = running.iter().map(|Running { id, urls, .. }| format!("{id:x} at {}", texts(urls).join(", ")));
        Err(Error::ClusterRuns(named.collect::<Vec<_>>().join("; ")))
    }
}

/// Makes this member the only one of `members`. `peer_urls` are used if they have no URLs for it.
async fn force_new_cluster(
    wal: &Wal,
    members: &[consensus::Member],
    member_id: u64,
    peer_urls: Vec<String>,
) -> Result<(), Error> {
    // The others may have used the present term and the next index for another entry. A term also mustn't be lower than that of the last
    // entry, which the store may have applied before the log had the term.
    let state = wal.state().unwrap_or_default();
    let term = state.term.max(wal.last().term) + 1;
    let state = HardState { term, vote: member_id, commit: state.commit, vote_committed: false };
    save_state(wal, state).await?;
    if matches!(members, [only] if only.id == member_id && !only.is_learner) {
        tracing::info!("--force-new-cluster: this member is already the only one");
    } else {
        let own = members.iter().find(|member| member.id == member_id);
        let data =
            consensus::membership_entry(vec![(member_id, own.map_or(peer_urls, |own| own.peer_urls.clone()), false)])?;
        let position = Position::new(term, wal.last().index + 1);
        let (done, written) = receipt();
        wal.append(vec![wal::Entry { kind: EntryKind::ConfChangeV2, position, data }], done).await?;
        written.await.map_err(Error::Force)?;
        let removed = members.iter().filter(|member| member.id != member_id).map(|member| format!("{:x}", member.id));
        tracing::warn!(
            local_member_id = format!("{member_id:x}"),
            removed_members = removed.collect::<Vec<_>>().join(","),
            "--force-new-cluster: this member is now the only one; the removed members stop when they reach it"
        );
    }
    // A start applies the committed entries before it answers any peer. So the first call of a removed member is refused already.
    save_state(wal, HardState { commit: wal.last().index, ..state }).await
}

async fn save_state(wal: &Wal, state: HardState) -> Result<(), Error> {
    let (done, written) = receipt();
    wal.save_state(state, done).await?;
    written.await.map_err(Error::Force)
}
