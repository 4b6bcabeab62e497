//! Output formats for lease responses. In JSON, the header's fields are flattened into the response, as in etcd's Go
//! client. In protobuf, etcdctl prints only the header.

use prost::Message;
use quorate_proto::etcdserverpb::{
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse, LeaseTimeToLiveResponse,
    ResponseHeader,
};

use super::{Json, Object, OutputLines, Printable, Style, header};

#[derive(Clone, Debug)]
pub struct LeaseGrantOutput(pub LeaseGrantResponse);

#[derive(Clone, Debug)]
pub struct LeaseRevokeOutput {
    pub id: i64,
    pub response: LeaseRevokeResponse,
}

#[derive(Clone, Debug)]
pub struct KeepAliveOutput(pub LeaseKeepAliveResponse);

#[derive(Clone, Debug)]
pub struct TimeToLive {
    pub response: LeaseTimeToLiveResponse,
    /// Whether the keys were requested.
    pub keys: bool,
}

#[derive(Clone, Debug)]
pub struct LeaseList(pub LeaseLeasesResponse);

fn flattened_header(header: Option<&ResponseHeader>) -> Object {
    header.map_or_else(Object::new, header::object)
}

fn encode_header(header: Option<&ResponseHeader>) -> Option<Vec<u8>> {
    Some(header.map(Message::encode_to_vec).unwrap_or_default())
}

fn ttl_fields(header: Option<&ResponseHeader>, id: i64, ttl: i64, style: Style) -> OutputLines {
    let mut out = header::fields(header, style.hex);
    out.lease_field("ID", id, style.hex);
    out.field("TTL", ttl);
    out
}

impl Printable for LeaseGrantOutput {
    fn simple(&self, _style: Style) -> OutputLines {
        OutputLines::from_line(format_args!("lease {:016x} granted with TTL({}s)", self.0.id, self.0.ttl))
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        Some(ttl_fields(self.0.header.as_ref(), self.0.id, self.0.ttl, style))
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let object = flattened_header(self.0.header.as_ref())
            .always("ID", self.0.id)
            .always("TTL", self.0.ttl)
            .always("Error", self.0.error.as_str());
        Some(object.into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        encode_header(self.0.header.as_ref())
    }
}

impl Printable for LeaseRevokeOutput {
    fn simple(&self, _style: Style) -> OutputLines {
        OutputLines::from_line(format_args!("lease {:016x} revoked", self.id))
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        Some(header::fields(self.response.header.as_ref(), style.hex))
    }

    fn json(&self, _style: Style) -> Option<Json> {
        Some(header::object_with(self.response.header.as_ref()).into())
    }
}

impl Printable for KeepAliveOutput {
    fn simple(&self, _style: Style) -> OutputLines {
        OutputLines::from_line(format_args!("lease {:016x} keepalived with TTL({})", self.0.id, self.0.ttl))
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        Some(ttl_fields(self.0.header.as_ref(), self.0.id, self.0.ttl, style))
    }

    fn json(&self, _style: Style) -> Option<Json> {
        Some(flattened_header(self.0.header.as_ref()).always("ID", self.0.id).always("TTL", self.0.ttl).into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        encode_header(self.0.header.as_ref())
    }
}

impl Printable for TimeToLive {
    fn simple(&self, _style: Style) -> OutputLines {
        let mut out = OutputLines::new();
        let response = &self.response;
        if response.granted_ttl == 0 && response.ttl == -1 {
            out.line(format_args!("lease {:016x} already expired", response.id));
            return out;
        }
        let mut line = format!(
            "lease {:016x} granted with TTL({}s), remaining({}s)",
            response.id, response.granted_ttl, response.ttl
        )
        .into_bytes();
        if self.keys {
            line.extend_from_slice(b", attached keys([");
            line.extend(response.keys.join(&b' '));
            line.extend_from_slice(b"])");
        }
        out.bytes_line(&line);
        out
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        let mut out = ttl_fields(self.response.header.as_ref(), self.response.id, self.response.ttl, style);
        out.field("GrantedTTL", self.response.granted_ttl);
        for key in &self.response.keys {
            out.quoted_field("Key", key);
        }
        Some(out)
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let object = flattened_header(self.response.header.as_ref())
            .always("id", self.response.id)
            .always("ttl", self.response.ttl)
            .always("granted-ttl", self.response.granted_ttl)
            .always("keys", Json::list_or_null(self.response.keys.iter().map(|key| Json::bytes(key))));
        Some(object.into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        encode_header(self.response.header.as_ref())
    }
}

impl Printable for LeaseList {
    fn simple(&self, _style: Style) -> OutputLines {
        let mut out = OutputLines::from_line(format_args!("found {} leases", self.0.leases.len()));
        for lease in &self.0.leases {
            out.line(format_args!("{:016x}", lease.id));
        }
        out
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        let mut out = header::fields(self.0.header.as_ref(), style.hex);
        for lease in &self.0.leases {
            out.lease_field("ID", lease.id, style.hex);
        }
        Some(out)
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let leases: Vec<Object> = self.0.leases.iter().map(|lease| Object::new().always("id", lease.id)).collect();
        Some(flattened_header(self.0.header.as_ref()).always("leases", leases).into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        encode_header(self.0.header.as_ref())
    }
}
