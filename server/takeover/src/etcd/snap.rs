//! etcd's `.snap` files. Each has the v2 store as JSON: the members under `/0`, and the keys of the v2 API under `/1`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use prost::Message;
use quorate_format::crc32c_append;
use quorate_format::position::Position;
use quorate_format::wal::ConfState;
use quorate_proto::{raftpb, snappb};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::cluster::parse_id;
use super::replay::Replay;
use super::v2_store::{self, V2Store};
use super::{Cluster, Member, Mismatches, Release};
use crate::{Error, Layout, MixedState};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    root: Node,
    current_index: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Node {
    path: String,
    created_index: u64,
    modified_index: u64,
    expire_time: Option<String>,
    value: String,
    /// `None` for a key.
    children: Option<BTreeMap<String, Node>>,
}

fn path(snap_dir: &Path, Position { term, index }: Position) -> PathBuf {
    snap_dir.join(format!("{term:016x}-{index:016x}.snap"))
}

/// Returns `None` if the file is missing or corrupt. etcd then tries an older one.
pub(super) fn read(snap_dir: &Path, position: Position) -> Result<Option<Replay>, Error> {
    let path = path(snap_dir, position);
    match std::fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        content => Ok(decode(&content.map_err(Error::file(&path))?)),
    }
}

fn decode(content: &[u8]) -> Option<Replay> {
    let file = snappb::Snapshot::decode(content).ok().filter(|file| file.crc() == crc32c_append(0, file.data()))?;
    let snapshot = raftpb::Snapshot::decode(file.data()).ok()?;
    let (listed, v2) = parse_v2_store(snapshot.data())?;
    let raftpb::ConfState { voters, learners, .. } = snapshot.metadata?.conf_state?;
    let cluster = listed.with_configuration(&voters, &learners);
    Some(Replay { mismatches: Mismatches::between(&listed, &cluster), cluster, v2, ..Replay::default() })
}

pub(crate) fn parse_v2_store(json: &[u8]) -> Option<(Cluster, V2Store)> {
    let Document { root, current_index } = serde_json::from_slice(json).ok()?;
    let mut cluster = Cluster::default();
    for (id, node) in root.get("0")?.get("members")?.children.as_ref()? {
        let id = parse_id(id)?;
        let part = |name| serde_json::from_str::<Member>(&node.get(name)?.value).ok();
        let Member { peer_urls, is_learner, .. } = part("raftAttributes")?;
        let attributes = part("attributes").unwrap_or_default();
        cluster.members.insert(id, Member { id, peer_urls, is_learner, ..attributes });
    }
    let removed = root.get("0")?.get("removed_members").and_then(|node| node.children.as_ref());
    cluster.removed = removed.into_iter().flatten().map(|(id, _)| parse_id(id)).collect::<Option<_>>()?;

    let (mut store, mut pending) = (V2Store::new(current_index), vec![root]);
    while let Some(Node { path, created_index, modified_index, expire_time, value, children }) = pending.pop() {
        // Go's zero time, in the year 1, means that the node never expires.
        let expiration = expire_time.and_then(|time| time.parse().ok()).filter(|time| *time > Timestamp::UNIX_EPOCH);
        store.insert(
            path,
            v2_store::Node { value: children.is_none().then_some(value), created_index, modified_index, expiration },
        );
        pending.extend(children.into_iter().flat_map(BTreeMap::into_values));
    }
    Some((cluster, store))
}

pub fn write(
    layout: &Layout,
    position: Position,
    cluster: &Cluster,
    state: &MixedState,
    release: Release,
) -> Result<(), Error> {
    let data = to_raft(position, cluster, state, Some(release)).encode_to_vec();
    let file = snappb::Snapshot { crc: Some(crc32c_append(0, &data)), data: Some(data.into()) };
    layout.files().write(&path(&layout.snap_dir(), position), &file.encode_to_vec())
}

/// `release` is the cluster version, if the cluster has one.
pub(crate) fn to_raft(
    position: Position,
    cluster: &Cluster,
    state: &MixedState,
    release: Option<Release>,
) -> raftpb::Snapshot {
    let mut root = Node { path: "/".to_owned(), ..Node::default() };
    root.create(v2_store::KEYS).children = Some(BTreeMap::new());
    // Parents come first.
    for (path, node) in state.v2.nodes() {
        *root.create(path) = Node {
            path: path.clone(),
            created_index: node.created_index,
            modified_index: node.modified_index,
            expire_time: node.expiration.map(|time| time.to_string()),
            value: node.value.clone().unwrap_or_default(),
            children: node.value.is_none().then(BTreeMap::new),
        };
    }
    if let Some(release) = release {
        root.create(v2_store::VERSION).value = release.version();
    }
    for Member { id, peer_urls, is_learner, name, client_urls } in state.listed(cluster).members.values() {
        let node = root.create(&format!("{}{id:x}", v2_store::MEMBERS));
        node.create("raftAttributes").value = json!({"peerURLs": peer_urls, "isLearner": is_learner}).to_string();
        node.create("attributes").value = json!({"name": name, "clientURLs": client_urls}).to_string();
    }
    for id in &cluster.removed {
        root.create(&format!("/0/removed_members/{id:x}"));
    }
    let ConfState { voters, learners, .. } = cluster.conf_state();
    let conf_state = Some(raftpb::ConfState { voters, learners, auto_leave: Some(false), ..Default::default() });
    let metadata = raftpb::SnapshotMetadata { conf_state, index: Some(position.index), term: Some(position.term) };
    let index = state.v2.index;
    let mut document = json!(Document { root, current_index: index });
    // etcd would otherwise keep its events, and watchers wouldn't learn that they have missed some.
    document["WatcherHub"]["EventHistory"] =
        json!({"Queue": {"Size": 0, "Front": 0, "Back": 0}, "StartIndex": index + 1, "LastIndex": index});
    raftpb::Snapshot { data: Some(document.to_string().into()), metadata: Some(metadata) }
}

impl Node {
    fn get(&self, name: &str) -> Option<&Self> {
        self.children.as_ref()?.get(name)
    }

    /// Returns the node at a path below this one, creating it and its parents if needed.
    fn create(&mut self, path: &str) -> &mut Self {
        path.split('/').filter(|name| !name.is_empty()).fold(self, |parent, name| {
            let child = Self { path: format!("{}/{name}", parent.path.trim_end_matches('/')), ..Self::default() };
            parent.children.get_or_insert_default().entry(name.to_owned()).or_insert(child)
        })
    }
}
