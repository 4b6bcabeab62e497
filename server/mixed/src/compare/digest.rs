//! A member's replicated state as of one log entry, reduced to numbers that members can compare.
//!
//! Users, roles and leases have no history. So a [`marker`] entry makes each member hash them as it applies that entry.
//! The keys are hashed later, up to the revision of that moment.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use futures::future::join_all;
use prost::Message;
use quorate_consensus::Handle;
use quorate_format::crc32c_append;
use quorate_machine::background;
use quorate_proto::authpb::User;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::{self as store, RequestError, Store};
use quorate_takeover::etcd::Cluster;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};

/// Number of markers whose digests are kept, for concurrent requests.
const MAX_RECORDED: usize = 16;

/// Members of different releases compare these, so neither the names nor the hashed bytes may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Part {
    Revision,
    CompactRevision,
    Keys,
    Leases,
    AuthStatus,
    Users,
    Passwords,
    Roles,
    Alarms,
    Voters,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Digest {
    pub revision: i64,
    /// The compact revision when the keys were hashed. Their hash depends on it.
    pub hashed_after: i64,
    pub parts: BTreeMap<Part, i64>,
    /// [`Part::Passwords`] by user, to name those that differ.
    #[serde(default)]
    pub passwords: BTreeMap<String, i64>,
    /// The members that Quorate's own peer protocol doesn't reach from here, each with the error.
    #[serde(default)]
    pub unreachable: BTreeMap<u64, String>,
}

/// Returns a request that lists the alarms. It has no effect, also when etcd applies it after a revert.
pub fn marker(id: u64) -> pb::InternalRaftRequest {
    pb::InternalRaftRequest { id, alarm: Some(pb::AlarmRequest::default()), ..Default::default() }
}

/// A client's request is never a marker, because it has its ID in the header.
pub fn is_marker(request: &pb::InternalRaftRequest) -> bool {
    request.id != 0 && request.alarm == Some(pb::AlarmRequest::default())
}

/// The digests at the latest markers. Clones share them.
#[derive(Clone)]
pub struct Digests {
    store: Store,
    /// By the marker's ID, still without the keys.
    recorded: watch::Sender<VecDeque<(u64, Digest)>>,
    /// A hash continues after its request has timed out, so repeated requests must not start more.
    hashing: Arc<Mutex<()>>,
}

impl Digests {
    pub fn new(store: Store) -> Self {
        Self { store, recorded: watch::Sender::default(), hashing: Arc::default() }
    }

    /// The store must have applied exactly the entries before the marker.
    pub fn record(&self, marker: u64, cluster: &Cluster) {
        let digest = Digest::without_keys(&self.store, cluster);
        self.recorded.send_modify(|recorded| {
            recorded.push_front((marker, digest));
            recorded.truncate(MAX_RECORDED);
        });
    }

    /// Waits for the marker, probes the peers, and hashes the keys. Returns `None` if a compaction has interfered.
    pub async fn complete(&self, marker: u64, raft: &Handle) -> io::Result<Option<Digest>> {
        let find = |all: &VecDeque<(u64, Digest)>| all.iter().find(|(id, _)| *id == marker).cloned();
        let timeout = raft.request_timeout();
        let _ = tokio::time::timeout(timeout, self.recorded.subscribe().wait_for(|all| find(all).is_some())).await;
        let (_, digest) = find(&self.recorded.borrow()).ok_or_else(|| io::Error::other("it lags behind the leader"))?;
        let digest = Digest { unreachable: unreachable_peers(raft).await, ..digest };
        let (store, guard) = (self.store.clone(), self.hashing.clone().lock_owned().await);
        let hashed = background::run("hash", move || {
            let _guard = guard;
            digest.with_keys(&store)
        });
        hashed.await?.map_err(io::Error::other)
    }
}

async fn unreachable_peers(raft: &Handle) -> BTreeMap<u64, String> {
    let peers = raft.status().members.into_iter().filter(|member| member.id != raft.identity().member_id);
    let probes = peers.map(|peer| async move {
        let error = raft.check_reachable(peer.id, &peer.peer_urls).await.err()?;
        Some((peer.id, error.message().to_owned()))
    });
    join_all(probes).await.into_iter().flatten().collect()
}

impl Digest {
    fn without_keys(store: &Store, cluster: &Cluster) -> Self {
        let (auth, revision) = (store.auth(), store.revision());
        let users = || auth.users().filter_map(|name| auth.user(name));
        // etcd's releases encode the default options differently.
        let without_password = |user: &User| {
            let options = user.options.filter(|options| options.no_password);
            User { password: Default::default(), options, ..user.clone() }.encode_to_vec()
        };
        // The order of permissions with one key depends on the Go release that built etcd.
        let roles = auth.roles().filter_map(|name| auth.role(name).cloned()).map(|mut role| {
            role.key_permission.sort_by_cached_key(Message::encode_to_vec);
            role.encode_to_vec()
        });
        // Without the remaining TTL, which etcd 3.5 may keep only in memory.
        let leases = store.lease_ttls().into_iter().flat_map(|lease| [lease.id, lease.ttl]);
        let parts = [
            (Part::Revision, revision),
            (Part::CompactRevision, store.compact_revision()),
            (Part::Leases, hash(leases.map(i64::to_be_bytes))),
            (Part::AuthStatus, hash([auth.enabled().into(), auth.revision()].map(u64::to_be_bytes))),
            (Part::Users, hash(users().map(without_password))),
            (Part::Passwords, hash(users().map(|user| &user.password))),
            (Part::Roles, hash(roles)),
            (Part::Alarms, hash(store.alarms().iter().map(Message::encode_to_vec))),
            (Part::Voters, hash(cluster.conf_state().voters.into_iter().map(u64::to_be_bytes))),
        ];
        let passwords = users().map(|user| (user.name.escape_ascii().to_string(), hash([&user.password]))).collect();
        Self { revision, hashed_after: 0, parts: parts.into(), passwords, unreachable: BTreeMap::new() }
    }

    fn with_keys(mut self, store: &Store) -> Result<Option<Self>, store::Error> {
        // Naming the compact revision would yield the hash from before that compaction, which not all members have.
        match store.hash_kv(if self.revision == store.compact_revision() { 0 } else { self.revision }) {
            Ok(keys) if keys.hash_revision == self.revision => {
                self.parts.insert(Part::Keys, keys.hash.into());
                Ok(Some(Self { hashed_after: keys.compact_revision, ..self }))
            }
            Ok(_) | Err(store::Error::Rejected(RequestError::Compacted)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn hash(items: impl IntoIterator<Item = impl AsRef<[u8]>>) -> i64 {
    let append = |crc, item: &[u8]| crc32c_append(crc32c_append(crc, &(item.len() as u64).to_be_bytes()), item);
    items.into_iter().fold(0, |crc, item| append(crc, item.as_ref())).into()
}
