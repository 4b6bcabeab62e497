//! Memory that large requests or responses reserve, with a queue that is fair between users and connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_activity::Client;
use tokio::sync::oneshot;

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Pool(Arc<Mutex<State>>);

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Usage {
    pub reserved_bytes: usize,
    pub waiting: usize,
    /// The calls of [`Pool::reserve`] since the start.
    pub queued: u64,
}

#[derive(Default)]
struct State {
    size_bytes: usize,
    usage: Usage,
    /// What counts of [`Usage::reserved_bytes`]. An oversized reservation counts as a quarter of the pool.
    charged_bytes: usize,
    /// The arrivals of the oversized reservations.
    oversized: BTreeSet<u64>,
    /// Orders arrivals and grants.
    clock: u64,
    /// Has only those who hold or wait for a part of the pool.
    users: BTreeMap<UserId, User>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum UserId {
    Named(Arc<str>),
    Anonymous(Option<IpAddr>),
}

#[derive(Default)]
struct User {
    /// When it arrived or was last served.
    since: u64,
    bytes: usize,
    connections: BTreeMap<Option<SocketAddr>, Connection>,
}

#[derive(Default)]
struct Connection {
    since: u64,
    bytes: usize,
    /// By [`Ticket::arrival`].
    waiting: BTreeMap<u64, Waiter>,
}

struct Waiter {
    bytes: usize,
    max_charge: usize,
    grant: oneshot::Sender<()>,
}

struct Ticket {
    user: UserId,
    address: Option<SocketAddr>,
    arrival: u64,
    /// A quarter of the pool at the arrival.
    max_charge: usize,
}

/// Memory that is freed on drop.
pub struct Reservation {
    pool: Pool,
    bytes: usize,
    /// `None` after [`Pool::try_reserve`].
    ticket: Option<Box<Ticket>>,
    /// Whether a client that stalls should soon lose it to those who wait.
    pub is_preemptible: bool,
}

impl Pool {
    pub fn resize(&self, bytes: usize) {
        let mut state = self.0.lock();
        state.size_bytes = bytes;
        state.grant();
    }

    pub fn size_bytes(&self) -> usize {
        self.0.lock().size_bytes
    }

    pub fn usage(&self) -> Usage {
        self.0.lock().usage
    }

    /// Adds the waiting requests of each address. The metrics are public, so they name no user.
    pub fn count_waiting(&self, clients: &mut BTreeMap<String, usize>) {
        let state = self.0.lock();
        for (address, connection) in state.users.values().flat_map(|user| &user.connections) {
            if !connection.waiting.is_empty() {
                let name = address.map_or("unix".to_owned(), |address| address.ip().to_string());
                *clients.entry(name).or_default() += connection.waiting.len();
            }
        }
    }

    /// Reserves at most half of what is free, which leaves room for smaller responses. It ignores the queue.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let State { size_bytes, usage, .. } = &mut *self.0.lock();
        (bytes <= size_bytes.saturating_sub(usage.reserved_bytes) / 2).then(|| {
            usage.reserved_bytes += bytes;
            Reservation { pool: self.clone(), bytes, ticket: None, is_preemptible: false }
        })
    }

    /// Waits for the client's turn. Nobody is refused. Oversized reservations, of over a quarter of the pool, run
    /// together only within twice its size.
    pub async fn reserve(&self, client: &Client, bytes: usize) -> Reservation {
        let user = match client.name() {
            "" => UserId::Anonymous(client.address.map(|address| address.ip())),
            name => UserId::Named(name.into()),
        };
        let (grant, granted) = oneshot::channel();
        let ticket = self.0.lock().enqueue(user, client.address, bytes, grant);
        let reservation =
            Reservation { pool: self.clone(), bytes, ticket: Some(Box::new(ticket)), is_preemptible: true };
        // The sender is dropped only with the reservation.
        let _ = granted.await;
        reservation
    }
}

impl State {
    fn enqueue(
        &mut self,
        user: UserId,
        address: Option<SocketAddr>,
        bytes: usize,
        grant: oneshot::Sender<()>,
    ) -> Ticket {
        self.clock += 1;
        let (arrival, max_charge) = (self.clock, self.size_bytes / 4);
        self.usage.queued += 1;
        self.usage.waiting += 1;
        let connections =
            &mut self.users.entry(user.clone()).or_insert(User { since: arrival, ..User::default() }).connections;
        let connection = connections.entry(address).or_insert(Connection { since: arrival, ..Connection::default() });
        connection.waiting.insert(arrival, Waiter { bytes, max_charge, grant });
        self.grant();
        Ticket { user, address, arrival, max_charge }
    }

    fn grant(&mut self) {
        while let Some((ticket, bytes)) = self.next() {
            self.resize(&ticket, 0, bytes);
        }
    }

    /// Returns the request whose user and connection together hold least, if they hold less than is free. So a connection
    /// gets about a third of the pool, and a user half. Equals take turns.
    fn next(&self) -> Option<(Ticket, usize)> {
        let firsts = self.users.iter().flat_map(|(id, user)| {
            user.connections.iter().filter_map(move |(address, connection)| {
                let (arrival, waiter) = connection.waiting.first_key_value()?;
                let order = (user.bytes + connection.bytes, user.since, connection.since);
                Some((order, *arrival, id, *address, waiter.bytes, waiter.max_charge))
            })
        });
        let oldest_holder = self.oversized.first();
        let fits = |bytes| oldest_holder.is_none() || self.usage.reserved_bytes + bytes <= 2 * self.size_bytes;
        // A huge request is overtaken only while it waits for earlier ones anyway. Otherwise it might never fit.
        let oversized = firsts.clone().filter(|(_, arrival, .., bytes, max_charge)| {
            bytes > max_charge && (fits(*bytes) || oldest_holder > Some(arrival))
        });
        let oversized = oversized.min().filter(|(.., bytes, _)| fits(*bytes));
        let ((held, ..), arrival, user, address, bytes, max_charge) =
            firsts.filter(|(.., bytes, max_charge)| bytes <= max_charge).chain(oversized).min()?;
        (held + self.charged_bytes < self.size_bytes)
            .then(|| (Ticket { user: user.clone(), address, arrival, max_charge }, bytes))
    }

    /// Also ends the ticket's wait, during which it has held nothing.
    fn resize(&mut self, ticket: &Ticket, mut from: usize, to: usize) {
        let (mut released, charged) = (from.min(ticket.max_charge), to.min(ticket.max_charge));
        let user = self.users.entry(ticket.user.clone()).or_default();
        let connection = user.connections.entry(ticket.address).or_default();
        if let Some(Waiter { grant, .. }) = connection.waiting.remove(&ticket.arrival) {
            self.usage.waiting -= 1;
            (from, released) = (0, 0);
            self.clock += 1;
            (user.since, connection.since) = (self.clock, self.clock);
            // Fails if the request is cancelled.
            let _ = grant.send(());
        }
        self.usage.reserved_bytes = self.usage.reserved_bytes - from + to;
        if to > charged {
            self.oversized.insert(ticket.arrival);
        } else {
            self.oversized.remove(&ticket.arrival);
        }
        for total in [&mut self.charged_bytes, &mut user.bytes, &mut connection.bytes] {
            *total = *total - released + charged;
        }
        if connection.bytes == 0 && connection.waiting.is_empty() {
            user.connections.remove(&ticket.address);
        }
        if user.connections.is_empty() {
            self.users.remove(&ticket.user);
        }
    }
}

impl Reservation {
    /// Returns whether a user waits who holds no more than this one. Those who hold more wait for themselves.
    pub fn is_contended(&self) -> bool {
        let users = &self.pool.0.lock().users;
        let Some(holder) = self.ticket.as_ref().and_then(|ticket| users.get(&ticket.user)) else { return false };
        let mut connections =
            users.values().filter(|user| user.bytes <= holder.bytes).flat_map(|user| user.connections.values());
        connections.any(|connection| !connection.waiting.is_empty())
    }

    /// Replaces the estimate by the memory in use. It never waits, because that memory is allocated already.
    pub fn resize(&mut self, bytes: usize) {
        let (before, mut state) = (std::mem::replace(&mut self.bytes, bytes), self.pool.0.lock());
        match &self.ticket {
            None => state.usage.reserved_bytes = state.usage.reserved_bytes - before + bytes,
            Some(ticket) => {
                state.resize(ticket, before, bytes);
                state.grant();
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use futures::FutureExt;

    use super::*;

    fn pool(bytes: usize) -> Pool {
        let pool = Pool::default();
        pool.resize(bytes);
        pool
    }

    fn client(host: u8, port: u16) -> Client {
        Client { address: Some(([127, 0, 0, host], port).into()), ..Client::default() }
    }

    fn reserve_all(memory: &Pool, client: &Client) -> Vec<Reservation> {
        iter::from_fn(|| memory.reserve(client, 10).now_or_never()).collect()
    }

    #[test]
    fn buffered_responses_leave_room_for_smaller_ones() {
        let memory = pool(100);
        let large: Vec<_> = iter::from_fn(|| memory.try_reserve(20)).collect();
        assert_eq!(large.len(), 4);
        assert!(memory.try_reserve(10).is_some());
        drop(large);
        assert_eq!(memory.usage().reserved_bytes, 0);
    }

    #[test]
    fn connection_and_user_leave_room_for_others() {
        let memory = pool(900);
        let held: Vec<_> = (0..100).map(|port| reserve_all(&memory, &client(1, port))).collect();
        assert_eq!((held[0].len(), held[1].len(), memory.usage().reserved_bytes), (30, 10, 450));
        assert_eq!(reserve_all(&memory, &client(2, 0)).len(), 15);
        drop(held);
        assert_eq!((memory.usage().reserved_bytes, memory.usage().waiting), (0, 0));
        assert!(memory.0.lock().users.is_empty());
    }

    #[test]
    fn client_that_holds_least_goes_first() {
        let (memory, clients) = (pool(100), [1, 2, 3].map(|host| client(host, 0)));
        let mut oversized = memory.reserve(&clients[0], 500).now_or_never().unwrap();
        let mut waiting = clients.each_ref().map(|client| memory.reserve(client, 100).boxed());
        assert!(waiting.iter_mut().all(|read| read.now_or_never().is_none()));
        oversized.resize(1);
        for next in [1, 2, 0] {
            assert!((&mut waiting[next]).now_or_never().is_some(), "{next}");
        }
    }

    #[test]
    fn oversized_reads_take_turns_and_leave_room() {
        let (memory, [one, other]) = (pool(100), [1, 2].map(|host| client(host, 0)));
        let first = memory.reserve(&one, 500).now_or_never().unwrap();
        assert!(!reserve_all(&memory, &other).is_empty());
        let mut waiting = [&one, &one, &other].map(|client| memory.reserve(client, 500).boxed());
        assert!(waiting.iter_mut().all(|read| read.now_or_never().is_none()));
        drop(first);
        for next in [0, 2, 1] {
            assert!((&mut waiting[next]).now_or_never().is_some(), "{next}");
        }
    }

    #[test]
    fn slow_oversized_response_leaves_room_for_its_user_and_for_similar_one() {
        let (memory, [one, other]) = (pool(100), [1, 2].map(|host| client(host, 0)));
        let _slow = memory.reserve(&one, 70).now_or_never().unwrap();
        assert!(memory.reserve(&one, 10).now_or_never().is_some());
        assert!(memory.reserve(&other, 70).now_or_never().is_some());
    }

    #[test]
    fn huge_response_is_overtaken_only_while_it_waits_for_earlier_one() {
        let (memory, [one, two, three]) = (pool(100), [1, 2, 3].map(|host| client(host, 0)));
        let first = memory.reserve(&one, 30).now_or_never().unwrap();
        let mut huge = memory.reserve(&two, 500).boxed();
        assert!((&mut huge).now_or_never().is_none());
        let later = memory.reserve(&three, 30).now_or_never().unwrap();
        drop(first);
        assert!(memory.reserve(&one, 30).now_or_never().is_none() && memory.reserve(&one, 10).now_or_never().is_some());
        drop(later);
        assert!(huge.now_or_never().is_some());
    }

    #[test]
    fn user_that_exceeds_its_share_preempts_only_itself() {
        let (memory, [slow, busy]) = (pool(100), [1, 2].map(|host| client(host, 0)));
        let (slow, held) = (memory.reserve(&slow, 10).now_or_never().unwrap(), reserve_all(&memory, &busy));
        assert!(!held[0].is_contended());
        let mut waiting = memory.reserve(&busy, 10).boxed();
        assert!((&mut waiting).now_or_never().is_none());
        assert!(held[0].is_contended() && !slow.is_contended());
    }

    #[test]
    fn resize_grants_and_keeps_counts() {
        let (memory, client) = (pool(100), client(1, 0));
        let first = memory.reserve(&client, 500).now_or_never().unwrap();
        let mut second = memory.reserve(&client, 40).boxed();
        assert!((&mut second).now_or_never().is_none());
        memory.resize(2000);
        let second = second.now_or_never().unwrap();
        memory.resize(10);
        drop((first, second));
        let state = memory.0.lock();
        assert_eq!((state.charged_bytes, state.oversized.len(), state.users.len()), (0, 0, 0));
    }

    #[test]
    fn read_that_is_cancelled_after_its_grant_frees_it() {
        let (memory, client) = (pool(100), client(1, 0));
        let first = memory.reserve(&client, 500).now_or_never().unwrap();
        let mut second = memory.reserve(&client, 70).boxed();
        assert!((&mut second).now_or_never().is_none());
        drop(first);
        assert_eq!(memory.usage().reserved_bytes, 70);
        drop(second);
        assert_eq!(memory.usage().reserved_bytes, 0);
    }
}
