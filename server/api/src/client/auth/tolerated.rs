//! Requests that a mixed member permits only because the cluster's etcd release does.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_activity::Client;
use quorate_proto::takeover::{Server, ToleratedRequests};
use quorate_store::apply::Rules;
use quorate_store::auth::{AuthError, AuthStore, Caller};
use tonic::{Code, Status};

use super::Credentials;
use crate::client::member::Member;
use crate::status;

/// Beyond this many combinations of method, user and address, the least recent one is only counted for its method.
const MAX_ROWS: usize = 256;
const MAX_USER_CHARS: usize = 128;

impl Member {
    /// Returns whose permission checks apply to clients.
    pub(crate) fn rules(&self) -> Rules {
        self.raft().capabilities().etcd_version.map_or(Rules::Native, Rules::from)
    }

    /// Returns whether a request may read or write keys without a check that only some etcd releases have. Refusing it
    /// protects nothing while an etcd member would serve it. After that, it does.
    pub(crate) fn skips_key_check(&self, has_check: fn(Rules) -> bool) -> bool {
        !has_check(self.rules()) && self.has_connected_etcd()
    }

    pub(super) fn has_connected_etcd(&self) -> bool {
        let members = self.raft().engine().takeover_status(self.raft()).members;
        members.iter().any(|member| member.server() == Server::Etcd)
    }

    /// Returns the refusal if the rules have the check that caused it. Otherwise, counts the request.
    pub(crate) fn tolerate(
        &self,
        credentials: &Credentials,
        method: &'static str,
        has_check: fn(Rules) -> bool,
        refusal: Status,
    ) -> Result<(), Status> {
        if has_check(self.rules()) {
            return Err(refusal);
        }
        // A token that couldn't be looked up isn't the client's fault.
        if refusal.code() != Code::Unavailable {
            self.count_tolerated(credentials, method);
        }
        Ok(())
    }

    /// Authorizes a request that some etcd releases serve without looking at its credentials.
    pub(crate) async fn authorize_or_tolerate(
        &self,
        credentials: &Credentials,
        method: &'static str,
        has_check: fn(Rules) -> bool,
        check: fn(&Caller, &AuthStore) -> Result<(), AuthError>,
    ) -> Result<(), Status> {
        let authorized = self
            .identify(credentials)
            .await
            .and_then(|caller| check(&caller, &self.store().auth()).map_err(status::auth));
        authorized.or_else(|refusal| self.tolerate(credentials, method, has_check, refusal))
    }

    pub(crate) fn count_tolerated(&self, credentials: &Credentials, method: &'static str) {
        self.hook().tolerated.count(method, &self.client(credentials), jiff::Timestamp::now().as_second());
    }
}

/// The counts since the member started.
#[derive(Default)]
pub struct Tolerated(Mutex<Rows>);

/// Maps a method, a user and an address to a count and a Unix time. A row without an address sums up other clients.
#[derive(Default)]
struct Rows(BTreeMap<(&'static str, String, String), (u64, i64)>);

impl Rows {
    fn add(&mut self, method: &'static str, user: String, address: String, (count, seen_s): (u64, i64)) {
        let row = self.0.entry((method, user, address)).or_default();
        *row = (row.0 + count, row.1.max(seen_s));
    }
}

impl Tolerated {
    fn count(&self, method: &'static str, client: &Client, now_s: i64) {
        let user = client.user.as_deref().unwrap_or_default().chars().take(MAX_USER_CHARS).collect();
        // The port changes with each connection.
        let address =
            client.address.map_or_else(|| "unix".to_owned(), |address| address.ip().to_canonical().to_string());
        let mut rows = self.0.lock();
        rows.add(method, user, address, (1, now_s));
        while rows.0.len() > MAX_ROWS {
            let oldest = rows.0.iter().filter(|(key, _)| !key.2.is_empty()).min_by_key(|(_, row)| row.1);
            let Some((key, row)) = oldest.map(|(key, row)| (key.clone(), *row)) else { break };
            rows.0.remove(&key);
            rows.add(key.0, String::new(), String::new(), row);
        }
    }

    pub fn total(&self) -> u64 {
        self.0.lock().0.values().map(|row| row.0).sum()
    }

    /// Returns the counts by client, or else only by method.
    pub fn list(&self, names_clients: bool) -> Vec<ToleratedRequests> {
        let mut rows = Rows::default();
        for (key, row) in &self.0.lock().0 {
            let (user, address) = if names_clients { (key.1.clone(), key.2.clone()) } else { Default::default() };
            rows.add(key.0, user, address, *row);
        }
        let rows = rows.0.into_iter().map(|((method, user, address), (count, last_seen_unix_s))| ToleratedRequests {
            method: method.to_owned(),
            user,
            address,
            count,
            last_seen_unix_s,
        });
        rows.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(user: &str, port: u16) -> Client {
        Client { user: Some(user.into()), certificate: None, address: Some(([127, 0, 0, 1], port).into()) }
    }

    #[test]
    fn connections_of_one_client_share_a_row() {
        let tolerated = Tolerated::default();
        tolerated.count("Compact", &client("ann", 1), 10);
        tolerated.count("Compact", &client("ann", 2), 20);
        let sum = ToleratedRequests { method: "Compact".into(), count: 2, last_seen_unix_s: 20, ..Default::default() };
        let named = ToleratedRequests { user: "ann".into(), address: "127.0.0.1".into(), ..sum.clone() };
        assert_eq!(tolerated.list(true), [named]);
        assert_eq!(tolerated.list(false), [sum]);
    }

    #[test]
    fn full_table_keeps_recent_clients_and_total() {
        let tolerated = Tolerated::default();
        (0..1000_i64).for_each(|n| tolerated.count("Compact", &client(&n.to_string(), 1), n));
        let rows = tolerated.list(true);
        assert_eq!((rows.len(), tolerated.total()), (MAX_ROWS, 1000));
        assert!(rows.iter().any(|row| row.user == "999") && rows.iter().all(|row| row.user != "0"));
    }
}
