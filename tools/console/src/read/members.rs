//! Polls the status of all members and keeps a short history.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use quorate_client::globals::Globals;
use quorate_client::{Client, Endpoint, Error};
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmType, Member as Listed, MemberListRequest, ResponseHeader, StatusRequest, StatusResponse,
};
use tokio::time::{Instant, timeout};

use super::Cluster;
use super::gauges::Gauges;

const PATIENCE: Duration = Duration::from_secs(2);
/// How long samples are retained.
pub(crate) const SPAN: Duration = Duration::from_secs(600);
/// Maximum length of the leader history.
const REIGNS: usize = 50;
/// Metrics are scraped only once per this many polls, because they cost a member more than a Status RPC.
const GAUGES_EVERY: usize = 8;
/// Number of initial polls that scrape metrics. Computing the fsync latency takes two scrapes.
const GAUGES_FIRST: usize = 2;

/// A member and the result of its latest probe.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Member {
    pub id: u64,
    pub name: String,
    pub is_learner: bool,
    pub answer: Result<Answer, String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Answer {
    /// The endpoint that responded.
    pub address: String,
    pub status: StatusResponse,
    pub took_ms: f64,
    pub gauges: Gauges,
    pub sync_ms: Option<f64>,
}

/// The chart data of one poll.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sample {
    pub at: Timestamp,
    pub revision: i64,
    pub members: BTreeMap<u64, Point>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Point {
    pub took_ms: f64,
    /// Number of Raft entries that the member hasn't applied.
    pub behind: u64,
    pub sync_ms: Option<f64>,
    pub database_bytes: f64,
    pub memory_bytes: Option<f64>,
}

/// A term and its leader, with the time when they were first observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reign {
    pub since: Timestamp,
    /// 0 if there was no leader.
    pub leader: u64,
    pub term: u64,
}

/// The members' current status and recent history.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Picture {
    /// The error of the last MemberList RPC. Previously listed members may still be reachable.
    pub error: Option<String>,
    pub members: Vec<Member>,
    /// Ordered oldest first.
    pub samples: VecDeque<Sample>,
    /// Ordered oldest first, starting with the leader at console startup.
    pub reigns: Vec<Reign>,
}

impl Picture {
    /// Returns the reachable members with their probe results.
    pub(crate) fn answers(&self) -> impl Iterator<Item = (&Member, &Answer)> {
        self.members.iter().filter_map(|member| Some((member, member.answer.as_ref().ok()?)))
    }

    /// Returns the leader's ID and term, from the highest term that has a leader. A partitioned member may have a
    /// higher term without one.
    pub(crate) fn leader(&self) -> (u64, u64) {
        let known =
            self.answers().map(|(_, Answer { status, .. })| (status.leader != 0, status.raft_term, status.leader));
        let (_, term, leader) = known.max().unwrap_or_default();
        (leader, term)
    }

    /// Returns the alarms in the members' statuses. The Alarm RPC would cost a write, because etcd proposes it through
    /// Raft.
    pub(crate) fn alarms(&self) -> Vec<AlarmMember> {
        let mut alarms = Vec::new();
        for alarm in self.answers().flat_map(|(_, answer)| &answer.status.errors).filter_map(|error| alarm_in(error)) {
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
    pub(crate) fn behind(&self, status: &StatusResponse) -> u64 {
        let newest = self.answers().map(|(_, answer)| answer.status.raft_index).max().unwrap_or_default();
        newest.saturating_sub(status.raft_applied_index)
    }

    /// Adds the present state to the history.
    fn remember(&mut self, at: Timestamp) {
        let (leader, term) = self.leader();
        let has_answer = self.answers().next().is_some();
        if has_answer && self.reigns.last().is_none_or(|last| (last.leader, last.term) != (leader, term)) {
            self.reigns.push(Reign { since: at, leader, term });
            let old = self.reigns.len().saturating_sub(REIGNS);
            self.reigns.drain(..old);
        }
        let revisions = self.answers().filter_map(|(_, answer)| Some(answer.status.header?.revision));
        let revision = revisions.max().unwrap_or_else(|| self.revision());
        let point = |answer: &Answer| Point {
            took_ms: answer.took_ms,
            behind: self.behind(&answer.status),
            sync_ms: answer.sync_ms,
            database_bytes: answer.status.db_size as f64,
            memory_bytes: answer.gauges.memory_bytes,
        };
        let members = self.answers().map(|(member, answer)| (member.id, point(answer))).collect();
        self.samples.push_back(Sample { at, revision, members });
        while self.samples.front().is_some_and(|first| at.duration_since(first.at).unsigned_abs() > SPAN) {
            self.samples.pop_front();
        }
    }
}

/// Reads an alarm from one of a status's errors, such as `memberID:7 alarm:NOSPACE`. The id is missing if it is 0,
/// which means all members.
pub(crate) fn alarm_in(error: &str) -> Option<AlarmMember> {
    let value = |name: &str| error.split_whitespace().find_map(|word| word.strip_prefix(name));
    let alarm = AlarmType::from_str_name(value("alarm:")?)?;
    Some(AlarmMember { member_id: value("memberID:").unwrap_or("0").parse().ok()?, alarm: alarm.into() })
}

/// Polls the members, each over its own connection.
pub(crate) struct Survey {
    cluster: Cluster,
    globals: Globals,
    clients: BTreeMap<String, Client>,
    /// The last working endpoint of each member, which the next poll reuses.
    places: BTreeMap<u64, String>,
    gauges: BTreeMap<u64, (Gauges, Option<f64>)>,
    /// The id of the cluster, and its members when they were last listed.
    listed: (u64, Vec<Listed>),
    readings: usize,
    picture: Picture,
}

impl Survey {
    pub(crate) fn new(cluster: Cluster, globals: Globals) -> Self {
        Self {
            cluster,
            globals,
            clients: BTreeMap::new(),
            places: BTreeMap::new(),
            gauges: BTreeMap::new(),
            listed: (0, Vec::new()),
            readings: 0,
            picture: Picture::default(),
        }
    }

    /// Polls all members and returns the updated state.
    pub(crate) async fn next(&mut self) -> Picture {
        let request = MemberListRequest { linearizable: false };
        self.picture.error = match self.cluster.call_until(request, Instant::now() + PATIENCE).await {
            Ok(list) => {
                self.listed = (list.header.map(|header| header.cluster_id).unwrap_or_default(), list.members);
                None
            }
            Err(error) => Some(error.explanation()),
        };
        let (cluster_id, members) = self.listed.clone();
        self.ask(cluster_id, members).await;
        self.picture.remember(Timestamp::now());
        self.picture.clone()
    }

    async fn ask(&mut self, cluster_id: u64, members: Vec<Listed>) {
        let is_known = |member: &Listed| self.places.contains_key(&member.id);
        let mut addresses: BTreeSet<String> = self.places.values().cloned().collect();
        if !members.iter().all(is_known) {
            addresses.extend(self.globals.endpoint_list());
        }
        let mut asked = Asked::default();
        self.ask_at(addresses, cluster_id, &mut asked).await;
        let others = asked.others(&members);
        self.ask_at(others, cluster_id, &mut asked).await;
        self.places.retain(|id, _| asked.answers.contains_key(id));
        if self.readings < GAUGES_FIRST || self.readings.is_multiple_of(GAUGES_EVERY) {
            self.read_gauges().await;
        }
        self.readings += 1;
        let member = |listed: Listed| {
            let refusal_at = |address: &String| Some(format!("{} (at {address})", asked.refusals.get(place(address))?));
            let refusal = listed.client_ur_ls.iter().find_map(refusal_at);
            let refusal = refusal.unwrap_or_else(|| "it has no client URL".to_owned());
            let (gauges, sync_ms) = self.gauges.get(&listed.id).copied().unwrap_or_default();
            let answer = asked.answers.remove(&listed.id).ok_or(refusal);
            let answer = answer.map(|(address, status, took_ms)| Answer { address, status, took_ms, gauges, sync_ms });
            Member { id: listed.id, name: listed.name, is_learner: listed.is_learner, answer }
        };
        self.picture.members = members.into_iter().map(member).collect();
        self.picture.members.sort_by(|one, other| (&one.name, one.id).cmp(&(&other.name, other.id)));
    }

    /// Sends Status RPCs to all `addresses` concurrently.
    async fn ask_at(&mut self, addresses: BTreeSet<String>, cluster_id: u64, asked: &mut Asked) {
        let mut calls = Vec::new();
        for address in addresses {
            let known = self.clients.remove(&address).map_or_else(|| self.client_at(&address), Ok);
            match known {
                Ok(client) => calls.push(ask(address, client)),
                Err(error) => asked.refuse(&address, error.explanation()),
            }
        }
        for (address, client, answer, took) in join_all(calls).await {
            match answer {
                // An address such as `localhost` may be that of another cluster.
                Ok((header, _)) if header.cluster_id != cluster_id => {
                    asked.refuse(&address, "its client URL belongs to another cluster".to_owned());
                }
                Ok((header, status)) => {
                    self.places.insert(header.member_id, address.clone());
                    self.clients.insert(address.clone(), client);
                    asked.answers.insert(header.member_id, (address, status, took.as_secs_f64() * 1000.0));
                }
                Err(refusal) => asked.refuse(&address, refusal),
            }
        }
    }

    fn client_at(&self, address: &str) -> Result<Client, Error> {
        Ok(self.cluster.client().with_endpoint(Endpoint::parse(address, &self.globals)?))
    }

    async fn read_gauges(&mut self) {
        let globals = &self.globals;
        let read = |(id, address): (&u64, &String)| {
            let (id, address) = (*id, address.clone());
            async move { (id, timeout(PATIENCE, Gauges::read(globals, &address)).await.unwrap_or_default()) }
        };
        for (id, gauges) in join_all(self.places.iter().map(read)).await {
            let sync_ms = self.gauges.get(&id).and_then(|(earlier, _)| gauges.sync_ms(earlier));
            self.gauges.insert(id, (gauges, sync_ms));
        }
    }
}

/// The results of one poll.
#[derive(Default)]
struct Asked {
    /// Endpoint, status and latency in milliseconds, by member ID.
    answers: BTreeMap<u64, (String, StatusResponse, f64)>,
    /// Errors by [`place`].
    refusals: BTreeMap<String, String>,
}

impl Asked {
    fn refuse(&mut self, address: &str, reason: String) {
        self.refusals.insert(place(address).to_owned(), reason);
    }

    /// Returns the untried client URLs of the members that haven't responded.
    fn others(&self, members: &[Listed]) -> BTreeSet<String> {
        let silent = members.iter().filter(|member| !self.answers.contains_key(&member.id));
        let addresses = silent.flat_map(|member| &member.client_ur_ls);
        addresses.filter(|address| !self.refusals.contains_key(place(address))).cloned().collect()
    }
}

/// Returns the host and the port of an address. The command's endpoints may lack the scheme that members list.
fn place(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, place)| place)
}

type Status = Result<(ResponseHeader, StatusResponse), String>;

async fn ask(address: String, mut client: Client) -> (String, Client, Status, Duration) {
    let begun = Instant::now();
    let status = match client.call_until(StatusRequest {}, begun + PATIENCE).await {
        Ok(status) => Ok((status.header.unwrap_or_default(), status)),
        Err(error) => Err(error.explanation()),
    };
    (address, client, status, begun.elapsed())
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
        let answer =
            Ok(Answer { address: String::new(), status, took_ms: 1.0, gauges: Gauges::default(), sync_ms: None });
        Member { id, name: format!("m{id}"), is_learner: false, answer }
    }

    #[test]
    fn each_leader_change_is_recorded_once() {
        let mut picture = Picture { members: vec![member(1, 1, 2, 100), member(2, 1, 2, 97)], ..Picture::default() };
        picture.remember(Timestamp::UNIX_EPOCH);
        picture.remember(Timestamp::UNIX_EPOCH);
        // One member hasn't heard yet of the new leader.
        picture.members = vec![member(1, 1, 2, 100), member(2, 2, 3, 100)];
        picture.remember(Timestamp::UNIX_EPOCH);
        picture.members[0].answer = Err("gone".to_owned());
        picture.members[1].answer = Err("gone".to_owned());
        picture.remember(Timestamp::UNIX_EPOCH);
        let reigns: Vec<_> = picture.reigns.iter().map(|reign| (reign.leader, reign.term)).collect();
        assert_eq!(reigns, [(1, 2), (2, 3)]);
        assert_eq!(picture.samples[0].members[&2].behind, 3);
        assert_eq!((picture.samples.len(), picture.revision(), picture.name(2)), (4, 7, "m2".to_owned()));
    }

    #[test]
    fn samples_expire_after_retention() {
        let mut picture = Picture { members: vec![member(1, 1, 2, 100)], ..Picture::default() };
        for second in [0, 300, 601, 4000] {
            picture.remember(Timestamp::from_second(second).unwrap());
            let seconds: Vec<i64> = picture.samples.iter().map(|sample| sample.at.as_second()).collect();
            let wanted: &[i64] = match second {
                0 => &[0],
                300 => &[0, 300],
                601 => &[300, 601],
                _ => &[4000],
            };
            assert_eq!(seconds, wanted);
        }
    }

    #[test]
    fn partitioned_member_with_higher_term_does_not_hide_leader() {
        let members = vec![member(1, 2, 5, 100), member(2, 2, 5, 100), member(3, 0, 90, 100)];
        assert_eq!(Picture { members, ..Picture::default() }.leader(), (2, 5));
    }

    #[test]
    fn alarms_are_parsed_from_status_errors() {
        let mut members = vec![member(1, 1, 2, 100), member(2, 1, 2, 100)];
        for member in &mut members {
            let errors =
                ["etcdserver: no leader", "memberID:2  alarm:NOSPACE ", "memberID:1 no space left on the disk"];
            member.answer.as_mut().unwrap().status.errors = errors.map(str::to_owned).to_vec();
        }
        let alarm = AlarmMember { member_id: 2, alarm: AlarmType::Nospace.into() };
        assert_eq!(Picture { members, ..Picture::default() }.alarms(), [alarm]);
    }

    #[test]
    fn unreachable_member_is_probed_once_per_endpoint() {
        let listed = |id, addresses: &[&str]| Listed {
            id,
            client_ur_ls: addresses.iter().map(|address| (*address).to_owned()).collect(),
            ..Default::default()
        };
        let members = [listed(1, &["http://a:1"]), listed(2, &["http://b:1", "http://c:1"])];
        let mut asked = Asked::default();
        asked.answers.insert(1, ("a:1".to_owned(), StatusResponse::default(), 1.0));
        asked.refuse("b:1", "refused".to_owned());
        assert_eq!(asked.others(&members), BTreeSet::from(["http://c:1".to_owned()]));
    }
}
