//! Applies requests to raise, clear and list alarms.

use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::served::etcdserverpb::{self as pb, alarm_request::AlarmAction};

use super::{execution::Execution, header};
use crate::{alarm::row_key, backend::Family};

/// Raises, clears or lists alarms. As in etcd, the response to raising an alarm contains it even if it was already
/// raised. The response to clearing an alarm is empty if it wasn't raised.
pub(super) fn alarm(exec: &mut Execution<'_>, request: &pb::AlarmRequest) -> pb::AlarmResponse {
    let member = pb::AlarmMember { member_id: request.member_id, alarm: request.alarm };
    let was_raised = exec.state.alarms.has(request.alarm());
    let alarms = match request.action() {
        AlarmAction::Get => exec.state.alarms.list(request.alarm),
        AlarmAction::Activate if request.alarm == pb::AlarmType::None as i32 => Vec::new(),
        AlarmAction::Activate => {
            if Arc::make_mut(&mut exec.state.alarms).raise(&member) {
                exec.write_row(Family::Alarm, row_key(&member), Some(Bytes::new()), None);
            }
            vec![member]
        }
        AlarmAction::Deactivate => {
            if Arc::make_mut(&mut exec.state.alarms).clear(&member) {
                exec.write_row(Family::Alarm, row_key(&member), None, Some(0));
                vec![member]
            } else {
                Vec::new()
            }
        }
    };
    if exec.state.alarms.has(request.alarm()) != was_raised {
        Arc::make_mut(&mut exec.state.alarms).latest = Some(request.alarm());
    }
    pb::AlarmResponse { header: header(exec.revision()), alarms }
}
