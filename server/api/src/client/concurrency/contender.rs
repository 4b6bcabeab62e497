//! Contenders for a lock or an election. Each puts a key into the queue for a name, and waits until its key is the
//! oldest.

use std::time::Duration;

use bytes::Bytes;
use quorate_backoff::Backoff;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::response_op::Response;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::local_client::{LocalClient, watch_delete};
use super::request;
use crate::client::hook::Effect;

/// TTL in seconds of the lease granted to a caller that supplies none. It is never renewed. Same as etcd's default
/// session TTL.
const LEASE_TTL_S: i64 = 60;
/// Largest number of attempts to put the key, in case other calls with the same lease put and delete it at the same
/// time.
const MAX_PUT_ATTEMPTS: usize = 3;
/// Backoff between attempts to delete the contender's key.
const DELETE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(1));
/// Largest number of attempts to delete the key. Without a leader, each lasts until the request times out, so this is
/// enough for two hours.
const MAX_DELETE_ATTEMPTS: usize = 1000;

/// The lease of a contender's key.
#[derive(Clone, Copy)]
pub(super) struct Lease {
    pub id: i64,
    /// Whether this RPC granted the lease because the caller supplied none. The caller only learns its ID on success.
    is_owned: bool,
}

impl Lease {
    pub(super) async fn get_or_grant(client: &LocalClient, requested_id: i64) -> Result<Self, Status> {
        Ok(match requested_id {
            0 => Self { id: client.grant(LEASE_TTL_S).await?, is_owned: true },
            id => Self { id, is_owned: false },
        })
    }

    /// Revokes the lease if this call has created it. If that fails, the lease expires by itself.
    pub(super) async fn revoke_if_owned(self, client: &LocalClient) {
        if self.is_owned
            && let Err(error) = client.revoke(self.id).await
        {
            tracing::warn!(lease = format!("{:016x}", self.id), %error, "failed to revoke the lease of a failed lock or election request");
        }
    }
}

/// An acquired lock or a won election.
pub(super) struct Acquired {
    pub key: Bytes,
    /// The key's create revision.
    pub revision: i64,
    pub lease: i64,
    /// Header of the response that confirmed the put of the key.
    pub put_header: Option<pb::ResponseHeader>,
    /// Header of the read that found this key to be the oldest in the queue, and thus the winner.
    pub acquired_header: Option<pb::ResponseHeader>,
    /// Must be attached to the response.
    pub effect: Effect,
}

struct Contender {
    client: LocalClient,
    prefix: Bytes,
    key: Bytes,
    lease: Lease,
    /// Create revision of the key. It determines the position in the queue.
    revision: i64,
    /// Revision at which this call put the key.
    put_revision: i64,
}

/// Result of looking up the key directly ahead in the queue.
struct Predecessor {
    header: Option<pb::ResponseHeader>,
    older: Option<Bytes>,
}

/// Parameters of a contender.
pub(super) struct Params {
    pub name: Bytes,
    /// Lease of the caller; 0 if one must be created.
    pub lease: i64,
    pub value: Bytes,
    /// Error to return if the key is deleted while the caller waits, usually because the lease has expired.
    pub lost_error: fn() -> Status,
}

/// Waits until the caller holds the lock or wins the election. Deletes its key if the RPC fails or is cancelled.
pub(super) async fn contend(client: LocalClient, params: Params) -> Result<Acquired, Status> {
    let cancel = CancellationToken::new();
    let _cancel_on_drop = cancel.clone().drop_guard();
    // Run this as a task, because the key must be deleted even after the caller has disconnected.
    let call = tokio::spawn(run(client, params, cancel));
    call.await.map_err(|error| Status::internal(format!("etcdserver: {error}")))?
}

async fn run(client: LocalClient, params: Params, cancel: CancellationToken) -> Result<Acquired, Status> {
    let lease = Lease::get_or_grant(&client, params.lease).await?;
    let prefix = request::prefix(&params.name);
    let key = request::key(&prefix, lease.id);
    // Don't cancel this step: it would be unknown whether the key exists.
    let enqueued = match enqueue(&client, &prefix, &key, lease.id, &params).await {
        Ok(enqueued) => enqueued,
        Err(status) => {
            lease.revoke_if_owned(&client).await;
            return Err(status);
        }
    };
    let Enqueued { header, put_revision, created, is_first } = enqueued;
    let (revision, is_new) = (created.unwrap_or(put_revision), created.is_none());
    let (acknowledge, mut acknowledged) = mpsc::channel(1);
    let effect = Effect::Acquired { key: key.clone(), lost_error: params.lost_error, acknowledge };
    let won =
        Acquired { key: key.clone(), revision, lease: lease.id, put_header: header, acquired_header: header, effect };
    if is_first && !is_new {
        // An earlier RPC with this lease already won. Return now, so that cancelling this RPC can't delete the key.
        return Ok(won);
    }
    let contender = Contender { client, prefix, key, lease, revision, put_revision };
    let acquire = async {
        if is_first {
            return Ok(won);
        }
        let acquired_header = contender.wait_until_first(params.lost_error).await?;
        Ok(Acquired { acquired_header, ..won })
    };
    let outcome = tokio::select! {
        biased;
        () = cancel.cancelled() => Err(Status::cancelled("context canceled")),
        outcome = acquire => outcome,
    };
    if outcome.is_err() {
        contender.withdraw().await;
    } else if is_new {
        // The request can still fail, while it waits for the audit log. If the key is an earlier request's, that one may
        // have succeeded.
        tokio::spawn(async move {
            if acknowledged.recv().await.is_none() {
                contender.withdraw().await;
            }
        });
    }
    outcome
}

/// Result of putting a key into the queue.
struct Enqueued {
    header: Option<pb::ResponseHeader>,
    /// Revision at which this call put the key.
    put_revision: i64,
    /// Create revision, if the key already existed.
    created: Option<i64>,
    /// Whether no other key is older.
    is_first: bool,
}

/// Joins the queue for a lock or election by putting the caller's key.
///
/// The key may exist already, from an earlier RPC with the same lease. If that RPC fails, it deletes the key unless the
/// mod revision has changed. An existing key is therefore put again, to protect it from that cleanup.
async fn enqueue(
    client: &LocalClient,
    prefix: &Bytes,
    key: &Bytes,
    lease: i64,
    params: &Params,
) -> Result<Enqueued, Status> {
    // Retry, because other RPCs with the same lease may delete the key between the two transactions below.
    for _ in 0..MAX_PUT_ATTEMPTS {
        let mut txn = client.txn(request::enqueue(prefix, key, params.value.clone(), lease)).await?;
        let created = match txn.succeeded {
            true => None,
            false => first_kv(&txn, 0)?.map(|own| own.create_revision),
        };
        if let Some(created) = created {
            txn = client.txn(request::enqueue_existing(prefix, key, created, params.value.clone(), lease)).await?;
        }
        if txn.succeeded {
            let put_revision = txn.header.map(|header| header.revision).unwrap_or_default();
            let oldest = first_kv(&txn, 1)?.map(|oldest| oldest.create_revision);
            let is_first = oldest.is_none_or(|oldest| oldest == created.unwrap_or(put_revision));
            return Ok(Enqueued { header: txn.header, put_revision, created, is_first });
        }
    }
    Err((params.lost_error)())
}

impl Contender {
    /// Waits until there is no older key. Returns the header of the response that showed this.
    async fn wait_until_first(&self, lost_error: fn() -> Status) -> Result<Option<pb::ResponseHeader>, Status> {
        loop {
            let Predecessor { header, older } = self.find_older(lost_error).await?;
            let Some(older) = older else { return Ok(header) };
            let next = header.map(|header| header.revision).unwrap_or_default() + 1;
            let watched = [older, self.key.clone()].map(|key| watch_delete(key, next)).into();
            // The event is only a wakeup: the next lookup reads the current state.
            self.client.watch(watched).await?.next().await?;
        }
    }

    async fn find_older(&self, lost_error: fn() -> Status) -> Result<Predecessor, Status> {
        let response = self.client.txn(request::find_older(&self.prefix, &self.key, self.revision)).await?;
        if !response.succeeded {
            return Err(lost_error());
        }
        Ok(Predecessor { header: response.header, older: first_kv(&response, 0)?.map(|pair| pair.key) })
    }

    /// Deletes the key, unless a later RPC with the same lease has rewritten it. A failed delete is retried in the
    /// background: an orphaned key would eventually acquire the lock and hold it for as long as its lease is renewed.
    async fn withdraw(self) {
        if self.lease.is_owned {
            return self.lease.revoke_if_owned(&self.client).await;
        }
        let Err(error) = self.delete_key().await else { return };
        tracing::warn!(
            lease = format!("{:016x}", self.lease.id),
            %error,
            "failed to delete the key of an aborted lock or election request"
        );
        tokio::spawn(async move {
            let mut backoff = DELETE_BACKOFF;
            for _ in 1..MAX_DELETE_ATTEMPTS {
                backoff.wait().await;
                if self.delete_key().await.is_ok() {
                    return;
                }
            }
        });
    }

    /// Deletes the key with the permissions of `root`, because the caller's token may have expired while the caller
    /// waited.
    async fn delete_key(&self) -> Result<(), Status> {
        self.client.txn_as_root(request::withdraw(&self.key, self.put_revision)).await
    }
}

/// Returns the first key-value pair of the range response at index `index` in a transaction response.
pub(super) fn first_kv(txn: &pb::TxnResponse, index: usize) -> Result<Option<KeyValue>, Status> {
    let Some(Response::ResponseRange(range)) = txn.responses.get(index).and_then(|op| op.response.as_ref()) else {
        return Err(crate::status::wrong_response());
    };
    let pair = range.kvs.first().map(|pair| pair.decode()).transpose();
    pair.map_err(|error| Status::internal(format!("etcdserver: a pair can't be read: {error}")))
}
