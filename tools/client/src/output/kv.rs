//! Output formats for `put`, `get` and `del`.

use prost::Message;
use quorate_proto::{
    etcdserverpb::{DeleteRangeResponse, PutResponse, RangeResponse},
    mvccpb::KeyValue,
};

use super::{Json, Object, OutputLines, Printable, Style, header};

/// Adds the key and the value, each on its own line.
pub(super) fn pair_lines(pair: &KeyValue, style: Style, out: &mut OutputLines) {
    for (bytes, shown) in [(&pair.key, !style.value_only), (&pair.value, true)] {
        match (shown, style.hex) {
            (false, _) => {}
            (true, true) => out.line(bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>()),
            (true, false) => out.bytes_line(bytes),
        }
    }
}

/// Adds the pair's fields. Their names start with `prefix`, such as `Prev`.
pub(super) fn pair_fields(prefix: &str, pair: &KeyValue, style: Style, out: &mut OutputLines) {
    out.quoted_field(&format!("{prefix}Key"), &pair.key);
    out.field(&format!("{prefix}CreateRevision"), pair.create_revision);
    out.field(&format!("{prefix}ModRevision"), pair.mod_revision);
    out.field(&format!("{prefix}Version"), pair.version);
    out.quoted_field(&format!("{prefix}Value"), &pair.value);
    out.lease_field(&format!("{prefix}Lease"), pair.lease, style.hex);
}

pub(super) fn pair_object(pair: &KeyValue) -> Object {
    Object::new()
        .nonzero("key", Json::bytes(&pair.key))
        .nonzero("create_revision", pair.create_revision)
        .nonzero("mod_revision", pair.mod_revision)
        .nonzero("version", pair.version)
        .nonzero("value", Json::bytes(&pair.value))
        .nonzero("lease", pair.lease)
}

impl Printable for PutResponse {
    fn simple(&self, style: Style) -> OutputLines {
        let mut out = OutputLines::from_line("OK");
        if let Some(pair) = &self.prev_kv {
            pair_lines(pair, style, &mut out);
        }
        out
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        let mut out = header::fields(self.header.as_ref(), style.hex);
        if let Some(pair) = &self.prev_kv {
            pair_fields("Prev", pair, style, &mut out);
        }
        Some(out)
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let object = header::object_with(self.header.as_ref());
        Some(object.nonzero("prev_kv", self.prev_kv.as_ref().map(pair_object)).into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

impl Printable for RangeResponse {
    fn simple(&self, style: Style) -> OutputLines {
        let mut out = OutputLines::new();
        for pair in &self.kvs {
            pair_lines(pair, style, &mut out);
        }
        out
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        let mut out = header::fields(self.header.as_ref(), style.hex);
        for pair in &self.kvs {
            pair_fields("", pair, style, &mut out);
        }
        out.field("More", self.more);
        out.field("Count", self.count);
        Some(out)
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let object = header::object_with(self.header.as_ref())
            .nonzero("kvs", self.kvs.iter().map(pair_object).collect::<Vec<_>>())
            .nonzero("more", self.more)
            .nonzero("count", self.count);
        Some(object.into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

impl Printable for DeleteRangeResponse {
    fn simple(&self, style: Style) -> OutputLines {
        let mut out = OutputLines::from_line(self.deleted);
        for pair in &self.prev_kvs {
            pair_lines(pair, style, &mut out);
        }
        out
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        let mut out = header::fields(self.header.as_ref(), style.hex);
        out.field("Deleted", self.deleted);
        for pair in &self.prev_kvs {
            pair_fields("Prev", pair, style, &mut out);
        }
        Some(out)
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let object = header::object_with(self.header.as_ref())
            .nonzero("deleted", self.deleted)
            .nonzero("prev_kvs", self.prev_kvs.iter().map(pair_object).collect::<Vec<_>>());
        Some(object.into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}
