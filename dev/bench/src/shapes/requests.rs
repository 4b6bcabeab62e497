//! Clients that repeat one kind of range, transaction or lease request.

use std::cell::Cell;
use std::fmt;
use std::time::{Duration, Instant};

use etcd_client::{
    Client, CompactionOptions, Compare, CompareOp, DeleteOptions, GetOptions, LeaseTimeToLiveOptions, PutOptions,
    SortOrder, SortTarget, Txn, TxnOp,
};
use futures::future::try_join_all;
use quorate_e2e::Error;
use quorate_e2e::cluster::Cluster;
use rand::RngExt;
use rand::rngs::StdRng;

use super::{CPU, Figures, TIME, log_uniform, options};
use crate::driver::figures::{costs, until_idle};
use crate::driver::fill::{self, key};
use crate::report::markdown::thousands;

const DURATION: Duration = Duration::from_secs(1);
const MAX_KEYS: usize = 100_000;
const MAX_STORED_BYTES: usize = 100 << 20;
/// Bounds of one request, and of the responses that the clients wait for together.
const MAX_REQUEST_BYTES: usize = 1 << 20;
const MAX_PENDING_BYTES: usize = 200 << 20;
const TTL_SECONDS: i64 = 3600;

pub struct RequestShape {
    keys: usize,
    value_bytes: usize,
    clients: usize,
    /// Whether all but every thousandth key are deleted at once, and compacted.
    is_mostly_deleted: bool,
    request: Request,
}

enum Request {
    Range {
        keys: usize,
        limit: usize,
        form: Form,
        is_serializable: bool,
        is_in_past: bool,
    },
    /// Compares, puts and reads keys. The branch that never runs lists `skipped_keys`.
    Txn {
        compares: usize,
        puts: usize,
        gets: usize,
        skipped_keys: usize,
    },
    /// Grants a lease, attaches keys, renews it, lists its keys, and revokes it.
    Lease {
        keys: usize,
        renewals: usize,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Values,
    KeysOnly,
    CountOnly,
    ByModRevision,
    Descending,
}

impl RequestShape {
    fn draw(random: &mut StdRng, request: impl FnOnce(&mut StdRng, usize, usize) -> Request) -> Self {
        let value_bytes = log_uniform(random, 10, 300_000);
        let keys = log_uniform(random, 100, MAX_KEYS.min(MAX_STORED_BYTES / value_bytes));
        let (clients, request) = (log_uniform(random, 1, 200), request(random, keys, value_bytes));
        Self { keys, value_bytes, clients, is_mostly_deleted: false, request }
    }

    pub fn range(random: &mut StdRng) -> Self {
        let is_mostly_deleted = random.random_bool(0.2);
        let mut shape = Self::draw(random, |random, keys, _| Request::Range {
            keys: if is_mostly_deleted { keys } else { log_uniform(random, 1, keys) },
            limit: if random.random_bool(0.4) { log_uniform(random, 1, 500) } else { 0 },
            form: [Form::Values, Form::Values, Form::KeysOnly, Form::CountOnly, Form::ByModRevision, Form::Descending]
                [random.random_range(0..6)],
            is_serializable: random.random_bool(0.3),
            is_in_past: random.random_bool(0.3),
        });
        if let Request::Range { keys, .. } = shape.request {
            shape.clients = shape.clients.min(MAX_PENDING_BYTES / (keys * (shape.value_bytes + 200))).max(1);
        }
        Self { is_mostly_deleted, ..shape }
    }

    pub fn txn(random: &mut StdRng) -> Self {
        Self::draw(random, |random, keys, value_bytes| {
            let mut up_to = |high: usize| log_uniform(random, 1, high + 1) - 1;
            let pairs = (MAX_REQUEST_BYTES / value_bytes).min(60);
            Request::Txn { compares: up_to(60), puts: up_to(pairs), gets: up_to(pairs), skipped_keys: up_to(keys) }
        })
    }

    pub fn lease(random: &mut StdRng) -> Self {
        Self::draw(random, |random, _, value_bytes| Request::Lease {
            keys: log_uniform(random, 1, (MAX_REQUEST_BYTES / value_bytes).min(128) + 1) - 1,
            renewals: log_uniform(random, 1, 100),
        })
    }

    pub async fn run(&self, cluster: &mut Cluster) -> Result<Figures, Error> {
        let (clients, value) =
            (fill::connections(&cluster.member(0).endpoint()).await?, fill::random(self.value_bytes));
        fill::put_sized(&clients[0], self.keys, value.len(), |number| TxnOp::put(key(number), &value[..], None))
            .await?;
        let past = self.age(clients[0].clone()).await.map_err(Error::client("preparing the keys"))?;
        until_idle(cluster).await?;
        let (before, started, requests) = (costs(cluster)?.cpu_seconds, Instant::now(), Cell::new(0));
        let repeat = async |number: usize| {
            let mut client = clients[number % clients.len()].clone();
            while started.elapsed() < DURATION {
                self.send(&mut client, &value, past).await.map_err(Error::client("a request"))?;
                requests.set(requests.get() + 1);
            }
            Ok::<_, Error>(())
        };
        try_join_all((0..self.clients).map(repeat)).await?;
        let seconds = [(TIME, started.elapsed().as_secs_f64()), (CPU, costs(cluster)?.cpu_seconds - before)];
        Ok(seconds.map(|(metric, seconds)| (metric, 1e6 * seconds / f64::from(requests.get()))).into())
    }

    /// Gives the keys a history, and returns a revision in it.
    async fn age(&self, mut client: Client) -> Result<i64, etcd_client::Error> {
        if self.is_mostly_deleted {
            let gap = |first| TxnOp::delete(key(first + 1), Some(DeleteOptions::new().with_range(key(first + 1000))));
            let deleted =
                client.txn(Txn::new().and_then(Vec::from_iter((0..self.keys).step_by(1000).map(gap)))).await?;
            let revision = deleted.header().map_or(0, |header| header.revision());
            client.compact(revision, Some(CompactionOptions::new().with_physical())).await?;
        }
        Ok(client.put(key(0), "", None).await?.header().map_or(0, |header| header.revision() - 1))
    }

    async fn send(&self, client: &mut Client, value: &[u8], past: i64) -> Result<(), etcd_client::Error> {
        let first = rand::random_range(0..self.keys);
        let nth = |offset: usize| key((first + offset) % self.keys);
        let mut kv = client.kv_client().max_decoding_message_size(usize::MAX);
        match self.request {
            Request::Range { keys, limit, form, is_serializable, is_in_past } => {
                let first = first.min(self.keys - keys);
                let options = form.options().with_range(key(first + keys)).with_limit(limit as i64);
                let options = if is_serializable { options.with_serializable() } else { options };
                kv.get(key(first), Some(options.with_revision(if is_in_past { past } else { 0 }))).await.map(drop)
            }
            Request::Txn { compares, puts, gets, skipped_keys } => {
                let when = (0..compares).map(|at| Compare::version(nth(at), CompareOp::Greater, 0));
                let puts = (0..puts).map(|at| TxnOp::put(nth(at), value, None));
                let then = puts.chain((0..gets).map(|at| TxnOp::get(nth(at), None)));
                let skipped = TxnOp::get(key(0), Some(GetOptions::new().with_range(key(skipped_keys))));
                let txn = Txn::new().when(Vec::from_iter(when)).and_then(Vec::from_iter(then));
                kv.txn(txn.or_else([skipped])).await.map(drop)
            }
            Request::Lease { keys, renewals } => use_lease(client, keys, renewals, value).await,
        }
    }
}

async fn use_lease(client: &mut Client, keys: usize, renewals: usize, value: &[u8]) -> Result<(), etcd_client::Error> {
    let id = client.lease_grant(TTL_SECONDS, None).await?.id();
    let put = |at| TxnOp::put(format!("{id}/{at}"), value, Some(PutOptions::new().with_lease(id)));
    client.txn(Txn::new().and_then(Vec::from_iter((0..keys).map(put)))).await?;
    let (mut keeper, mut responses) = client.lease_keep_alive(id).await?;
    for _ in 1..renewals {
        keeper.keep_alive().await?;
        responses.message().await?;
    }
    client.lease_time_to_live(id, Some(LeaseTimeToLiveOptions::new().with_keys())).await?;
    client.lease_revoke(id).await.map(drop)
}

impl Form {
    fn options(self) -> GetOptions {
        let options = GetOptions::new();
        match self {
            Self::Values => options,
            Self::KeysOnly => options.with_keys_only(),
            Self::CountOnly => options.with_count_only(),
            Self::ByModRevision => options.with_sort(SortTarget::Mod, SortOrder::Ascend),
            Self::Descending => options.with_sort(SortTarget::Key, SortOrder::Descend),
        }
    }
}

impl fmt::Display for RequestShape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [keys, bytes] = [self.keys, self.value_bytes].map(|number| thousands(number as u64));
        write!(f, "{} clients, {keys} keys of {bytes} bytes, ", self.clients)?;
        match self.request {
            Request::Range { keys, limit, form, is_serializable, is_in_past } => {
                let options = options([
                    (limit > 0, &format!("limit {limit}")),
                    (form != Form::Values, &format!("{form:?}")),
                    (is_serializable, "serializable"),
                    (is_in_past, "at a past revision"),
                    (self.is_mostly_deleted, "mostly deleted"),
                ]);
                write!(f, "ranges of {keys} keys{options}")
            }
            Request::Txn { compares, puts, gets, skipped_keys } => {
                write!(f, "transactions of {compares} compares, {puts} puts and {gets} gets, else {skipped_keys} keys")
            }
            Request::Lease { keys, renewals } => write!(f, "leases with {keys} keys and {renewals} renewals"),
        }
    }
}
