//! Decodes requests as Go does. Any client can make etcd commit one that prost rejects:
//!
//! - Transactions may be nested beyond prost's recursion limit.
//! - etcd 3.7 ignores a field with the wrong wire type, but copies it into the entry.
//! - etcd 3.5 and 3.6 accept strings that aren't UTF-8. They are escaped as the store's [`name`]s are.

use bytes::Bytes;
use prost::Message;
use quorate_format::protobuf::{put_varint, take_varint};
use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_store::auth::name;

/// Bounds the stack. etcd's limit is `--max-txn-ops`, 128 by default.
pub const MAX_TXN_DEPTH: usize = 512;

const REQUEST_TXN: u64 = 6;
const OP_TXN: u64 = 4;
const TXN_SUCCESS: u64 = 2;
const TXN_FAILURE: u64 = 3;
/// Valid as a string, but not as a message.
const ONLY_A_STRING: &[u8] = b"?";
/// Neither a string nor a message.
const ONLY_BYTES: &[u8] = b"\xff";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the request is malformed: {0}")]
    Malformed(String),
    #[error("the request nests more than {MAX_TXN_DEPTH} transactions")]
    TooDeep,
}

pub fn decode_request(data: &Bytes) -> Result<pb::InternalRaftRequest, Error> {
    if let Ok(request) = Message::decode(data.clone())
        && name::find_escaped(&request).is_none()
    {
        return Ok(request);
    }
    let mut request = pb::InternalRaftRequest::default();
    for field in fields(data)? {
        match (field.tag, field.content) {
            (REQUEST_TXN, Some(txn)) => request.txn = Some(decode_txn(txn, 1)?),
            _ => merge(&mut request, field.encoded)?,
        }
    }
    Ok(request)
}

fn decode_txn(data: &[u8], depth: usize) -> Result<pb::TxnRequest, Error> {
    if depth > MAX_TXN_DEPTH {
        return Err(Error::TooDeep);
    }
    let mut txn = pb::TxnRequest::default();
    for field in fields(data)? {
        match (field.tag, field.content) {
            (TXN_SUCCESS, Some(op)) => txn.success.push(decode_op(op, depth)?),
            (TXN_FAILURE, Some(op)) => txn.failure.push(decode_op(op, depth)?),
            _ => merge(&mut txn, field.encoded)?,
        }
    }
    Ok(txn)
}

fn decode_op(data: &[u8], depth: usize) -> Result<pb::RequestOp, Error> {
    let mut op = pb::RequestOp::default();
    for field in fields(data)? {
        match (field.tag, field.content) {
            (OP_TXN, Some(txn)) => op.request = Some(Op::RequestTxn(decode_txn(txn, depth + 1)?)),
            _ => merge(&mut op, field.encoded)?,
        }
    }
    Ok(op)
}

fn merge<M: Message + Default>(message: &mut M, data: &[u8]) -> Result<(), Error> {
    let valid = retain(data, &|field| M::decode(field).is_ok())?;
    message.merge(&valid[..]).map_err(|error| Error::Malformed(error.to_string()))
}

/// Escapes a message's strings, and drops its invalid fields, at any depth. A field's type is found by
/// trying contents.
fn retain(data: &[u8], is_valid: &dyn Fn(&[u8]) -> bool) -> Result<Vec<u8>, Error> {
    let mut valid = Vec::new();
    for Field { tag, encoded, content } in fields(data)? {
        let accepts = |content: &[u8]| is_valid(&wrap(tag, content));
        match content {
            Some(_) if accepts(ONLY_BYTES) => valid.extend(encoded),
            Some(text) if accepts(ONLY_A_STRING) => valid.extend(wrap(tag, name::escape(text).as_bytes())),
            Some(message) if accepts(&[]) => valid.extend(wrap(tag, &retain(message, &accepts)?)),
            None if is_valid(encoded) => valid.extend(encoded),
            _ => {}
        }
    }
    Ok(valid)
}

struct Field<'a> {
    tag: u64,
    encoded: &'a [u8],
    /// `None` for a varint.
    content: Option<&'a [u8]>,
}

const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const LENGTH_DELIMITED: u64 = 2;
const START_GROUP: u64 = 3;
const END_GROUP: u64 = 4;
const FIXED_32: u64 = 5;

/// Splits a message. Skips groups and fixed-size numbers, which no request has.
fn fields(mut data: &[u8]) -> Result<Vec<Field<'_>>, Error> {
    let invalid = || Error::Malformed("invalid protobuf field".to_owned());
    let (mut fields, mut open_groups) = (Vec::new(), 0);
    while !data.is_empty() {
        let start = data;
        let key = take_varint(&mut data).ok_or_else(invalid)?;
        let (tag, wire_type) = (key >> 3, key & 7);
        let length = match wire_type {
            VARINT => take_varint(&mut data).map(|_| 0),
            LENGTH_DELIMITED => take_varint(&mut data),
            FIXED_64 => Some(8),
            FIXED_32 => Some(4),
            START_GROUP | END_GROUP => Some(0),
            _ => None,
        };
        let content = length.and_then(|length| data.split_off(..length as usize)).ok_or_else(invalid)?;
        open_groups += i64::from(wire_type == START_GROUP) - i64::from(wire_type == END_GROUP);
        if open_groups == 0 && matches!(wire_type, VARINT | LENGTH_DELIMITED) {
            let content = (wire_type == LENGTH_DELIMITED).then_some(content);
            fields.push(Field { tag, encoded: &start[..start.len() - data.len()], content });
        }
    }
    Ok(fields)
}

/// Encodes a length-delimited field.
pub fn wrap(tag: u64, content: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    put_varint(&mut field, tag << 3 | LENGTH_DELIMITED);
    put_varint(&mut field, content.len() as u64);
    field.extend(content);
    field
}
