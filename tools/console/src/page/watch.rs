//! The Watch page. It starts empty, and the server streams a row for each watch event.

use bytes::Bytes;
use jiff::Timestamp;
use quorate_client::go::format_size;
use quorate_proto::mvccpb::Event;
use quorate_proto::mvccpb::event::EventType;

use super::components::command;
use crate::command::for_key;
use crate::html::{Html, html};
use crate::link::Link;
use crate::text;
use crate::value::summary;

pub(crate) fn watch(prefix: &Bytes) -> Html {
    html!(
        "<div class=\"head\"><div><h1>Watch</h1><p class=\"muted\" id=\"counts\">Waiting for changes…</p></div><div \
         class=\"row\"><button type=\"button\" data-pause aria-pressed=\"false\">Pause</button><button type=\"button\" \
         data-clear>Clear</button></div></div><form class=\"search\" role=\"search\" action=\"watch\"><input \
         type=\"search\" name=\"prefix\" value=\"{}\" placeholder=\"key prefix\" aria-label=\"Key prefix\" autocomplete=\"off\" spellcheck=\"false\" data-search><button \
         name=\"escaped\" value=\"1\">Watch</button><input \
         type=\"search\" placeholder=\"filter these rows\" aria-label=\"Filter these rows\" data-filter></form>\
         <section class=\"card\"><div class=\"scroll\"><table><thead><tr><th class=\"wide\">Time</th><th class=\"number\">\
         Revision</th><th>Event</th><th>Key</th><th class=\"number wide\">Size</th></tr></thead><tbody id=\"events\">\
         </tbody></table></div></section>{}",
        text::key(prefix),
        for_key("watch --prefix", prefix).as_deref().map(command)
    )
}

/// Renders a watch event. `at` is its arrival time, because etcd stores no timestamps.
pub(crate) fn row(event: &Event, at: Timestamp) -> Html {
    let kv = event.kv.clone().unwrap_or_default();
    let (class, change) = match (event.r#type(), kv.version) {
        (EventType::Delete, _) => ("badge bad", "deleted"),
        (EventType::Put, 1) => ("badge accent", "created"),
        (EventType::Put, _) => ("badge", "changed"),
    };
    let is_deleted = event.r#type() == EventType::Delete;
    // For a deletion, link to the revision just before it, where the key still has its value.
    let revision = if is_deleted { kv.mod_revision - 1 } else { kv.mod_revision };
    let (short, full) = (text::short_key(&kv.key), text::key(&kv.key));
    // If the displayed key is shortened, include the full key as hidden text, so that the page's filter box can still
    // match it.
    let full = (full != short).then(|| html!("<span hidden>{}</span>", full));
    let size = if is_deleted { String::new() } else { format_size(kv.value.len() as u64) };
    html!(
        "<tr class=\"fresh\"><td class=\"nowrap muted wide\">{}</td><td class=\"number\">{}</td><td><span class=\"{}\">\
         {}</span></td><td class=\"key\"><a href=\"{}\" data-row>{}</a>{}<span class=\"value\">{}</span></td><td \
         class=\"number wide\">{}</td></tr>",
        text::local_time(at),
        text::grouped(kv.mod_revision),
        class,
        change,
        Link::to("key").with("key", &kv.key).with("revision", revision.to_string()),
        short,
        full,
        summary(&kv.value, 100),
        size
    )
}

/// Renders the marker for events that may have been dropped, through overload or a lost connection. `console.js`
/// collapses consecutive markers.
pub(crate) fn gap() -> Html {
    html!("<tr data-gap><td colspan=\"5\" class=\"muted\">Changes may be missing here.</td></tr>")
}

#[cfg(test)]
mod tests {
    use quorate_proto::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn row_shows_event_type_key_and_revision() {
        let kv = |version| KeyValue {
            key: "/<a>".into(),
            value: "<v>".into(),
            mod_revision: 1200,
            version,
            ..Default::default()
        };
        let event = |kind: EventType, version| Event { r#type: kind.into(), kv: Some(kv(version)), prev_kv: None };
        for (event, change, revision) in [
            (event(EventType::Put, 1), "created", "revision=1200"),
            (event(EventType::Put, 7), "changed", "revision=1200"),
            (event(EventType::Delete, 0), "deleted", "revision=1199"),
        ] {
            let row = row(&event, Timestamp::UNIX_EPOCH).into_string();
            assert!(row.contains(change) && row.contains(revision) && row.contains("/&lt;a&gt;"), "{row}");
            assert!(!row.contains("<v>"));
        }
    }
}
