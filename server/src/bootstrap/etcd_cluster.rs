//! Decides whether an imported or restored member joins a mixed cluster or a native one.
//!
//! One peer that uses rafthttp makes the member mixed. It becomes native only together with a quorum, and only if it
//! finds no such peer. A rolling swap always leaves one running, but a restore doesn't. Each member uses one protocol,
//! so even if a failure splits the cluster, at most one side has a quorum.

use std::time::Duration;

use quorate_backoff::Backoff;
use quorate_config::{Config, Url};
use quorate_consensus::{self as consensus, transport::activity_log};
use quorate_format::file::origin::Origin;
use quorate_member::data_dir;
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_member::takeover::TakeoverState;
use quorate_takeover::etcd::{Cluster, EtcdDir, Member, members_in};
use quorate_telemetry::throttle::Throttle;
use quorate_tls::net::dial::{Dialer, Resolution};
use quorate_wal::{self as wal, Wal};
use tokio::time::Instant;

use super::peers::{ListedMember, PeerHttpClient, parse_urls};
use super::{Error, Obstacle, PeerProtocols, Source, static_list};
use crate::own_address;

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(200));
/// How long an unidentified peer delays a native import. It is bounded, because a proxy may accept the
/// connections of a member that is down.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a restored quorum waits for the other members, unless the snapshot shows that some may run etcd.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(15);

const WAITS_FOR_QUORUM: &str = "waiting to import the data directory of etcd until a quorum of the members runs \
    Quorate, or one runs etcd; until then, etcd can start on it again. If the others are lost for good, start this \
    member with --force-new-cluster";
const WAITS_FOR_RESTORED: &str = "waiting for the other restored members, to choose the peer protocol with them";
const WAITS_FOR_OTHERS: &str = "waiting to import the data directory of etcd, because the other members may run etcd";
const STARTS_MIXED: &str = "starting a mixed cluster, because the absent members may run etcd; it finalizes itself if \
    they run Quorate or are removed. If all running members restart before that, run `etcdctl takeover finalize`";
const STARTS_NATIVE: &str = "starting a native cluster without some members; they can only join with Quorate";
const WAITS_FOR_ALL: &str = "waiting after the restore of a mixed cluster until all members run Quorate, or one \
    runs etcd. If some are lost for good, restore the snapshot again without them in --initial-cluster";

/// The cluster of a data directory that is being imported, or was restored.
pub struct EtcdCluster<'a> {
    config: &'a Config,
    dial: Dialer,
    identity: Identity,
    members: Vec<ListedMember>,
}

/// How an imported member starts.
pub enum ImportMode {
    Native,
    Mixed(TakeoverState),
    /// Mixed, although no member is known to run etcd.
    Undecided(TakeoverState),
}

impl ImportMode {
    pub fn takeover(&self) -> Option<TakeoverState> {
        match *self {
            Self::Native => None,
            Self::Mixed(state) | Self::Undecided(state) => Some(state),
        }
    }
}

/// What a member's peer port shows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PeerState {
    /// It runs Quorate, and either serves or waits to import.
    Ready,
    /// It is down, or still converts its data.
    Absent,
    /// It accepts connections, but doesn't identify as Quorate. It may be a starting member of a mixed cluster.
    Unidentified,
    /// It runs Quorate in the cluster with this ID.
    Foreign(u64),
}

/// Measures how long a quorum has been ready.
#[derive(Default)]
struct QuorumTimer {
    since: Option<Instant>,
    /// The lowest ID that was ever ready.
    chooser: Option<u64>,
}

impl QuorumTimer {
    /// Returns `None` without a quorum. Restarts when a late member becomes the chooser, because the others would else
    /// time out together with it.
    fn update(&mut self, has_quorum: bool, lowest_ready: u64) -> Option<Duration> {
        if self.chooser.is_none_or(|chooser| lowest_ready < chooser) {
            (self.chooser, self.since) = (Some(lowest_ready), None);
        }
        self.since = has_quorum.then(|| self.since.unwrap_or_else(Instant::now));
        self.since.map(|since| since.elapsed())
    }
}

/// Fails if the data directory is etcd's, and this member can't join its peers that run etcd. Changes nothing.
pub async fn check_etcd_peers(config: &Config, dial: &Dialer) -> Result<(), Error> {
    let Some(database) = data_dir::database_to_import(&config.data_dir) else { return Ok(()) };
    // An unreadable WAL or database is reported later, by the import.
    let Some(owner) = Wal::owner(&config.wal_path(), &wal::Options::default()) else { return Ok(()) };
    let identity = Identity { cluster_id: owner.cluster_id, member_id: owner.node_id };
    let cluster = EtcdCluster::new(config, dial, identity, members_in(&database).unwrap_or_default());
    let own = cluster.members.iter().filter(|member| member.id == identity.member_id);
    let own = parse_urls(own.flat_map(|member| &member.peer_urls));
    let listens_at = async |url: &Url| own_address::listens_at(url, &config.listen_peer_urls).await;
    // Skip the check for a copy of the data directory that starts at other peer URLs with `--force-new-cluster`. It
    // becomes a separate cluster, so the original members may keep running etcd.
    if config.force_new_cluster && !own_address::serves_peer_urls(config, &own, listens_at).await {
        return Ok(());
    }
    let protocols = cluster.protocols().await;
    if config.force_new_cluster { protocols.reject_rafthttp(Obstacle::Force) } else { protocols.takeover().map(drop) }
}

impl<'a> EtcdCluster<'a> {
    pub fn new(config: &'a Config, dial: &Dialer, identity: Identity, cluster: Cluster) -> Self {
        let members = cluster.members.into_values().map(|Member { id, peer_urls, is_learner, name, client_urls }| {
            ListedMember { id, peer_urls, client_urls, name, is_learner }
        });
        // The member is down meanwhile, so it waits only once for slow DNS. Responses name their cluster.
        let dial = dial.clone().with_resolution(Resolution::LastKnown);
        Self { config, dial, identity, members: members.collect() }
    }

    pub fn from_raft(config: &'a Config, dial: &Dialer, identity: Identity, members: Vec<consensus::Member>) -> Self {
        let members = members.into_iter().map(|consensus::Member { id, peer_urls, is_learner }| {
            (id, Member { id, peer_urls, is_learner, ..Member::default() })
        });
        Self::new(config, dial, identity, Cluster { members: members.collect(), ..Cluster::default() })
    }

    fn peers(&self) -> PeerHttpClient<'_> {
        PeerHttpClient::new(self.config, &self.dial)
    }

    /// Returns the state with which `source` enters a mixed cluster, if a peer uses rafthttp now.
    pub async fn find_takeover(&self, source: &EtcdDir) -> Result<Option<TakeoverState>, Error> {
        Source::Etcd(source).takeover(&self.protocols().await)
    }

    /// Repeats [`EtcdCluster::find_takeover`]. Ends once a quorum of voters is native or also waits. After the
    /// restore of a mixed cluster, all members must wait, or one must be native.
    pub async fn wait_for_peers(&self, source: Source<'_>) -> Result<ImportMode, Error> {
        let (mut backoff, mut timer, mut had_quorum) = (RETRY_BACKOFF, QuorumTimer::default(), false);
        let [warnings, timeout_warnings] = <[Throttle; 2]>::default();
        let origin = source.origin()?;
        let (was_mixed, may_have_been_mixed) = (origin == Some(Origin::Mixed), origin == Some(Origin::Etcd));
        let (waits_for_quorum, waits_for_others) = match source {
            Source::Etcd(_) => (WAITS_FOR_QUORUM, WAITS_FOR_OTHERS),
            Source::Native { .. } => (WAITS_FOR_RESTORED, WAITS_FOR_RESTORED),
        };
        loop {
            let states = futures::future::join_all(self.members.iter().map(|member| self.state_of(member))).await;
            // The protocols come second, because a mixed member that has just started looks ready too.
            let protocols = self.protocols().await;
            if let Some(state) = source.takeover(&protocols)? {
                // The peer may have timed out first. If it runs etcd, that soon decides the mode.
                let is_undecided = had_quorum && may_have_been_mixed;
                return Ok(if is_undecided { ImportMode::Undecided(state) } else { ImportMode::Mixed(state) });
            }
            // Release 90d04af5 serves no process ID.
            let is_native =
                |member: &ListedMember| protocols.native_urls().any(|url| parse_urls(&member.peer_urls).contains(url));
            let ready = self.members.iter().zip(&states);
            let ready = ready.filter(|(member, state)| **state == PeerState::Ready || is_native(member));
            let ready: Vec<u64> = ready.map(|(member, _)| member.id).collect();
            let has_quorum = ListedMember::are_quorum(&self.members, &ready);
            let lowest = ready.iter().copied().min().unwrap_or(self.identity.member_id);
            let waited = timer.update(has_quorum, lowest);
            had_quorum |= has_quorum;
            let delay = match protocols.is_empty() {
                true if was_mixed && ready.len() < self.members.len() => Duration::MAX,
                true if states.contains(&PeerState::Unidentified) => IDENTIFY_TIMEOUT,
                true if states.contains(&PeerState::Absent) && origin.is_some() => RESTORE_TIMEOUT,
                _ => Duration::ZERO,
            };
            let missing = self.members.iter().filter(|member| !ready.contains(&member.id));
            let peer_urls: Vec<_> = missing.flat_map(|member| &member.peer_urls).collect();
            // One member chooses and the others follow, because their directories may lead to different choices.
            let own_delay = delay.saturating_mul(if lowest == self.identity.member_id { 1 } else { 2 });
            if waited.is_some_and(|waited| waited >= own_delay) {
                if delay.is_zero() {
                    return Ok(ImportMode::Native);
                }
                // Without an absent member, an unidentified one may have found all others waiting, and be native.
                let state =
                    source.own_takeover().filter(|_| may_have_been_mixed && states.contains(&PeerState::Absent));
                tracing::warn!(?peer_urls, "{}", if state.is_some() { STARTS_MIXED } else { STARTS_NATIVE });
                return Ok(state.map_or(ImportMode::Native, ImportMode::Undecided));
            }
            if let Some(PeerState::Foreign(other)) = states.iter().find(|state| matches!(state, PeerState::Foreign(_)))
            {
                if warnings.allows_about(*other) {
                    activity_log::log_foreign_cluster(self.identity.cluster_id, *other);
                }
            } else if has_quorum && delay < Duration::MAX {
                if timeout_warnings.allows() {
                    tracing::warn!(?peer_urls, timeout = ?delay, "{waits_for_others}");
                }
            } else if warnings.allows() {
                tracing::warn!(?peer_urls, "{}", if was_mixed { WAITS_FOR_ALL } else { waits_for_quorum });
            }
            backoff.wait().await;
        }
    }

    /// Probes the peers. Also tries `--initial-cluster`, because the list in an etcd 3.4 database may be stale.
    async fn protocols(&self) -> PeerProtocols {
        let others = self.members.iter().filter(|member| member.id != self.identity.member_id);
        let mut urls = parse_urls(others.flat_map(|member| &member.peer_urls));
        urls.extend(static_list::other_peer_urls(self.config));
        urls.sort();
        urls.dedup();
        PeerProtocols::probe(self.peers(), &self.peers().member_lists_in(self.identity.cluster_id, &urls).await).await
    }

    async fn state_of(&self, member: &ListedMember) -> PeerState {
        if member.id == self.identity.member_id {
            return PeerState::Ready;
        }
        let peers = self.peers();
        let found = ProcessId::fetch_all(peers.dial, &member.peer_urls, peers.timeout).await;
        let listening = member.peer_urls.iter().map(|url| peers.is_listening(url));
        if found.iter().any(|process| process.cluster_id == self.identity.cluster_id) {
            PeerState::Ready
        } else if let Some(other) = found.iter().find(|process| process.cluster_id != 0) {
            PeerState::Foreign(other.cluster_id)
        } else if found.is_empty() && futures::future::join_all(listening).await.contains(&true) {
            PeerState::Unidentified
        } else {
            PeerState::Absent
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn wait_restarts_with_the_quorum_and_once_for_each_lower_id() {
        let mut timer = QuorumTimer::default();
        for (has_quorum, lowest_ready, seconds) in [
            (true, 5, Some(0)),
            (true, 5, Some(1)),
            (true, 3, Some(0)),
            (true, 5, Some(1)),
            (true, 3, Some(2)),
            (false, 3, None),
            (true, 3, Some(0)),
        ] {
            assert_eq!(timer.update(has_quorum, lowest_ready), seconds.map(Duration::from_secs));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    }
}
