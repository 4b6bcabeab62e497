//! Sets the cluster version: the newest API that all members support. The leader decides it.

use std::time::Duration;

use quorate_consensus as consensus;
use quorate_member::version::Release;
use quorate_member::wakeups;
use quorate_proto::membershippb;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::Store;
use quorate_tls::net::dial::Dialer;

use super::server_versions;

/// Poll intervals: short while the cluster version may need to change, longer once only a downgrade could change it.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const SETTLED_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before fetching the server versions again if the cluster version can't change yet, as in etcd.
const RETRY_INTERVAL: Duration = Duration::from_secs(4);

/// Raises the cluster version to what all members support, and lowers it to the target of a downgrade.
pub async fn monitor_cluster_version(raft: consensus::Handle, store: Store, dial: Dialer) {
    let (mut changes, mut has_proposed) = (raft.watch_status(), false);
    loop {
        changes.mark_unchanged();
        let state = VersionState::from_store(&store);
        let own = server_versions::own(&raft);
        let must_repeat = raft.is_leader() && !has_proposed && !raft.capabilities().restored_cluster_version;
        // The snapshot may be from a later release, and etcd exits on a version above its own.
        let repeated = state.cluster.filter(|_| must_repeat).map(|cluster| cluster.min(own));
        let may_change = repeated.is_some() || state.may_change(own);
        let mut wait = if may_change { CHECK_INTERVAL } else { wakeups::next(SETTLED_INTERVAL) };
        if raft.is_leader() && may_change {
            let releases = server_versions::fetch_all(&raft, &dial).await;
            match state.next(&releases, raft.capabilities().early_cluster_version).or(repeated) {
                Some(version) => match propose(&raft, version).await {
                    Ok(()) => {
                        has_proposed = true;
                        let cluster_version = version.to_string();
                        tracing::info!(cluster_version, note = "set cluster version", "cluster version is updated");
                    }
                    Err(consensus::Error::Stopped) => return,
                    Err(error) => tracing::debug!(%error, "the cluster version is not settled yet"),
                },
                None => wait = RETRY_INTERVAL,
            }
        }
        // Wake up on leader changes, so that a new leader sets the version before clients arrive.
        if let Ok(Err(_)) = tokio::time::timeout(wait, changes.changed()).await {
            return;
        }
    }
}

/// Completes a downgrade once every member runs the target version. Checks at the given interval; `None` disables it.
pub async fn monitor_downgrade(raft: consensus::Handle, store: Store, dial: Dialer, interval: Option<Duration>) {
    let Some(interval) = interval else { return };
    loop {
        tokio::time::sleep(interval).await;
        // Skip querying the others while this member itself doesn't run the target version.
        let Some(target) =
            VersionState::from_store(&store).downgrade.filter(|target| *target == server_versions::own(&raft))
        else {
            continue;
        };
        if !raft.is_leader() || server_versions::fetch_all(&raft, &dial).await.iter().any(|own| *own != Some(target)) {
            continue;
        }
        tracing::info!(cluster_version = %target.version(), "the cluster has been downgraded");
        let request = membershippb::DowngradeInfoSetRequest { enabled: false, ver: String::new() };
        let request = pb::InternalRaftRequest { downgrade_info_set: Some(request), ..Default::default() };
        if let Err(error) = raft.propose(request).await {
            tracing::warn!(%error, "failed to cancel downgrade");
        }
    }
}

async fn propose(raft: &consensus::Handle, version: Release) -> Result<(), consensus::Error> {
    let request = membershippb::ClusterVersionSetRequest { ver: version.version() };
    let request = pb::InternalRaftRequest { cluster_version_set: Some(request), ..Default::default() };
    raft.propose(request).await.map(drop)
}

/// The committed cluster version and downgrade target.
#[derive(Debug, Clone, Copy)]
struct VersionState {
    cluster: Option<Release>,
    /// The target of a downgrade in progress.
    downgrade: Option<Release>,
}

impl VersionState {
    fn from_store(store: &Store) -> Self {
        Self {
            cluster: store.cluster_version().as_deref().and_then(Release::parse_strict),
            downgrade: store.downgrade().and_then(|downgrade| Release::parse_strict(&downgrade.target_version)),
        }
    }

    /// Returns whether the cluster version could change, depending on the other members' server versions.
    fn may_change(self, own: Release) -> bool {
        match (self.cluster, self.downgrade) {
            (None, _) => true,
            (Some(cluster), Some(target)) => cluster != target,
            (Some(cluster), None) => cluster < own,
        }
    }

    /// Returns the next cluster version. Returns `None` if it stays the same, or if a member's server version is
    /// unknown.
    fn next(self, releases: &[Option<Release>], may_set_early: bool) -> Option<Release> {
        let Some(cluster) = self.cluster else {
            // Members that start later have to support this version. 3.0 is etcd's placeholder.
            let unknown = (!may_set_early).then_some(Release::V3_0);
            return releases.iter().filter_map(|release| release.or(unknown)).min();
        };
        let lowest = releases.iter().copied().min().flatten()?;
        match self.downgrade {
            Some(target) => {
                let is_one_below = |version: Release| version.previous() == Some(target);
                // etcd 3.5 exits on a downgrade to 3.4.
                (is_one_below(cluster) && is_one_below(lowest) && target.is_supported()).then_some(target)
            }
            None => (cluster < lowest && lowest.is_supported()).then_some(lowest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> Option<Release> {
        (!text.is_empty()).then(|| Release::parse_strict(text).unwrap())
    }

    /// Asserts the next cluster version. An empty string means unknown or none.
    #[track_caller]
    fn check(cluster: &str, downgrade: &str, releases: &[&str], expected: &str) {
        let state = VersionState { cluster: version(cluster), downgrade: version(downgrade) };
        let releases: Vec<_> = releases.iter().map(|text| version(text)).collect();
        assert_eq!(state.next(&releases, true), version(expected));
        let own = releases.first().copied().flatten().unwrap();
        assert!(expected.is_empty() || state.may_change(own), "the leader would skip this version change");
    }

    #[test]
    fn mixed_cluster_gets_no_version_that_etcd_exits_on() {
        for (cluster, downgrade, releases, expected) in [
            ("", "", ["3.6", ""], "3.0"),
            ("3.0", "", ["3.6", "3.5"], "3.5"),
            ("3.6", "3.5", ["3.6", "3.6"], "3.5"),
            ("3.5", "3.4", ["3.5", "3.5"], ""),
        ] {
            let state = VersionState { cluster: version(cluster), downgrade: version(downgrade) };
            assert_eq!(state.next(&releases.map(version), false), version(expected), "{state:?}");
        }
    }

    #[test]
    fn new_cluster_uses_lowest_version_among_reachable_members() {
        check("", "", &["3.7"], "3.7");
        check("", "", &["3.7", "3.6", "3.7"], "3.6");
        check("", "", &["3.7", "", ""], "3.7");
    }

    #[test]
    fn cluster_version_rises_only_when_all_members_are_newer() {
        check("3.6", "", &["3.7", "3.7"], "3.7");
        check("3.6", "", &["3.7", "3.6"], "");
        check("3.6", "", &["3.7", ""], "");
        check("3.7", "", &["3.7", "3.8"], "");
    }

    #[test]
    fn cluster_version_never_drops_without_downgrade() {
        check("3.7", "", &["3.6", "3.6"], "");
    }

    #[test]
    fn downgrade_lowers_cluster_version_by_exactly_one_minor() {
        check("3.7", "3.6", &["3.7", "3.7"], "3.6");
        check("3.7", "3.5", &["3.7", "3.7"], "");
        check("3.7", "3.6", &["3.7", ""], "");
        check("3.7", "3.6", &["3.7", "3.6"], "");
    }

    #[test]
    fn cluster_version_does_not_rise_during_downgrade() {
        check("3.6", "3.6", &["3.7", "3.7"], "");
        check("3.6", "", &["3.7", "3.7"], "3.7");
    }
}
