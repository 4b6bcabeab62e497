//! Fills a cluster with keys and leases.

use std::ops::Range;

use etcd_client::{Client, LeaseGrantOptions, PutOptions, Txn, TxnOp};
use futures::{StreamExt, TryStreamExt};
use quorate_e2e::Error;
use quorate_e2e::member::connect;
use rand::Rng;

pub const VALUE_BYTES: usize = 4 << 10;
/// With its key, such a value fills one page of a snapshot file. A value of 4 KiB would take two.
pub const PAGE_VALUE_BYTES: usize = 4000;
/// Number of 4 KiB values per transaction.
const VALUES_PER_TXN: usize = 32;
/// Large values repeat after this many, which is beyond the window of LZ4 and zstd. Generating each would limit the rate.
const DISTINCT_VALUES: usize = 8192;
/// Maximum number of operations in a transaction.
const MAX_TXN_OPS: usize = 128;
const CONCURRENT_TXNS: usize = 32;
/// Number of concurrent calls that grant or revoke leases, and of connections for them.
const CONCURRENT_LEASE_RPCS: usize = 512;
const CONNECTIONS: usize = 8;

/// Writes `mib` MiB of values of 4 KiB, each under its own key. They are random, so they can't be compressed.
pub async fn fill(client: &Client, mib: usize) -> Result<(), Error> {
    put_large(client, mib * (1 << 20) / VALUE_BYTES, VALUE_BYTES).await
}

/// Writes a random value of a few KiB under the [`key`] of each number in `0..keys`.
pub async fn put_large(client: &Client, keys: usize, value_bytes: usize) -> Result<(), Error> {
    let pool = random(DISTINCT_VALUES * value_bytes);
    let value = |number: usize| &pool[number % DISTINCT_VALUES * value_bytes..][..value_bytes];
    put_all(client, keys, VALUES_PER_TXN, |number| TxnOp::put(key(number), value(number), None)).await
}

pub fn key(number: usize) -> String {
    format!("fill/{number:012}")
}

/// Writes `put(n)` for each `n` in `0..keys`, batched into transactions of maximum size.
pub async fn put_small(client: &Client, keys: usize, put: impl Fn(usize) -> TxnOp) -> Result<(), Error> {
    put_all(client, keys, MAX_TXN_OPS, put).await
}

/// The same for values of any size, in transactions of about 128 KiB.
pub async fn put_sized(client: &Client, keys: usize, bytes: usize, put: impl Fn(usize) -> TxnOp) -> Result<(), Error> {
    put_all(client, keys, (VALUES_PER_TXN * VALUE_BYTES / bytes).clamp(1, MAX_TXN_OPS), put).await
}

async fn put_all(client: &Client, keys: usize, puts: usize, put: impl Fn(usize) -> TxnOp) -> Result<(), Error> {
    let transactions = futures::stream::iter((0..keys).step_by(puts)).map(|first| {
        let puts: Vec<TxnOp> = (first..keys.min(first + puts)).map(&put).collect();
        let mut client = client.clone();
        async move { client.txn(Txn::new().and_then(puts)).await.map(drop).map_err(Error::client("filling")) }
    });
    transactions.buffer_unordered(CONCURRENT_TXNS).try_collect().await
}

/// Returns a value that can't be compressed.
pub fn random(bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    rand::rng().fill_bytes(&mut value);
    value
}

/// Returns connections to a member for [`grant`] and [`revoke`].
pub async fn connections(endpoint: &str) -> Result<Vec<Client>, Error> {
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(connect(&[endpoint.to_owned()]).await?);
    }
    Ok(clients)
}

/// Grants leases with these ids, approximately in their order.
pub async fn grant(clients: &[Client], ids: Range<i64>, seconds: i64) -> Result<(), Error> {
    let calls = futures::stream::iter(ids.zip(clients.iter().cycle())).map(|(id, client)| {
        let mut client = client.clone();
        let id = LeaseGrantOptions::new().with_id(id);
        async move { client.lease_grant(seconds, Some(id)).await.map(drop).map_err(Error::client("granting leases")) }
    });
    calls.buffer_unordered(CONCURRENT_LEASE_RPCS).try_collect().await
}

/// Revokes leases, which deletes their keys.
pub async fn revoke(clients: &[Client], ids: Range<i64>) -> Result<(), Error> {
    let calls = futures::stream::iter(ids.zip(clients.iter().cycle())).map(|(id, client)| {
        let mut client = client.clone();
        async move { client.lease_revoke(id).await.map(drop).map_err(Error::client("revoking leases")) }
    });
    calls.buffer_unordered(CONCURRENT_LEASE_RPCS).try_collect().await
}

/// Puts a key for each of these leases.
pub async fn attach(client: &Client, ids: Range<i64>) -> Result<(), Error> {
    let leases = (ids.end - ids.start) as usize;
    put_small(client, leases, |at| {
        let lease = ids.start + at as i64;
        TxnOp::put(format!("lease/{lease}"), "value", Some(PutOptions::new().with_lease(lease)))
    })
    .await
}
