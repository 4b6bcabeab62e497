//! The state of a cluster as its members report it.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use quorate_format::id::DISK_ALARM_MEMBER_ID;
use quorate_format::position::Position;
use quorate_proto::takeover;

/// Result of probing all members.
#[derive(Clone, Debug, PartialEq)]
pub enum EtcdState {
    /// No member has a pod to probe.
    NoMembers,
    /// No member served a linearizable MemberList, so the membership is unknown.
    Unavailable(ProbeFailure),
    Available(ClusterView),
}

impl EtcdState {
    pub fn view(&self) -> Option<&ClusterView> {
        if let Self::Available(view) = self { Some(view) } else { None }
    }

    /// Adds the reason why a member wasn't probed.
    pub(super) fn add_error(&mut self, error: String) {
        match self {
            Self::NoMembers => *self = Self::Unavailable(ProbeFailure { errors: error, ..ProbeFailure::default() }),
            Self::Unavailable(failure) => failure.errors += &format!("; {error}"),
            Self::Available(view) => view.errors.push(error),
        }
    }
}

/// What the operator knows when no member serves a linearizable MemberList.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProbeFailure {
    /// Errors of the members, in one line.
    pub errors: String,
    /// Status of each member that responded, by member id.
    pub statuses: BTreeMap<u64, EndpointStatus>,
    /// Whether the operator seems cut off from all members, which may still serve clients. True if every connection
    /// failed, for example by timeout. "Connection refused" doesn't count, because it proves that the host is
    /// reachable.
    pub is_partitioned: bool,
    /// Whether a member denies the operator access because authentication is enabled. Implies `is_partitioned`.
    pub is_denied: bool,
}

/// A linearizable member list, and the status of each member.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterView {
    pub cluster_id: u64,
    pub entries: Vec<MemberEntry>,
    /// Status of each member that responded, by member id.
    pub statuses: BTreeMap<u64, EndpointStatus>,
    /// Ids of members whose pods are being deleted, or are gone. They may respond for a few more seconds, but don't
    /// count as ready.
    pub terminating: BTreeSet<u64>,
    /// Why the other members have no status.
    pub errors: Vec<String>,
    /// Whether the operator's login has returned a JWT. `None` without a token.
    pub has_jwt: Option<bool>,
    pub is_password_wrong: bool,
    pub live_data: LiveData,
}

/// The part of the size in use that no compaction would free.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum LiveData {
    /// The database is far from full, or the measurement has failed.
    #[default]
    Unknown,
    /// The leader runs etcd, which can't tell.
    NotReported,
    Bytes(i64),
}

/// An entry of the member list.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MemberEntry {
    pub id: u64,
    /// Empty until the member has started for the first time.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

impl MemberEntry {
    /// Returns whether the member is listed with this peer URL. The list has host names in lower case.
    pub fn has_peer_url(&self, peer_url: &str) -> bool {
        self.peer_urls.iter().any(|url| url.eq_ignore_ascii_case(peer_url))
    }
}

/// A member's response to the Status RPC.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EndpointStatus {
    /// Name of the EtcdMember. A member without one has its name or URL here.
    pub member: String,
    pub cluster_id: u64,
    /// With the cluster id, it names the timeline. 0 for etcd.
    pub nonce: u64,
    pub version: String,
    /// Size of the database. It includes the space of deleted data until the member is defragmented.
    pub database_bytes: i64,
    /// Size of the data in the database, including old revisions.
    pub in_use_bytes: i64,
    /// Current MVCC revision.
    pub revision: i64,
    /// Revision of the users and roles. Read only for a comparison with the store.
    pub auth_revision: Option<u64>,
    /// The revision at which this process first revoked an expired lease. Read only for that comparison, too.
    pub revision_before_expiry: Option<i64>,
    /// Raft applied index.
    pub applied: u64,
    /// Raft commit index, as known to this member.
    pub committed: u64,
    /// Current Raft term. The member's last Raft log entry can have a lower term.
    pub term: u64,
    /// The end of the member's Raft log. Read only without quorum, and unknown for etcd.
    pub last_entry: Option<Position>,
    /// Whether the member serves although it can't read a part of its store.
    pub has_corrupt_store: bool,
    /// Whether the member serves although its next start would find its WAL corrupt.
    pub has_corrupt_wal: bool,
    /// When the server rebuilt its corrupt store from its WAL, if it did at its last start.
    pub store_rebuilt_at: Option<Timestamp>,
    pub is_learner: bool,
    /// Id of the leader. 0 if the member knows no leader.
    pub leader: u64,
    /// Active alarms, each with the id of the member that raised it.
    pub alarms: BTreeSet<(u64, Alarm)>,
    /// Known only for the members of an EtcdCluster with a takeover or a join.
    pub server: Option<Server>,
}

/// The server that a member runs.
#[derive(Clone, Debug, PartialEq)]
pub enum Server {
    Etcd,
    Quorate(takeover::StatusResponse),
}

/// An alarm. One member raises it, and it affects all members until it is disarmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Alarm {
    /// The member's data differs from the data of the others.
    Corrupt,
    /// The database has reached its quota, so writes are refused.
    NoSpace,
    /// The member's disk is full. Writes are rejected while this is true for a majority. This alarm clears
    /// automatically.
    DiskFull,
}

impl Alarm {
    /// Parses one of a status's errors, such as `memberID:10501334649042878790 alarm:NOSPACE` or
    /// `memberID:7 no space left on the disk`.
    pub fn parse(entry: &str) -> Option<(u64, Alarm)> {
        let value = |key: &str| entry.split_whitespace().find_map(|word| word.strip_prefix(key));
        let alarm = match value("alarm:") {
            Some("CORRUPT") => Alarm::Corrupt,
            Some("NOSPACE") => Alarm::NoSpace,
            None if entry.contains("no space left on the disk") => Alarm::DiskFull,
            _ => return None,
        };
        // The members whose disks are full report that themselves.
        Some((value("memberID:")?.parse().ok()?, alarm)).filter(|(id, _)| *id != DISK_ALARM_MEMBER_ID)
    }
}

impl ClusterView {
    /// Returns the id of the leader, or 0 if the leader itself didn't respond.
    pub fn leader(&self) -> u64 {
        self.statuses.iter().find(|(id, status)| **id == status.leader).map_or(0, |(id, _)| *id)
    }

    /// Returns the largest size in use among the members.
    pub fn in_use_bytes(&self) -> i64 {
        self.statuses.values().map(|status| status.in_use_bytes).max().unwrap_or_default()
    }

    pub fn voters(&self) -> impl Iterator<Item = &MemberEntry> {
        self.entries.iter().filter(|entry| !entry.is_learner)
    }

    pub fn learners(&self) -> impl Iterator<Item = &MemberEntry> {
        self.entries.iter().filter(|entry| entry.is_learner)
    }

    pub fn entry(&self, id: u64) -> Option<&MemberEntry> {
        self.entries.iter().find(|entry| entry.id == id)
    }

    /// Returns whether the member responds, follows the current leader, and isn't terminating.
    pub fn is_ready(&self, id: u64) -> bool {
        let leader = self.leader();
        leader != 0
            && !self.terminating.contains(&id)
            && self.statuses.get(&id).is_some_and(|status| status.leader == leader)
    }

    pub fn ready_voters(&self) -> BTreeSet<u64> {
        self.voters().map(|entry| entry.id).filter(|id| self.is_ready(*id)).collect()
    }

    /// Returns whether the member has applied at least 90% of the leader's log entries. etcd requires this of a learner
    /// before its promotion.
    pub fn has_caught_up(&self, id: u64) -> bool {
        let applied = |id| self.statuses.get(&id).map(|status| status.applied);
        let (Some(own), Some(leader)) = (applied(id), applied(self.leader())) else { return false };
        self.is_ready(id) && own.saturating_mul(100) >= leader.saturating_mul(90)
    }

    /// Returns all active alarms, the most serious first.
    pub fn alarms(&self) -> Vec<(Alarm, u64)> {
        let all = self.statuses.values().flat_map(|status| &status.alarms);
        all.map(|(id, alarm)| (*alarm, *id)).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the value of `--initial-cluster` for a member. `own_name` is needed because the list has no name for a
    /// member that hasn't started yet.
    pub fn initial_cluster(&self, own_name: &str, own_id: u64) -> String {
        quorate_format::initial_cluster::print(self.entries.iter().map(|entry| {
            let name = if entry.id == own_id { own_name } else { entry.name.as_str() };
            (name, &entry.peer_urls)
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_are_parsed_from_status_errors() {
        assert_eq!(
            Alarm::parse("memberID:10501334649042878790 alarm:NOSPACE "),
            Some((10501334649042878790, Alarm::NoSpace))
        );
        assert_eq!(Alarm::parse("alarm:CORRUPT memberID:7"), Some((7, Alarm::Corrupt)));
        assert_eq!(Alarm::parse("memberID:7 no space left on the disk"), Some((7, Alarm::DiskFull)));
        assert_eq!(Alarm::parse("memberID:18446744073709551615 alarm:NOSPACE "), None);
        for other in ["etcdserver: no leader", "memberID:7 alarm:NONE ", "alarm:NOSPACE", "memberID:x alarm:NOSPACE"] {
            assert_eq!(Alarm::parse(other), None, "{other}");
        }
    }
}
