//! Compares the HashKV of one revision with a peer's, from `/members/hashkv`.

use std::io;

use axum::BoxError;
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{Request, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate_consensus::transport::DEFAULT_PEER_PORT;
use quorate_consensus::{self as consensus, CLUSTER_ID_HEADER, Handle};
use quorate_machine::background;
use quorate_member::takeover::EtcdVersion;
use quorate_proto::takeover::Member;
use quorate_store::{self as store, HashKv, RequestError, Store};
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;
use serde::Deserialize;

use super::max_hash_time;

const MAX_RESPONSE_BYTES: usize = 4 << 10;
/// Earlier releases also keep the hash of a compaction that resumed after a restart, which lacks the deleted rows.
const RELIABLE_COMPACTION_HASHES: EtcdVersion = EtcdVersion::new(3, 5, 10);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the hash request failed")]
    Request(#[source] BoxError),
    #[error("failed to catch up with the leader")]
    Raft(#[from] consensus::Error),
    #[error("failed to hash the local history")]
    Store(#[from] store::Error),
    #[error("failed to run the thread that hashes the local history")]
    Thread(#[from] io::Error),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Equal,
    Different,
    /// The hashes cover different rows, because of a compaction.
    Inconclusive,
}

/// etcd's JSON for `HashKVResponse`, which omits zeros. etcd 3.5 doesn't report the hashed revision.
#[derive(Deserialize)]
struct HashResponse {
    header: Header,
    #[serde(default)]
    hash: u32,
    #[serde(default)]
    compact_revision: i64,
}

#[derive(Deserialize)]
struct Header {
    revision: i64,
}

/// The compared revision, and the verdict.
pub type Outcome = Result<(i64, Verdict), Error>;

pub struct Peer<'a> {
    raft: &'a Handle,
    store: &'a Store,
    dial: &'a Dialer,
    member: consensus::Member,
    version: Option<EtcdVersion>,
}

impl<'a> Peer<'a> {
    /// Returns `None` if the member has been removed meanwhile.
    pub fn new(raft: &'a Handle, store: &'a Store, dial: &'a Dialer, listed: &Member) -> Option<Self> {
        let member = raft.status().members.into_iter().find(|member| member.id == listed.id)?;
        Some(Self { raft, store, dial, member, version: EtcdVersion::parse(&listed.version) })
    }

    pub fn id(&self) -> u64 {
        self.member.id
    }

    /// Compares the histories up to `revision`, or else up to the peer's current one.
    pub async fn compare(&self, revision: Option<i64>) -> Outcome {
        let theirs = self.fetch(revision.unwrap_or(0)).await.map_err(Error::Request)?;
        let revision = revision.unwrap_or(theirs.header.revision);
        // Afterwards, this member has applied every entry that the peer's hash covers.
        self.raft.read_barrier().await?;
        let store = self.store.clone();
        let verdict = match background::run("hash", move || judge(&store, revision, &theirs)).await? {
            Err(store::Error::Rejected(RequestError::Compacted)) => Verdict::Inconclusive,
            Err(store::Error::Rejected(RequestError::FutureRevision)) => Verdict::Different,
            verdict => verdict?,
        };
        Ok((revision, verdict))
    }

    /// Compares the histories up to a compaction.
    pub async fn compare_compaction(&self, ours: &HashKv) -> Outcome {
        let theirs = self.fetch(ours.hash_revision).await.map_err(Error::Request)?;
        let verdict = match ours.hash == theirs.hash {
            _ if ours.compact_revision != theirs.compact_revision => Verdict::Inconclusive,
            true => Verdict::Equal,
            false if self.version < Some(RELIABLE_COMPACTION_HASHES) => Verdict::Inconclusive,
            false => Verdict::Different,
        };
        Ok((ours.hash_revision, verdict))
    }

    /// Finds out whether the peer has compacted at a revision that this member still lacks. A peer that lacks it too
    /// starts no hash.
    pub async fn compare_rejected_compaction(&self, revision: i64) -> Outcome {
        let is_future = async || self.raft.read_barrier().await.map(|_| self.store.revision() < revision);
        let has_revision = async || match self.fetch(revision).await {
            Ok(_) => true,
            Err(error) => error.to_string().contains("has been compacted"),
        };
        let differs = is_future().await? && has_revision().await && is_future().await?;
        Ok((revision, if differs { Verdict::Different } else { Verdict::Inconclusive }))
    }

    async fn fetch(&self, revision: i64) -> Result<HashResponse, BoxError> {
        let mut last_error = BoxError::from("the member has no peer URL");
        let timeout = self.raft.request_timeout() + max_hash_time(self.store);
        for url in &self.member.peer_urls {
            match tokio::time::timeout(timeout, self.fetch_from(url, revision)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(error)) => last_error = error,
                Err(elapsed) => last_error = elapsed.into(),
            }
        }
        Err(last_error)
    }

    async fn fetch_from(&self, url: &str, revision: i64) -> Result<HashResponse, BoxError> {
        let address = Address::parse(url, false)?.with_default_port(DEFAULT_PEER_PORT);
        let mut uri = address.uri().clone().into_parts();
        uri.path_and_query = Some(PathAndQuery::from_static("/members/hashkv"));
        let request = Request::get(Uri::from_parts(uri)?)
            .header(CLUSTER_ID_HEADER, format!("{:x}", self.raft.identity().cluster_id))
            .body(Full::new(Bytes::from(format!(r#"{{"revision":{revision}}}"#))))?;
        let client = Client::builder(TokioExecutor::new()).build(self.dial.clone().with_http1().connector(address));
        let (head, body) = client.request(request).await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes();
        if !head.status.is_success() {
            return Err(format!("{}: {}", head.status, String::from_utf8_lossy(&body).trim_end()).into());
        }
        Ok(serde_json::from_slice(&body)?)
    }
}

fn judge(store: &Store, revision: i64, theirs: &HashResponse) -> Result<Verdict, store::Error> {
    // Naming the compact revision would yield the hash from before that compaction.
    let ours = store.hash_kv(if revision == theirs.compact_revision { 0 } else { revision })?;
    Ok(if (ours.hash_revision, ours.compact_revision) != (revision, theirs.compact_revision) {
        Verdict::Inconclusive
    } else if ours.hash == theirs.hash {
        Verdict::Equal
    } else if quorate_jobs::is_comparable_with_etcd(store, &ours)? {
        Verdict::Different
    } else {
        Verdict::Inconclusive
    })
}
