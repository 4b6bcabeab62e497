//! Starts an election when [`Candidacy`] says so, and stops following a leader whose process has ended.
//!
//! A silent leader may have a slow disk or a busy CPU, so followers wait a whole election timeout. But if the leader's peer port
//! refuses connections, its process has ended and can't lead any more. Each follower that detects this stops following the leader, and can
//! vote for a successor at once. A follower may be wrong, because only its own connection to the leader is blocked. This does no harm: the
//! other members still follow the leader and refuse their votes.
//!
//! A member that has just started asks the other voters where their logs end, and [`OtherLogs`](super::other_logs::OtherLogs) decides how long it
//! gives no vote, not even its own. A leader's call ends that, because a leader has all committed entries.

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
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dial;

use super::rules::{Action, Candidacy, Place, View};
use crate::handle::{Core, Error};
use crate::transport::{DEFAULT_PEER_PORT, NO_MEMBER};
use crate::types::{self, LogId, Peer, TypeConfig, Vote};

/// Pauses before a voter is asked again that hasn't said where its log ends.
const RETRY: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(50));

#[derive(Debug, Clone, Copy)]
pub struct Timing {
    pub heartbeat: Duration,
    pub election: Duration,
    pub pre_vote: bool,
}

/// Starts a task that runs the checks until Raft ends.
pub fn start(core: Weak<Core>, timing: Timing) {
    let Timing { heartbeat, election, pre_vote } = timing;
    let mut candidacy = Candidacy::new(heartbeat, election, rand::random());
    tokio::spawn(async move {
        loop {
            let Some(core) = core.upgrade() else { return };
            let Ok(pause) = core.check(&mut candidacy, pre_vote).await else { return };
            drop(core);
            tokio::time::sleep(pause).await;
        }
    });
}

/// Asks the other voters where their logs end. A member that `led` until it ended was the most up to date then. If it still is, it stands as soon
/// as all have answered, because waiting for an election timeout would only make the outage longer.
pub fn ask_others(core: &Arc<Core>, others: BTreeMap<u64, Peer>, led: bool, pre_vote: bool) {
    let core = core.clone();
    tokio::spawn(async move {
        futures::future::join_all(others.into_iter().map(|(id, peer)| core.ask_for_log(id, peer))).await;
        if led && !core.hears_leader() && core.delay(core.wal.last()).is_zero() {
            // Fails only if Raft has ended.
            let _ = core.raft.trigger().elect(pre_vote).await;
        }
    });
}

impl Core {
    /// Starts an election if it is due. Returns the pause before the next check.
    async fn check(&self, candidacy: &mut Candidacy, pre_vote: bool) -> Result<Duration, Error> {
        let (vote, silence) = self.own_vote().await?;
        let transfer = self.handover.lock().filter(|transfer| transfer.vote == vote);
        let handover = transfer.map(|transfer| transfer.begun.elapsed());
        let view = View { own_id: self.identity.member_id, vote, silence, place: self.place(), handover };
        let has_ended = match candidacy.suspect(&view) {
            Some(leader) => self.has_ended(leader, candidacy.turn()).await,
            None => false,
        };
        let Action { resigns, gives_up, stands, pause } = candidacy.decide(&view, has_ended, rand::random());
        if let Some(transfer) = transfer.filter(|_| resigns)
            && !self.resign(transfer).await?
        {
            return Ok(pause);
        }
        if gives_up {
            self.give_up(vote).await;
        }
        if stands && self.delay(self.wal.last()).is_zero() {
            self.stand(&vote, pre_vote).await?;
        }
        Ok(pause)
    }

    /// Returns this member's vote, and the time since it voted or last heard from its leader.
    pub async fn own_vote(&self) -> Result<(Vote, Duration), Error> {
        let look = |state: &openraft::RaftState<TypeConfig>| {
            (*state.vote_ref(), state.vote_last_modified().map(|modified| modified.elapsed()).unwrap_or_default())
        };
        self.raft.with_raft_state(look).await.map_err(|_| Error::Stopped)
    }

    /// Returns `None` if this member isn't a voter.
    fn place(&self) -> Option<Place> {
        let own = self.identity.member_id;
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        // A voter that is being removed starts elections too, because its vote may be needed to commit its removal.
        Place::of(own, &metrics.membership_config).or_else(|| Place::of(own, &metrics.committed_membership_config))
    }

    /// Stops following a leader, so that this member can vote for another one at once.
    async fn give_up(&self, leader: Vote) {
        tracing::info!(leader = format!("{:x}", leader.leader_id.voted_for), "the leader's process has ended");
        // A transfer to no member has no other effect.
        let request = TransferLeaderRequest::new(leader, NO_MEMBER, None);
        if let Err(error) = self.raft.handle_transfer_leader(request).await {
            tracing::debug!(%error, "raft has ended");
        }
    }

    async fn stand(&self, vote: &Vote, pre_vote: bool) -> Result<(), Error> {
        let (own, term) = (self.identity.member_id, types::term(vote.leader_id.term));
        tracing::info!("{own:x} is starting a new election at term {term}");
        self.raft.trigger().elect(pre_vote).await.map_err(|_| Error::Stopped)
    }

    /// Asks a voter where its log ends, until that is known or doesn't matter any more. The question is a request for a pre-vote: it changes
    /// nothing, and both members learn from it if one of them has forgotten a term that it led.
    async fn ask_for_log(&self, id: u64, peer: Peer) {
        let Ok((vote, _)) = self.own_vote().await else { return };
        let next = types::vote(types::term(vote.leader_id.term) + 1, self.identity.member_id, false).unwrap_or(vote);
        let request = VoteRequest::<TypeConfig>::new(next, types::log_id(self.wal.last()));
        let mut network = self.transport.clone().new_heartbeat_client(id, &peer).await;
        let mut backoff = RETRY;
        while self.lacks_log(id) {
            match network.pre_vote(request.clone(), RPCOption::new(self.transport.timing().call)).await.ok() {
                Some(answer) => self.hear_log(id, answer.last_log_id.as_ref()),
                None => backoff.wait().await,
            }
        }
    }

    fn lacks_log(&self, id: u64) -> bool {
        !self.hears_leader() && self.other_logs.borrow().lack(id, Instant::now())
    }

    /// Records the last entry in the log of another voter.
    pub fn hear_log(&self, id: u64, last: Option<&LogId>) {
        self.other_logs.send_if_modified(|others| others.hear(id, types::position_or_start(last)));
    }

    /// Waits until this member may vote for a candidate whose log ends at `last`.
    pub async fn wait_for_other_logs(&self, last: Position) {
        let mut others = self.other_logs.subscribe();
        loop {
            let delay = self.delay(last);
            if delay.is_zero() {
                return;
            }
            // Ends early when another voter has said where its log ends.
            let _ = tokio::time::timeout(delay, others.changed()).await;
        }
    }

    /// Returns how much longer a member whose log ends at `last` gets no vote from this one.
    fn delay(&self, last: Position) -> Duration {
        if self.hears_leader() { Duration::ZERO } else { self.other_logs.borrow().delay(last, Instant::now()) }
    }

    /// Returns whether a leader has called this member since its start.
    fn hears_leader(&self) -> bool {
        let heard = *self.heard.lock();
        heard > self.other_logs.borrow().begun()
    }

    /// Returns whether all of the member's addresses refuse connections. If an address doesn't respond, the member may still run.
    async fn has_ended(&self, member: u64, patience: Duration) -> bool {
        let urls = self.transport.urls(member);
        for url in &urls {
            if !refuses(self.transport.dial(), url, patience).await {
                return false;
            }
        }
        !urls.is_empty()
    }
}

/// Returns whether no process listens at a peer URL.
async fn refuses(dial: &Dial, url: &str, patience: Duration) -> bool {
    let Ok(address) = Address::parse(url, false) else { return false };
    let address = address.or_port(DEFAULT_PEER_PORT);
    let Ok(Err(error)) = tokio::time::timeout(patience, dial.knock(&address)).await else { return false };
    match error.kind() {
        ErrorKind::ConnectionRefused => true,
        // A member deletes its socket when it stops. If it is killed, the file stays and refuses.
        ErrorKind::NotFound => address.is_socket(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, UnixListener};

    use super::*;

    #[tokio::test]
    async fn an_address_refuses_when_its_process_has_ended() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("localhost:2380");
        let (by_socket, by_port) =
            (UnixListener::bind(&socket).unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let urls = [format!("unix://{}", socket.display()), format!("http://{}", by_port.local_addr().unwrap())];
        let refuse = async || {
            let patience = Duration::from_secs(10);
            [refuses(&Dial::default(), &urls[0], patience).await, refuses(&Dial::default(), &urls[1], patience).await]
        };
        assert_eq!(refuse().await, [false, false]);
        drop((by_socket, by_port));
        assert_eq!(refuse().await, [true, true]);
        std::fs::remove_file(&socket).unwrap();
        assert_eq!(refuse().await, [true, true]);
    }
}
