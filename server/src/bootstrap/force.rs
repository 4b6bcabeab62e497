//! `--force-new-cluster`: if a cluster has lost its quorum for good, one member continues alone, with its data and its ids.
//!
//! A new entry at the end of the log makes this member the only one. Uncommitted entries stay in the log: a quorum may have
//! acknowledged them, and no other member is left to ask. So a write that seemed to fail may still take effect.

use bytes::Bytes;

use super::peers::{self, Listed};
use super::{Error, copied};
use crate::config::{Config, Url};
use crate::dial::Dial;
use crate::identity::Identity;
use crate::raft;
use crate::store::Store;
use crate::wal::{self, EntryKind, HardState, Wal, receipt};

/// Bytes of entries to read at once.
const CHUNK_BYTES: usize = 8 << 20;

/// Makes this member the only one of its cluster. Does nothing if it already is. `peer_urls` are used if the membership has no
/// URLs for this member.
pub async fn force_new_cluster(wal: &Wal, store: &Store, member_id: u64, peer_urls: Vec<String>) -> Result<(), Error> {
    raise_term(wal, member_id).await?;
    let members = newest_members(Some(wal), Some(store))?;
    if let [only] = members.as_slice()
        && only.id == member_id
        && !only.is_learner
    {
        tracing::info!("--force-new-cluster: this member is already the only one");
        return Ok(());
    }
    let own = members.iter().find(|member| member.id == member_id);
    let own_urls = own.map_or(peer_urls, |own| own.peer_urls.clone());
    let lost: Vec<String> =
        members.iter().filter(|member| member.id != member_id).map(|member| format!("{:x}", member.id)).collect();
    let last = wal.last();
    let position = crate::position::Position::new(last.term, last.index + 1);
    let data = raft::membership_entry(vec![(member_id, own_urls, false)]).map_err(Error::Membership)?;
    let (done, written) = receipt();
    let entry = wal::Entry { kind: EntryKind::ConfChangeV2, position, data };
    wal.append(vec![entry], done).await?;
    written.await.map_err(|source| Error::Force { source })?;
    tracing::warn!(
        local_member_id = format!("{member_id:x}"),
        removed_members = lost.join(","),
        "--force-new-cluster: this member is now the only one; never start the removed members with their old data again"
    );
    Ok(())
}

/// Raises the member's term to that of its last entry, which it may have applied before its log had the term. A leader of an earlier term
/// could append nothing after that entry.
async fn raise_term(wal: &Wal, member_id: u64) -> Result<(), Error> {
    let (term, state) = (wal.last().term, wal.state().unwrap_or_default());
    if state.term >= term {
        return Ok(());
    }
    let (done, written) = receipt();
    let state = HardState { term, vote: member_id, commit: state.commit, vote_committed: false };
    wal.save_state(state, done).await?;
    written.await.map_err(|source| Error::Force { source })
}

/// Returns whether any other member of this cluster answers.
pub async fn others_run(wal: &Wal, store: &Store, dial: &Dial, identity: Identity) -> Result<bool, Error> {
    let members = newest_members(Some(wal), Some(store))?;
    let others = members.iter().filter(|member| member.id != identity.member_id);
    let urls: Vec<Url> = others.flat_map(|other| &other.peer_urls).filter_map(|url| Url::parse(url).ok()).collect();
    Ok(peers::ask(dial, &urls).await.iter().any(|answer| answer.cluster_id == identity.cluster_id))
}

/// Another member that runs, and knows this one as a member.
struct Running {
    id: u64,
    urls: Vec<Url>,
    /// The members that it knows.
    members: Vec<Listed>,
}

/// Returns the ids and addresses of the other members that run, if they have a quorum without this one and call it. If this member became the only
/// one, they would learn from it that they were removed, and end. Members that have removed this one don't call it.
pub async fn others_with_quorum(
    config: &Config,
    wal: &Wal,
    store: &Store,
    dial: &Dial,
    identity: Identity,
) -> Result<Option<String>, Error> {
    let members = newest_members(Some(wal), Some(store))?;
    let own = members.iter().find(|member| member.id == identity.member_id);
    let own_urls = own.map(|own| own.peer_urls.clone()).unwrap_or_default();
    if !copied::is_called_here(config, &own_urls).await {
        return Ok(None);
    }
    let others = members.into_iter().filter(|member| member.id != identity.member_id);
    let asked = others.map(|raft::Member { id, peer_urls, .. }| async move {
        let urls: Vec<Url> = peer_urls.iter().filter_map(|url| Url::parse(url).ok()).collect();
        let ours = peers::ask(dial, &urls).await.into_iter().filter(|answer| answer.cluster_id == identity.cluster_id);
        let mut lists = ours.map(|answer| answer.members);
        let members = lists.find(|members| members.iter().any(|member| member.id == identity.member_id))?;
        Some(Running { id, urls, members })
    });
    let running: Vec<Running> = futures::future::join_all(asked).await.into_iter().flatten().collect();
    let ids: Vec<u64> = running.iter().map(|other| other.id).collect();
    let urls: Vec<Url> = running.iter().flat_map(|other| other.urls.clone()).collect();
    // Members that run at addresses unknown to this one may belong to the quorum too.
    if !running.iter().any(|other| are_quorum(&ids, &other.members)) && !peers::can_read(dial, &urls).await {
        return Ok(None);
    }
    let named = running.iter().map(|Running { id, urls, .. }| {
        let urls: Vec<&str> = urls.iter().map(Url::as_str).collect();
        format!("{id:x} at {}", urls.join(", "))
    });
    Ok(Some(named.collect::<Vec<_>>().join("; ")))
}

/// Returns whether the members in `ids` are more than half of the voters.
fn are_quorum(ids: &[u64], members: &[Listed]) -> bool {
    let voters: Vec<&Listed> = members.iter().filter(|member| !member.is_learner).collect();
    2 * voters.iter().filter(|voter| ids.contains(&voter.id)).count() > voters.len()
}

/// Returns the last membership in the log. Falls back to the store's, and then to an empty list.
pub fn newest_members(wal: Option<&Wal>, store: Option<&Store>) -> Result<Vec<raft::Member>, Error> {
    let mut newest = store.and_then(Store::membership).map(|(_, data)| data);
    let applied = store.map(Store::applied).unwrap_or_default();
    if let Some(wal) = wal {
        newest = last_in_log(wal, applied.index + 1)?.or(newest);
    }
    newest.map_or(Ok(Vec::new()), |data| raft::members_of(&data).map_err(Error::Membership))
}

fn last_in_log(wal: &Wal, first: u64) -> Result<Option<Bytes>, Error> {
    let (mut next, last) = (wal.first_index().max(first), wal.last().index);
    let mut newest = None;
    while next <= last {
        let entries = wal.read(next..last + 1, CHUNK_BYTES)?;
        let Some(end) = entries.last() else { break };
        next = end.position.index + 1;
        let changes =
            entries.into_iter().filter(|entry| matches!(entry.kind, EntryKind::ConfChange | EntryKind::ConfChangeV2));
        newest = changes.last().map(|entry| entry.data).or(newest);
    }
    Ok(newest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learners_and_half_of_the_voters_are_no_quorum() {
        let members: Vec<Listed> =
            serde_json::from_str(r#"[{"id":1},{"id":2},{"id":3},{"id":4,"isLearner":true}]"#).unwrap();
        for (ids, expected) in [(vec![], false), (vec![1, 4], false), (vec![1, 2], true)] {
            assert_eq!(are_quorum(&ids, &members), expected, "{ids:?}");
        }
    }
}
