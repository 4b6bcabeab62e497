//! The tables of one measurement on one member.

use std::borrow::Borrow;
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::insight::{self as pb, Load, Order, TopResponse, TopRow};

use super::sketch::{Majority, Sketch};
use super::{Query, load, names};
use crate::{Client, KeyRange};

/// Bounds the time for which a nested transaction holds the lock of the measurements.
const MAX_KEYS_PER_CALL: usize = 512;

pub(super) struct Tables {
    query: Query,
    total: Load,
    users: Table<String>,
    addresses: Table<Option<IpAddr>>,
    connections: Table<Option<SocketAddr>>,
    methods: Table<String>,
    prefixes: Table<Vec<u8>>,
    keys: Table<Vec<u8>>,
}

impl Tables {
    pub fn new(query: Query) -> Self {
        Self {
            total: Load::default(),
            users: Table::new(query.order),
            addresses: Table::new(query.order),
            connections: Table::new(query.order),
            methods: Table::new(query.order),
            prefixes: Table::new(query.order),
            keys: Table::new(query.order),
            query,
        }
    }

    /// Adds the load to every table, if it matches the query.
    pub fn add(&mut self, client: &Client, method: &str, ranges: &[KeyRange], load: Load) {
        let Query { user, prefix, depth, .. } = &self.query;
        if !user.is_empty() && user != client.name() {
            return;
        }
        let ranges = ranges.iter().filter(|range| range.touches(prefix)).take(MAX_KEYS_PER_CALL);
        let keys: Vec<&[u8]> = ranges.map(|range| names::truncate(&range.key, names::MAX_BYTES)).collect();
        if !prefix.is_empty() && keys.is_empty() {
            return;
        }
        let client = &names::truncate_client(client);
        self.total = load::add(self.total, load);
        self.users.add(client.name(), client, load);
        self.addresses.add(&host(client), client, load);
        self.connections.add(&client.address, client, load);
        self.methods.add(method, client, load);
        self.prefixes.spread(keys.iter().map(|key| names::prefix(key, prefix, *depth)).collect(), client, load);
        self.keys.spread(keys, client, load);
    }

    /// Returns all rows, in no order. A row that is light on each member may be among the cluster's heaviest.
    pub fn into_response(self) -> TopResponse {
        TopResponse {
            total: Some(self.total),
            users: self.users.into_rows(Bytes::from),
            addresses: self.addresses.into_rows(|host| or_empty(host).into()),
            connections: self.connections.into_rows(|address| or_empty(address).into()),
            methods: self.methods.into_rows(Bytes::from),
            prefixes: self.prefixes.into_rows(Bytes::from),
            keys: self.keys.into_rows(Bytes::from),
            ..Default::default()
        }
    }
}

struct Table<K> {
    order: Order,
    rows: Sketch<K, Row>,
}

impl<K: Hash + Eq> Table<K> {
    fn new(order: Order) -> Self {
        Self { order, rows: Sketch::new() }
    }

    fn add<Q>(&mut self, name: &Q, client: &Client, load: Load)
    where
        K: Borrow<Q>,
        Q: ToOwned<Owned = K> + Hash + Eq + ?Sized,
    {
        let weight = load::weight(&load, self.order);
        self.rows.update(name, weight, |row| row.add(client, load, weight));
    }

    fn into_rows(self, name: impl Fn(K) -> Bytes) -> Vec<TopRow> {
        let rows = self.rows.into_entries();
        rows.map(|(key, row)| TopRow { name: name(key), load: Some(row.load), client: Some(row.client(self.order)) })
            .collect()
    }
}

impl Table<Vec<u8>> {
    /// Counts a request once for each distinct name, and divides its bytes among them.
    fn spread(&mut self, mut names: Vec<&[u8]>, client: &Client, mut load: Load) {
        names.sort_unstable();
        names.dedup();
        let count = names.len().max(1) as u64;
        load.received_bytes /= count;
        load.sent_bytes /= count;
        for name in names {
            self.add(name, client, load);
        }
    }
}

/// Each part of a client has its own vote, because one user may have many hosts, and one host many connections.
#[derive(Default)]
struct Row {
    load: Load,
    user: Majority<Option<Arc<str>>>,
    certificate: Majority<Option<Arc<str>>>,
    host: Majority<Option<IpAddr>>,
    connection: Majority<Option<SocketAddr>>,
}

impl Row {
    fn add(&mut self, client: &Client, load: Load, weight: u64) {
        self.load = load::add(self.load, load);
        self.user.vote(&client.user, weight);
        self.certificate.vote(&client.certificate, weight);
        self.host.vote(&host(client), weight);
        self.connection.vote(&client.address, weight);
    }

    fn client(self, order: Order) -> pb::Client {
        let total = load::weight(&self.load, order);
        pb::Client {
            user: or_empty(self.user.winner(total).flatten()),
            certificate: or_empty(self.certificate.winner(total).flatten()),
            address: match self.connection.winner(total) {
                Some(address) => or_empty(address),
                None => or_empty(self.host.winner(total).flatten()),
            },
        }
    }
}

fn host(client: &Client) -> Option<IpAddr> {
    client.address.map(|address| address.ip())
}

fn or_empty(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}
