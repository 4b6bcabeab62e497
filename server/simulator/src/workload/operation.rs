//! KV operations: how each is executed, and how its response is checked.

use std::fmt;

use bytes::Bytes;
use quorate_consensus as consensus;
use quorate_proto::EncodedKeyValue;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::served::etcdserverpb::request_op::Request;
use quorate_proto::served::etcdserverpb::response_op::Response;
use quorate_store::apply;

use crate::checks::history::History;
use crate::member::process::Components;

/// All keys of the workload, in order. There are few, to create contention.
pub static KEYS: [Bytes; 5] = [
    Bytes::from_static(b"a"),
    Bytes::from_static(b"b"),
    Bytes::from_static(b"c"),
    Bytes::from_static(b"d"),
    Bytes::from_static(b"e"),
];
/// Exclusive end of the range that covers [`KEYS`].
const KEYS_END: &[u8] = b"f";

#[derive(Debug, Clone)]
pub enum Operation {
    Put {
        key: Bytes,
        value: Bytes,
    },
    Delete {
        key: Bytes,
    },
    /// Reads one key, or all keys if `key` is `None`. The read is linearizable unless `is_serializable` is set.
    Get {
        key: Option<Bytes>,
        is_serializable: bool,
    },
    /// A transaction that writes `value` to the keys if each has the expected mod revision (0 for a missing key), and
    /// otherwise reads all keys.
    CompareAndSwap {
        expected: Vec<(Bytes, i64)>,
        value: Bytes,
    },
    Compact {
        revision: i64,
    },
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        match self {
            Self::Put { key, value } => write!(f, "put {} = {}", text(key), text(value)),
            Self::Delete { key } => write!(f, "delete {}", text(key)),
            Self::Get { key, is_serializable } => {
                let suffix = if *is_serializable { ", serializable" } else { "" };
                write!(f, "get {}{suffix}", key.as_ref().map_or("everything".to_owned(), text))
            }
            Self::CompareAndSwap { expected, value } => {
                let expected: Vec<String> =
                    expected.iter().map(|(key, revision)| format!("{} of revision {revision}", text(key))).collect();
                write!(f, "replace {} by {}", expected.join(" and "), text(value))
            }
            Self::Compact { revision } => write!(f, "compact revision {revision}"),
        }
    }
}

/// A successful response.
#[derive(Debug)]
pub struct KvResponse {
    pub revision: i64,
    pub outcome: Outcome,
}

#[derive(Debug)]
pub enum Outcome {
    /// The operation has changed its keys at the revision of the response.
    Changed,
    /// The key-value pairs that the operation has read.
    Found(Vec<KeyValue>),
    Compacted,
}

impl fmt::Display for KvResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { revision, outcome } = self;
        match outcome {
            Outcome::Changed => write!(f, "revision {revision}"),
            Outcome::Found(pairs) => {
                let values = pairs.iter().map(|pair| String::from_utf8_lossy(&pair.value).into_owned());
                write!(f, "[{}] at revision {revision}", values.collect::<Vec<_>>().join(", "))
            }
            Outcome::Compacted => write!(f, "a compaction at revision {revision}"),
        }
    }
}

#[derive(Debug)]
pub enum Failure {
    /// A definite failure: the operation has changed nothing, and never will.
    NoEffect(String),
    /// An indeterminate result: the operation may have taken effect, or may do so later.
    Unknown(String),
}

impl From<consensus::Error> for Failure {
    fn from(error: consensus::Error) -> Self {
        use consensus::Error;
        match error {
            Error::Refused(_) | Error::TooLarge { .. } | Error::Overloaded => Self::NoEffect(error.to_string()),
            _ => Self::Unknown(error.to_string()),
        }
    }
}

impl Operation {
    /// Returns the value that the operation may write.
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Put { value, .. } | Self::CompareAndSwap { value, .. } => Some(value),
            Self::Delete { .. } | Self::Get { .. } | Self::Compact { .. } => None,
        }
    }

    /// Executes the operation on a member, as its KV service does.
    pub async fn execute(&self, Components { raft, store, .. }: &Components) -> Result<KvResponse, Failure> {
        let is_local = matches!(self, Self::Get { is_serializable: true, .. });
        if raft.is_learner() && !is_local {
            return Err(Failure::NoEffect("a learner serves only serializable reads".to_owned()));
        }
        let Some(request) = self.request() else {
            if !is_local {
                raft.read_barrier().await?;
            }
            let reply = store.range(&self.range()).map_err(|error| Failure::NoEffect(error.to_string()))?;
            return kv_response(reply.header, found(&reply.kvs)?);
        };
        match raft.propose(request).await? {
            apply::Response::Put(reply) => kv_response(reply.header, Outcome::Changed),
            apply::Response::DeleteRange(reply) if reply.deleted == 0 => kv_response(reply.header, found(&[])?),
            apply::Response::DeleteRange(reply) => kv_response(reply.header, Outcome::Changed),
            apply::Response::Compaction(reply) => kv_response(reply.header, Outcome::Compacted),
            apply::Response::Txn(reply) if reply.succeeded => kv_response(reply.header, Outcome::Changed),
            apply::Response::Txn(reply) => match reply.responses.first().and_then(|first| first.response.as_ref()) {
                Some(Response::ResponseRange(range)) => kv_response(reply.header, found(&range.kvs)?),
                other => Err(Failure::Unknown(format!("a transaction that reads has the reply {other:?}"))),
            },
            other => Err(Failure::Unknown(format!("the reply {other:?} doesn't belong to the request"))),
        }
    }

    /// Returns the request for the keys that the operation reads.
    fn range(&self) -> pb::RangeRequest {
        let (key, range_end) = match self {
            Self::Get { key: Some(key), .. } => (key.clone(), Bytes::new()),
            _ => (KEYS[0].clone(), Bytes::from_static(KEYS_END)),
        };
        pb::RangeRequest { key, range_end, ..Default::default() }
    }

    /// Returns the Raft proposal, or `None` for a read.
    fn request(&self) -> Option<pb::InternalRaftRequest> {
        let put = |key: &Bytes, value: &Bytes| pb::PutRequest {
            key: key.clone(),
            value: value.clone(),
            ..Default::default()
        };
        let mut request = pb::InternalRaftRequest::default();
        match self {
            Self::Get { .. } => return None,
            Self::Put { key, value } => request.put = Some(put(key, value)),
            Self::Delete { key } => {
                request.delete_range = Some(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() });
            }
            Self::Compact { revision } => {
                request.compaction = Some(pb::CompactionRequest { revision: *revision, physical: false });
            }
            Self::CompareAndSwap { expected, value } => {
                let compare = |(key, revision): &(Bytes, i64)| pb::Compare {
                    result: CompareResult::Equal as i32,
                    target: CompareTarget::Mod as i32,
                    key: key.clone(),
                    range_end: Bytes::new(),
                    target_union: Some(TargetUnion::ModRevision(*revision)),
                };
                let puts = expected.iter().map(|(key, _)| Request::RequestPut(put(key, value)));
                request.txn = Some(pb::TxnRequest {
                    compare: expected.iter().map(compare).collect(),
                    success: puts.map(|put| pb::RequestOp { request: Some(put) }).collect(),
                    failure: vec![pb::RequestOp { request: Some(Request::RequestRange(self.range())) }],
                });
            }
        }
        Some(request)
    }

    /// Checks a response. `before` is the highest revision of any response before the request was sent.
    pub fn check(&self, response: &KvResponse, before: i64, history: &History) -> Result<(), String> {
        let revision = response.revision;
        let has_changed = matches!(response.outcome, Outcome::Changed);
        if !matches!(self, Self::Get { is_serializable: true, .. }) {
            history.check_order(before, revision, has_changed)?;
        }
        match &response.outcome {
            Outcome::Compacted => return Ok(()),
            Outcome::Changed => history.check_write(&self.write_set(), self.value(), revision)?,
            Outcome::Found(pairs) => history.check_read(&self.read_set(), pairs, revision)?,
        }
        let Self::CompareAndSwap { expected, .. } = self else { return Ok(()) };
        // Returns a key's mod revision as the transaction's compare saw it. If the transaction wrote, that is the state
        // one revision before its response.
        let compared = |key| history.at(key, revision - i64::from(has_changed)).map_or(0, |pair| pair.mod_revision);
        match has_changed == expected.iter().all(|(key, revision)| compared(key) == *revision) {
            true => Ok(()),
            false => Err(format!("the transaction took the wrong branch for {expected:?}")),
        }
    }

    /// Returns the keys that the operation writes if it succeeds.
    fn write_set(&self) -> Vec<Bytes> {
        match self {
            Self::Put { key, .. } | Self::Delete { key } => vec![key.clone()],
            Self::CompareAndSwap { expected, .. } => expected.iter().map(|(key, _)| key.clone()).collect(),
            Self::Get { .. } | Self::Compact { .. } => Vec::new(),
        }
    }

    /// Returns the keys that the operation reads if it writes nothing.
    fn read_set(&self) -> Vec<Bytes> {
        match self {
            Self::Delete { key } | Self::Get { key: Some(key), .. } => vec![key.clone()],
            _ => KEYS.to_vec(),
        }
    }
}

fn kv_response(header: Option<pb::ResponseHeader>, outcome: Outcome) -> Result<KvResponse, Failure> {
    let header = header.ok_or_else(|| Failure::Unknown("the reply has no header".to_owned()))?;
    Ok(KvResponse { revision: header.revision, outcome })
}

fn found(pairs: &[EncodedKeyValue]) -> Result<Outcome, Failure> {
    let pairs = pairs.iter().map(EncodedKeyValue::decode).collect::<Result<Vec<KeyValue>, _>>();
    pairs.map(Outcome::Found).map_err(|error| Failure::Unknown(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_txn_that_took_wrong_branch() {
        let compare_and_swap = |revisions: [i64; 2]| {
            let expected = KEYS.iter().cloned().zip(revisions).collect();
            Operation::CompareAndSwap { expected, value: "v".into() }
        };
        let missing = KvResponse { revision: 1, outcome: Outcome::Found(Vec::new()) };
        for (revisions, is_valid) in [([5, 6], true), ([0, 5], true), ([0, 0], false)] {
            let checked = compare_and_swap(revisions).check(&missing, 1, &History::default());
            assert_eq!(checked.is_ok(), is_valid, "{revisions:?}");
        }
    }
}
