//! The engine of a cluster in which all members use Quorate's peer protocol.
//!
//! openraft replicates the log, counts votes and sends heartbeats. The modules here add etcd's behaviour.

pub(crate) mod election;
pub(crate) mod monitor;
pub(crate) mod proposer;
mod purge_schedule;
pub(crate) mod read_index;
pub(crate) mod reconfigure;
pub(crate) mod removal;
pub(crate) mod snapshot_schedule;

use std::sync::Arc;

use bytes::Bytes;
use election::campaign::Campaigner;
use election::transfer::Transfers;
use monitor::Monitor;
use proposer::Proposer;
use quorate_format::position::Position;
use quorate_proto::takeover::StatusResponse;
use quorate_store::apply;
use read_index::ReadIndex;
use reconfigure::Reconfigurator;
use tokio::sync::watch;

use crate::adapter::Adapter;
use crate::engine::handle::Handle;
use crate::engine::{Capabilities, Engine};
use crate::error::Error;
use crate::local::Local;
use crate::membership::change::Change;
use crate::transport::NO_MEMBER;
use crate::transport::rpc::LeaseOp;

pub struct Native {
    pub raft: Arc<Adapter>,
    pub local: Arc<Local>,
    pub proposer: Proposer,
    pub reads: Arc<ReadIndex>,
    pub campaigner: Arc<Campaigner>,
    pub transfers: Arc<Transfers>,
    pub members: Arc<Reconfigurator>,
    pub monitor: Arc<Monitor>,
    pub apply_failure: watch::Receiver<Option<String>>,
}

#[tonic::async_trait]
impl Engine for Native {
    fn capabilities(&self) -> Capabilities {
        Capabilities::ALL
    }

    async fn propose(&self, leader: u64, term: u64, id: u64, data: Bytes) -> Result<apply::Response, Error> {
        self.proposer.propose(leader, term, id, data).await
    }

    async fn propose_in_term(&self, term: u64, _id: u64, data: Bytes) -> Result<apply::Response, Error> {
        self.raft.append(data, Some(term)).await
    }

    async fn read_index(&self, leader: u64) -> Result<u64, Error> {
        self.reads.request(leader).await
    }

    async fn confirm_leadership(&self) -> Result<Position, Error> {
        self.reads.confirm_leadership(None).await
    }

    fn committed(&self) -> u64 {
        self.raft.committed()
    }

    fn last_index(&self) -> u64 {
        self.raft.last_index()
    }

    async fn change_members(&self, handle: &Handle, change: Change, _token: Option<&str>) -> Result<(), Error> {
        match handle.leader() {
            NO_MEMBER => Err(Error::NotLeader),
            leader if leader == self.local.identity.member_id => self.members.change(handle, change).await,
            leader => self.local.transport.change_members(leader, change).await,
        }
    }

    fn pending_voters(&self) -> Vec<u64> {
        reconfigure::pending_voters(self.raft.membership().membership()).collect()
    }

    fn successor(&self) -> Option<u64> {
        self.transfers.successor()
    }

    async fn start_transfer(&self, _: &Handle, target: u64) -> Result<u64, Error> {
        self.transfers.start(target).await
    }

    async fn forward_lease(&self, leader: u64, op: LeaseOp) -> Result<i64, tonic::Status> {
        self.local.transport.forward_lease(leader, op).await
    }

    async fn purge_applied_log(&self) {
        // A full disk can stall the flush.
        let _ = tokio::time::timeout(self.local.request_timeout, self.raft.purge_applied_log()).await;
    }

    fn takeover_status(&self, _: &Handle) -> StatusResponse {
        StatusResponse { member_id: self.local.identity.member_id, ..Default::default() }
    }

    fn has_met_etcd(&self) -> bool {
        false
    }

    fn takeover_warnings(&self) -> Vec<String> {
        Vec::new()
    }

    async fn finalize_obstacles(&self, _: &Handle) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }

    async fn finalize(&self, _: &Handle) -> Result<(), Error> {
        Ok(())
    }

    async fn drain(&self, _: &Handle) {}

    async fn failed(&self) -> Option<String> {
        let reason = self.raft.stopped().await;
        self.apply_failure.borrow().clone().or(Some(reason))
    }

    async fn shutdown(&self) {
        self.raft.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::membershippb;
    use quorate_proto::served::etcdserverpb as pb;

    use super::*;
    use crate::testing::{Fixture, OWN_ID, TEST_TIMEOUT};

    /// The initial membership commits only with the leader's first entry, and openraft rejects changes until then.
    #[tokio::test]
    async fn membership_change_succeeds_right_after_election() {
        for _ in 0..3 {
            let fixture = Fixture::new();
            let member = fixture.start(fixture.create_wal(&[OWN_ID])).await;
            member.watch_status().wait_for(|status| status.leader == OWN_ID).await.unwrap();
            let change = Change::Add { id: 9, peer_urls: vec!["http://127.0.0.1:1".to_owned()], learner: true };
            member.change_members(change).await.unwrap();
            member.shutdown().await;
        }
    }

    #[tokio::test]
    async fn leadership_transfer_to_unpromoted_voter_is_rejected() {
        const NEW_ID: u64 = 9;
        let fixture = Fixture::new();
        let member = fixture.start(fixture.create_wal(&[OWN_ID])).await;
        // The strict reconfig check requires started voters, and a member counts as started once it has published its
        // name.
        let named = membershippb::Attributes { name: "own".to_owned(), ..Default::default() };
        let named = membershippb::ClusterMemberAttrSetRequest { member_id: OWN_ID, member_attributes: Some(named) };
        let named = pb::InternalRaftRequest { cluster_member_attr_set: Some(named), ..Default::default() };
        member.propose(named.clone()).await.unwrap();
        let peer_urls = vec![Fixture::refusing_url()];
        member.change_members(Change::Add { id: NEW_ID, peer_urls, learner: false }).await.unwrap();
        let mut changes = member.watch_status();
        changes.wait_for(|status| status.members.len() == 2).await.unwrap();

        let moved = member.move_leader(NEW_ID, TEST_TIMEOUT).await;
        assert!(matches!(moved, Err(Error::BadTransferee(NEW_ID))), "{moved:?}");
        member.propose(named).await.unwrap();
        member.shutdown().await;
    }

    #[tokio::test]
    async fn only_member_with_peers_has_heartbeat_timer() {
        let fixture = Fixture::new();
        let member = fixture.start(fixture.create_wal(&[OWN_ID])).await;
        let raft = &crate::PeerHandler(&member).native().unwrap().raft;
        member.watch_status().wait_for(|status| status.leader == OWN_ID).await.unwrap();
        let timer_becomes = |expected| {
            tokio::time::timeout(crate::testing::TEST_TIMEOUT, async move {
                while raft.has_heartbeat_timer() != expected {
                    tokio::task::yield_now().await;
                }
            })
        };
        timer_becomes(false).await.unwrap();
        let peer_urls = vec![Fixture::refusing_url()];
        member.change_members(Change::Add { id: 9, peer_urls, learner: true }).await.unwrap();
        timer_becomes(true).await.unwrap();
        member.shutdown().await;
    }
}
