//! The first Raft log entry of a new cluster: its initial membership. All members write the same entry, so their start
//! order doesn't matter.

use quorate_config::{Config, InitialClusterState};
use quorate_consensus as consensus;
use quorate_format::position::Position;
use quorate_tls::net::dial::Dialer;
use quorate_wal::{Entry, EntryKind, Wal, completion};

use super::{BootstrapInfo, Error, identify};

/// Returns the first entry. Returns `None` for a member that joins a running cluster, because it gets its log from the
/// others.
pub fn first_entry(info: &BootstrapInfo) -> Result<Option<Entry>, Error> {
    let Some(members) = &info.initial_members else { return Ok(None) };
    let members = members.iter().map(|(id, peer_urls)| (*id, peer_urls.clone(), false)).collect();
    let data = consensus::membership_entry(members).map_err(Error::Membership)?;
    Ok(Some(Entry { kind: EntryKind::ConfChangeV2, position: Position::new(1, 1), data }))
}

/// Writes the first entry if the WAL is empty. Release 82d7c89 created the WAL and this entry in separate steps, and
/// after a crash between them, the member would wait forever.
pub async fn ensure_first_entry(config: &Config, dial: &Dialer, wal: &Wal, info: &BootstrapInfo) -> Result<(), Error> {
    if wal.last().index > 0 || wal.state().is_some() || config.initial_cluster_state == InitialClusterState::Existing {
        return Ok(());
    }
    let entry = match identify(config, dial).await {
        Ok(found) if (found.member_id, found.cluster_id) == (info.member_id, info.cluster_id) => first_entry(&found)?,
        // The member may have joined a running cluster, whose leader will send it the log.
        Ok(_) => None,
        Err(error) => {
            tracing::warn!(%error, "the WAL is empty, and the initial members can't be determined; waiting for a leader");
            None
        }
    };
    let Some(entry) = entry else { return Ok(()) };
    let (done, written) = completion();
    wal.append(vec![entry], done).await?;
    written.await.map_err(|source| Error::FirstEntry { source })
}
