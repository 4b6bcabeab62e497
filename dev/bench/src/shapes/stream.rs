//! Watch streams that count their events without decoding them, so that the client costs little beside the server.

use std::convert::Infallible;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::{StreamExt, stream};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Buf, Bytes, Frame, Incoming};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use quorate_e2e::Error;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use serde_json::json;

use crate::driver::raw::{GRPC, JSON, failed, framed, post};

const GRPC_HEADER_BYTES: usize = 5;
/// Fields of a `WatchResponse`.
const CREATED_TAG: u32 = 3;
const CANCELED_TAG: u32 = 4;
const EVENTS_TAG: u32 = 11;

/// With gRPC, all streams share one connection. With JSON, each has its own.
pub struct Connection {
    client: Client<HttpConnector, BoxBody<Bytes, Infallible>>,
    endpoint: String,
    is_json: bool,
}

pub struct Stream {
    body: Incoming,
    is_json: bool,
    /// The start of an incomplete line of JSON.
    line: Vec<u8>,
    fields: Fields,
    counts: Counts,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Counts {
    pub created: usize,
    pub canceled: usize,
    pub events: usize,
}

impl Connection {
    pub fn new(endpoint: String, is_json: bool) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        // As with Go's client, a stream that isn't read doesn't hold up the others of its connection.
        let mut builder = Client::builder(TokioExecutor::new());
        let client = builder.http2_only(!is_json).http2_initial_connection_window_size(1 << 30).build(connector);
        Self { client, endpoint, is_json }
    }

    pub async fn watch(&self, watchers: Vec<WatchCreateRequest>) -> Result<Stream, Error> {
        let encode = if self.is_json { to_json } else { to_grpc };
        let requests = Frame::data(Bytes::from(watchers.into_iter().flat_map(encode).collect::<Vec<u8>>()));
        // etcd's gateway responds only after the whole request. A gRPC client keeps its side open.
        let rest = stream::pending().take(usize::from(!self.is_json));
        let body = BodyExt::boxed(StreamBody::new(stream::iter([Ok(requests)]).chain(rest)));
        let (path, kind) = if self.is_json { ("v3/watch", JSON) } else { ("etcdserverpb.Watch/Watch", GRPC) };
        let response = self.client.request(post(&self.endpoint, path, kind, body)?).await.map_err(failed)?;
        let (line, fields, counts) = Default::default();
        Ok(Stream { body: response.into_body(), is_json: self.is_json, line, fields, counts })
    }
}

fn to_grpc(create: WatchCreateRequest) -> Vec<u8> {
    framed(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }.encode_to_vec())
}

fn to_json(WatchCreateRequest { key, range_end, start_revision, filters, prev_kv, .. }: WatchCreateRequest) -> Vec<u8> {
    let [key, range_end] = [key, range_end].map(|key| BASE64_STANDARD.encode(key));
    let create = json!({"key": key, "range_end": range_end, "start_revision": start_revision, "filters": filters,
        "prev_kv": prev_kv});
    json!({"create_request": create}).to_string().into()
}

impl Stream {
    /// Reads until the counts are enough. Fails if the server ends a watcher or the stream.
    pub async fn read_until(&mut self, is_enough: impl Fn(Counts) -> bool) -> Result<Counts, Error> {
        while !is_enough(self.counts) {
            let frame = self.body.frame().await.transpose().map_err(failed)?.map(Frame::into_data);
            let Some(Ok(data)) = frame.filter(|_| self.counts.canceled == 0) else {
                return Err(failed(format!("a watch has ended after {:?}", self.counts)));
            };
            if !self.is_json {
                self.fields.read(&data, &mut self.counts).map_err(failed)?;
                continue;
            }
            self.line.extend_from_slice(&data);
            // A search of the whole line would be quadratic.
            if data.contains(&b'\n') {
                let used = self.counts.add_lines(&self.line)?;
                self.line.drain(..used);
            }
        }
        Ok(self.counts)
    }
}

/// Finds the fields of gRPC messages as their bytes arrive. A copy of each message would cost the client as much CPU
/// time as the server needs to send it.
#[derive(Default)]
struct Fields {
    /// The start of a message's header, or of a field's tag and first number.
    header: Vec<u8>,
    message_left: usize,
    tag: u32,
    field_left: usize,
}

impl Fields {
    fn read(&mut self, mut data: &[u8], counts: &mut Counts) -> Result<(), prost::DecodeError> {
        while !data.is_empty() {
            if self.field_left > 0 {
                let skipped = self.field_left.min(data.len());
                data.advance(skipped);
                self.field_left -= skipped;
            } else {
                self.header.push(data.get_u8());
                if !self.read_header()? {
                    continue;
                }
            }
            if self.field_left == 0 {
                counts.created += usize::from(self.tag == CREATED_TAG);
                counts.canceled += usize::from(self.tag == CANCELED_TAG);
                counts.events += usize::from(self.tag == EVENTS_TAG);
            }
        }
        Ok(())
    }

    /// Returns whether a field has begun.
    fn read_header(&mut self) -> Result<bool, prost::DecodeError> {
        let (mut header, is_field) = (&self.header[..], self.message_left > 0);
        if !is_field && header.len() == GRPC_HEADER_BYTES {
            self.message_left = (&header[1..]).get_u32() as usize;
        // The tag takes one byte. The number ends with a byte that lacks the highest bit.
        } else if is_field && matches!(header, [_, .., 0..0x80]) {
            let ((tag, wire_type), number) = (decode_key(&mut header)?, decode_varint(&mut header)?);
            (self.tag, self.field_left) =
                (tag, if wire_type == WireType::LengthDelimited { number as usize } else { 0 });
            self.message_left -= self.header.len() + self.field_left;
        } else {
            return Ok(false);
        }
        self.header.clear();
        Ok(is_field)
    }
}

impl Counts {
    /// Counts the complete lines of JSON, in which keys and values can't contain quotes. Returns their length.
    fn add_lines(&mut self, all: &[u8]) -> Result<usize, Error> {
        let text = str::from_utf8(all).map_err(failed)?;
        let lines = &text[..text.rfind('\n').map_or(0, |end| end + 1)];
        for name in lines.split('"') {
            self.created += usize::from(name == "created");
            self.canceled += usize::from(name == "canceled");
            self.events += usize::from(name == "kv");
        }
        Ok(lines.len())
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::WatchResponse;
    use quorate_proto::mvccpb::{Event, KeyValue};

    use super::*;

    #[test]
    fn only_complete_events_are_counted() {
        let kv = KeyValue { value: vec![0; 200].into(), ..Default::default() };
        let events =
            WatchResponse { events: vec![Event { kv: Some(kv), ..Default::default() }; 2], ..Default::default() };
        let [created, events] =
            [WatchResponse { created: true, ..Default::default() }, events].map(|one| framed(&one.encode_to_vec()));
        let (mut grpc, mut json) = (Counts::default(), Counts::default());
        let mut fields = Fields::default();
        for data in [&created, &events, &events[..100]].concat().chunks(3) {
            fields.read(data, &mut grpc).unwrap();
        }
        assert_eq!(grpc, Counts { created: 1, canceled: 0, events: 2 });
        json.add_lines(b"{\"created\":true}\n[{\"kv\":{},\"prev_kv\":{}},{\"kv\":{}}]\n[{\"kv\":").unwrap();
        assert_eq!(json, grpc);
    }
}
