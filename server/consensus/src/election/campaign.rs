//! The election loop: campaigns when [`ElectionPolicy`] decides to, and fails over quickly from a dead leader.
//!
//! An unresponsive leader may only have a slow disk or a busy CPU, so followers wait a full election timeout. But if
//! its peer port refuses connections, its process has exited. A follower that detects this drops the leader lease and
//! can vote for a successor immediately. A false positive, where only this follower's link is blocked, is harmless: the
//! other members still follow the leader and reject its vote requests.
//!
//! At startup, a member queries the other voters for their last log positions.
//! [`VoteGate`](super::vote_gate::VoteGate) decides how long it withholds its vote, even from itself. An RPC from a
//! leader ends the wait, because a leader has all committed entries.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use quorate_backoff::Backoff;
use quorate_format::position::Position;
use quorate_member::wakeups;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;

use super::policy::{ElectionAction, ElectionPolicy, ElectionState, VoterRank};
use crate::handle::{Core, Error};
use crate::role::RoleWatch;
use crate::transport::{DEFAULT_PEER_PORT, NO_MEMBER};
use crate::types::{self, LogId, Peer, TypeConfig, Vote};

/// Backoff between queries for a voter's last log position.
const QUERY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(50));
/// Minimum time between two log lines about campaigns in the same term.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub struct CampaignOptions {
    pub heartbeat: Duration,
    pub election: Duration,
    pub pre_vote: bool,
}

/// Spawns the election loop, which runs until Raft shuts down.
pub fn start(core: Weak<Core>, options: CampaignOptions) {
    let CampaignOptions { heartbeat, election, pre_vote } = options;
    let mut policy = ElectionPolicy::new(heartbeat, election, rand::random());
    let mut log = CampaignLog::default();
    tokio::spawn(async move {
        let Some(mut role) = core.upgrade().map(|core| RoleWatch::new(&core.raft)) else { return };
        loop {
            let Some(core) = core.upgrade() else { return };
            let Ok(pause) = core.tick_election(&mut policy, &mut log, pre_vote).await else { return };
            drop(core);
            if let Some(pause) = pause {
                tokio::time::sleep(pause).await;
                continue;
            }
            // The role doesn't show a leadership transfer. One tick per election timeout finds it before it times out.
            match tokio::time::timeout(wakeups::next(election), role.changed()).await {
                // Let an election finish first: a tick during one picks the long timeout of competing candidates.
                Ok(Ok(())) => tokio::time::sleep(heartbeat / 2).await,
                Ok(Err(_)) => return,
                Err(_) => {}
            }
        }
    });
}

/// Queries the other voters for their last log positions.
///
/// A member that was leader before the restart (`was_leader`) and still has the most up-to-date log campaigns as soon
/// as all have responded. Waiting for an election timeout would only prolong the outage.
pub fn query_peer_logs(core: &Arc<Core>, others: BTreeMap<u64, Peer>, was_leader: bool, pre_vote: bool) {
    let core = core.clone();
    tokio::spawn(async move {
        futures::future::join_all(others.into_iter().map(|(id, peer)| core.query_last_log(id, peer))).await;
        if was_leader && !core.has_heard_from_leader() && core.may_campaign() {
            // Fails only if Raft has shut down.
            let _ = core.raft.trigger().elect(pre_vote).await;
        }
    });
}

impl Core {
    /// Campaigns if an election is due. Returns the delay until the next tick, or `None` for an idle leader or learner.
    async fn tick_election(
        &self,
        policy: &mut ElectionPolicy,
        log: &mut CampaignLog,
        pre_vote: bool,
    ) -> Result<Option<Duration>, Error> {
        let (vote, since_contact) = self.own_vote().await?;
        let transfer = self.leader_transfer.lock().filter(|transfer| transfer.vote == vote);
        let transfer_elapsed = transfer.map(|transfer| transfer.started.elapsed());
        let view = ElectionState {
            own_id: self.identity.member_id,
            vote,
            since_contact,
            voter_rank: self.voter_rank(),
            transfer_elapsed,
        };
        if view.is_idle() {
            return Ok(None);
        }
        let leader_exited = match policy.suspected_leader(&view) {
            Some(leader) => self.has_exited(leader, policy.slot()).await,
            None => false,
        };
        let ElectionAction { step_down, forget_leader, campaign, pause } =
            policy.decide(&view, leader_exited, rand::random());
        if let Some(transfer) = transfer.filter(|_| step_down)
            && !self.step_down(transfer).await?
        {
            return Ok(Some(pause));
        }
        if forget_leader {
            self.forget_leader(vote).await;
        }
        if campaign && self.may_campaign() {
            log.on_campaign(self.identity.member_id, types::term(vote.leader_id.term), Instant::now());
            self.raft.trigger().elect(pre_vote).await.map_err(|_| Error::Stopped)?;
        }
        Ok(Some(pause))
    }

    /// Returns this member's vote, and the time since it voted or last heard from its leader.
    pub async fn own_vote(&self) -> Result<(Vote, Duration), Error> {
        let read_state = |state: &openraft::RaftState<TypeConfig>| {
            (*state.vote_ref(), state.vote_last_modified().map(|modified| modified.elapsed()).unwrap_or_default())
        };
        self.raft.with_raft_state(read_state).await.map_err(|_| Error::Stopped)
    }

    /// Returns this member's rank among the voters, or `None` if it isn't a voter.
    fn voter_rank(&self) -> Option<VoterRank> {
        let (own, priorities) = (self.identity.member_id, self.priorities());
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        // A voter that is being removed starts elections too, because its vote may be needed to commit its removal.
        VoterRank::new(own, &metrics.membership_config, &priorities)
            .or_else(|| VoterRank::new(own, &metrics.committed_membership_config, &priorities))
    }

    /// Drops the leader lease, so that this member can vote for another candidate immediately.
    pub(crate) async fn forget_leader(&self, leader: Vote) {
        tracing::info!(leader = format!("{:x}", leader.leader_id.voted_for), "the leader's process has exited");
        self.transport.activity_log().on_unreachable(leader.leader_id.voted_for, "connection refused");
        // Use a leadership transfer to a nonexistent member to make openraft drop the leader lease. It has no other
        // effect.
        let request = TransferLeaderRequest::new(leader, NO_MEMBER, None);
        if let Err(error) = self.raft.handle_transfer_leader(request).await {
            tracing::debug!(%error, "raft has stopped");
        }
    }

    /// Queries a voter for its last log position, retrying for as long as this member delays its votes after startup.
    ///
    /// The query is a pre-vote request, because that has no side effects. The exchange also reveals data loss if either
    /// member has forgotten a term in which it was leader.
    async fn query_last_log(&self, id: u64, peer: Peer) {
        let Ok((vote, _)) = self.own_vote().await else { return };
        let next = types::vote(types::term(vote.leader_id.term) + 1, self.identity.member_id, false).unwrap_or(vote);
        let request = VoteRequest::<TypeConfig>::new(next, types::log_id(self.wal.last()));
        let mut network = self.transport.clone().new_heartbeat_client(id, &peer).await;
        let mut backoff = QUERY_BACKOFF;
        while self.needs_last_log(id) {
            match network.pre_vote(request.clone(), RPCOption::new(self.transport.timing().rpc)).await.ok() {
                Some(response) => self.record_last_log(id, response.last_log_id.as_ref()),
                None => backoff.wait().await,
            }
        }
    }

    fn needs_last_log(&self, id: u64) -> bool {
        !self.has_heard_from_leader() && self.vote_gate.borrow().needs_report(id, Instant::now())
    }

    /// Records the last entry in the log of another voter.
    pub fn record_last_log(&self, id: u64, last: Option<&LogId>) {
        self.vote_gate.send_if_modified(|others| others.record(id, types::position_or_start(last)));
    }

    /// Waits until this member may vote for a candidate whose log ends at `last`. Votes are delayed just after startup,
    /// so that the voter with the most up-to-date log can win.
    pub async fn wait_for_vote_gate(&self, last: Position) {
        let mut others = self.vote_gate.subscribe();
        loop {
            let delay = self.vote_delay(last);
            if delay.is_zero() {
                return;
            }
            // Wakes early when another voter reports its last log position.
            let _ = tokio::time::timeout(delay, others.changed()).await;
        }
    }

    fn may_campaign(&self) -> bool {
        let last = self.wal.last();
        last >= self.min_campaign_log && self.vote_delay(last).is_zero()
    }

    /// Returns how much longer to withhold the vote from a candidate whose log ends at `last`.
    fn vote_delay(&self, last: Position) -> Duration {
        if self.has_heard_from_leader() { Duration::ZERO } else { self.vote_gate.borrow().delay(last, Instant::now()) }
    }

    /// Returns whether this member has heard from any leader since startup.
    fn has_heard_from_leader(&self) -> bool {
        let last_leader_contact = *self.last_leader_contact.lock();
        last_leader_contact > self.vote_gate.borrow().started()
    }

    /// Returns whether all of the member's peer URLs refuse connections. A timeout doesn't count: the member may be
    /// alive.
    async fn has_exited(&self, member: u64, timeout: Duration) -> bool {
        let urls = self.transport.urls(member);
        for url in &urls {
            if !refuses_connections(self.transport.dial(), url, timeout).await {
                return false;
            }
        }
        !urls.is_empty()
    }
}

/// Returns whether no process listens at a peer URL.
async fn refuses_connections(dial: &Dialer, url: &str, timeout: Duration) -> bool {
    let Ok(address) = Address::parse(url, false) else { return false };
    let address = address.with_default_port(DEFAULT_PEER_PORT);
    let Ok(Err(error)) = tokio::time::timeout(timeout, dial.probe(&address)).await else { return false };
    match error.kind() {
        ErrorKind::ConnectionRefused => true,
        // A graceful shutdown deletes the Unix socket. After a kill, the file remains and refuses connections.
        ErrorKind::NotFound => address.is_socket(),
        _ => false,
    }
}

/// Rate-limits the "starting a new election" log line. Without a quorum, a member campaigns again and again, which
/// would bury the more useful warning about unreachable members.
#[derive(Default)]
struct CampaignLog {
    /// The term and time of the last line.
    last: Option<(u64, Instant)>,
}

impl CampaignLog {
    fn on_campaign(&mut self, own_id: u64, term: u64, now: Instant) {
        if self.last.is_none_or(|(last_term, at)| last_term != term || now - at >= LOG_INTERVAL) {
            self.last = Some((term, now));
            tracing::info!("{own_id:x} is starting a new election at term {term}");
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_telemetry::capture;
    use tokio::net::{TcpListener, UnixListener};

    use super::*;

    #[test]
    fn campaign_is_logged_once_per_term_and_interval() {
        let (mut log, start) = (CampaignLog::default(), Instant::now());
        let lines = [(2, 0), (2, 1), (3, 2), (3, 31), (3, 32)].map(|(term, seconds)| {
            capture::lines(|| log.on_campaign(1, term, start + Duration::from_secs(seconds))).len()
        });
        assert_eq!(lines, [1, 0, 1, 0, 1]);
    }

    #[tokio::test]
    async fn closed_port_and_unix_socket_count_as_refusing_connections() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("localhost:2380");
        let (by_socket, by_port) =
            (UnixListener::bind(&socket).unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let urls = [format!("unix://{}", socket.display()), format!("http://{}", by_port.local_addr().unwrap())];
        let refuse = async || {
            let timeout = Duration::from_secs(10);
            [
                refuses_connections(&Dialer::default(), &urls[0], timeout).await,
                refuses_connections(&Dialer::default(), &urls[1], timeout).await,
            ]
        };
        assert_eq!(refuse().await, [false, false]);
        drop((by_socket, by_port));
        assert_eq!(refuse().await, [true, true]);
        std::fs::remove_file(&socket).unwrap();
        assert_eq!(refuse().await, [true, true]);
    }
}
