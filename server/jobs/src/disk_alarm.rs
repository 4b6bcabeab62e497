//! Keeps a `NOSPACE` alarm raised while no quorum has free disk space, and some member runs etcd.
//!
//! Quorate members refuse puts without an alarm. But etcd returns `NOSPACE` to its clients only while one is raised.

use std::time::Duration;

use quorate_consensus::Handle;
use quorate_format::id::DISK_ALARM_MEMBER_ID as MEMBER_ID;
use quorate_member::wakeups;
use quorate_proto::served::etcdserverpb::{self as pb, AlarmType, alarm_request::AlarmAction};
use quorate_store::Store;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A follower may have outdated reports of the disks. It must disarm the alarm all the same, because etcd may lead.
const FOLLOWER_DELAY: Duration = Duration::from_secs(2);

/// Also runs in a native cluster, which may inherit the alarm by a finalization or a restore.
pub async fn maintain_disk_alarm(raft: Handle, store: Store) {
    let mut pending: Option<(AlarmAction, Instant)> = None;
    loop {
        tokio::time::sleep(wakeups::next(POLL_INTERVAL)).await;
        let is_needed = raft.refuses_growth() && raft.engine().needs_disk_alarm();
        pending = decide(is_needed, &store.alarms()).map(|action| {
            pending.filter(|(earlier, _)| *earlier == action).unwrap_or_else(|| (action, Instant::now()))
        });
        let Some((action, since)) = pending else { continue };
        if raft.is_leader() || action == AlarmAction::Deactivate && since.elapsed() > FOLLOWER_DELAY {
            propose(&raft, action).await;
        }
    }
}

fn decide(is_needed: bool, alarms: &[pb::AlarmMember]) -> Option<AlarmAction> {
    if is_needed {
        alarms.is_empty().then_some(AlarmAction::Activate)
    } else {
        alarms.iter().any(|alarm| alarm.member_id == MEMBER_ID).then_some(AlarmAction::Deactivate)
    }
}

async fn propose(raft: &Handle, action: AlarmAction) {
    let alarm = pb::AlarmRequest { action: action.into(), member_id: MEMBER_ID, alarm: AlarmType::Nospace.into() };
    // The next round repeats a failed proposal.
    match raft.propose(pb::InternalRaftRequest { alarm: Some(alarm), ..Default::default() }).await {
        Ok(_) if action == AlarmAction::Activate => tracing::warn!(
            "raised the NOSPACE alarm for the etcd members, because no quorum has free disk space; it ends by itself"
        ),
        Ok(_) => tracing::info!("disarmed the NOSPACE alarm for the etcd members"),
        Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarm_is_raised_only_alone_and_no_other_is_disarmed() {
        let [own, quota, corrupt] = [(MEMBER_ID, AlarmType::Nospace), (1, AlarmType::Nospace), (1, AlarmType::Corrupt)]
            .map(|(member_id, alarm)| pb::AlarmMember { member_id, alarm: alarm.into() });
        for (alarms, if_needed, otherwise) in [
            (vec![], Some(AlarmAction::Activate), None),
            (vec![own], None, Some(AlarmAction::Deactivate)),
            (vec![quota], None, None),
            (vec![quota, own], None, Some(AlarmAction::Deactivate)),
            (vec![corrupt], None, None),
            (vec![own, corrupt], None, Some(AlarmAction::Deactivate)),
        ] {
            assert_eq!((decide(true, &alarms), decide(false, &alarms)), (if_needed, otherwise), "{alarms:?}");
        }
    }
}
