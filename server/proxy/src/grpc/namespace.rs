//! `--namespace`: a key prefix that the proxy adds to requests and strips from responses.

use bytes::{Bytes, BytesMut};
use prost::DecodeError;
use quorate_format::prefix_end;
use quorate_proto::EncodedKeyValue;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::{request_op::Request, response_op::Response};
use quorate_proto::served::mvccpb::Event;

/// etcd's `range_end` for all keys from the start key on.
const OPEN_RANGE_END: &[u8] = &[0];

/// The prefix. If it's empty, keys aren't changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Namespace(Bytes);

impl Namespace {
    pub fn new(prefix: &str) -> Self {
        Self(Bytes::copy_from_slice(prefix.as_bytes()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn prefix_key(&self, key: &mut Bytes) {
        let mut prefixed = BytesMut::with_capacity(self.0.len() + key.len());
        prefixed.extend_from_slice(&self.0);
        prefixed.extend_from_slice(key);
        *key = prefixed.freeze();
    }

    /// Adds the prefix to a range. An open-ended range is limited to the namespace.
    pub fn prefix_interval(&self, key: &mut Bytes, range_end: &mut Bytes) {
        if self.is_empty() {
            return;
        }
        self.prefix_key(key);
        match range_end.as_ref() {
            b"" => {}
            OPEN_RANGE_END => *range_end = prefix_end(&self.0),
            _ => self.prefix_key(range_end),
        }
    }

    fn strip_key(&self, key: &mut Bytes) {
        if let Some(stripped) = key.strip_prefix(self.0.as_ref()) {
            *key = key.slice_ref(stripped);
        }
    }

    /// Removes the prefix. Returns false if the key is outside the namespace.
    pub fn strip_own_key(&self, key: &mut Bytes) -> bool {
        let is_own = key.starts_with(&self.0);
        self.strip_key(key);
        is_own
    }

    /// Limits a range to the namespace, and removes the prefix. Returns false if no part of it is in the namespace.
    pub fn clip_interval(&self, key: &mut Bytes, range_end: &mut Bytes) -> bool {
        if range_end.is_empty() {
            return self.strip_own_key(key);
        }
        *key = key.clone().max(self.0.clone());
        let is_open = range_end == OPEN_RANGE_END;
        let overlaps = (is_open || key < range_end) && self.strip_own_key(key);
        if is_open || !self.strip_own_key(range_end) {
            *range_end = Bytes::from_static(OPEN_RANGE_END);
        }
        overlaps
    }

    pub fn filter_and_strip_keys(&self, keys: &mut Vec<Bytes>) {
        keys.retain_mut(|key| self.strip_own_key(key));
    }

    fn strip_pair(&self, pair: &mut EncodedKeyValue) -> Result<(), DecodeError> {
        let mut decoded = pair.decode()?;
        self.strip_key(&mut decoded.key);
        *pair = EncodedKeyValue::from(&decoded);
        Ok(())
    }

    fn strip_pairs<'a>(&self, pairs: impl IntoIterator<Item = &'a mut EncodedKeyValue>) -> Result<(), DecodeError> {
        pairs.into_iter().try_for_each(|pair| self.strip_pair(pair))
    }

    pub fn strip_events(&self, events: &mut [Event]) -> Result<(), DecodeError> {
        if self.is_empty() {
            return Ok(());
        }
        self.strip_pairs(events.iter_mut().flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv)))
    }

    pub fn prefix_range(&self, range: &mut pb::RangeRequest) {
        self.prefix_interval(&mut range.key, &mut range.range_end);
    }

    pub fn prefix_put(&self, put: &mut pb::PutRequest) {
        self.prefix_key(&mut put.key);
    }

    pub fn prefix_delete(&self, delete: &mut pb::DeleteRangeRequest) {
        self.prefix_interval(&mut delete.key, &mut delete.range_end);
    }

    /// Adds the prefix to all keys of a transaction and of its nested transactions. The decoder has already limited
    /// their depth.
    pub fn prefix_txn(&self, txn: &mut pb::TxnRequest) {
        for compare in &mut txn.compare {
            self.prefix_interval(&mut compare.key, &mut compare.range_end);
        }
        for operation in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut operation.request {
                Some(Request::RequestRange(range)) => self.prefix_range(range),
                Some(Request::RequestPut(put)) => self.prefix_put(put),
                Some(Request::RequestDeleteRange(delete)) => self.prefix_delete(delete),
                Some(Request::RequestTxn(inner)) => self.prefix_txn(inner),
                None => {}
            }
        }
    }

    pub fn strip_range(&self, range: &mut pb::RangeResponse) -> Result<(), DecodeError> {
        self.strip_pairs(&mut range.kvs)
    }

    pub fn strip_put(&self, put: &mut pb::PutResponse) -> Result<(), DecodeError> {
        self.strip_pairs(&mut put.prev_kv)
    }

    pub fn strip_delete(&self, delete: &mut pb::DeleteRangeResponse) -> Result<(), DecodeError> {
        self.strip_pairs(&mut delete.prev_kvs)
    }

    pub fn strip_txn(&self, txn: &mut pb::TxnResponse) -> Result<(), DecodeError> {
        txn.responses.iter_mut().try_for_each(|op| match &mut op.response {
            Some(Response::ResponseRange(range)) => self.strip_range(range),
            Some(Response::ResponsePut(put)) => self.strip_put(put),
            Some(Response::ResponseDeleteRange(delete)) => self.strip_delete(delete),
            Some(Response::ResponseTxn(inner)) => self.strip_txn(inner),
            None => Ok(()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefixed(namespace: &[u8], key: &'static [u8], end: &'static [u8]) -> (Vec<u8>, Vec<u8>) {
        let (mut key, mut end) = (Bytes::from_static(key), Bytes::from_static(end));
        Namespace(Bytes::copy_from_slice(namespace)).prefix_interval(&mut key, &mut end);
        (key.to_vec(), end.to_vec())
    }

    #[test]
    fn prefixed_ranges_stay_inside_namespace() {
        assert_eq!(prefixed(b"a/", b"k", b""), (b"a/k".to_vec(), Vec::new()));
        assert_eq!(prefixed(b"a/", b"k", b"l"), (b"a/k".to_vec(), b"a/l".to_vec()));
        assert_eq!(prefixed(b"a/", b"k", b"\0"), (b"a/k".to_vec(), b"a0".to_vec()));
        assert_eq!(prefixed(b"a\xff", b"k", b"\0"), (b"a\xffk".to_vec(), b"b".to_vec()));
        assert_eq!(prefixed(b"\xff", b"k", b"\0"), (b"\xffk".to_vec(), b"\0".to_vec()));
        assert_eq!(prefixed(b"", b"k", b"\0"), (b"k".to_vec(), b"\0".to_vec()));
    }

    #[test]
    fn response_keys_are_filtered_and_stripped_of_prefix() {
        let namespace = Namespace::new("a/");
        let mut keys = vec![Bytes::from_static(b"a/k"), Bytes::from_static(b"b/k")];
        namespace.filter_and_strip_keys(&mut keys);
        assert_eq!(keys, [Bytes::from_static(b"k")]);
    }
}
