//! Builds and fragments `WatchResponse` messages, for a member and for the gRPC proxy.

use std::collections::VecDeque;

use prost::Message;
use quorate_proto::EncodedKeyValue;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::mvccpb::Event;
use quorate_proto::served::mvccpb::event::EventType;
use quorate_store::watch::{Delivery, Fragments, Kind, WatchBatch};

/// Watcher id in messages that don't belong to an existing watcher.
pub const NO_WATCHER: i64 = -1;

/// Returns a progress notification for one watcher or for the whole stream.
pub fn progress(header: pb::ResponseHeader, watch_id: i64) -> pb::WatchResponse {
    pb::WatchResponse { header: Some(header), watch_id, ..Default::default() }
}

pub fn created(header: pb::ResponseHeader, watch_id: i64) -> pb::WatchResponse {
    pb::WatchResponse { created: true, ..progress(header, watch_id) }
}

/// Returns the response to a rejected create request: `created` and `canceled` are both set.
pub fn refused(header: pb::ResponseHeader, start_revision: i64, reason: String) -> pb::WatchResponse {
    let header = pb::ResponseHeader { revision: before_start(header.revision, start_revision), ..header };
    pb::WatchResponse { canceled: true, cancel_reason: reason, ..created(header, NO_WATCHER) }
}

pub fn canceled(header: pb::ResponseHeader, watch_id: i64) -> pb::WatchResponse {
    pb::WatchResponse { canceled: true, ..progress(header, watch_id) }
}

/// Adds the messages for a batch. There is only one, unless the watcher accepts fragments and the batch reaches
/// `limit_bytes`. Only the revision of `header` is replaced.
pub(super) fn add_batch(
    header: pb::ResponseHeader,
    batch: WatchBatch,
    limit_bytes: usize,
    messages: &mut VecDeque<pb::WatchResponse>,
) {
    let at = |revision| pb::ResponseHeader { revision, ..header };
    match batch {
        // etcd's clients expect revision 0 here, and no reason.
        WatchBatch::Compacted { watch_id, compact_revision } => {
            messages.push_back(pb::WatchResponse { compact_revision, ..canceled(at(0), watch_id) });
        }
        WatchBatch::Events { watch_id, revision, fragments, events } => {
            let response = pb::WatchResponse {
                events: events.into_iter().map(event).collect(),
                fragment: fragments == Fragments::Continued,
                ..progress(at(revision), watch_id)
            };
            match fragments {
                Fragments::Refused => messages.push_back(response),
                Fragments::Accepted | Fragments::Continued => messages.extend(into_fragments(response, limit_bytes)),
            }
        }
    }
}

fn event(Delivery { revision: _, kind, kv, previous }: Delivery) -> Event {
    let kind = match kind {
        Kind::Put => EventType::Put,
        Kind::Delete => EventType::Delete,
    };
    Event { r#type: kind.into(), kv: Some(EncodedKeyValue::from(kv)), prev_kv: previous.map(EncodedKeyValue::from) }
}

/// Splits a message into fragments of less than `limit_bytes`. Each fragment has at least one event, and all fragments
/// have `fragment` set, except the last of a complete message. Their headers have the last revision that is complete
/// with them.
pub fn into_fragments(mut response: pb::WatchResponse, limit_bytes: usize) -> Vec<pb::WatchResponse> {
    if response.events.len() < 2 || response.encoded_len() < limit_bytes {
        return vec![response];
    }
    let events = std::mem::take(&mut response.events);
    let head = pb::WatchResponse { fragment: true, ..response };
    let head_bytes = head.encoded_len();
    let mut fragments = Vec::new();
    let mut current = head.clone();
    let mut current_bytes = head_bytes;
    for event in events {
        let event_bytes = field_bytes(event.encoded_len());
        if !current.events.is_empty() && current_bytes + event_bytes >= limit_bytes {
            if let Some((header, next)) = current.header.as_mut().zip(mod_revision(&event)) {
                header.revision = next - 1;
            }
            fragments.push(std::mem::replace(&mut current, head.clone()));
            current_bytes = head_bytes;
        }
        current.events.push(event);
        current_bytes += event_bytes;
    }
    current.fragment = response.fragment;
    fragments.push(current);
    fragments
}

/// Returns the revision of an event, or `None` if it is malformed.
pub fn mod_revision(event: &Event) -> Option<i64> {
    Some(event.kv.as_ref()?.decode().ok()?.mod_revision)
}

/// Lowers a header's revision to one after which a watcher that has received nothing may resume.
pub fn before_start(revision: i64, start_revision: i64) -> i64 {
    // Revision 1 has no events, and clients take 0 for the current revision.
    if start_revision > 0 { revision.min((start_revision - 1).max(1)) } else { revision }
}

/// Returns the size of an event in the field `events`: a tag of one byte, the length, and the event itself.
fn field_bytes(message_bytes: usize) -> usize {
    1 + prost::length_delimiter_len(message_bytes) + message_bytes
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn message(sizes: &[usize]) -> pb::WatchResponse {
        let events = sizes
            .iter()
            .map(|size| Event { kv: Some(EncodedKeyValue::from(Bytes::from(vec![0; *size]))), ..Default::default() })
            .collect();
        let header = Some(pb::ResponseHeader { revision: 7, ..Default::default() });
        pb::WatchResponse { header, watch_id: 3, events, ..Default::default() }
    }

    #[test]
    fn fragments_fit_limit_and_all_but_last_are_flagged() {
        let response = message(&[100, 300, 300, 5, 5, 290, 300]);
        let fragments = into_fragments(response.clone(), 650);
        assert!(fragments.len() > 1);
        for current in &fragments {
            assert!(current.encoded_len() < 650);
            assert_eq!((current.header, current.watch_id), (response.header, 3));
        }
        let flags: Vec<bool> = fragments.iter().map(|current| current.fragment).collect();
        assert!(flags[..flags.len() - 1].iter().all(|flag| *flag));
        assert!(!flags[flags.len() - 1]);
        let events: Vec<_> = fragments.into_iter().flat_map(|current| current.events).collect();
        assert_eq!(events, response.events);
    }

    #[test]
    fn oversized_event_gets_its_own_fragment() {
        let lengths: Vec<usize> =
            into_fragments(message(&[900, 10, 900]), 100).iter().map(|current| current.events.len()).collect();
        assert_eq!(lengths, [1, 1, 1]);
    }

    #[test]
    fn small_or_single_event_response_is_not_fragmented() {
        assert_eq!(into_fragments(message(&[10, 10]), 650).len(), 1);
        assert_eq!(into_fragments(message(&[1000]), 650).len(), 1);
    }
}
