//! Follows upgrades and downgrades of the etcd members.
//!
//! A [`marker`] entry changes the rules, so all Quorate members change them at the same index, however far they lag.

use std::time::Duration;

use quorate_consensus::Handle;
use quorate_member::takeover::EtcdVersion;
use quorate_proto::served::etcdserverpb as pb;

use crate::rafthttp::Transport;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns a request that lists the alarms, and so has no effect in etcd. A client's has its ID in the header.
pub fn marker(id: u64, EtcdVersion { major, minor, patch }: EtcdVersion) -> pb::InternalRaftRequest {
    let member_id = u64::from(major) << 48 | u64::from(minor) << 32 | u64::from(patch);
    pb::InternalRaftRequest {
        id,
        alarm: Some(pb::AlarmRequest { member_id, ..Default::default() }),
        ..Default::default()
    }
}

pub fn from_marker(request: &pb::InternalRaftRequest) -> Option<EtcdVersion> {
    let bits = request.alarm.as_ref().filter(|alarm| request.id != 0 && alarm.action == 0)?.member_id;
    Some(EtcdVersion::new((bits >> 48) as u32, ((bits >> 32) as u16).into(), bits as u32))
        .filter(|version| version.is_supported())
}

/// Proposes a marker whenever the oldest etcd member has another version. Runs until the future is dropped.
pub async fn follow(raft: Handle, transport: Transport) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let changed =
            || oldest_etcd(&raft, &transport).filter(|oldest| raft.capabilities().etcd_version != Some(*oldest));
        // A member that lags may not have reached the marker yet.
        if changed().is_some()
            && raft.read_barrier().await.is_ok()
            && let Some(version) = changed()
        {
            // The next round repeats a failed proposal.
            let _ = raft.propose(marker(raft.next_request_id(), version)).await;
        }
    }
}

/// Returns a newer version only while all members that may run etcd are connected. Otherwise members would disagree.
fn oldest_etcd(raft: &Handle, transport: &Transport) -> Option<EtcdVersion> {
    let (peers, members) = (transport.peers(), raft.status().members);
    let others =
        members.iter().filter(|member| member.id != raft.identity().member_id).map(|member| peers.get(&member.id));
    let etcd = others.filter(|peer| peer.is_none_or(|peer| !peer.is_quorate));
    let versions = etcd.map(|peer| peer?.active_since.and(Some(peer?.version)));
    let older = versions.clone().flatten().filter(|version| Some(*version) < raft.capabilities().etcd_version);
    older.min().or(versions.min().flatten())
}
