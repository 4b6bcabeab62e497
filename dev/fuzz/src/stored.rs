//! Fuzz target for the store's encoded key-value pairs, which the server sends to clients without decoding them.

use prost::Message;
use quorate_proto::etcdserverpb as plain;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::served::etcdserverpb as served;
use quorate_store::kv::row::KeyValueRef;

use crate::Verdict;

/// Fuzzes an encoded `mvccpb.KeyValue`. The store's fast parser must agree with prost, and forwarding the pair in a
/// response must not change it.
pub fn pair(input: &[u8]) -> Verdict {
    let Ok(decoded) = KeyValue::decode(input) else { return Verdict::Rejected };
    let KeyValue { key, create_revision, mod_revision, version, value, lease } = &decoded;
    let (create_revision, mod_revision, version, lease) = (*create_revision, *mod_revision, *version, *lease);
    let expected = KeyValueRef { key, create_revision, mod_revision, version, value, lease };
    // The fast parser rejects only protobuf groups. These are obsolete, and etcd never writes them.
    if let Some(pair) = KeyValueRef::parse(input) {
        assert_eq!(pair, expected);
    }
    assert_eq!(KeyValueRef::parse(&expected.encode()), Some(expected));

    let reply = plain::RangeResponse { kvs: vec![decoded], ..Default::default() }.encode_to_vec();
    let forwarded = served::RangeResponse::decode(&*reply).expect("a reply in both views");
    assert_eq!(forwarded.encode_to_vec(), reply);
    Verdict::Accepted
}
