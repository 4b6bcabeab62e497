//! The memory that large reads reserve until their responses are sent.
//!
//! There are two pools of equal size. A response is buffered if the first has room at once. Otherwise its read waits
//! for the second, and is streamed. So a queue of large lists doesn't delay a page or a single large value.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_activity::Client;
use tokio::sync::oneshot;

/// Cheap to clone.
#[derive(Clone)]
pub struct ResponseMemory(Arc<Mutex<State>>);

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Usage {
    pub pool_bytes: usize,
    pub buffered_bytes: usize,
    pub streamed_bytes: usize,
    pub waiting_reads: usize,
    /// Reads that have queued since the start.
    pub queued_reads: u64,
    pub stalled_responses: u64,
}

struct State {
    usage: Usage,
    /// What counts of [`Usage::streamed_bytes`]. An oversized reservation counts as half of the pool.
    charged_bytes: usize,
    oversized_reservations: usize,
    /// Orders arrivals and grants.
    clock: u64,
    /// Has only those who hold or wait for a part of the second pool.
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
    waiting: BTreeMap<u64, (usize, oneshot::Sender<()>)>,
}

struct Ticket {
    user: UserId,
    address: Option<SocketAddr>,
    arrival: u64,
}

/// Memory that is freed on drop.
pub struct Reservation {
    memory: ResponseMemory,
    bytes: usize,
    /// `None` in the first pool.
    ticket: Option<Box<Ticket>>,
}

impl ResponseMemory {
    pub fn new(pool_bytes: usize) -> Self {
        let usage = Usage { pool_bytes, ..Usage::default() };
        Self(Arc::new(Mutex::new(State {
            usage,
            charged_bytes: 0,
            oversized_reservations: 0,
            clock: 0,
            users: BTreeMap::new(),
        })))
    }

    pub fn usage(&self) -> Usage {
        self.0.lock().usage
    }

    pub(super) fn count_stall(&self) {
        self.0.lock().usage.stalled_responses += 1;
    }

    /// Reserves at most half of what is free, which leaves room for smaller responses.
    pub(super) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let usage = &mut self.0.lock().usage;
        (bytes <= usage.pool_bytes.saturating_sub(usage.buffered_bytes) / 2).then(|| {
            usage.buffered_bytes += bytes;
            Reservation { memory: self.clone(), bytes, ticket: None }
        })
    }

    /// Waits for the client's turn. No read is refused, but only one at a time may exceed half of the pool.
    pub(super) async fn reserve(&self, client: &Client, bytes: usize) -> Reservation {
        let user = match client.name() {
            "" => UserId::Anonymous(client.address.map(|address| address.ip())),
            name => UserId::Named(name.into()),
        };
        let (grant, granted) = oneshot::channel();
        let ticket = self.0.lock().enqueue(user, client.address, bytes, grant);
        let reservation = Reservation { memory: self.clone(), bytes, ticket: Some(Box::new(ticket)) };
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
        let arrival = self.clock;
        self.usage.queued_reads += 1;
        self.usage.waiting_reads += 1;
        let connections =
            &mut self.users.entry(user.clone()).or_insert(User { since: arrival, ..User::default() }).connections;
        let connection = connections.entry(address).or_insert(Connection { since: arrival, ..Connection::default() });
        connection.waiting.insert(arrival, (bytes, grant));
        self.grant();
        Ticket { user, address, arrival }
    }

    fn grant(&mut self) {
        while let Some((ticket, bytes)) = self.next() {
            self.resize(&ticket, 0, bytes);
        }
    }

    /// Returns the read whose user and connection together hold least, if they hold less than is free. So a connection
    /// gets about a third of the pool, and a user half. Equals take turns.
    fn next(&self) -> Option<(Ticket, usize)> {
        let first_reads = self.users.iter().flat_map(|(id, user)| {
            user.connections.iter().filter_map(move |(address, connection)| {
                let (arrival, (bytes, _)) = connection.waiting.first_key_value()?;
                let order = (user.bytes + connection.bytes, user.since, connection.since);
                (self.oversized_reservations == 0 || self.charge(*bytes) == *bytes)
                    .then_some((order, *arrival, id, *address, *bytes))
            })
        });
        let ((held, ..), arrival, user, address, bytes) = first_reads.min()?;
        (held + self.charged_bytes < self.usage.pool_bytes)
            .then(|| (Ticket { user: user.clone(), address, arrival }, bytes))
    }

    fn charge(&self, bytes: usize) -> usize {
        bytes.min(self.usage.pool_bytes / 2)
    }

    /// Also ends the ticket's wait, during which it has held nothing.
    fn resize(&mut self, ticket: &Ticket, mut from: usize, to: usize) {
        let (mut released, charged) = (self.charge(from), self.charge(to));
        let user = self.users.entry(ticket.user.clone()).or_default();
        let connection = user.connections.entry(ticket.address).or_default();
        if let Some((_, grant)) = connection.waiting.remove(&ticket.arrival) {
            self.usage.waiting_reads -= 1;
            (from, released) = (0, 0);
            self.clock += 1;
            (user.since, connection.since) = (self.clock, self.clock);
            // Fails if the read is cancelled.
            let _ = grant.send(());
        }
        self.usage.streamed_bytes = self.usage.streamed_bytes - from + to;
        self.oversized_reservations =
            self.oversized_reservations - usize::from(from > released) + usize::from(to > charged);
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
    /// Returns whether other reads may have to wait for this memory.
    pub(super) fn is_awaited(&self) -> bool {
        self.ticket.is_some()
    }

    /// Replaces the estimate by the memory in use. It never waits, because that memory is allocated already.
    pub(super) fn resize(&mut self, bytes: usize) {
        let (before, mut state) = (std::mem::replace(&mut self.bytes, bytes), self.memory.0.lock());
        match &self.ticket {
            None => state.usage.buffered_bytes = state.usage.buffered_bytes - before + bytes,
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

    fn client(host: u8, port: u16) -> Client {
        Client { address: Some(([127, 0, 0, host], port).into()), ..Client::default() }
    }

    fn reserve_all(memory: &ResponseMemory, client: &Client) -> Vec<Reservation> {
        iter::from_fn(|| memory.reserve(client, 10).now_or_never()).collect()
    }

    #[test]
    fn buffered_responses_leave_room_for_smaller_ones() {
        let memory = ResponseMemory::new(100);
        let large: Vec<_> = iter::from_fn(|| memory.try_reserve(20)).collect();
        assert_eq!(large.len(), 4);
        assert!(memory.try_reserve(10).is_some());
        drop(large);
        assert_eq!(memory.usage().buffered_bytes, 0);
    }

    #[test]
    fn connection_and_user_leave_room_for_others() {
        let memory = ResponseMemory::new(900);
        let held: Vec<_> = (0..100).map(|port| reserve_all(&memory, &client(1, port))).collect();
        assert_eq!((held[0].len(), held[1].len(), memory.usage().streamed_bytes), (30, 10, 450));
        assert_eq!(reserve_all(&memory, &client(2, 0)).len(), 15);
        drop(held);
        assert_eq!((memory.usage().streamed_bytes, memory.usage().waiting_reads), (0, 0));
        assert!(memory.0.lock().users.is_empty());
    }

    #[test]
    fn client_that_holds_least_goes_first() {
        let (memory, clients) = (ResponseMemory::new(100), [1, 2, 3].map(|host| client(host, 0)));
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
        let (memory, [one, other]) = (ResponseMemory::new(100), [1, 2].map(|host| client(host, 0)));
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
    fn read_that_is_cancelled_after_its_grant_frees_it() {
        let (memory, client) = (ResponseMemory::new(100), client(1, 0));
        let first = memory.reserve(&client, 100).now_or_never().unwrap();
        let mut second = memory.reserve(&client, 70).boxed();
        assert!((&mut second).now_or_never().is_none());
        drop(first);
        assert_eq!(memory.usage().streamed_bytes, 70);
        drop(second);
        assert_eq!(memory.usage().streamed_bytes, 0);
    }
}
