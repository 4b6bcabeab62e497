//! The v2 store of etcd 3.4 and 3.5, replayed to list and export its keys, and to pass them on to etcd.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use jiff::Timestamp;
use prost::{DecodeError, Message};
use quorate_proto::raftpb::ConfChangeType;
use serde::{Deserialize, Serialize};

pub const MEMBERS: &str = "/0/members/";
pub const VERSION: &str = "/0/version";
/// The directory that clients see as `/v2/keys`.
pub const KEYS: &str = "/1";
const READ_ONLY: [&str; 3] = ["", "/0", KEYS];

/// A key of the v2 API, with that API's field names.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct V2Key<'a> {
    pub key: &'a str,
    pub value: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct V2Store {
    /// The number of changes so far. Requests compare it, and `POST` names keys after it.
    pub index: u64,
    /// Without the members, and without the directories that always exist.
    #[serde(skip)]
    nodes: BTreeMap<String, Node>,
    #[serde(skip)]
    expirations: BTreeSet<(Timestamp, String)>,
    #[serde(skip)]
    changed: BTreeSet<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Node {
    /// `None` for a directory.
    pub value: Option<String>,
    pub created_index: u64,
    pub modified_index: u64,
    pub expiration: Option<Timestamp>,
}

/// The fields of `etcdserverpb.Request` that affect the store. Its strings need not be UTF-8.
#[derive(Message)]
pub struct Request {
    #[prost(bytes = "bytes", tag = "2")]
    pub method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
    #[prost(bool, tag = "5")]
    dir: bool,
    #[prost(bytes = "bytes", tag = "6")]
    prev_value: Bytes,
    #[prost(uint64, tag = "7")]
    prev_index: u64,
    #[prost(bool, optional, tag = "8")]
    prev_exist: Option<bool>,
    #[prost(int64, tag = "9")]
    expiration_ns: i64,
    #[prost(bool, tag = "12")]
    recursive: bool,
    #[prost(int64, tag = "15")]
    time_ns: i64,
    #[prost(bool, tag = "17")]
    refresh: bool,
}

/// Field 2 of an entry: the method of a bare v2 request, or the v2 request in an `InternalRaftRequest`.
#[derive(Message)]
struct Envelope {
    #[prost(bytes = "bytes", optional, tag = "2")]
    content: Option<Bytes>,
}

impl Request {
    /// Returns the request with which a leader expires keys.
    pub fn sync(now: Timestamp) -> Self {
        Self { method: "SYNC".into(), time_ns: now.as_nanosecond() as i64, ..Self::default() }
    }

    /// Returns `None` if the entry is no v2 request.
    pub fn from_entry(data: &Bytes) -> Result<Option<Self>, DecodeError> {
        let Some(content) = Envelope::decode(data.clone())?.content else { return Ok(None) };
        let is_method = content.iter().all(u8::is_ascii_uppercase);
        Self::decode(if is_method { data.clone() } else { content }).map(Some)
    }
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn timestamp(nanoseconds: i64) -> Option<Timestamp> {
    Timestamp::from_nanosecond(nanoseconds.into()).ok().filter(|_| nanoseconds > 0)
}

impl V2Store {
    pub fn new(index: u64) -> Self {
        Self { index, ..Self::default() }
    }

    pub fn keys(&self) -> impl Iterator<Item = V2Key<'_>> {
        self.below(KEYS).filter_map(|(path, node)| {
            let expiration = node.expiration.map(|time| time.to_string());
            Some(V2Key { key: &path[KEYS.len()..], value: node.value.as_ref()?, expiration })
        })
    }

    pub(crate) fn nodes(&self) -> &BTreeMap<String, Node> {
        &self.nodes
    }

    pub fn next_expiration(&self) -> Option<Timestamp> {
        self.expirations.first().map(|(time, _)| *time)
    }

    /// Returns the paths that have changed since the last call, with their nodes.
    pub(crate) fn take_changes(&mut self) -> impl Iterator<Item = (String, Option<&Node>)> {
        let nodes = &self.nodes;
        std::mem::take(&mut self.changed).into_iter().map(|path| (path.clone(), nodes.get(&path)))
    }

    pub fn clear(&mut self) {
        self.remove_tree("");
    }

    /// Follows a valid membership change. A removal deletes one node and creates another.
    pub fn count_change(&mut self, kind: ConfChangeType) {
        self.index += if kind == ConfChangeType::ConfChangeRemoveNode { 2 } else { 1 };
    }

    /// Applies a request. One that etcd rejects has no effect.
    pub fn apply(&mut self, request: &Request) {
        let path = text(&request.path).trim_end_matches('/').to_owned();
        match &request.method[..] {
            b"SYNC" => self.expire(timestamp(request.time_ns).unwrap_or_default()),
            b"POST" => self.put(format!("{path}/{:020}", self.index + 1), Some(false), request),
            _ if READ_ONLY.contains(&path.as_str()) => {}
            // To create a key, etcd ignores the other conditions.
            b"PUT" if request.prev_exist == Some(false) || self.matches(&path, request) => {
                let compares = request.prev_index > 0 || !request.prev_value.is_empty();
                self.put(path, request.prev_exist.or(compares.then_some(true)), request);
            }
            b"DELETE" if self.matches(&path, request) => self.delete(&path, request),
            _ => {}
        }
    }

    /// Evaluates the conditions of a compare-and-swap or compare-and-delete.
    fn matches(&self, path: &str, Request { prev_value, prev_index, .. }: &Request) -> bool {
        let key = self.nodes.get(path).filter(|node| node.value.is_some());
        (*prev_index == 0 || key.is_some_and(|key| key.modified_index == *prev_index))
            && (prev_value.is_empty() || key.is_some_and(|key| key.value == Some(text(prev_value))))
    }

    /// Updates a node if it `must_exist`, and otherwise creates or replaces it.
    fn put(&mut self, path: String, must_exist: Option<bool>, request: &Request) {
        let (old, index) = (self.nodes.get(&path), self.index + 1);
        let value = match (old, must_exist) {
            (Some(Node { value: None, .. }), _) | (Some(_), Some(false)) | (None, Some(true)) => return,
            (None, None) if request.refresh => return,
            (_, None | Some(false)) if request.dir => None,
            (Some(old), _) if request.refresh => old.value.clone(),
            _ => Some(text(&request.value)),
        };
        let created_index = old.filter(|_| must_exist == Some(true)).map_or(index, |old| old.created_index);
        for parent in path.match_indices('/').map(|(end, _)| &path[..end]) {
            match self.nodes.get(parent) {
                Some(Node { value: Some(_), .. }) => return,
                Some(_) => {}
                None => self
                    .insert(parent.to_owned(), Node { created_index: index, modified_index: index, ..Node::default() }),
            }
        }
        self.index = index;
        self.insert(
            path,
            Node { value, created_index, modified_index: index, expiration: timestamp(request.expiration_ns) },
        );
    }

    fn delete(&mut self, path: &str, request: &Request) {
        let Some(node) = self.nodes.get(path) else { return };
        if node.value.is_some() || request.recursive || request.dir && self.below(path).next().is_none() {
            self.remove_tree(path);
        }
    }

    fn expire(&mut self, now: Timestamp) {
        while let Some((_, path)) = self.expirations.first().filter(|(time, _)| *time <= now).cloned() {
            self.remove_tree(&path);
        }
    }

    pub fn insert(&mut self, path: String, node: Node) {
        if READ_ONLY.contains(&path.trim_end_matches('/')) || path.starts_with("/0/") {
            return;
        }
        self.remove(&path);
        self.changed.insert(path.clone());
        self.expirations.extend(node.expiration.map(|time| (time, path.clone())));
        self.nodes.insert(path, node);
    }

    fn remove_tree(&mut self, path: &str) {
        self.index += 1;
        let below: Vec<String> = self.below(path).map(|(path, _)| path.clone()).collect();
        below.iter().for_each(|path| self.remove(path));
        self.remove(path);
    }

    fn remove(&mut self, path: &str) {
        let Some(node) = self.nodes.remove(path) else { return };
        self.changed.insert(path.to_owned());
        if let Some(time) = node.expiration {
            self.expirations.remove(&(time, path.to_owned()));
        }
    }

    fn below(&self, dir: &str) -> impl Iterator<Item = (&String, &Node)> {
        // `0` follows `/` in ASCII.
        self.nodes.range(format!("{dir}/")..format!("{dir}0"))
    }
}
