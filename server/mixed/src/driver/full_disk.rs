//! Stops the growth of the data while no quorum has free space.
//!
//! etcd members don't know that, and propose even a put that an alarm refuses. So a Quorate member leads, and keeps
//! their puts out of the Raft log.

use std::time::Duration;

use prost::Message;
use quorate_format::id::DISK_ALARM_MEMBER_ID;
use quorate_proto::raftpb::{self, ConfChangeType};
use quorate_proto::served::etcdserverpb::{self as pb, alarm_request::AlarmAction};
use quorate_store::apply::{Rules, grows_data};
use quorate_takeover::etcd::lenient::decode_request;
use quorate_takeover::etcd::v2_store;
use quorate_wal::{Entry, EntryKind};
use tokio::time::Instant;

use super::Driver;

/// The leader accepts no requests during a transfer, and a new member's snapshot starts again. While a member is
/// replaced, the quorum may lack space only briefly.
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(10);

impl Driver {
    pub(super) fn exchange_disk_states(&self) {
        self.transport.set_disk_full(self.handle.has_full_disk());
        let peers = self.transport.peers().into_iter().map(|(id, peer)| (id, peer.has_full_disk));
        self.handle.set_peer_disks(&self.status, peers);
    }

    /// Returns what to append for a peer's proposal. Without an entry, its client waits for a timeout.
    pub(super) fn admit(&self, proposal: Entry) -> Option<Entry> {
        // A v2 request, such as a health check's read, would decode as a put.
        let is_v3 =
            || proposal.kind == EntryKind::Normal && matches!(v2_store::Request::from_entry(&proposal.data), Ok(None));
        if !self.handle.refuses_growth() || !is_v3() {
            return Some(proposal);
        }
        match decode_request(&proposal.data) {
            Ok(request) if grows_data(&request, Rules::Native) => {
                let has_alarm = self.storage.store.alarms().iter().any(|one| one.alarm() == pb::AlarmType::Nospace);
                has_alarm.then(|| Entry { data: refusal(&request).encode_to_vec().into(), ..proposal })
            }
            _ => Some(proposal),
        }
    }

    /// Only a Quorate member disarms the alarm, and this one may be the last. Any other raises it again.
    pub(super) fn disarm_before_own_removal(&mut self, change: &[u8]) {
        let removes_self = raftpb::ConfChange::decode(change).is_ok_and(|change| {
            (change.r#type(), change.node_id())
                == (ConfChangeType::ConfChangeRemoveNode, self.handle.identity().member_id)
        });
        if removes_self && self.storage.store.alarms().iter().any(|alarm| alarm.member_id == DISK_ALARM_MEMBER_ID) {
            let (action, alarm) = (AlarmAction::Deactivate.into(), pb::AlarmType::Nospace.into());
            let alarm = Some(pb::AlarmRequest { action, member_id: DISK_ALARM_MEMBER_ID, alarm });
            let request = pb::InternalRaftRequest { id: self.handle.next_request_id(), alarm, ..Default::default() };
            self.propose_within_backlog(EntryKind::Normal, request.encode_to_vec().into());
        }
    }

    pub(super) fn lead_if_disks_are_full(&mut self) {
        if self.handle.refuses_growth()
            && !self.status.is_learner
            && !self.handle.is_stalled()
            && self.transport.peer_info(self.raft.leader()).is_some_and(|leader| !leader.is_quorate)
            && self.last_disruption.is_none_or(|at| at.elapsed() > TRANSFER_RETRY_INTERVAL)
            // Each member's request would abort the previous one.
            && rand::random_ratio(1, 5)
        {
            tracing::warn!("requesting leadership to refuse puts, because no quorum has free disk space");
            self.last_disruption = Some(Instant::now());
            self.raft.transfer_leadership(self.handle.identity().member_id);
        }
    }
}

/// Returns a small request with the ID of `request`, which `NOSPACE` refuses.
///
/// If the alarm ends first, it fails by its TTL. It must never succeed: etcd panics on a response of another type.
fn refusal(request: &pb::InternalRaftRequest) -> pb::InternalRaftRequest {
    let lease_grant = Some(pb::LeaseGrantRequest { id: 1, ttl: i64::MAX });
    pb::InternalRaftRequest { id: request.id, header: request.header.clone(), lease_grant, ..Default::default() }
}
