//! Malformed and unusual gRPC frames and protobuf encodings.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_e2e::binaries::Flavour;

use super::raw_client::{bytes_field, frame, varint_field};
use super::{Recorder, assert_matches_etcd, format_result};

const RANGE: &str = "etcdserverpb.KV/Range";
const PUT: &str = "etcdserverpb.KV/Put";
const TXN: &str = "etcdserverpb.KV/Txn";
/// Length prefix of a message whose bytes are never sent.
const HUGE_LENGTH_PREFIX: u32 = 0xffff_fff0;
const REPEAT_COUNT: usize = 100_000;

/// Returns request bodies with malformed or unusual frames.
fn frames() -> Vec<(&'static str, Vec<u8>)> {
    let key = bytes_field(1, b"k");
    vec![
        ("half a header", vec![0, 0, 0]),
        ("an empty message", frame(0, b"")),
        ("half a message", frame(0, &key)[..6].to_vec()),
        ("a good message", frame(0, &key)),
        ("two messages", [frame(0, &key), frame(0, &key)].concat()),
        ("a huge length prefix", [&[0], &HUGE_LENGTH_PREFIX.to_be_bytes()[..], &key].concat()),
        ("compressed without grpc-encoding", frame(1, &key)),
        ("an unknown flag", frame(7, &key)),
    ]
}

/// Returns malformed and unusual encodings of a range request.
fn fields() -> Vec<(&'static str, Vec<u8>)> {
    let key = bytes_field(1, b"k");
    vec![
        ("half a field", key[..2].to_vec()),
        ("an invalid wire type", vec![0x0e, 1]),
        ("field 0", vec![0x02, 1, b'k']),
        ("an unmatched end-group tag", vec![0x0c]),
        ("an unterminated varint", [&key[..], &[0x18], &[0xff; 11]].concat()),
        ("unknown fields", [varint_field(99, 1), key.clone(), bytes_field(100, b"\xff")].concat()),
        ("an unknown group", [&key[..], &[0x9b, 0x06, 0x08, 0x01, 0x9c, 0x06]].concat()),
        ("unknown groups, a million deep", vec![0x7b; 1_000_000]),
        ("a key twice", [bytes_field(1, b"\xff"), key.clone()].concat()),
        ("fields in any order", [varint_field(7, 1), varint_field(3, 1), key.clone()].concat()),
        ("a bool of 2", [key.clone(), varint_field(7, 2)].concat()),
        ("an order beyond 32 bits", [key.clone(), varint_field(5, 1 << 32)].concat()),
        ("a negative order", [key, varint_field(5, u64::MAX)].concat()),
    ]
}

/// Returns methods, each with a message that has invalid UTF-8 in a string field.
fn invalid_strings() -> Vec<(&'static str, Vec<u8>)> {
    let text = bytes_field(1, b"\xff\xfe");
    vec![
        ("etcdserverpb.Auth/UserAdd", text.clone()),
        ("etcdserverpb.Auth/UserGet", text.clone()),
        ("etcdserverpb.Auth/RoleAdd", text.clone()),
        ("etcdserverpb.Auth/Authenticate", text.clone()),
        ("etcdserverpb.Cluster/MemberAdd", text),
        ("etcdserverpb.Maintenance/Downgrade", bytes_field(2, b"\xff")),
    ]
}

/// Returns a transaction with nested transactions. `depth` includes the outermost one.
fn nested_txn(depth: usize) -> Vec<u8> {
    // Encode back to front, because a message's length precedes its content.
    let mut reversed = Vec::new();
    for _ in 1..depth {
        for field in [4, 2] {
            let mut head = Vec::new();
            prost::encoding::encode_key(field, prost::encoding::WireType::LengthDelimited, &mut head);
            prost::encoding::encode_varint(reversed.len() as u64, &mut head);
            reversed.extend(head.iter().rev());
        }
    }
    reversed.reverse();
    reversed
}

fn transactions() -> Vec<(&'static str, Vec<u8>)> {
    let operation = |request: &[u8]| bytes_field(2, request);
    let put = |fields: &[u8]| bytes_field(2, fields);
    let range = bytes_field(1, &bytes_field(1, b"k"));
    vec![
        ("two operations in one", operation(&[put(&bytes_field(1, b"a")), range].concat())),
        ("an operation in two parts", operation(&[put(&bytes_field(1, b"a")), put(&bytes_field(2, b"v"))].concat())),
        ("100,000 compares", bytes_field(1, b"").repeat(REPEAT_COUNT)),
        ("100,000 operations", operation(b"").repeat(REPEAT_COUNT)),
        ("40 deep", nested_txn(40)),
        ("1,000 deep", nested_txn(1_000)),
        ("5,000 deep", nested_txn(5_000)),
    ]
}

fn gzip(message: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(message).unwrap();
    encoder.finish().unwrap()
}

async fn send_compressed_cases(recorder: &mut Recorder) {
    let key = bytes_field(1, b"k");
    let whole = gzip(&key);
    let messages = [
        ("compressed", frame(1, &whole)),
        ("not compressed after all", frame(0, &key)),
        ("compressed by another method", frame(1, &key)),
        ("half of it, compressed", frame(1, &whole[..whole.len() / 2])),
        ("a decompression bomb", frame(1, &gzip(&bytes_field(1, &vec![0; 100 << 20])))),
    ];
    for (name, body) in messages {
        recorder.send(RANGE, name, &[("grpc-encoding", b"gzip")], body).await;
    }
}

async fn send_cases(recorder: &mut Recorder) {
    recorder.send(PUT, "a key", &[], frame(0, &bytes_field(1, b"k"))).await;
    if recorder.flavour == Flavour::Quorate {
        // etcd never responds to an RPC without a message, and accepts transactions nested up to 10,000 deep.
        assert_eq!(
            format_result(recorder.wire.call(RANGE, &[], Vec::new()).await),
            "Internal: Missing request message."
        );
        let deep = recorder.wire.call(TXN, &[], frame(0, &nested_txn(100_000))).await;
        assert_eq!(format_result(deep), "InvalidArgument: etcdserver: too many operations in txn request");
    }
    for (name, body) in frames() {
        recorder.send(RANGE, name, &[], body).await;
    }
    send_compressed_cases(recorder).await;
    for (name, message) in fields() {
        recorder.send(RANGE, name, &[], frame(0, &message)).await;
    }
    for (method, message) in invalid_strings() {
        recorder.send(method, "no UTF-8", &[], frame(0, &message)).await;
    }
    for (name, message) in transactions() {
        recorder.send(TXN, name, &[], frame(0, &message)).await;
    }
    for method in ["etcdserverpb.Watch/Watch", "etcdserverpb.Lease/LeaseKeepAlive"] {
        for (name, body) in frames() {
            if ["half a message", "a huge length prefix", "compressed without grpc-encoding"].contains(&name) {
                recorder.send(method, name, &[], body).await;
            }
        }
    }
    for method in ["etcdserverpb.KV/Nothing", "etcdserverpb.Nothing/Range"] {
        recorder.send(method, "an empty message", &[], frame(0, b"")).await;
    }
}

#[tokio::test]
async fn malformed_messages_are_handled_like_etcd() {
    assert_matches_etcd(25, send_cases).await;
}
