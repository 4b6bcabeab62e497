//! The election loop: campaigns when [`ElectionPolicy`] decides to, and fails over quickly from a dead leader.
//!
//! An unresponsive leader may only have a slow disk or a busy CPU, so followers wait a full election timeout. But if
//! its peer port refuses connections, its process has exited. A follower that detects this drops the leader lease and
//! can vote for a successor immediately. A false positive, where only this follower's link is blocked, is harmless: the
//! other members still follow the leader and reject its vote requests.
//!
//! At startup, a member queries the other voters for their last log positions. [`VoteGate`] decides how long it
//! withholds its vote, even from itself. An RPC from a leader ends the wait: a leader has all committed entries.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::VoteRequest;
use quorate_backoff::Backoff;
use quorate_format::position::Position;
use quorate_machine::mark;
use quorate_member::wakeups;
use quorate_telemetry::throttle::Throttle;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;
use tokio::sync::watch;

use super::policy::{ElectionAction, ElectionPolicy, ElectionState, VoterRank};
use super::transfer::Transfers;
use super::vote_gate::VoteGate;
use crate::adapter::Adapter;
use crate::error::Error;
use crate::local::Local;
use crate::transport::DEFAULT_PEER_PORT;
use crate::types::{self, LogId, Peer, TypeConfig, Vote};

/// Backoff between queries for a voter's last log position.
const QUERY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(50));

pub struct Campaigner {
    pub raft: Arc<Adapter>,
    pub local: Arc<Local>,
    pub transfers: Arc<Transfers>,
    pub vote_gate: watch::Sender<VoteGate>,
    /// This member doesn't campaign while its log ends before this entry.
    pub min_campaign_log: Position,
    pub pre_vote: bool,
}

/// Spawns the election loop, which runs until Raft shuts down.
pub fn start(campaigner: &Arc<Campaigner>, heartbeat: Duration, election: Duration) {
    let (mut policy, log) = (ElectionPolicy::new(heartbeat, election, rand::random()), Throttle::default());
    let (mut role, campaigner) = (campaigner.raft.watch_role(), Arc::downgrade(campaigner));
    tokio::spawn(async move {
        loop {
            let Some(campaigner) = campaigner.upgrade() else { return };
            let Ok(pause) = campaigner.tick(&mut policy, &log).await else { return };
            drop(campaigner);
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
pub fn query_peer_logs(campaigner: &Arc<Campaigner>, others: BTreeMap<u64, Peer>, was_leader: bool) {
    let campaigner = campaigner.clone();
    tokio::spawn(async move {
        futures::future::join_all(others.into_iter().map(|(id, peer)| campaigner.query_last_log(id, peer))).await;
        if was_leader && !campaigner.has_heard_from_leader() && campaigner.may_campaign() {
            // Fails only if Raft has shut down.
            let _ = campaigner.raft.campaign(campaigner.pre_vote).await;
        }
    });
}

impl Campaigner {
    /// Campaigns if an election is due. Returns the delay until the next tick, or `None` for an idle leader or learner.
    async fn tick(&self, policy: &mut ElectionPolicy, log: &Throttle) -> Result<Option<Duration>, Error> {
        let (vote, since_contact) = self.raft.own_vote().await?;
        let transfer = self.transfers.pending(vote);
        if transfer.is_none() {
            self.raft.set_election_timer(false);
        }
        let transport = &self.local.transport;
        let view = ElectionState {
            own_id: self.local.identity.member_id,
            vote,
            since_contact,
            voter_rank: self.voter_rank(),
            transfer_elapsed: transfer.map(|transfer| transfer.started.elapsed()),
            round_trip: transport.peer_ids().into_iter().map(|id| transport.round_trip(id)).max().unwrap_or_default(),
        };
        if view.is_idle() {
            return Ok(None);
        }
        let probed = Instant::now();
        let leader_exited = match policy.suspected_leader(&view) {
            Some(leader) => self.has_exited(leader, policy.probe_timeout(&view)).await,
            None => false,
        };
        let ElectionAction { step_down, forget_leader, campaign, pause } =
            policy.decide(&view, leader_exited, rand::random());
        let pause = pause.saturating_sub(probed.elapsed());
        let term = types::term(vote.leader_id.term);
        if let Some(transfer) = transfer.filter(|_| step_down) {
            if log.allows_about(term) {
                tracing::warn!(
                    transferee_member_id = format!("{:x}", transfer.target),
                    "leadership transfer failed; stepping down to campaign again"
                );
            }
            mark!("raft: leader campaigns after failed transfer");
            self.raft.set_election_timer(true);
            return Ok(Some(pause));
        }
        if forget_leader {
            let leader = vote.leader_id.voted_for;
            tracing::info!(leader = format!("{leader:x}"), "the leader's process has exited");
            transport.activity_log().on_unreachable(leader, "connection refused");
            mark!("raft: follower drops lease of exited leader");
            self.raft.forget_leader(vote).await?;
        }
        // This member may have voted while it probed the leader.
        if campaign && self.may_campaign() && self.raft.own_vote().await?.0 == vote {
            // Without a quorum, this line would bury the more useful warning about unreachable members.
            if log.allows_about(term) {
                tracing::info!("{:x} is starting a new election at term {term}", view.own_id);
            }
            self.raft.campaign(self.pre_vote).await?;
        }
        Ok(Some(pause))
    }

    /// Requests the votes ahead of openraft, if the fsync of this transferee's own vote is slow. `leader` has stopped
    /// its heartbeats, so the voters would otherwise time out and split the vote.
    ///
    /// The responses are discarded. A vote counts only if it is granted again to openraft's request, after the fsync.
    pub async fn announce_slow_campaign(self: Arc<Self>, leader: Vote) {
        let Local { identity, transport, wal, .. } = &*self.local;
        let (term, own_id) = (types::term(leader.leader_id.term) + 1, identity.member_id);
        let is_syncing = tokio::time::timeout(transport.timing().heartbeat, self.raft.own_vote()).await.is_err();
        let is_candidate = wal.state().is_some_and(|state| (state.term, state.vote) == (term, own_id));
        let Some(vote) = types::vote(term, own_id, false).filter(|_| is_syncing && is_candidate) else { return };
        mark!("raft: transferee requests votes during its fsync");
        let (members, last_log_id) = (self.raft.membership(), types::log_id(wal.last()));
        let others = members.voter_ids().filter(|id| *id != own_id).filter_map(|id| Some((id, members.get_node(&id)?)));
        let mut calls = Vec::new();
        for (id, peer) in others {
            calls.push(async move {
                let request = VoteRequest { vote, last_log_id, leadership_transfer_from: Some(leader) };
                let mut network = transport.clone().new_client(id, peer).await;
                network.vote(request, RPCOption::new(transport.timing().rpc)).await
            });
        }
        futures::future::join_all(calls).await;
    }

    /// Returns this member's rank among the voters, or `None` if it isn't a voter.
    fn voter_rank(&self) -> Option<VoterRank> {
        let (own, priorities) = (self.local.identity.member_id, self.transfers.priorities());
        // A voter that is being removed starts elections too, because its vote may be needed to commit its removal.
        self.raft.memberships().iter().find_map(|members| VoterRank::new(own, members, &priorities))
    }

    /// Queries a voter for its last log position, retrying for as long as this member delays its votes after startup.
    ///
    /// The query is a pre-vote request, because that has no side effects. The exchange also reveals data loss if either
    /// member has forgotten a term in which it was leader.
    async fn query_last_log(&self, id: u64, peer: Peer) {
        let Ok((vote, _)) = self.raft.own_vote().await else { return };
        let next =
            types::vote(types::term(vote.leader_id.term) + 1, self.local.identity.member_id, false).unwrap_or(vote);
        let request = VoteRequest::<TypeConfig>::new(next, types::log_id(self.local.wal.last()));
        let mut network = self.local.transport.clone().new_heartbeat_client(id, &peer).await;
        let mut backoff = QUERY_BACKOFF;
        while self.needs_last_log(id) {
            match network.pre_vote(request.clone(), RPCOption::new(self.local.transport.timing().rpc)).await.ok() {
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
            mark!("raft: vote waits for logs of peers");
            // Wakes early when another voter reports its last log position.
            let _ = tokio::time::timeout(delay, others.changed()).await;
        }
    }

    fn may_campaign(&self) -> bool {
        let last = self.local.wal.last();
        last >= self.min_campaign_log && self.vote_delay(last).is_zero()
    }

    /// Returns how much longer to withhold the vote from a candidate whose log ends at `last`.
    fn vote_delay(&self, last: Position) -> Duration {
        if self.has_heard_from_leader() { Duration::ZERO } else { self.vote_gate.borrow().delay(last, Instant::now()) }
    }

    /// Returns whether this member has heard from any leader since startup.
    fn has_heard_from_leader(&self) -> bool {
        let last_leader_contact = *self.local.last_leader_contact.lock();
        last_leader_contact > self.vote_gate.borrow().started()
    }

    /// Returns whether all of the member's peer URLs refuse connections. A timeout doesn't count: the member may be
    /// alive.
    async fn has_exited(&self, member: u64, timeout: Duration) -> bool {
        let urls = self.local.transport.urls(member);
        for url in &urls {
            if !refuses_connections(self.local.transport.dial(), url, timeout).await {
                return false;
            }
        }
        !urls.is_empty() && !self.local.transport.has_stale_dns(member)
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

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, UnixListener};

    use super::*;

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
