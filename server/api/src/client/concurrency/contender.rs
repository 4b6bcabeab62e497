//! Contenders for a lock or an election. Each puts a key into the queue for a name, and waits until its key is the oldest.

use std::time::Duration;

use bytes::Bytes;
use quorate_backoff::Backoff;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::response_op::Response;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::caller::{Caller, deletion};
use super::request;

/// TTL in seconds of the lease granted to a caller that supplies none. It is never renewed. Same as etcd's default
/// session TTL.
const LEASE_TTL_S: i64 = 60;
/// Largest number of attempts to put the key, in case other calls with the same lease put and delete it at the same time.
const ATTEMPTS: usize = 3;
/// Backoff between attempts to delete the contender's key.
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(1));
/// Largest number of attempts to delete the key. Without a leader, each lasts until the request times out, so this is enough for two
/// hours.
const DELETIONS: usize = 1000;

/// The lease of a contender's key.
#[derive(Clone, Copy)]
pub(super) struct Lease {
    pub id: i64,
    /// Whether this RPC granted the lease because the caller supplied none. The caller only learns its ID on success.
    is_made: bool,
}

impl Lease {
    pub(super) async fn of(caller: &Caller, given: i64) -> Result<Self, Status> {
        Ok(match given {
            0 => Self { id: caller.grant(LEASE_TTL_S).await?, is_made: true },
            id => Self { id, is_made: false },
        })
    }

    /// Revokes the lease if this call has created it. If that fails, the lease expires by itself.
    pub(super) async fn give_back(self, caller: &Caller) {
        if self.is_made
            && let Err(error) = caller.revoke(self.id).await
        {
            tracing::warn!(lease = format!("{:016x}", self.id), %error, "failed to revoke the lease of a failed lock or election request");
        }
    }
}

/// An acquired lock or a won election.
pub(super) struct Won {
    pub key: Bytes,
    /// The key's create revision.
    pub revision: i64,
    pub lease: i64,
    /// Header of the response that confirmed the put of the key.
    pub entered: Option<pb::ResponseHeader>,
    /// Header of the response that showed no older key.
    pub seen: Option<pb::ResponseHeader>,
}

struct Contender {
    caller: Caller,
    prefix: Bytes,
    key: Bytes,
    lease: Lease,
    /// Create revision of the key. It determines the position in the queue.
    revision: i64,
    /// Revision at which this call put the key.
    put_at: i64,
}

/// Result of looking up the key directly ahead in the queue.
struct Look {
    header: Option<pb::ResponseHeader>,
    older: Option<Bytes>,
}

/// Parameters of a contender.
pub(super) struct Entry {
    pub name: Bytes,
    /// Lease of the caller; 0 if one must be created.
    pub lease: i64,
    pub value: Bytes,
    /// Error to return if the key is deleted while the caller waits, usually because the lease has expired.
    pub lost: fn() -> Status,
}

/// Waits until the caller has won. If the call fails or the caller disconnects, the key is deleted.
pub(super) async fn contend(caller: Caller, entry: Entry) -> Result<Won, Status> {
    let gone = CancellationToken::new();
    let _present = gone.clone().drop_guard();
    // Run this as a task, because the key must be deleted even after the caller has disconnected.
    let call = tokio::spawn(run(caller, entry, gone));
    call.await.map_err(|error| Status::internal(format!("etcdserver: {error}")))?
}

async fn run(caller: Caller, entry: Entry, gone: CancellationToken) -> Result<Won, Status> {
    let lease = Lease::of(&caller, entry.lease).await?;
    let prefix = request::prefix(&entry.name);
    let key = request::key(&prefix, lease.id);
    // Don't cancel this step: it would be unknown whether the key exists.
    let entered = match enter(&caller, &prefix, &key, lease.id, &entry).await {
        Ok(entered) => entered,
        Err(status) => {
            lease.give_back(&caller).await;
            return Err(status);
        }
    };
    let Entered { header, put_at, created, is_first } = entered;
    let (revision, is_new) = (created.unwrap_or(put_at), created.is_none());
    let won = Won { key: key.clone(), revision, lease: lease.id, entered: header, seen: header };
    if is_first && !is_new {
        // The key had already won before this call. Return here, so that a failure of this call doesn't delete it.
        return Ok(won);
    }
    let contender = Contender { caller, prefix, key, lease, revision, put_at };
    let turn = async {
        if is_first {
            return Ok(won);
        }
        let seen = contender.turn(entry.lost).await?;
        Ok(Won { seen, ..won })
    };
    let outcome = tokio::select! {
        biased;
        () = gone.cancelled() => Err(Status::cancelled("context canceled")),
        outcome = turn => outcome,
    };
    if outcome.is_err() {
        contender.withdraw().await;
    }
    outcome
}

/// Result of putting a key into the queue.
struct Entered {
    header: Option<pb::ResponseHeader>,
    /// Revision at which this call put the key.
    put_at: i64,
    /// Create revision, if the key already existed.
    created: Option<i64>,
    /// Whether no other key is older.
    is_first: bool,
}

/// Puts the contender's key. An existing key is rewritten to bump its mod revision, which stops an earlier RPC with the
/// same key from deleting it on failure.
async fn enter(caller: &Caller, prefix: &Bytes, key: &Bytes, lease: i64, entry: &Entry) -> Result<Entered, Status> {
    // The key may be deleted before the second transaction, and be put again before the next attempt.
    for _ in 0..ATTEMPTS {
        let mut txn = caller.txn(request::enter(prefix, key, entry.value.clone(), lease)).await?;
        let created = match txn.succeeded {
            true => None,
            false => first_pair(&txn, 0)?.map(|own| own.create_revision),
        };
        if let Some(created) = created {
            txn = caller.txn(request::enter_again(prefix, key, created, entry.value.clone(), lease)).await?;
        }
        if txn.succeeded {
            let put_at = txn.header.map(|header| header.revision).unwrap_or_default();
            let oldest = first_pair(&txn, 1)?.map(|oldest| oldest.create_revision);
            let is_first = oldest.is_none_or(|oldest| oldest == created.unwrap_or(put_at));
            return Ok(Entered { header: txn.header, put_at, created, is_first });
        }
    }
    Err((entry.lost)())
}

impl Contender {
    /// Waits until there is no older key. Returns the header of the response that showed this.
    async fn turn(&self, lost: fn() -> Status) -> Result<Option<pb::ResponseHeader>, Status> {
        loop {
            let Look { header, older } = self.find_older(lost).await?;
            let Some(older) = older else { return Ok(header) };
            let next = header.map(|header| header.revision).unwrap_or_default() + 1;
            let watched = [older, self.key.clone()].map(|key| deletion(key, next)).into();
            // The event is only a wakeup: the next lookup reads the current state.
            self.caller.watch(watched).await?.next().await?;
        }
    }

    async fn find_older(&self, lost: fn() -> Status) -> Result<Look, Status> {
        let look = self.caller.txn(request::find_older(&self.prefix, &self.key, self.revision)).await?;
        if !look.succeeded {
            return Err(lost());
        }
        Ok(Look { header: look.header, older: first_pair(&look, 0)?.map(|pair| pair.key) })
    }

    /// Deletes the key, unless a later RPC with the same lease has rewritten it. A failed delete is retried in the
    /// background: an orphaned key would eventually acquire the lock and hold it for as long as its lease is renewed.
    async fn withdraw(self) {
        if self.lease.is_made {
            return self.lease.give_back(&self.caller).await;
        }
        let Err(error) = self.delete_key().await else { return };
        tracing::warn!(
            lease = format!("{:016x}", self.lease.id),
            %error,
            "failed to delete the key of an aborted lock or election request"
        );
        tokio::spawn(async move {
            let mut backoff = RETRY;
            for _ in 1..DELETIONS {
                backoff.wait().await;
                if self.delete_key().await.is_ok() {
                    return;
                }
            }
        });
    }

    /// Deletes the key with the permissions of `root`, because the caller's token may have expired while the caller waited.
    async fn delete_key(&self) -> Result<(), Status> {
        self.caller.txn_as_root(request::withdraw(&self.key, self.put_at)).await
    }
}

/// Returns the first key-value pair of the range response at index `at` in a transaction response.
pub(super) fn first_pair(txn: &pb::TxnResponse, at: usize) -> Result<Option<KeyValue>, Status> {
    let Some(Response::ResponseRange(range)) = txn.responses.get(at).and_then(|answer| answer.response.as_ref()) else {
        return Err(Status::internal("etcdserver: unexpected response type for the request"));
    };
    let pair = range.kvs.first().map(|pair| pair.decode()).transpose();
    pair.map_err(|error| Status::internal(format!("etcdserver: a pair can't be read: {error}")))
}
