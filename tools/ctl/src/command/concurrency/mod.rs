//! Distributed locks (mutexes) and leader elections, compatible with etcd's `concurrency` package. Each client creates
//! a leased key under a shared prefix, and the key with the lowest create revision wins.

mod contender;
mod observer;
mod session;
mod signals;
pub(super) mod supervisor;

use bytes::Bytes;
use quorate_client::Client;
use quorate_client::failure::Failure;
use quorate_proto::etcdserverpb::ResponseHeader;

pub(super) use contender::{Contender, SESSION_EXPIRED};
pub(super) use observer::ElectionObserver;
pub(super) use session::LeaseSession;
pub(super) use signals::Signals;

/// Waits for the lock or the leadership, runs `hold`, and releases it. Fails with `expired` if the lease ends first.
pub(super) async fn contend(
    mut client: Client,
    name: &[u8],
    value: Bytes,
    ttl: i64,
    expired: &'static str,
    hold: impl AsyncFnOnce(ResponseHeader, &mut Contender, &mut LeaseSession, &mut Signals) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut lease = LeaseSession::open(&mut client, ttl).await?;
    let mut signals = Signals::listen()?;
    let mut contender = Contender::new(&client, name, lease.lease());
    let acquired = tokio::select! {
        acquired = contender.acquire(value) => match acquired {
            Ok(header) => header.ok_or_else(|| Failure::error(expired)),
            Err(error) => Err(error.into()),
        },
        () = signals.next() => Err(Failure::error("context canceled")),
        () = lease.expired() => Err(Failure::error(expired)),
    };
    let result = match acquired {
        Ok(header) => hold(header, &mut contender, &mut lease, &mut signals).await,
        Err(failure) => Err(failure),
    };
    if lease.is_expired() {
        return result;
    }
    let released = contender.release().await;
    lease.close().await;
    result?;
    Ok(released?)
}

/// Waits until the lock or the leadership that was held at `revision` is lost, or is about to be.
pub(super) async fn lost(contender: &mut Contender, lease: &mut LeaseSession, revision: i64) {
    tokio::select! {
        () = contender.deleted(revision) => {}
        () = lease.ending() => {}
    }
}
