//! Records the peer URLs in a separate file, so that a member can find its cluster after losing its WAL and store.

use quorate_consensus::Status;
use quorate_machine::background;
use quorate_member::data_dir::DataDir;
use tokio::sync::watch;

/// Records the other members' peer URLs in the data directory whenever they change.
pub async fn record_peers(own_id: u64, mut changes: watch::Receiver<Status>, data_dir: DataDir) {
    loop {
        let members = changes.borrow_and_update().members.clone();
        // A member that has just joined knows no members yet.
        if !members.is_empty() {
            let others = members.into_iter().filter(|other| other.id != own_id);
            let (peer_urls, data_dir) =
                (others.flat_map(|other| other.peer_urls).collect::<Vec<_>>(), data_dir.clone());
            if let Err(error) = background::run("peers", move || data_dir.record_peers(&peer_urls)).await {
                tracing::warn!(%error, "failed to run the thread that records the addresses of the other members");
            }
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus::Member;

    use super::*;

    #[tokio::test]
    async fn peer_urls_are_recorded_once_membership_is_known() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        let url = |id: u64| format!("http://10.0.0.{id}:2380");
        let member = |id| Member { id, peer_urls: vec![url(id)], is_learner: false };
        for (ids, expected) in [
            (vec![], None),
            (vec![1], Some(vec![])),
            (vec![1, 2, 3], Some(vec![url(2), url(3)])),
            (vec![], Some(vec![url(2), url(3)])),
        ] {
            let members = ids.into_iter().map(member).collect();
            let (raft, changes) = watch::channel(Status { members, ..Status::default() });
            drop(raft);
            record_peers(1, changes, data_dir.clone()).await;
            assert_eq!(data_dir.peers(), expected);
        }
    }
}
