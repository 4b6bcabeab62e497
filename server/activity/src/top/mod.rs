//! Measures the load by user, address, connection, method, prefix and key.
//!
//! Requests are counted only while a [`Measurement`] runs. Each measurement has its own [`tables`], because its filters
//! and its order decide which rows a [`sketch`] must keep. [`merge()`] combines the results of all members.

mod load;
mod merge;
pub(crate) mod names;
mod query;
mod sketch;
mod tables;
mod watchers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use merge::merge;
use parking_lot::Mutex;
pub use query::Query;
use quorate_proto::insight::{Load, TopResponse};
use tables::Tables;
use tonic::Status;
use watchers::Watchers;

use crate::{Call, Client, KeyRange};

/// Each measurement adds to the cost of every request that it counts.
const MAX_MEASUREMENTS: usize = 8;
/// Any user may measure its own requests. The other slots are reserved, so that users can't lock out root.
const MAX_USER_MEASUREMENTS: usize = 4;

const WATCH_METHOD: &str = "Watch";

#[derive(Default)]
pub struct Top(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// Lets requests skip the lock while `measurements` is empty.
    is_measuring: AtomicBool,
    /// By slot. A finishing measurement takes its tables, but keeps its slot.
    measurements: Mutex<BTreeMap<usize, Option<Tables>>>,
    watchers: Mutex<Watchers>,
}

impl Top {
    pub fn start(&self, query: Query) -> Result<Measurement, Status> {
        let slots = if query.user.is_empty() { MAX_MEASUREMENTS } else { MAX_USER_MEASUREMENTS };
        let mut measurements = self.0.measurements.lock();
        let slot = (0..slots).rfind(|slot| !measurements.contains_key(slot)).ok_or_else(|| {
            Status::resource_exhausted("etcdserver: too many measurements; stop another `etcdctl top`, or retry later")
        })?;
        measurements.insert(slot, Some(Tables::new(query)));
        self.0.is_measuring.store(true, Ordering::Relaxed);
        Ok(Measurement { shared: self.0.clone(), slot })
    }

    pub fn is_measuring(&self) -> bool {
        self.0.is_measuring.load(Ordering::Relaxed)
    }

    pub fn record(&self, call: &Call) {
        if self.is_measuring() {
            self.0.add(&call.client, call.method(), &call.keys, load::of_call(call));
        }
    }

    /// Counts a watcher until the guard is dropped.
    pub fn watcher(&self, client: &Arc<Client>, range: &KeyRange) -> Watcher {
        Watcher { shared: self.0.clone(), slot: self.0.watchers.lock().insert(client.clone(), range) }
    }
}

impl Shared {
    fn add(&self, client: &Client, method: &str, ranges: &[KeyRange], load: Load) {
        for tables in self.measurements.lock().values_mut().flatten() {
            tables.add(client, method, ranges, load);
        }
    }
}

/// A running measurement. Dropping it cancels it.
pub struct Measurement {
    shared: Arc<Shared>,
    slot: usize,
}

impl Measurement {
    /// Returns this member's part for [`merge()`]. It visits every watcher, so call it on a blocking thread.
    pub fn finish(self) -> TopResponse {
        let tables = self.shared.measurements.lock().get_mut(&self.slot).and_then(Option::take);
        let Some(mut tables) = tables else { return TopResponse::default() };
        let slots = self.shared.watchers.lock().slot_count();
        // Lock for each watcher, so that watch streams don't wait for the whole scan.
        for (client, range) in (0..slots).filter_map(|slot| self.shared.watchers.lock().get(slot)) {
            tables.add(&client, WATCH_METHOD, &[range], Load { watchers: 1, ..Default::default() });
        }
        tables.into_response()
    }
}

impl Drop for Measurement {
    fn drop(&mut self) {
        let mut measurements = self.shared.measurements.lock();
        measurements.remove(&self.slot);
        self.shared.is_measuring.store(!measurements.is_empty(), Ordering::Relaxed);
    }
}

/// The guard of an open watcher.
pub struct Watcher {
    shared: Arc<Shared>,
    slot: usize,
}

impl Watcher {
    /// Counts a response. `bytes` is called only during a measurement.
    pub fn sent(&self, bytes: impl FnOnce() -> usize) {
        if !self.shared.is_measuring.load(Ordering::Relaxed) {
            return;
        }
        let Some((client, range)) = self.shared.watchers.lock().get(self.slot) else { return };
        self.shared.add(&client, WATCH_METHOD, &[range], Load { sent_bytes: bytes() as u64, ..Default::default() });
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.shared.watchers.lock().remove(self.slot);
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::insight::{self as pb, Order, TopRequest, TopRow};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::Access;

    fn client(user: &str, host: u8, port: u16) -> Client {
        Client { user: Some(user.into()), certificate: None, address: Some(([10, 0, 0, host], port).into()) }
    }

    fn range(key: &str, end: &str) -> KeyRange {
        KeyRange { access: Access::Read, key: key.to_owned().into(), range_end: end.to_owned().into() }
    }

    fn txn(client: &Client, keys: &[&str]) -> Call {
        let keys = keys.iter().map(|key| range(key, "")).collect();
        Call { path: "/etcdserverpb.KV/Txn", client: client.clone(), keys, request_bytes: 100, ..Default::default() }
    }

    fn measure(top: &Top, request: TopRequest, traffic: impl FnOnce()) -> TopResponse {
        let query = Query::try_from(request).unwrap();
        let measurement = top.start(query.clone()).unwrap();
        traffic();
        merge(&query, &[measurement.finish()])
    }

    fn measure_calls(request: TopRequest, calls: impl IntoIterator<Item = Call>) -> TopResponse {
        let top = Top::default();
        measure(&top, request, || calls.into_iter().for_each(|call| top.record(&call)))
    }

    fn weights(rows: &[TopRow], order: Order) -> Vec<(&str, u64)> {
        rows.iter().map(|row| (str::from_utf8(&row.name).unwrap(), load::weight(&row.load.unwrap(), order))).collect()
    }

    #[test]
    fn hot_key_and_its_client_are_named_among_1000_clients_and_a_million_keys() {
        let mut random = StdRng::seed_from_u64(1);
        let clients: Vec<Client> = (0..1000_u16).map(|n| client(&format!("user{n}"), (n % 10) as u8, n)).collect();
        let calls = (0..1_000_000).flat_map(|n| {
            let anyone = &clients[random.random_range(0..clients.len())];
            // The key gets hot when the sketch is long full. It has 0.5 % of the requests, a fifth of them from others.
            let is_hot = n > 500_000 && random.random_bool(0.01);
            let hot = is_hot.then(|| txn(if random.random_bool(0.8) { &clients[777] } else { anyone }, &["/app/hot"]));
            hot.into_iter().chain([txn(anyone, &[&format!("/app/{n}")])])
        });
        let response = measure_calls(TopRequest::default(), calls);
        let hot_requests = response.total.unwrap().requests - 1_000_000;
        assert_eq!(response.keys[0].name, "/app/hot");
        assert!(hot_requests - response.keys[0].load.unwrap().requests < 2000);
        assert_eq!(response.keys[0].client, Some(pb::Client::from(&clients[777])));
        assert_eq!(response.users[0].name, "user777");
        assert_eq!(response.connections[0].name, "10.0.0.7:777");
        assert_eq!(response.prefixes[0].client, Some(pb::Client::default()), "nobody has the majority");
    }

    #[test]
    fn client_that_reconnects_for_each_request_is_one_host() {
        let steady = (0..100).map(|_| txn(&client("web", 1, 1), &["k"]));
        let script = (0..5000).map(|port| txn(&client("script", 2, port), &["k"]));
        let response = measure_calls(TopRequest::default(), steady.chain(script));
        assert_eq!(weights(&response.addresses, Order::Requests), [("10.0.0.2", 5000), ("10.0.0.1", 100)]);
        assert_eq!(response.keys[0].client.as_ref().unwrap().address, "10.0.0.2");
    }

    #[test]
    fn transaction_counts_once_per_key_and_divides_its_bytes() {
        let response = measure_calls(TopRequest::default(), [txn(&Client::default(), &["/a/1", "/a/2", "/a/1"])]);
        assert_eq!(weights(&response.keys, Order::Requests), [("/a/1", 1), ("/a/2", 1)]);
        assert_eq!(weights(&response.keys, Order::Bytes), [("/a/1", 50), ("/a/2", 50)]);
        assert_eq!(weights(&response.prefixes, Order::Bytes), [("/a/", 100)]);
    }

    #[test]
    fn order_by_bytes_keeps_one_large_request_among_many_small_ones() {
        let large = Call { request_bytes: 50_000, ..txn(&Client::default(), &["large"]) };
        let small = (0..10_000).map(|n| txn(&Client::default(), &[&format!("k{}", n / 2)]));
        let request = TopRequest { order: Order::Bytes.into(), limit: 1, ..Default::default() };
        let response = measure_calls(request, [large].into_iter().chain(small));
        assert_eq!(weights(&response.keys, Order::Bytes), [("large", 50_000)]);
    }

    #[test]
    fn filters_exclude_other_prefixes_and_other_users_of_a_certificate() {
        let (alice, bob) = (client("alice", 1, 1), Client { certificate: Some("alice".into()), ..client("bob", 1, 2) });
        let calls = [txn(&alice, &["/a/1", "/b/1"]), txn(&alice, &["/b/2"]), txn(&alice, &[]), txn(&bob, &["/a/2"])];
        let response =
            measure_calls(TopRequest { user: "alice".into(), prefix: "/a/".into(), ..Default::default() }, calls);
        assert_eq!(response.total.unwrap().requests, 1);
        assert_eq!(weights(&response.keys, Order::Requests), [("/a/1", 1)]);
    }

    #[test]
    fn long_names_are_truncated() {
        let long = "€".repeat(1000);
        let response = measure_calls(TopRequest::default(), [txn(&client(&long, 1, 1), &[&long])]);
        assert_eq!(response.keys[0].name.len(), 256);
        assert_eq!(response.keys[0].client.as_ref().unwrap().user, "€".repeat(85));
        assert_eq!(response.users[0].name, "€".repeat(85));
    }

    #[test]
    fn watchers_count_while_they_are_open() {
        let (top, client) = (Top::default(), Arc::new(Client::default()));
        let watch = |key, end| top.watcher(&client, &range(key, end));
        drop(watch("/a/earlier", ""));
        let (all, _other, closed) = (watch("/", "0"), watch("/b", ""), watch("/a/closed", ""));
        assert_eq!(top.0.watchers.lock().slot_count(), 3);
        all.sent(|| panic!("no measurement runs"));
        let response = measure(&top, TopRequest { prefix: "/a/".into(), ..Default::default() }, || {
            all.sent(|| 70);
            drop(closed);
        });
        assert_eq!(response.total, Some(Load { watchers: 1, sent_bytes: 70, ..Default::default() }));
        assert_eq!(weights(&response.keys, Order::Watchers), [("/", 1)]);
    }

    #[test]
    fn measurements_are_limited_and_users_leave_slots_for_root() {
        let top = Top::default();
        let fill = |user: &str| {
            let query = Query::try_from(TopRequest { user: user.into(), ..Default::default() }).unwrap();
            (0..100).filter_map(|_| top.start(query.clone()).ok()).collect::<Vec<_>>()
        };
        let (of_alice, of_all) = (fill("alice"), fill(""));
        assert_eq!((of_alice.len(), of_all.len()), (4, 4));
        drop(of_alice);
        assert!(top.is_measuring());
        drop(of_all);
        assert!(!top.is_measuring());
        assert_eq!(fill("").len(), 8);
    }
}
