//! Passes the server's requests to the [driver](crate::driver).

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use quorate_consensus::{
    Capabilities, Change, ChangeRefusal, Engine, Error, Handle, LeaseOp, Member, Timing, is_learner_ready,
};
use quorate_format::position::Position;
use quorate_member::takeover::TakeoverState;
use quorate_proto::served::etcdserverpb::InternalRaftRequest;
use quorate_proto::takeover::{self, Server, Stage, StatusResponse};
use quorate_store::Store;
use quorate_store::apply::{Response, Rules};
use quorate_store::auth::name;
use quorate_wal::{EntryKind, Wal};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::apply::{Summary, V2_KEYS, encode_change};
use crate::compare::{self, Digests};
use crate::driver::{Command, Proposal, Reply, Report};
use crate::rafthttp::Transport;
use crate::validate;

/// As in etcd.
const READ_INDEX_RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub struct MixedEngine {
    pub commands: mpsc::Sender<Command>,
    /// Closes when the driver has ended.
    pub report: watch::Receiver<Report>,
    pub state: watch::Receiver<TakeoverState>,
    pub comparison: watch::Receiver<compare::Progress>,
    pub summary: watch::Receiver<Summary>,
    pub digests: Digests,
    pub transport: Transport,
    pub store: Store,
    pub wal: Wal,
    pub timing: Timing,
    /// Whether the Raft log begins at a restored snapshot.
    pub starts_at_restore: bool,
}

impl MixedEngine {
    async fn send(&self, command: Command) -> Result<(), Error> {
        // Callers retry after this error, and then reach openraft.
        self.commands.send(command).await.map_err(|_| Error::NotLeader)
    }

    async fn call<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Result<T, Error> {
        let (reply, result) = oneshot::channel();
        self.send(command(reply)).await?;
        result.await.map_err(|_| Error::Stopped)?
    }

    async fn submit(&self, proposal: Proposal) -> Result<Response, Error> {
        self.call(|reply| Command::Propose(proposal, reply)).await
    }

    async fn request_read_index(&self, as_leader: bool) -> Result<Position, Error> {
        // A request or its response may be lost, or only late. Each has its own context and is sent after this call
        // began, so the response to any of them is valid.
        let request = || self.call(move |reply| Command::ReadIndex { as_leader, reply });
        let index = first_response(READ_INDEX_RETRY_INTERVAL.min(self.timing.rpc), request);
        timeout(self.timing.inactivity + 2 * self.timing.rpc, index).await.map_err(|_| Error::Timeout)?
    }

    fn has_etcd_peer(&self) -> bool {
        self.transport.peers().values().any(|peer| !peer.is_quorate)
    }

    fn has_caught_up(&self, id: u64) -> bool {
        self.report.borrow().matched.get(&id).is_some_and(|matched| is_learner_ready(*matched, self.committed()))
    }
}

#[tonic::async_trait]
impl Engine for MixedEngine {
    fn capabilities(&self) -> Capabilities {
        let version = self.state.borrow().etcd_version;
        Capabilities {
            etcd_version: Some(version),
            early_cluster_version: false,
            restored_cluster_version: version.minor > 5 || !self.starts_at_restore,
            checks_at_apply: false,
            txn_range_checks: Rules::from(version).checks_txn_ranges(),
            // etcd's tokens have the index before that of their entry.
            token_index_lag: 1,
            // By default, an etcd leader wouldn't clear a checkpoint when it renews the lease.
            lease_checkpoints: false,
            // Each takes an HTTP/1.1 connection to the leader. Half stay free for single renewals.
            concurrent_renewals: crate::rafthttp::IDLE_CONNECTIONS_MAX as u32 / 2,
            policy: false,
            member_replacement: false,
            corruption_checks: false,
        }
    }

    fn validate(&self, request: &InternalRaftRequest) -> Result<(), tonic::Status> {
        validate::request(request)
    }

    fn accepts_peer_url(&self, url: &str) -> bool {
        validate::is_safe_url(url)
    }

    fn needs_disk_alarm(&self) -> bool {
        // An alarm turns off the permission checks of etcd 3.5, even if authentication is enabled only later.
        let is_safe = self.state.borrow().etcd_version.minor > 5;
        is_safe && self.has_etcd_peer()
    }

    async fn propose(&self, leader: u64, _term: u64, id: u64, data: Bytes) -> Result<Response, Error> {
        // Once Raft has forwarded a proposal, it must not be retried.
        if self.transport.is_unreachable(leader) {
            return Err(Error::NotLeader);
        }
        self.submit(Proposal { id, kind: EntryKind::Normal, data, in_term: None }).await
    }

    async fn propose_in_term(&self, term: u64, id: u64, data: Bytes) -> Result<Response, Error> {
        self.submit(Proposal { id, kind: EntryKind::Normal, data, in_term: Some(term) }).await
    }

    async fn read_index(&self, _leader: u64) -> Result<u64, Error> {
        Ok(self.request_read_index(false).await?.index)
    }

    async fn confirm_leadership(&self) -> Result<Position, Error> {
        self.request_read_index(true).await
    }

    fn committed(&self) -> u64 {
        self.wal.commit_index()
    }

    fn last_index(&self) -> u64 {
        self.wal.last().index
    }

    async fn change_members(&self, raft: &Handle, change: Change, token: Option<&str>) -> Result<(), Error> {
        // Only the leader knows a learner's progress.
        if let Change::Promote(id) = change
            && !raft.is_leader()
        {
            let leader = Some(raft.leader()).filter(|leader| *leader != 0).ok_or(Error::NotLeader)?;
            return self.transport.promote(leader, id, token).await;
        }
        raft.read_barrier().await?;
        let connected = self.transport.peers().into_iter().filter_map(|(id, peer)| Some((id, peer.active_since?)));
        raft.check_change(&change, connected, matches!(change, Change::Promote(id) if self.has_caught_up(id)))?;
        // A leader that removed itself would leave the others waiting for an election timeout.
        if change == Change::Remove(raft.identity().member_id)
            && let Some(successor) = self.successor()
        {
            raft.move_leader(successor, raft.request_timeout()).await?;
        }
        let id = raft.next_request_id();
        let data = encode_change(id, &change, &raft.status().members).ok_or(ChangeRefusal::NotFound)?;
        self.submit(Proposal { id, kind: EntryKind::ConfChange, data, in_term: None }).await.map(drop)
    }

    fn pending_voters(&self) -> Vec<u64> {
        Vec::new()
    }

    async fn start_transfer(&self, raft: &Handle, target: u64) -> Result<u64, Error> {
        if !raft.status().members.iter().any(|member| member.id == target && !member.is_learner) {
            return Err(Error::BadTransferee(target));
        }
        let term = raft.term();
        self.send(Command::Transfer(target)).await.map(|()| term)
    }

    fn successor(&self) -> Option<u64> {
        let peers = self.transport.peers();
        let is_connected = |id: &u64| peers.get(id).is_some_and(|peer| peer.active_since.is_some());
        let has_space = |id: &u64| peers.get(id).is_some_and(|peer| !peer.has_full_disk);
        let report = self.report.borrow();
        report.voters.iter().copied().filter(is_connected).max_by_key(|id| (has_space(id), report.matched.get(id)))
    }

    async fn forward_lease(&self, leader: u64, op: LeaseOp) -> Result<i64, tonic::Status> {
        self.transport.forward_lease(leader, op).await
    }

    async fn purge_applied_log(&self) {
        // The finalization purges the log too.
        let _ = self.send(Command::Purge).await;
    }

    fn takeover_status(&self, raft: &Handle) -> StatusResponse {
        let (member_id, etcd_version) = (raft.identity().member_id, self.state.borrow().etcd_version.to_string());
        let (peers, attributes) = (self.transport.peers(), self.store.member_attributes());
        let describe = |Member { id, is_learner, .. }| {
            let (server, version) = match peers.get(&id).filter(|peer| peer.active_since.is_some()) {
                _ if id == member_id => (Server::Quorate, etcd_version.clone()),
                Some(peer) => (if peer.is_quorate { Server::Quorate } else { Server::Etcd }, peer.version.to_string()),
                None => (Server::Unknown, String::new()),
            };
            let name = attributes.iter().find(|(known, _)| *known == id).map(|(_, own)| own.name.clone());
            takeover::Member { id, name: name.unwrap_or_default(), is_learner, server: server.into(), version }
        };
        let members: Vec<_> = raft.status().members.into_iter().map(describe).collect();
        let comparison = self.comparison.borrow().comparison(&members);
        StatusResponse { member_id, stage: stage(&members).into(), etcd_version, members, comparison }
    }

    fn has_met_etcd(&self) -> bool {
        self.transport.has_met_etcd()
    }

    fn takeover_warnings(&self) -> Vec<String> {
        let summary = self.summary.borrow();
        let mislisted = summary.mislisted.iter().map(|id| {
            format!(
                "etcd lists member {id:x} with the wrong role since a `member update`, so remove it and add it again"
            )
        });
        let auth = self.store.auth();
        let names = auth.users().map(|user| ("user", user)).chain(auth.roles().map(|role| ("role", role)));
        let names = names.filter(|(_, escaped)| name::is_escaped(escaped)).map(|(kind, escaped)| {
            let name = name::unescape(escaped);
            format!(
                "Quorate and etcd 3.7 refuse requests with the {kind} name \"{}\", which isn't UTF-8, so replace that \
                 {kind} with an etcdctl before 3.7, at an etcd member",
                name.escape_ascii()
            )
        });
        let awaits_compactions = self.has_etcd_peer() && self.comparison.borrow().awaits_compactions(&self.store);
        let others = [(summary.has_v2_keys, V2_KEYS), (awaits_compactions, compare::NEEDS_COMPACTIONS)];
        let others = others.into_iter().filter(|(applies, _)| *applies).map(|(_, warning)| warning.to_owned());
        mislisted.chain(names).chain(others).collect()
    }

    async fn finalize_obstacles(&self, raft: &Handle) -> Result<Vec<String>, Error> {
        let obstacles = tokio::select! {
            biased;
            // Another request may finalize meanwhile.
            () = finalized(raft) => return Ok(Vec::new()),
            obstacles = compare::obstacles(self, raft) => obstacles,
        };
        // A member that is switching has no peers on etcd's protocol.
        if self.state.borrow().finalized.is_some() { Ok(Vec::new()) } else { obstacles }
    }

    async fn finalize(&self, raft: &Handle) -> Result<(), Error> {
        let attempts = async {
            loop {
                // The leader drops the proposal unless every member is connected and runs Quorate. Sending fails if the
                // driver is finalizing already.
                let _ = self.send(Command::Finalize).await;
                if timeout(self.timing.rpc, finalized(raft)).await.is_ok() {
                    return;
                }
            }
        };
        timeout(raft.request_timeout(), attempts).await.map_err(|_| Error::Timeout)
    }

    /// Stops the engine, and with it its streams, once the proposals in flight have finished.
    async fn drain(&self, raft: &Handle) {
        let deadline = Instant::now() + self.timing.rpc;
        // Always waits once, for the requests that clients sent before they saw the GOAWAY.
        loop {
            tokio::time::sleep(self.timing.heartbeat).await;
            if raft.pending_proposals() == 0 || Instant::now() >= deadline {
                return self.shutdown().await;
            }
        }
    }

    async fn failed(&self) -> Option<String> {
        self.report.clone().wait_for(|report| report.failure.is_some()).await.ok()?.failure.clone()
    }

    async fn shutdown(&self) {
        let _ = self.send(Command::Stop).await;
        let _ = self.report.clone().wait_for(|_| false).await;
    }
}

/// Repeats a request at each `interval`, without abandoning the earlier ones.
async fn first_response<F: Future>(interval: Duration, request: impl Fn() -> F) -> F::Output {
    let mut pending = FuturesUnordered::new();
    loop {
        pending.push(request());
        if let Ok(Some(response)) = timeout(interval, pending.next()).await {
            return response;
        }
    }
}

async fn finalized(raft: &Handle) {
    raft.wait_for(|capabilities| capabilities == Capabilities::ALL).await;
}

fn stage(members: &[takeover::Member]) -> Stage {
    let runs_quorate = |member: &takeover::Member| member.server() == Server::Quorate;
    if !members.iter().filter(|member| !member.is_learner).any(runs_quorate) {
        Stage::Shadow
    } else if members.iter().all(runs_quorate) {
        Stage::Ready
    } else {
        Stage::Mixed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn late_response_counts_although_other_requests_are_lost() {
        let sent = watch::Sender::new(0);
        let request = || async {
            sent.send_modify(|sent| *sent += 1);
            let number = *sent.borrow();
            sent.subscribe().wait_for(|sent| number == 2 && *sent >= 4).await.unwrap();
            number
        };
        assert_eq!(timeout(Duration::from_secs(60), first_response(Duration::from_millis(1), request)).await, Ok(2));
    }
}
