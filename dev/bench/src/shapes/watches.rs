//! Writers, and streams that must get all their events.

use std::fmt;
use std::time::Instant;

use etcd_client::{Client, TxnOp};
use futures::future::try_join_all;
use quorate_e2e::Error;
use quorate_e2e::cluster::Cluster;
use quorate_proto::etcdserverpb::WatchCreateRequest;
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::stream::{Connection, Stream};
use super::{CPU, Figures, TIME, TIMEOUT, log_uniform, options};
use crate::driver::figures::{costs, ensure_eq, until_idle};
use crate::driver::fill;
use crate::report::markdown::thousands;
use crate::report::table::{higher, lower};

/// Bounds of a random shape, within which etcd needs a few seconds.
const MAX_STORED_BYTES: usize = 100 << 20;
const MAX_DELIVERED_BYTES: usize = 400 << 20;
const MAX_DELIVERED_EVENTS: usize = 600_000;
const MAX_WATCHERS: usize = 30_000;
/// The JSON gateway is about this much slower.
const JSON_FACTOR: usize = 8;
const BACKLOG_WRITERS: usize = 256;
const STREAMS_PER_CONNECTION: usize = 100;

#[derive(Clone, Copy)]
pub struct WatchShape {
    value_bytes: usize,
    prefixes: usize,
    keys_per_prefix: usize,
    /// The writes before the watchers start, which they resume from, and those while they run.
    backlog: usize,
    writes: usize,
    writers: usize,
    /// Whether the watchers also get the puts that have created the keys.
    starts_at_revision_1: bool,
    deletion_share: f64,
    streams: usize,
    watchers_per_stream: usize,
    /// Further streams that nobody reads.
    stalled_streams: usize,
    range: Range,
    filter: Option<FilterType>,
    prev_kv: bool,
    is_json: bool,
}

/// What each watcher watches. The watchers are spread over all keys or prefixes.
#[derive(Clone, Copy, Debug)]
enum Range {
    Key,
    Prefix,
    All,
}

#[derive(Clone, Copy)]
struct Write {
    key: usize,
    is_deletion: bool,
}

impl WatchShape {
    const ONE_WATCHER: Self = Self {
        value_bytes: 1000,
        prefixes: 1,
        keys_per_prefix: 1,
        backlog: 0,
        writes: 0,
        writers: 1,
        starts_at_revision_1: false,
        deletion_share: 0.0,
        streams: 1,
        watchers_per_stream: 1,
        stalled_streams: 0,
        range: Range::Prefix,
        filter: None,
        prev_kv: false,
        is_json: false,
    };

    /// Returns the shapes of the benchmark `watches`.
    pub fn named(scale: f64) -> [(&'static str, Self); 5] {
        let (one, scaled) = (Self::ONE_WATCHER, |writes: usize| (writes as f64 * scale) as usize);
        let pods = Self { value_bytes: 20_000, keys_per_prefix: scaled(10_000), prev_kv: true, ..one };
        let resumed = Self { backlog: scaled(40_000), prefixes: 200, keys_per_prefix: 20, ..one };
        let per_key = Self { keys_per_prefix: 250, range: Range::Key, ..resumed };
        let created = Self { value_bytes: 200, prefixes: 100, keys_per_prefix: scaled(2000), ..one };
        let fan_out = Self { value_bytes: 256, streams: 100, watchers_per_stream: 10, ..one };
        [
            ("a `prev_kv` watcher beside 100 writers of 20 KB", Self { writers: 100, writes: scaled(20_000), ..pods }),
            ("1,000 streams resume 40,000 revisions back", Self { streams: 1000, ..resumed }),
            ("one stream with 50,000 watchers resumes", Self { watchers_per_stream: 50_000, ..per_key }),
            (
                "100 streams read 200,000 keys from revision 1",
                Self { streams: 100, starts_at_revision_1: true, ..created },
            ),
            ("a million events, for 1,000 watchers", Self { writes: scaled(1000), ..fan_out }),
        ]
    }

    pub fn draw(random: &mut StdRng) -> Self {
        let (value_bytes, is_json) = (log_uniform(random, 100, 1_000_000), random.random_bool(0.15));
        let max_writes = (MAX_STORED_BYTES / value_bytes).min(20_000);
        let prefixes = log_uniform(random, 1, (max_writes / 2).min(1000));
        let (streams, writers) = (log_uniform(random, 1, 1000), log_uniform(random, 1, 200));
        let has_many = !is_json && random.random_bool(0.5);
        let mut shape = Self {
            value_bytes,
            prefixes,
            keys_per_prefix: log_uniform(random, 1, max_writes / prefixes),
            writers,
            deletion_share: [0.0, 0.1, 0.5][random.random_range(0..3)],
            streams,
            watchers_per_stream: if has_many { log_uniform(random, 1, MAX_WATCHERS / streams) } else { 1 },
            stalled_streams: if random.random_bool(0.25) { log_uniform(random, 1, 50) } else { 0 },
            range: [Range::Key, Range::Prefix, Range::Prefix, Range::All][random.random_range(0..4)],
            filter: [Some(FilterType::Noput), Some(FilterType::Nodelete), None, None, None][random.random_range(0..5)],
            prev_kv: random.random_bool(0.5),
            is_json,
            ..Self::ONE_WATCHER
        };
        if shape.filter == Some(FilterType::Noput) {
            // Without any event, the measurement would end before the server has read the history.
            shape.deletion_share = shape.deletion_share.max(0.1);
        }
        while shape.affordable_writes() < 20.0 {
            match shape.watchers_per_stream {
                1 => shape.streams /= 2,
                _ => shape.watchers_per_stream /= 2,
            }
        }
        let all = max_writes.min(shape.affordable_writes() as usize);
        shape.backlog = [0, all / 2, all][random.random_range(0..3)];
        // Each writer waits for an fsync.
        shape.writes = (all - shape.backlog).min(1000 * writers.isqrt());
        shape.starts_at_revision_1 = random.random_bool(0.3) && shape.keys() <= all;
        shape
    }

    fn affordable_writes(&self) -> f64 {
        let event_bytes = self.value_bytes * (1 + usize::from(self.prev_kv));
        let events = MAX_DELIVERED_EVENTS.min(MAX_DELIVERED_BYTES / event_bytes);
        let events = events as f64 / if self.is_json { JSON_FACTOR as f64 } else { 1.0 };
        events * self.ranges() as f64 / (self.streams * self.watchers_per_stream) as f64
    }

    fn keys(&self) -> usize {
        self.prefixes * self.keys_per_prefix
    }

    fn key(&self, number: usize) -> String {
        format!("/registry/{:04}/{:06}", number % self.prefixes, number / self.prefixes)
    }

    /// Returns the number of different ranges. Key or watcher `n` belongs to range `n` modulo this number.
    fn ranges(&self) -> usize {
        match self.range {
            Range::Key => self.keys(),
            Range::Prefix => self.prefixes,
            Range::All => 1,
        }
    }

    fn watchers(&self, stream: usize) -> std::ops::Range<usize> {
        stream * self.watchers_per_stream..(stream + 1) * self.watchers_per_stream
    }

    fn request(&self, watcher: usize, start_revision: i64) -> WatchCreateRequest {
        let number = watcher % self.ranges();
        let (key, range_end) = match self.range {
            Range::Key => (self.key(number), String::new()),
            Range::Prefix => (format!("/registry/{number:04}/"), format!("/registry/{number:04}0")),
            Range::All => ("/registry/".to_owned(), "/registry0".to_owned()),
        };
        let (key, range_end, filters) = (key.into(), range_end.into(), Vec::from_iter(self.filter.map(i32::from)));
        WatchCreateRequest { key, range_end, start_revision, filters, prev_kv: self.prev_kv, ..Default::default() }
    }

    /// Returns all writes, which are the same for both servers. Each has an event.
    fn plan(&self) -> Vec<Write> {
        let (mut random, mut exists) = (StdRng::seed_from_u64(0), vec![true; self.keys()]);
        let write = |_| {
            let key = random.random_range(0..self.keys());
            exists[key] = !(exists[key] && random.random_bool(self.deletion_share));
            Write { key, is_deletion: !exists[key] }
        };
        (0..self.backlog + self.writes).map(write).collect()
    }

    /// Returns the number of events that each stream must get.
    fn expected_events(&self, plan: &[Write]) -> Vec<usize> {
        let mut by_range = vec![0; self.ranges()];
        let creations =
            (0..self.keys()).filter(|_| self.starts_at_revision_1).map(|key| Write { key, is_deletion: false });
        for Write { key, is_deletion } in creations.chain(plan.iter().copied()) {
            let dropped_by = if is_deletion { FilterType::Nodelete } else { FilterType::Noput };
            by_range[key % self.ranges()] += usize::from(self.filter != Some(dropped_by));
        }
        let events = |stream| self.watchers(stream).map(|watcher| by_range[watcher % self.ranges()]).sum();
        (0..self.streams).map(events).collect()
    }

    pub async fn run(&self, cluster: &mut Cluster) -> Result<Figures, Error> {
        let (endpoint, value, plan) = (cluster.member(0).endpoint(), fill::random(self.value_bytes), self.plan());
        let clients = fill::connections(&endpoint).await?;
        fill::put_sized(&clients[0], self.keys(), value.len(), |key| TxnOp::put(self.key(key), &value[..], None))
            .await?;
        let start = if self.starts_at_revision_1 { 1 } else { cluster.common_revision().await? + 1 };
        let (backlog, writes) = plan.split_at(self.backlog);
        self.write(&clients, backlog, BACKLOG_WRITERS, &value).await?;
        until_idle(cluster).await?;

        let expected = self.expected_events(&plan);
        let (before, started) = (costs(cluster)?.cpu_seconds, Instant::now());
        let measured = tokio::time::timeout(TIMEOUT, async {
            let _stalled = self.open(&endpoint, self.stalled_streams, start).await?;
            let (_connections, mut streams) = self.open(&endpoint, self.streams, start).await?;
            // A writer that didn't wait for the watchers would turn some of its writes into a backlog.
            let is_created = |counts: super::stream::Counts| counts.created == self.watchers_per_stream;
            try_join_all(streams.iter_mut().map(|stream| stream.read_until(is_created))).await?;
            let writing = async {
                let started = Instant::now();
                self.write(&clients, writes, self.writers, &value).await.map(|()| (started.elapsed(), Instant::now()))
            };
            let reads = streams.into_iter().zip(expected).map(|(stream, events)| tokio::spawn(read(stream, events)));
            let reading = async {
                let results = try_join_all(Vec::from_iter(reads)).await.map_err(crate::driver::raw::failed)?;
                results.into_iter().collect::<Result<Vec<_>, _>>()
            };
            tokio::try_join!(writing, reading).map(|((took, ended), _)| (took, ended.elapsed()))
        });
        let writing = measured.await.ok().transpose()?.filter(|_| self.writes > 0);
        let cpu_seconds = costs(cluster)?.cpu_seconds - before;
        let mut figures = vec![(TIME, 1000.0 * started.elapsed().as_secs_f64()), (CPU, 1000.0 * cpu_seconds)];
        if let Some((took, delay)) = writing {
            figures.push((higher("writes", "/s"), self.writes as f64 / took.as_secs_f64()));
            figures.push((lower("delay", "ms"), 1000.0 * delay.as_secs_f64()));
        }
        Ok(figures)
    }

    async fn open(&self, endpoint: &str, streams: usize, start: i64) -> Result<(Vec<Connection>, Vec<Stream>), Error> {
        let connect = |_| Connection::new(endpoint.to_owned(), self.is_json);
        let connections = Vec::from_iter((0..streams.div_ceil(STREAMS_PER_CONNECTION)).map(connect));
        let open = |stream: usize| {
            let requests = self.watchers(stream).map(|watcher| self.request(watcher, start)).collect();
            connections[stream / STREAMS_PER_CONNECTION].watch(requests)
        };
        let streams = try_join_all((0..streams).map(open)).await?;
        Ok((connections, streams))
    }

    /// The writes of a key must keep their order, so each key has one writer.
    async fn write(&self, clients: &[Client], writes: &[Write], writers: usize, value: &[u8]) -> Result<(), Error> {
        let write = async |writer: usize| {
            let mut client = clients[writer % clients.len()].kv_client();
            for Write { key, is_deletion } in writes.iter().filter(|write| write.key % writers == writer) {
                let written = match is_deletion {
                    true => client.delete(self.key(*key), None).await.map(drop),
                    false => client.put(self.key(*key), value, None).await.map(drop),
                };
                written.map_err(Error::client("a write"))?;
            }
            Ok(())
        };
        try_join_all((0..writers).map(write)).await.map(drop)
    }
}

/// Returns the stream, so that closing it isn't measured.
async fn read(mut stream: Stream, events: usize) -> Result<Stream, Error> {
    let counts = stream.read_until(|counts| counts.events >= events).await?;
    ensure_eq(counts.events as u64, events as u64, "events of a stream").map(|()| stream)
}

impl fmt::Display for WatchShape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [bytes, keys, ranges, backlog, writes, watchers] =
            [self.value_bytes, self.keys(), self.ranges(), self.backlog, self.writes, self.watchers_per_stream]
                .map(|number| thousands(number as u64));
        let options = options([
            (self.starts_at_revision_1, "from revision 1"),
            (self.prev_kv, "`prev_kv`"),
            (self.filter == Some(FilterType::Noput), "no puts"),
            (self.filter == Some(FilterType::Nodelete), "no deletions"),
            (self.is_json, "JSON"),
            (self.stalled_streams > 0, &format!("{} stalled streams", self.stalled_streams)),
        ]);
        write!(
            f,
            "{} streams of {watchers} watchers on {ranges} ranges of {keys} keys of {bytes} bytes, {backlog} writes \
             before and {writes} by {} writers{options}",
            self.streams, self.writers
        )
    }
}
