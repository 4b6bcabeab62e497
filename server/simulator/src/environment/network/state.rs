//! The network's shared state: links, connections and packets in flight.

use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::io;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::ReadBuf;
use tokio::sync::{mpsc, oneshot};

use super::{Link, Socket};
use crate::environment::kernel;
use crate::random::Random;
use crate::{Id, Time};

/// Range of the base one-way latency.
const MIN_LATENCY: Duration = Duration::from_micros(100);
const MAX_LATENCY: Duration = Duration::from_micros(1500);
/// Delay before a lost packet is retransmitted. It doubles with each loss.
const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum number of times that one packet is lost and retransmitted. With more, the backoff would delay packets long
/// after the network is healed, and the liveness checks would fail.
const MAX_RETRANSMITS: u32 = 2;
/// Flow control window: the writer blocks when this many bytes are in flight or unread.
const WINDOW_BYTES: usize = 256 << 10;

/// Delivers the result of a connection attempt: the socket, or `None` if it was refused.
pub(super) type ConnectReply = oneshot::Sender<Option<Socket>>;

pub(super) struct State {
    random: Random,
    /// Powered-on machines with their accept queues. `None` if no process is listening.
    pub(super) hosts: BTreeMap<Id, Option<mpsc::Sender<Socket>>>,
    /// State of the links from one machine to another, if it isn't the default.
    links: BTreeMap<(Id, Id), Link>,
    pub(super) latencies: BTreeMap<(Id, Id), Duration>,
    /// Packets in flight, by arrival time and sequence number.
    in_flight: BTreeMap<(Time, u64), Packet>,
    /// Packets held back by a link fault or a powered-off receiver, by sequence number.
    held: BTreeMap<u64, Packet>,
    connections: BTreeMap<u64, Connection>,
    /// The last sequence number given to a packet or connection.
    last_number: u64,
    /// Machines that network activity has woken.
    pub(super) runnable: BTreeSet<Id>,
    delivered: DefaultHasher,
}

struct Packet {
    from: Id,
    to: Id,
    payload: Payload,
    /// Whether the packet may pass a held link.
    is_released: bool,
}

pub(super) enum Payload {
    /// A connection attempt, like TCP's SYN.
    Connect(ConnectReply),
    ConnectReply(ConnectReply, Option<Socket>),
    /// `side` is the receiving end of the connection. Both ends may be on one machine.
    Bytes {
        connection: u64,
        side: usize,
        bytes: Bytes,
    },
    /// End of stream, like TCP's FIN. With `is_reset` it is like RST: the sender has stopped reading too.
    Close {
        connection: u64,
        side: usize,
        is_reset: bool,
    },
}

/// What the caller must do for a delivered packet, after unlocking the state.
pub(super) enum Arrival {
    /// No packet is due.
    Nothing,
    Woken([Option<Waker>; 2]),
    Connect {
        from: Id,
        to: Id,
        reply_tx: ConnectReply,
    },
    ConnectReply(ConnectReply, Option<Socket>),
}

pub(super) struct Connection {
    ends: [Endpoint; 2],
    /// Whether the connection was reset. Its data in flight is then dropped.
    was_reset: bool,
    /// Whether a firewall drops all its packets.
    is_dropped: bool,
}

/// State of one end of a connection.
struct Endpoint {
    host: Id,
    is_open: bool,
    arrived: VecDeque<Bytes>,
    /// Bytes in flight to this end, plus bytes received but not read.
    unread_bytes: usize,
    last_arrival: Time,
    /// Whether the peer has stopped sending.
    is_eof: bool,
    /// Whether the peer has stopped reading, so that writes fail.
    is_broken: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Endpoint {
    fn new(host: Id) -> Self {
        Self {
            host,
            is_open: true,
            arrived: VecDeque::new(),
            unread_bytes: 0,
            last_arrival: kernel::now(),
            is_eof: false,
            is_broken: false,
            reader: None,
            writer: None,
        }
    }
}

impl State {
    pub(super) fn new(random: Random) -> Self {
        Self {
            random,
            hosts: BTreeMap::new(),
            links: BTreeMap::new(),
            latencies: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            held: BTreeMap::new(),
            connections: BTreeMap::new(),
            last_number: 0,
            runnable: BTreeSet::new(),
            delivered: DefaultHasher::new(),
        }
    }

    pub(super) fn next(&self) -> Option<Time> {
        self.in_flight.first_key_value().map(|((at, _), _)| *at)
    }

    pub(super) fn digest(&self) -> u64 {
        self.delivered.finish()
    }

    pub(super) fn set_link(&mut self, from: Id, to: Id, link: Link) {
        self.links.insert((from, to), link);
        if link.is_firewalled {
            let uses_link = |connection: &Connection| connection.ends.each_ref().map(|end| end.host) == [from, to];
            let opened: Vec<u64> =
                self.connections.iter().filter(|(_, own)| uses_link(own)).map(|(number, _)| *number).collect();
            opened.into_iter().for_each(|number| self.reset(number));
        }
        self.release();
    }

    pub(super) fn heal(&mut self) {
        self.links.clear();
        self.release();
    }

    /// Returns whether a packet can't reach its receiver now. Such packets are held, to model retransmission.
    fn is_blocked(&self, Packet { from, to, payload, is_released }: &Packet) -> bool {
        let link = self.link(*from, *to);
        let is_connect = matches!(payload, Payload::Connect(_));
        let is_held = link.is_held && !is_released && !(is_connect && link.refuses_connections);
        link.is_cut || is_held || link.is_firewalled && is_connect || !self.hosts.contains_key(to)
    }

    pub(super) fn release_oldest(&mut self, from: Id, to: Id) -> bool {
        if let Some(oldest) = self.held.values_mut().find(|packet| (packet.from, packet.to) == (from, to)) {
            oldest.is_released = true;
            self.release();
        }
        self.link(from, to).is_held
    }

    /// Releases held packets that are no longer blocked, in send order. Drops connection attempts that the caller has
    /// cancelled.
    pub(super) fn release(&mut self) {
        let now = kernel::now();
        for (number, packet) in std::mem::take(&mut self.held) {
            if self.is_blocked(&packet) {
                self.held.insert(number, packet);
            } else if !matches!(&packet.payload, Payload::Connect(reply_tx) if reply_tx.is_closed()) {
                self.in_flight.insert((now, number), packet);
            }
        }
    }

    pub(super) fn connections_of(&self, host: Id) -> usize {
        let is_open = |connection: &&Connection| connection.ends.iter().any(|end| end.host == host && end.is_open);
        self.connections.values().filter(is_open).count()
    }

    pub(super) fn drop_connections_of(&mut self, host: Id) {
        for connection in self.connections.values_mut() {
            connection.is_dropped |= connection.ends.iter().any(|end| end.host == host);
        }
    }

    pub(super) fn oldest_activity(&self) -> Option<Time> {
        let open = self.connections.values().filter(|connection| connection.ends.iter().all(|end| end.is_open));
        open.filter_map(|connection| connection.ends.iter().map(|end| end.last_arrival).max()).min()
    }

    fn link(&self, from: Id, to: Id) -> Link {
        self.links.get(&(from, to)).copied().unwrap_or_default()
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn send(&mut self, from: Id, to: Id, payload: Payload) {
        let Link { delay, lost_percent, .. } = self.link(from, to);
        let latency = self.latencies.get(&(from, to)).copied().unwrap_or_default();
        let mut at = kernel::now() + self.random.duration(MIN_LATENCY, MAX_LATENCY) + latency + delay;
        if lost_percent > 0 {
            let losses = (0..MAX_RETRANSMITS).take_while(|_| self.random.chance(lost_percent)).count() as u32;
            at += RETRANSMIT_TIMEOUT * (2_u32.pow(losses) - 1);
        }
        if let Payload::Bytes { connection, side, .. } | Payload::Close { connection, side, .. } = &payload
            && let Some(connection) = self.connections.get_mut(connection)
        {
            let end = &mut connection.ends[*side];
            at = at.max(end.last_arrival);
            end.last_arrival = at;
        }
        let number = self.next_number();
        self.in_flight.insert((at, number), Packet { from, to, payload, is_released: false });
    }

    /// Resets a connection. Both ends learn of it after the link's latency.
    fn reset(&mut self, number: u64) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        connection.was_reset = true;
        let [one, other] = [connection.ends[0].host, connection.ends[1].host];
        for (from, to, side) in [(one, other, 1), (other, one, 0)] {
            self.send(from, to, Payload::Close { connection: number, side, is_reset: true });
        }
    }

    /// Returns whether a data packet is dropped because its connection was reset, or is reset now by a link fault.
    fn drops_packet(&mut self, number: u64, link: Link) -> bool {
        let was_reset = self.connections.get(&number).is_some_and(|connection| connection.was_reset);
        let breaks = !was_reset && link.reset_percent > 0 && self.random.chance(link.reset_percent);
        if breaks {
            self.reset(number);
        }
        was_reset || breaks
    }

    /// Delivers the next packet that is due by `now`.
    pub(super) fn deliver_next(&mut self, now: Time) -> Arrival {
        let Some(first) = self.in_flight.first_entry().filter(|first| first.key().0 <= now) else {
            return Arrival::Nothing;
        };
        let ((at, number), packet) = first.remove_entry();
        if self.is_blocked(&packet) {
            self.held.insert(number, packet);
            return Arrival::Woken([None, None]);
        }
        let Packet { from, to, payload, .. } = packet;
        if let Payload::Bytes { connection, .. } | Payload::Close { connection, .. } = &payload
            && self.connections.get(connection).is_some_and(|connection| connection.is_dropped)
        {
            return Arrival::Woken([None, None]);
        }
        if let Payload::Bytes { connection, .. } = &payload
            && self.drops_packet(*connection, self.link(from, to))
        {
            return Arrival::Woken([None, None]);
        }
        (at, from, to).hash(&mut self.delivered);
        self.runnable.insert(to);
        match payload {
            Payload::Connect(reply_tx) if self.link(from, to).refuses_connections => {
                self.runnable.insert(from);
                Arrival::ConnectReply(reply_tx, None)
            }
            Payload::Connect(reply_tx) => Arrival::Connect { from, to, reply_tx },
            Payload::ConnectReply(reply_tx, accepted) => Arrival::ConnectReply(reply_tx, accepted),
            Payload::Bytes { connection, side, bytes } => {
                bytes.hash(&mut self.delivered);
                match self.open_end(connection, side) {
                    Some(end) => {
                        end.arrived.push_back(bytes);
                        Arrival::Woken([end.reader.take(), None])
                    }
                    None => {
                        self.send(to, from, Payload::Close { connection, side: 1 - side, is_reset: true });
                        Arrival::Woken([None, None])
                    }
                }
            }
            Payload::Close { connection, side, is_reset } => match self.open_end(connection, side) {
                Some(end) => {
                    end.is_eof = true;
                    end.is_broken |= is_reset;
                    Arrival::Woken([end.reader.take(), end.writer.take()])
                }
                None => Arrival::Woken([None, None]),
            },
        }
    }

    fn open_end(&mut self, connection: u64, side: usize) -> Option<&mut Endpoint> {
        self.connections.get_mut(&connection).map(|connection| &mut connection.ends[side]).filter(|end| end.is_open)
    }

    /// Adds a connection and returns its number.
    pub(super) fn open(&mut self, from: Id, to: Id) -> u64 {
        let number = self.next_number();
        let ends = [Endpoint::new(from), Endpoint::new(to)];
        self.connections.insert(number, Connection { ends, was_reset: false, is_dropped: false });
        number
    }

    /// Reads received bytes. Also returns the peer's waker if its write was blocked by flow control.
    pub(super) fn read(
        &mut self,
        connection: u64,
        side: usize,
        buffer: &mut ReadBuf<'_>,
        waker: &Waker,
    ) -> (Poll<()>, Option<Waker>) {
        let Some(Connection { ends, .. }) = self.connections.get_mut(&connection) else {
            return (Poll::Ready(()), None);
        };
        let end = &mut ends[side];
        let Some(first) = end.arrived.front_mut() else {
            if end.is_eof {
                return (Poll::Ready(()), None);
            }
            end.reader = Some(waker.clone());
            return (Poll::Pending, None);
        };
        let chunk = first.split_to(first.len().min(buffer.remaining()));
        if first.is_empty() {
            end.arrived.pop_front();
        }
        buffer.put_slice(&chunk);
        end.unread_bytes -= chunk.len();
        let other = &mut ends[1 - side];
        let writer = other.writer.take();
        if writer.is_some() {
            self.runnable.insert(other.host);
        }
        (Poll::Ready(()), writer)
    }

    pub(super) fn write(
        &mut self,
        connection: u64,
        side: usize,
        bytes: &[u8],
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        let broken = || Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        let Some(Connection { ends, .. }) = self.connections.get_mut(&connection) else { return broken() };
        if ends[side].is_broken {
            return broken();
        }
        let count = bytes.len().min(WINDOW_BYTES - ends[1 - side].unread_bytes);
        if count == 0 && !bytes.is_empty() {
            ends[side].writer = Some(waker.clone());
            return Poll::Pending;
        }
        ends[1 - side].unread_bytes += count;
        let (from, to) = (ends[side].host, ends[1 - side].host);
        self.send(
            from,
            to,
            Payload::Bytes { connection, side: 1 - side, bytes: Bytes::copy_from_slice(&bytes[..count]) },
        );
        Poll::Ready(Ok(count))
    }

    /// Shuts down the write half of one end.
    pub(super) fn shut_down(&mut self, connection: u64, side: usize) {
        if let Some(Connection { ends, .. }) = self.connections.get(&connection) {
            let (from, to) = (ends[side].host, ends[1 - side].host);
            self.send(from, to, Payload::Close { connection, side: 1 - side, is_reset: false });
        }
    }

    /// Closes one end. Returns the connection if the other end is closed too.
    pub(super) fn close(&mut self, connection: u64, side: usize) -> Option<Connection> {
        let Connection { ends, .. } = self.connections.get_mut(&connection)?;
        ends[side].is_open = false;
        let (from, to) = (ends[side].host, ends[1 - side].host);
        if !ends[1 - side].is_open {
            return self.connections.remove(&connection);
        }
        // A powered-off machine sends no reset.
        if self.hosts.contains_key(&from) {
            self.send(from, to, Payload::Close { connection, side: 1 - side, is_reset: true });
        }
        None
    }
}
