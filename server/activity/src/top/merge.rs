//! Merges the members' measurements.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use quorate_proto::insight::{Client, Load, Order, TopResponse, TopRow};

use super::{Query, load};

/// Sums up the rows with the same name, and keeps the heaviest of each table.
pub fn merge(query: &Query, parts: &[TopResponse]) -> TopResponse {
    TopResponse {
        duration_ms: query.duration.as_millis() as u32,
        total: parts.iter().filter_map(|part| part.total).reduce(load::add),
        users: table(query, parts.iter().flat_map(|part| &part.users)),
        addresses: table(query, parts.iter().flat_map(|part| &part.addresses)),
        connections: table(query, parts.iter().flat_map(|part| &part.connections)),
        methods: table(query, parts.iter().flat_map(|part| &part.methods)),
        prefixes: table(query, parts.iter().flat_map(|part| &part.prefixes)),
        keys: table(query, parts.iter().flat_map(|part| &part.keys)),
        missing: Vec::new(),
        is_partial: false,
    }
}

fn table<'a>(query: &Query, rows: impl Iterator<Item = &'a TopRow>) -> Vec<TopRow> {
    let mut sums = BTreeMap::<&Bytes, Sum>::new();
    for row in rows {
        let (sum, load) = (sums.entry(&row.name).or_default(), row.load.unwrap_or_default());
        sum.load = load::add(sum.load, load);
        sum.clients.extend(row.client.as_ref().map(|client| (client, load::weight(&load, query.order))));
    }
    let mut sums = Vec::from_iter(sums);
    let orders = [query.order, Order::Requests, Order::Bytes, Order::Watchers];
    sums.sort_by_key(|(_, sum)| Reverse(orders.map(|order| load::weight(&sum.load, order))));
    sums.truncate(query.limit);
    sums.into_iter()
        .map(|(name, sum)| TopRow { name: name.clone(), load: Some(sum.load), client: Some(sum.client()) })
        .collect()
}

#[derive(Default)]
struct Sum<'a> {
    load: Load,
    /// The client that each member names, and the row's weight on that member.
    clients: Vec<(&'a Client, u64)>,
}

impl Sum<'_> {
    fn client(&self) -> Client {
        let host = |client: &Client| match client.address.parse::<SocketAddr>() {
            Ok(address) => address.ip().to_string(),
            Err(_) => client.address.clone(),
        };
        Client {
            user: self.majority(|client| client.user.clone()).unwrap_or_default(),
            certificate: self.majority(|client| client.certificate.clone()).unwrap_or_default(),
            address: self.majority(|client| client.address.clone()).or_else(|| self.majority(host)).unwrap_or_default(),
        }
    }

    /// Returns the value on which members with more than half of the weight agree.
    fn majority(&self, field: impl Fn(&Client) -> String) -> Option<String> {
        let mut weights = BTreeMap::<String, u64>::new();
        for &(client, weight) in &self.clients {
            *weights.entry(field(client)).or_default() += weight;
        }
        let total: u64 = weights.values().sum();
        weights.into_iter().find(|(_, weight)| *weight > total / 2).map(|(value, _)| value)
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::insight::TopRequest;

    use super::*;

    fn row(name: &'static str, requests: u64, address: &str) -> TopRow {
        let client = Client { address: address.into(), ..Default::default() };
        TopRow { name: name.into(), load: Some(Load { requests, ..Default::default() }), client: Some(client) }
    }

    #[test]
    fn key_that_is_spread_over_members_ranks_by_its_sum_and_names_the_host() {
        let parts = [
            vec![row("a", 7, "10.0.0.1:1"), row("spread", 4, "[fd00::2]:1")],
            vec![row("b", 6, "10.0.0.1:2"), row("spread", 4, "[fd00::2]:2")],
            vec![row("a", 5, "10.0.0.3:1"), row("spread", 5, "10.0.0.3:1")],
        ];
        let query = Query::try_from(TopRequest { limit: 2, ..Default::default() }).unwrap();
        let merged = merge(&query, &parts.map(|keys| TopResponse { keys, ..Default::default() }));
        assert_eq!(merged.keys, [row("spread", 13, "fd00::2"), row("a", 12, "10.0.0.1:1")]);
    }
}
