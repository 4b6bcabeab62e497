//! Active alarms (NOSPACE, CORRUPT).

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use quorate_proto::served::etcdserverpb as pb;

/// The raised alarms, ordered by kind and member.
#[derive(Debug, Default, Clone)]
pub(super) struct Alarms {
    raised: BTreeSet<(i32, u64)>,
    /// The kind that last appeared or disappeared. Like etcd 3.5, whose rules need it, a restart forgets it.
    pub(super) latest: Option<pb::AlarmType>,
}

impl Alarms {
    pub(super) fn has(&self, alarm: pb::AlarmType) -> bool {
        self.raised.range((alarm as i32, 0)..=(alarm as i32, u64::MAX)).next().is_some()
    }

    pub(super) fn is_latest(&self, alarm: pb::AlarmType) -> bool {
        self.latest.is_none_or(|latest| latest == alarm)
    }

    /// Returns the alarms of one kind, or all alarms if `alarm` is `NONE`.
    pub(super) fn list(&self, alarm: i32) -> Vec<pb::AlarmMember> {
        self.raised
            .iter()
            .filter(|(kind, _)| alarm == pb::AlarmType::None as i32 || *kind == alarm)
            .map(|&(alarm, member_id)| pb::AlarmMember { member_id, alarm })
            .collect()
    }

    /// Raises an alarm. Returns false if it was already raised.
    pub(super) fn raise(&mut self, alarm: &pb::AlarmMember) -> bool {
        self.raised.insert((alarm.alarm, alarm.member_id))
    }

    /// Clears an alarm. Returns false if it wasn't raised.
    pub(super) fn clear(&mut self, alarm: &pb::AlarmMember) -> bool {
        self.raised.remove(&(alarm.alarm, alarm.member_id))
    }
}

/// Returns the key of an alarm's row. As in etcd, the key contains the whole alarm, and the value is empty.
pub(super) fn row_key(alarm: &pb::AlarmMember) -> Bytes {
    alarm.encode_to_vec().into()
}
