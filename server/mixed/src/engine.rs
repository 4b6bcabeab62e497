//! Passes the server's requests to the [driver](crate::driver).

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_consensus::{Change, ChangeRefusal, Error, Handle, LeaseOp, Member, MixedEngine, is_learner_ready};
use quorate_format::position::Position;
use quorate_member::takeover::{EtcdVersion, TakeoverState};
use quorate_proto::takeover::{self, Comparison, Server, Stage, StatusResponse};
use quorate_store::Store;
use quorate_store::apply::Response;
use quorate_wal::EntryKind;
use tokio::sync::{mpsc, oneshot, watch};

use crate::apply::encode_change;
use crate::compare::{self, Digests};
use crate::driver::{Command, Proposal, Reply, Report};
use crate::rafthttp::Transport;

pub struct Engine {
    pub commands: mpsc::Sender<Command>,
    /// Closes when the driver has ended.
    pub report: watch::Receiver<Report>,
    pub state: watch::Receiver<TakeoverState>,
    pub comparison: watch::Receiver<Option<Comparison>>,
    pub digests: Digests,
    pub transport: Transport,
    pub store: Store,
    pub election: Duration,
}

impl Engine {
    async fn send(&self, command: Command) -> Result<(), Error> {
        // Callers retry after this error, and then reach openraft.
        self.commands.send(command).await.map_err(|_| Error::NotLeader)
    }

    async fn call<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Result<T, Error> {
        let (reply, result) = oneshot::channel();
        self.send(command(reply)).await?;
        result.await.map_err(|_| Error::Stopped)?
    }

    fn has_caught_up(&self, raft: &Handle, id: u64) -> bool {
        self.report.borrow().matched.get(&id).is_some_and(|matched| is_learner_ready(*matched, raft.committed()))
    }
}

#[tonic::async_trait]
impl MixedEngine for Engine {
    async fn propose(&self, id: u64, data: Bytes, in_term: Option<u64>) -> Result<Response, Error> {
        self.call(|reply| Command::Propose(Proposal { id, kind: EntryKind::Normal, data, in_term }, reply)).await
    }

    async fn read_index(&self, as_leader: bool) -> Result<Position, Error> {
        // The request or the response may be lost.
        let index = self.call(|reply| Command::ReadIndex { as_leader, reply });
        tokio::time::timeout(self.election, index).await.map_err(|_| Error::Timeout)?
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
        raft.check_change(&change, connected, matches!(change, Change::Promote(id) if self.has_caught_up(raft, id)))?;
        // A leader that removed itself would leave the others waiting for an election timeout.
        if change == Change::Remove(raft.identity().member_id)
            && let Some(successor) = self.successor()
        {
            self.move_leader(raft, successor, self.election).await?;
        }
        let id = raft.next_request_id();
        let data = encode_change(id, &change, &raft.status().members).ok_or(ChangeRefusal::NotFound)?;
        let proposal = Proposal { id, kind: EntryKind::ConfChange, data, in_term: None };
        self.call(|reply| Command::Propose(proposal, reply)).await.map(drop)
    }

    async fn move_leader(&self, raft: &Handle, target: u64, timeout: Duration) -> Result<(), Error> {
        if !raft.status().members.iter().any(|member| member.id == target && !member.is_learner) {
            return Err(Error::BadTransferee(target));
        }
        let (mut status, own_id, started) = (raft.watch_status(), raft.identity().member_id, Instant::now());
        self.send(Command::Transfer(target)).await?;
        let elected = status.wait_for(|status| status.leader != 0 && status.leader != own_id);
        match tokio::time::timeout(timeout, elected).await {
            Ok(Ok(status)) if status.leader == target => {}
            Ok(Ok(_)) | Err(_) => return Err(Error::LeaderFailed),
            Ok(Err(_)) => return Err(Error::Stopped),
        }
        tracing::info!(
            local_member_id = format!("{own_id:x}"),
            old_leader_member_id = format!("{own_id:x}"),
            new_leader_member_id = format!("{target:x}"),
            took = ?started.elapsed(),
            "leadership transfer finished"
        );
        Ok(())
    }

    fn successor(&self) -> Option<u64> {
        let peers = self.transport.peers();
        let is_connected = |id: &u64| peers.get(id).is_some_and(|peer| peer.active_since.is_some());
        let report = self.report.borrow();
        report.voters.iter().copied().filter(is_connected).max_by_key(|id| report.matched.get(id))
    }

    async fn forward_lease(&self, leader: u64, op: LeaseOp) -> Result<i64, tonic::Status> {
        self.transport.forward_lease(leader, op).await
    }

    async fn purge_applied_log(&self) {
        // The finalization purges the log too.
        let _ = self.send(Command::Purge).await;
    }

    fn etcd_version(&self) -> EtcdVersion {
        self.state.borrow().etcd_version
    }

    fn takeover_status(&self, raft: &Handle) -> StatusResponse {
        let (member_id, etcd_version) = (raft.identity().member_id, self.etcd_version().to_string());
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
        StatusResponse {
            member_id,
            stage: stage(&members).into(),
            etcd_version,
            members,
            comparison: *self.comparison.borrow(),
        }
    }

    async fn finalize_obstacles(&self, raft: &Handle) -> Result<Vec<String>, Error> {
        let obstacles = compare::obstacles(self, raft).await;
        // A member that is switching has no peers on etcd's protocol.
        if self.state.borrow().finalized.is_some() { Ok(Vec::new()) } else { obstacles }
    }

    async fn propose_finalize(&self) {
        // The driver may be finalizing already.
        let _ = self.send(Command::Finalize).await;
    }

    async fn failed(&self) -> Option<String> {
        self.report.clone().wait_for(|report| report.failure.is_some()).await.ok()?.failure.clone()
    }

    async fn shutdown(&self) {
        let _ = self.send(Command::Stop).await;
        let _ = self.report.clone().wait_for(|_| false).await;
    }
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
