//! Output formats for watch responses.

use prost::Message;
use quorate_proto::etcdserverpb::WatchResponse;

use super::kv::{pair_fields, pair_lines, pair_object};
use super::{Json, Object, OutputLines, Printable, Style, header};

/// A printable watch response.
#[derive(Clone, Debug)]
pub struct WatchOutput(pub WatchResponse);

impl Printable for WatchOutput {
    fn simple(&self, style: Style) -> OutputLines {
        let mut out = OutputLines::new();
        for event in &self.0.events {
            out.line(event.r#type().as_str_name());
            if let Some(pair) = &event.prev_kv {
                pair_lines(pair, style, &mut out);
            }
            pair_lines(&event.kv.clone().unwrap_or_default(), style, &mut out);
        }
        out
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        let mut out = header::fields(self.0.header.as_ref(), style.hex);
        for event in &self.0.events {
            out.field("Type", event.r#type().as_str_name());
            if let Some(pair) = &event.prev_kv {
                pair_fields("Prev", pair, style, &mut out);
            }
            pair_fields("", &event.kv.clone().unwrap_or_default(), style, &mut out);
        }
        Some(out)
    }

    /// Uses the field names of the Go client's struct, which differ from the protobuf names.
    fn json(&self, _style: Style) -> Option<Json> {
        let events = self.0.events.iter().map(|event| {
            let object = Object::new()
                .nonzero("type", event.r#type)
                .nonzero("kv", event.kv.as_ref().map(pair_object))
                .nonzero("prev_kv", event.prev_kv.as_ref().map(pair_object));
            Json::from(object)
        });
        let object = Object::new()
            .always("Header", self.0.header.as_ref().map_or_else(Object::new, header::object))
            .always("Events", Json::list_or_null(events))
            .always("CompactRevision", self.0.compact_revision)
            .always("Canceled", self.0.canceled)
            .always("Created", self.0.created)
            .always("CancelReason", self.0.cancel_reason.as_str());
        Some(object.into())
    }

    /// Omits what the Go client doesn't expose: the watch's ID, `fragment` and the reason of a cancellation.
    fn protobuf(&self) -> Option<Vec<u8>> {
        let message = WatchResponse { watch_id: 0, fragment: false, cancel_reason: String::new(), ..self.0.clone() };
        Some(message.encode_to_vec())
    }
}
