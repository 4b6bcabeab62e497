//! Polls the status of all members and keeps a short history.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use quorate_client::globals::Globals;
use quorate_client::output::TakeoverStatus;
use quorate_client::{Client, Endpoint, Error};
use quorate_format::secret;
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmType, Member as Listed, MemberListRequest, ResponseHeader, StatusRequest, StatusResponse,
};
use quorate_proto::takeover::{self, Stage};
use tokio::time::{Instant, timeout};

use super::Cluster;
use super::metrics::Metrics;
use super::permissions::PERMISSION_DENIED;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long samples are retained.
pub(crate) const SAMPLE_RETENTION: Duration = Duration::from_secs(600);
/// Maximum length of the leader history.
const LEADER_TERMS_MAX: usize = 50;
/// Metrics are scraped only once per this many polls, because they cost a member more than a Status RPC.
const POLLS_PER_SCRAPE: usize = 8;
/// Number of initial polls that scrape metrics. Computing the fsync latency takes two scrapes.
const INITIAL_SCRAPES: usize = 2;
const LOGIN_ERRORS: [&str; 3] = [
    "etcdserver: user name is empty",
    "etcdserver: invalid auth token",
    "etcdserver: authentication failed, invalid user ID or password",
];

/// A member and the result of its latest probe.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Member {
    pub id: u64,
    pub name: String,
    pub is_learner: bool,
    pub probe: Result<Probe, ProbeError>,
}

/// Why a Status or MemberList RPC failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProbeError {
    Unreachable(String),
    /// The member responds, but the user lacks the permission. Some releases of etcd allow Status only for root.
    PermissionDenied,
    /// The member responds, but the credentials are missing or wrong, or the login needs a leader.
    NotLoggedIn(String),
}

impl From<Error> for ProbeError {
    fn from(error: Error) -> Self {
        match error.message() {
            Some(PERMISSION_DENIED) => Self::PermissionDenied,
            Some(message) if error.is_no_leader() || LOGIN_ERRORS.contains(&message) => {
                Self::NotLoggedIn(message.to_owned())
            }
            _ => Self::Unreachable(error.explanation()),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Probe {
    /// The endpoint that responded.
    pub address: String,
    pub status: StatusResponse,
    pub latency_ms: f64,
    pub metrics: Metrics,
    pub fsync_ms: Option<f64>,
}

/// The chart data of one poll.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sample {
    pub at: Timestamp,
    pub revision: i64,
    pub members: BTreeMap<u64, MemberSample>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct MemberSample {
    pub latency_ms: f64,
    /// Number of Raft entries that the member hasn't applied.
    pub lag: u64,
    pub fsync_ms: Option<f64>,
    pub database_bytes: f64,
    pub memory_bytes: Option<f64>,
}

/// A term and its leader, with the time when they were first observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderTerm {
    pub since: Timestamp,
    /// 0 if there was no leader.
    pub leader: u64,
    pub term: u64,
}

/// The members' current status and recent history.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ClusterState {
    /// The error of the last MemberList RPC. Previously listed members may still be reachable.
    pub error: Option<ProbeError>,
    /// 0 until the members have been listed.
    pub cluster_id: u64,
    /// Whether some members respond, but none has a leader.
    pub is_leaderless: bool,
    /// The connection error of each configured endpoint. The Overview page shows these instead of members until the
    /// first MemberList RPC succeeds.
    pub endpoints: Vec<(String, ProbeError)>,
    pub members: Vec<Member>,
    /// `None` unless a takeover is in progress.
    pub takeover: Option<TakeoverStatus>,
    /// Ordered oldest first.
    pub samples: VecDeque<Sample>,
    /// Ordered oldest first, starting with the leader at console startup.
    pub leader_terms: Vec<LeaderTerm>,
}

impl ClusterState {
    /// Returns the reachable members with their probe results.
    pub(crate) fn reachable(&self) -> impl Iterator<Item = (&Member, &Probe)> {
        self.members.iter().filter_map(|member| Some((member, member.probe.as_ref().ok()?)))
    }

    /// Returns the members that respond, even if they refuse to report their status.
    pub(crate) fn responding(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !matches!(member.probe, Err(ProbeError::Unreachable(_))))
    }

    /// Returns the leader's ID and term, from the highest term that has a leader. A partitioned member may have a
    /// higher term without one.
    pub(crate) fn leader(&self) -> (u64, u64) {
        let known =
            self.reachable().map(|(_, Probe { status, .. })| (status.leader != 0, status.raft_term, status.leader));
        let (_, term, leader) = known.max().unwrap_or_default();
        (leader, term)
    }

    /// Returns the alarms in the members' statuses. The Alarm RPC would cost a write, because etcd proposes it through
    /// Raft.
    pub(crate) fn alarms(&self) -> Vec<AlarmMember> {
        let mut alarms = Vec::new();
        for alarm in self.reachable().flat_map(|(_, probe)| &probe.status.errors).filter_map(|error| parse_alarm(error))
        {
            if !alarms.contains(&alarm) {
                alarms.push(alarm);
            }
        }
        alarms
    }

    /// Returns a member's name, or its id if it has no name.
    pub(crate) fn name(&self, id: u64) -> String {
        let member = self.members.iter().find(|member| member.id == id && !member.name.is_empty());
        member.map_or_else(|| format!("{id:x}"), |member| member.name.clone())
    }

    pub(crate) fn revision(&self) -> i64 {
        self.samples.back().map(|last| last.revision).unwrap_or_default()
    }

    /// Returns how far a member's applied index lags the highest Raft index of any member.
    pub(crate) fn lag(&self, status: &StatusResponse) -> u64 {
        let newest = self.reachable().map(|(_, probe)| probe.status.raft_index).max().unwrap_or_default();
        newest.saturating_sub(status.raft_applied_index)
    }

    /// Adds the present state to the history.
    fn record_sample(&mut self, at: Timestamp) {
        let (leader, term) = self.leader();
        let any_reachable = self.reachable().next().is_some();
        if any_reachable && self.leader_terms.last().is_none_or(|last| (last.leader, last.term) != (leader, term)) {
            self.leader_terms.push(LeaderTerm { since: at, leader, term });
            let old = self.leader_terms.len().saturating_sub(LEADER_TERMS_MAX);
            self.leader_terms.drain(..old);
        }
        let revisions = self.reachable().filter_map(|(_, probe)| Some(probe.status.header?.revision));
        let revision = revisions.max().unwrap_or_else(|| self.revision());
        let point = |probe: &Probe| MemberSample {
            latency_ms: probe.latency_ms,
            lag: self.lag(&probe.status),
            fsync_ms: probe.fsync_ms,
            database_bytes: probe.status.db_size as f64,
            memory_bytes: probe.metrics.memory_bytes,
        };
        let members = self.reachable().map(|(member, probe)| (member.id, point(probe))).collect();
        self.samples.push_back(Sample { at, revision, members });
        while self.samples.front().is_some_and(|first| at.duration_since(first.at).unsigned_abs() > SAMPLE_RETENTION) {
            self.samples.pop_front();
        }
    }
}

/// Reads an alarm from one of a status's errors, such as `memberID:7 alarm:NOSPACE`. The id is missing if it is 0,
/// which means all members.
pub(crate) fn parse_alarm(error: &str) -> Option<AlarmMember> {
    let value = |name: &str| error.split_whitespace().find_map(|word| word.strip_prefix(name));
    let alarm = AlarmType::from_str_name(value("alarm:")?)?;
    Some(AlarmMember { member_id: value("memberID:").unwrap_or("0").parse().ok()?, alarm: alarm.into() })
}

/// Polls the members, each over its own connection.
pub(crate) struct Poller {
    cluster: Cluster,
    globals: Globals,
    clients: BTreeMap<String, Client>,
    /// The last working endpoint of each member, which the next poll reuses.
    endpoints: BTreeMap<u64, String>,
    metrics: BTreeMap<u64, (Metrics, Option<f64>)>,
    /// The id of the cluster, and its members when they were last listed.
    listed: (u64, Vec<Listed>),
    polls: usize,
    state: ClusterState,
}

impl Poller {
    pub(crate) fn new(cluster: Cluster, globals: Globals) -> Self {
        Self {
            cluster,
            globals,
            clients: BTreeMap::new(),
            endpoints: BTreeMap::new(),
            metrics: BTreeMap::new(),
            listed: (0, Vec::new()),
            polls: 0,
            state: ClusterState::default(),
        }
    }

    /// Polls all members and returns the updated state.
    pub(crate) async fn poll(&mut self) -> ClusterState {
        let request = MemberListRequest { linearizable: false };
        self.state.error = match self.cluster.call_until(request, Instant::now() + PROBE_TIMEOUT).await {
            Ok(list) => {
                self.listed = (list.header.map(|header| header.cluster_id).unwrap_or_default(), list.members);
                None
            }
            Err(error) => Some(error.into()),
        };
        let (cluster_id, members) = self.listed.clone();
        self.probe_members(cluster_id, members).await;
        self.state.cluster_id = cluster_id;
        let has_status = self.state.reachable().next().is_some();
        self.state.is_leaderless =
            if has_status { self.state.leader().0 == 0 } else { self.cluster.is_leaderless().await };
        self.state.record_sample(Timestamp::now());
        self.state.clone()
    }

    async fn probe_members(&mut self, cluster_id: u64, members: Vec<Listed>) {
        let is_known = |member: &Listed| self.endpoints.contains_key(&member.id);
        let mut addresses: BTreeSet<String> = self.endpoints.values().cloned().collect();
        if members.is_empty() || !members.iter().all(is_known) {
            addresses.extend(self.globals.endpoint_list());
        }
        let mut results = PollResults::default();
        self.probe_endpoints(addresses, cluster_id, &mut results).await;
        let untried_urls = results.untried_urls(&members);
        self.probe_endpoints(untried_urls, cluster_id, &mut results).await;
        self.endpoints.retain(|id, _| results.responses.contains_key(id));
        let unlisted = results.errors.iter().filter(|_| cluster_id == 0);
        self.state.endpoints = unlisted.map(|(address, error)| (secret::address(address), error.clone())).collect();
        let scrapes = self.polls < INITIAL_SCRAPES || self.polls.is_multiple_of(POLLS_PER_SCRAPE);
        if scrapes {
            self.scrape_metrics().await;
        }
        if scrapes || self.state.takeover.is_some() {
            self.state.takeover = self.fetch_takeover().await;
        }
        self.polls += 1;
        let member = |listed: Listed| {
            let error_at = |address: &String| {
                Some(match results.errors.get(host_port(address))? {
                    ProbeError::Unreachable(reason) => ProbeError::Unreachable(format!("{reason} (at {address})")),
                    refusal => refusal.clone(),
                })
            };
            let reason = listed.client_ur_ls.iter().find_map(error_at);
            let reason = reason.unwrap_or_else(|| ProbeError::Unreachable("it has no client URL".to_owned()));
            let (metrics, fsync_ms) = self.metrics.get(&listed.id).cloned().unwrap_or_default();
            let probe = results.responses.remove(&listed.id).unwrap_or(Err(reason));
            let probe =
                probe.map(|(address, status, latency_ms)| Probe { address, status, latency_ms, metrics, fsync_ms });
            Member { id: listed.id, name: listed.name, is_learner: listed.is_learner, probe }
        };
        self.state.members = members.into_iter().map(member).collect();
        self.state.members.sort_by(|one, other| (&one.name, one.id).cmp(&(&other.name, other.id)));
    }

    /// Sends Status RPCs to all `addresses` concurrently.
    async fn probe_endpoints(&mut self, addresses: BTreeSet<String>, cluster_id: u64, results: &mut PollResults) {
        let mut calls = Vec::new();
        for address in addresses {
            let known = self.clients.remove(&address).map_or_else(|| self.client_at(&address), Ok);
            match known {
                Ok(client) => calls.push(fetch_status(address, client)),
                Err(error) => results.record_error(&address, error.into()),
            }
        }
        for (address, client, probe, latency) in join_all(calls).await {
            match probe {
                // Without a member list, there is no member to assign the status to.
                Ok(_) if cluster_id == 0 => {}
                // An address such as `localhost` may be that of another cluster.
                Ok((header, _)) if header.cluster_id != cluster_id => {
                    let reason = "its client URL belongs to another cluster".to_owned();
                    results.record_error(&address, ProbeError::Unreachable(reason));
                }
                Ok((header, status)) => {
                    self.endpoints.insert(header.member_id, address.clone());
                    self.clients.insert(address.clone(), client);
                    let response = status.map(|status| (address, status, latency.as_secs_f64() * 1000.0));
                    results.responses.insert(header.member_id, response.ok_or(ProbeError::PermissionDenied));
                }
                Err(reason) => results.record_error(&address, reason),
            }
        }
    }

    fn client_at(&self, address: &str) -> Result<Client, Error> {
        Ok(self.cluster.client().with_endpoint(Endpoint::parse(address, &self.globals)?))
    }

    /// Returns the most relevant status of a takeover in progress. etcd members respond with an error.
    async fn fetch_takeover(&self) -> Option<TakeoverStatus> {
        let fetch = async |address: &String| {
            let mut client = self.clients.get(address)?.clone().without_warnings();
            let status = client.call_until(takeover::StatusRequest {}, Instant::now() + PROBE_TIMEOUT).await.ok()?;
            (status.stage() != Stage::Native).then_some(TakeoverStatus(status))
        };
        join_all(self.endpoints.values().map(fetch)).await.into_iter().flatten().max_by_key(TakeoverStatus::relevance)
    }

    async fn scrape_metrics(&mut self) {
        let globals = &self.globals;
        let read = |(id, address): (&u64, &String)| {
            let (id, address) = (*id, address.clone());
            async move { (id, timeout(PROBE_TIMEOUT, Metrics::scrape(globals, &address)).await.unwrap_or_default()) }
        };
        for (id, metrics) in join_all(self.endpoints.iter().map(read)).await {
            let fsync_ms = self.metrics.get(&id).and_then(|(earlier, _)| metrics.fsync_ms(earlier));
            self.metrics.insert(id, (metrics, fsync_ms));
        }
    }
}

/// The results of one poll.
#[derive(Default)]
struct PollResults {
    /// Endpoint, status and latency in milliseconds, by member ID.
    responses: BTreeMap<u64, Result<(String, StatusResponse, f64), ProbeError>>,
    /// Errors by [`host_port`].
    errors: BTreeMap<String, ProbeError>,
}

impl PollResults {
    fn record_error(&mut self, address: &str, reason: ProbeError) {
        self.errors.insert(host_port(address).to_owned(), reason);
    }

    /// Returns the untried client URLs of the members that haven't responded.
    fn untried_urls(&self, members: &[Listed]) -> BTreeSet<String> {
        let unreachable = members.iter().filter(|member| !self.responses.contains_key(&member.id));
        let addresses = unreachable.flat_map(|member| &member.client_ur_ls);
        addresses.filter(|address| !self.errors.contains_key(host_port(address))).cloned().collect()
    }
}

/// Returns the host and the port of an address. The command's endpoints may lack the scheme that members list.
fn host_port(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, host_port)| host_port)
}

/// The status is `None` if the user may not read it.
type Status = Result<(ResponseHeader, Option<StatusResponse>), ProbeError>;

async fn fetch_status(address: String, mut client: Client) -> (String, Client, Status, Duration) {
    let started = Instant::now();
    let status = match client.call_until(StatusRequest {}, started + PROBE_TIMEOUT).await {
        Ok(status) => Ok((status.header.unwrap_or_default(), Some(status))),
        // The user may not call Status, but the console still needs to know which member is at this address. Get the
        // member ID from the header of a MemberList response. Comparing client URLs isn't enough, because the address
        // may not be an advertised one.
        Err(error) if error.message() == Some(PERMISSION_DENIED) => {
            let list = client.call_until(MemberListRequest { linearizable: false }, started + PROBE_TIMEOUT).await;
            list.map(|list| (list.header.unwrap_or_default(), None)).map_err(|_| ProbeError::PermissionDenied)
        }
        Err(error) => Err(error.into()),
    };
    (address, client, status, started.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, leader: u64, term: u64, applied: u64) -> Member {
        let header = Some(ResponseHeader { member_id: id, revision: 7, ..Default::default() });
        let status = StatusResponse {
            header,
            leader,
            raft_term: term,
            raft_index: 100,
            raft_applied_index: applied,
            ..Default::default()
        };
        let probe =
            Ok(Probe { address: String::new(), status, latency_ms: 1.0, metrics: Metrics::default(), fsync_ms: None });
        Member { id, name: format!("m{id}"), is_learner: false, probe }
    }

    #[test]
    fn each_leader_change_is_recorded_once() {
        let mut state =
            ClusterState { members: vec![member(1, 1, 2, 100), member(2, 1, 2, 97)], ..ClusterState::default() };
        state.record_sample(Timestamp::UNIX_EPOCH);
        state.record_sample(Timestamp::UNIX_EPOCH);
        // One member hasn't heard yet of the new leader.
        state.members = vec![member(1, 1, 2, 100), member(2, 2, 3, 100)];
        state.record_sample(Timestamp::UNIX_EPOCH);
        state.members[0].probe = Err(ProbeError::Unreachable("gone".to_owned()));
        state.members[1].probe = Err(ProbeError::Unreachable("gone".to_owned()));
        state.record_sample(Timestamp::UNIX_EPOCH);
        let leader_terms: Vec<_> =
            state.leader_terms.iter().map(|leader_term| (leader_term.leader, leader_term.term)).collect();
        assert_eq!(leader_terms, [(1, 2), (2, 3)]);
        assert_eq!(state.samples[0].members[&2].lag, 3);
        assert_eq!((state.samples.len(), state.revision(), state.name(2)), (4, 7, "m2".to_owned()));
    }

    #[test]
    fn samples_expire_after_retention() {
        let mut state = ClusterState { members: vec![member(1, 1, 2, 100)], ..ClusterState::default() };
        for second in [0, 300, 601, 4000] {
            state.record_sample(Timestamp::from_second(second).unwrap());
            let seconds: Vec<i64> = state.samples.iter().map(|sample| sample.at.as_second()).collect();
            let expected: &[i64] = match second {
                0 => &[0],
                300 => &[0, 300],
                601 => &[300, 601],
                _ => &[4000],
            };
            assert_eq!(seconds, expected);
        }
    }

    #[test]
    fn partitioned_member_with_higher_term_does_not_hide_leader() {
        let members = vec![member(1, 2, 5, 100), member(2, 2, 5, 100), member(3, 0, 90, 100)];
        assert_eq!(ClusterState { members, ..ClusterState::default() }.leader(), (2, 5));
    }

    #[test]
    fn alarms_are_parsed_from_status_errors() {
        let mut members = vec![member(1, 1, 2, 100), member(2, 1, 2, 100)];
        for member in &mut members {
            let errors =
                ["etcdserver: no leader", "memberID:2  alarm:NOSPACE ", "memberID:1 no space left on the disk"];
            member.probe.as_mut().unwrap().status.errors = errors.map(str::to_owned).to_vec();
        }
        let alarm = AlarmMember { member_id: 2, alarm: AlarmType::Nospace.into() };
        assert_eq!(ClusterState { members, ..ClusterState::default() }.alarms(), [alarm]);
    }

    #[test]
    fn unreachable_member_is_probed_once_per_endpoint() {
        let listed = |id, addresses: &[&str]| Listed {
            id,
            client_ur_ls: addresses.iter().map(|address| (*address).to_owned()).collect(),
            ..Default::default()
        };
        let members = [listed(1, &["http://a:1"]), listed(2, &["http://b:1", "http://c:1"])];
        let mut results = PollResults::default();
        results.responses.insert(1, Ok(("a:1".to_owned(), StatusResponse::default(), 1.0)));
        results.record_error("b:1", ProbeError::Unreachable("refused".to_owned()));
        assert_eq!(results.untried_urls(&members), BTreeSet::from(["http://c:1".to_owned()]));
    }
}
