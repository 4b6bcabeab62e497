//! Output formats for alarm responses.

use prost::Message;
use quorate_proto::etcdserverpb::{AlarmMember, AlarmResponse};

use super::{Json, Object, OutputLines, Printable, Style, header};

impl Printable for AlarmResponse {
    /// Uses protobuf's text format, which omits zero fields.
    fn simple(&self, _style: Style) -> OutputLines {
        let mut out = OutputLines::new();
        for alarm in &self.alarms {
            let mut parts = Vec::new();
            if alarm.member_id != 0 {
                parts.push(format!("memberID:{}", alarm.member_id));
            }
            if alarm.alarm != 0 {
                parts.push(format!("alarm:{}", name(alarm)));
            }
            out.line(parts.join(" "));
        }
        out
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        let mut out = header::fields(self.header.as_ref(), style.hex);
        for alarm in &self.alarms {
            out.id_field("MemberID", alarm.member_id, style.hex);
            out.field("AlarmType", name(alarm));
            out.line("");
        }
        Some(out)
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let alarms = self
            .alarms
            .iter()
            .map(|alarm| Object::new().nonzero("memberID", alarm.member_id).nonzero("alarm", alarm.alarm))
            .collect::<Vec<_>>();
        Some(header::object_with(self.header.as_ref()).nonzero("alarms", alarms).into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

fn name(alarm: &AlarmMember) -> &'static str {
    alarm.alarm().as_str_name()
}
