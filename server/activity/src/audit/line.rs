//! The format of a line: a JSON object in printable ASCII. serde_json only decodes it, because its encoder lets C1
//! controls and bidirectional overrides through to the reader's terminal.

use std::fmt::{Display, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use jiff::Timestamp;
use quorate_format::prefix_end;
use quorate_proto::go_status::code_name;
use quorate_proto::insight as pb;
use serde::Deserialize;
use tonic::Code;

use crate::{Access, Call, KeyRange, Kind};

/// No line is longer. This follows from the next two limits, as one byte becomes at most eight.
pub(super) const MAX_BYTES: usize = 1 << 20;
/// Limit for all keys of a line. A lease can have any number of them.
const MAX_KEYS_BYTES: usize = 96 << 10;
/// Limit for a name or an error.
const MAX_TEXT_BYTES: usize = 2 << 10;
/// Replaces both limits for a refused request. Anybody can send those, and long lines would rotate the log away.
const MAX_REFUSED_BYTES: usize = 512;
/// What a key counts in addition to its bytes.
const KEY_OVERHEAD_BYTES: usize = 16;

/// Returns a line with its newline. Lines sort by time, because they start with it.
pub(super) fn encode(time: Timestamp, member: &str, call: &Call) -> String {
    let Call { client, outcome, .. } = call;
    let may_have_changed = !outcome.lacks_login
        && matches!(call.kind, Kind::Write | Kind::Delete | Kind::Admin)
        && matches!(outcome.code, Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable | Code::Unknown);
    let (max_keys_bytes, max_text_bytes) = match outcome.code == Code::Ok || may_have_changed {
        true => (MAX_KEYS_BYTES, MAX_TEXT_BYTES),
        false => (MAX_REFUSED_BYTES, MAX_REFUSED_BYTES),
    };
    let mut line = Encoder { json: String::with_capacity(512), max_keys_bytes, max_text_bytes, is_truncated: false };
    // Writing to a `String` can't fail.
    let _ = write!(line.json, "{{\"time\":\"{time:.6}\"");
    line.text("member", member);
    line.text("user", client.user.as_deref().unwrap_or_default());
    line.text("certificate", client.certificate.as_deref().unwrap_or_default());
    if let Some(address) = client.address {
        line.raw("address", format_args!("\"{address}\""));
    }
    line.text("method", call.method());
    line.text("kind", kind_name(call.kind));
    line.keys(&call.keys);
    line.text("subject", &call.subject);
    if call.lease != 0 {
        // As etcdctl prints it. Many JSON parsers would round a number.
        line.raw("lease", format_args!("\"{:016x}\"", call.lease));
    }
    line.text("result", code_name(outcome.code));
    line.text("error", &outcome.error);
    for (name, number) in [("revision", outcome.revision), ("deleted", outcome.deleted)] {
        if number != 0 {
            line.raw(name, number);
        }
    }
    if line.is_truncated {
        line.raw("truncated", true);
    }
    line.json + "}\n"
}

struct Encoder {
    json: String,
    max_keys_bytes: usize,
    max_text_bytes: usize,
    is_truncated: bool,
}

impl Encoder {
    fn name(&mut self, name: &str) {
        self.json.push_str(",\"");
        self.json.push_str(name);
        self.json.push_str("\":");
    }

    fn raw(&mut self, name: &str, value: impl Display) {
        self.name(name);
        let _ = write!(self.json, "{value}");
    }

    fn string(&mut self, name: &str, text: &str) {
        if !text.is_empty() {
            self.name(name);
            self.json.push('"');
            escape(&mut self.json, text);
            self.json.push('"');
        }
    }

    fn text(&mut self, name: &str, text: &str) {
        self.is_truncated |= text.len() > self.max_text_bytes;
        self.string(name, &text[..text.floor_char_boundary(self.max_text_bytes)]);
    }

    fn bytes(&mut self, name: &str, bytes: &[u8]) {
        match str::from_utf8(bytes) {
            Ok(text) => self.string(name, text),
            Err(_) => {
                self.string(name, &String::from_utf8_lossy(bytes));
                self.string(&format!("{name}_base64"), &STANDARD.encode(bytes));
            }
        }
    }

    fn keys(&mut self, keys: &[KeyRange]) {
        let mut bytes = 0;
        let fitting = keys.iter().take_while(|range| {
            bytes += range.key.len() + range.range_end.len() + KEY_OVERHEAD_BYTES;
            bytes <= self.max_keys_bytes
        });
        let (listed, rest) = keys.split_at(fitting.count());
        self.is_truncated |= !rest.is_empty();
        let covers = [Access::Read, Access::Put, Access::Delete].map(|access| cover(rest, access, self.max_text_bytes));
        self.json.push_str(",\"keys\":[");
        for (at, range) in listed.iter().chain(covers.iter().flatten()).enumerate() {
            self.json.extend([if at == 0 { "" } else { "," }, "{\"access\":\"", access_name(range.access), "\""]);
            self.bytes("key", &range.key);
            self.bytes("range_end", &range.range_end);
            self.json.push('}');
        }
        self.json.push(']');
    }
}

/// Returns one range with short ends that contains all `keys` with this access, so that no request can hide a key from
/// the search by its size.
fn cover(keys: &[KeyRange], access: Access, max_end_bytes: usize) -> Option<KeyRange> {
    let keys = keys.iter().filter(|range| range.access == access);
    let shorten = |key: &Bytes| key.slice(..key.len().min(max_end_bytes));
    let key = shorten(keys.clone().map(|range| &range.key).min()?);
    let range_end = match keys.clone().find(|range| *range.range_end == [0]) {
        Some(open) => open.range_end.clone(),
        None => prefix_end(&shorten(keys.flat_map(|range| [&range.key, &range.range_end]).max()?)),
    };
    Some(KeyRange { access, key, range_end })
}

/// Appends the inside of a JSON string.
pub(super) fn escape(json: &mut String, text: &str) {
    let is_special = |byte| !matches!(byte, b' '..=b'~') || matches!(byte, b'"' | b'\\');
    let (plain, rest) = text.split_at(text.bytes().position(is_special).unwrap_or(text.len()));
    json.push_str(plain);
    for unit in rest.encode_utf16() {
        match u8::try_from(unit).map(char::from) {
            Ok(c @ ('"' | '\\')) => json.extend(['\\', c]),
            Ok(c @ ' '..='~') => json.push(c),
            _ => {
                json.push_str("\\u");
                json.extend(
                    [12, 8, 4, 0].into_iter().filter_map(|shift| char::from_digit(u32::from(unit >> shift) & 0xf, 16)),
                );
            }
        }
    }
}

pub(super) fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Read => "read",
        Kind::Write => "write",
        Kind::Delete => "delete",
        Kind::Watch => "watch",
        Kind::Lease => "lease",
        Kind::Renewal => "renewal",
        Kind::Login => "login",
        Kind::Admin => "admin",
        Kind::Maintenance => "maintenance",
        Kind::Status => "status",
    }
}

pub(super) fn access_name(access: Access) -> &'static str {
    match access {
        Access::Read => "read",
        Access::Put => "put",
        Access::Delete => "delete",
    }
}

/// Returns `None` for anything but a whole line, such as one that a crash has torn.
pub(super) fn decode(line: &str) -> Option<pb::AuditRecord> {
    let line: Line = serde_json::from_str(line).ok()?;
    let bytes = |text: String, base64: Option<String>| match base64 {
        Some(base64) => STANDARD.decode(base64).ok().map(Bytes::from),
        None => Some(Bytes::from(text)),
    };
    let range = |range: Range| {
        let (key, range_end) = (bytes(range.key, range.key_base64)?, bytes(range.range_end, range.range_end_base64)?);
        Some(pb::AuditedRange { access: range.access, key, range_end })
    };
    Some(pb::AuditRecord {
        unix_us: line.time.parse::<Timestamp>().ok()?.as_microsecond(),
        member: line.member,
        client: Some(pb::Client { user: line.user, certificate: line.certificate, address: line.address }),
        method: line.method,
        kind: line.kind,
        keys: line.keys.into_iter().map(range).collect::<Option<_>>()?,
        subject: line.subject,
        lease: u64::from_str_radix(&line.lease, 16).unwrap_or_default().cast_signed(),
        result: line.result,
        error: line.error,
        revision: line.revision,
        deleted: line.deleted,
        is_truncated: line.truncated,
    })
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Line {
    time: String,
    member: String,
    user: String,
    certificate: String,
    address: String,
    method: String,
    kind: String,
    keys: Vec<Range>,
    subject: String,
    lease: String,
    result: String,
    error: String,
    revision: i64,
    deleted: i64,
    truncated: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Range {
    access: String,
    key: String,
    key_base64: Option<String>,
    range_end: String,
    range_end_base64: Option<String>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::tests::{deletion, key};
    use super::*;

    #[test]
    fn line_has_the_documented_format() {
        let mut call = deletion(b"a\xff", 2);
        call.client.user = Some("\"\n\x1b\u{9b}\u{202e}".into());
        call.client.address = "[::1]:5".parse().ok();
        call.outcome.revision = 7;
        let expected = concat!(
            r#"{"time":"1970-01-01T00:00:00.000000Z","member":"m","user":"\"\u000a\u001b\u009b\u202e","#,
            r#""address":"[::1]:5","method":"DeleteRange","kind":"delete","#,
            r#""keys":[{"access":"delete","key":"a\ufffd","key_base64":"Yf8="}],"#,
            r#""result":"OK","revision":7,"deleted":2}"#,
            "\n",
        );
        assert_eq!(encode(Timestamp::UNIX_EPOCH, "m", &call), expected);
    }

    #[test]
    fn oversized_request_gets_bounded_line_that_covers_its_keys() {
        let mut call = deletion(vec![0xff; MAX_KEYS_BYTES - KEY_OVERHEAD_BYTES], 3);
        call.keys.extend([key(Access::Put, vec![1; MAX_BYTES]), key(Access::Delete, "x"), key(Access::Delete, "b")]);
        call.subject = "\u{202e}".repeat(MAX_BYTES);
        let line = encode(Timestamp::UNIX_EPOCH, "m", &call);
        let record = decode(&line).unwrap();
        assert!(line.len() < MAX_BYTES && record.is_truncated);
        assert_eq!(
            record.keys[2],
            pb::AuditedRange { access: "delete".into(), key: "b".into(), range_end: "y".into() }
        );
    }

    #[test]
    fn refused_request_gets_short_line() {
        let mut call = deletion(vec![0xff; 90_000], 0);
        call.outcome.code = Code::PermissionDenied;
        assert!(encode(Timestamp::UNIX_EPOCH, "m", &call).len() < 5000);
    }

    proptest! {
        #[test]
        fn any_text_round_trips_as_printable_ascii(bytes: Vec<u8>, chars: Vec<char>, lease: i64) {
            let mut call = Call { subject: chars.into_iter().collect(), lease, ..deletion(bytes, 1) };
            call.keys[0].range_end = call.subject.clone().into();
            let line = encode(Timestamp::UNIX_EPOCH, "m", &call);
            prop_assert!(line.trim_end().bytes().all(|byte| matches!(byte, b' '..=b'~')));
            let record = decode(&line).unwrap();
            prop_assert_eq!(&record.keys[0].key, &call.keys[0].key);
            prop_assert_eq!(&record.keys[0].range_end, &call.keys[0].range_end);
            prop_assert_eq!((record.subject, record.lease), (call.subject, lease));
        }
    }
}
