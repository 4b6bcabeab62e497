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
const FASTEST: Duration = Duration::from_micros(100);
const SLOWEST: Duration = Duration::from_micros(1500);
/// Delay before a lost packet is retransmitted. It doubles with each loss.
const REPEAT: Duration = Duration::from_millis(200);
/// Maximum number of losses per packet. More would delay packets far into the recovery phase, and fail its liveness
/// checks.
const LOSSES: u32 = 2;
/// Flow control window: the writer blocks when this many bytes are in flight or unread.
const WINDOW_BYTES: usize = 256 << 10;

/// Delivers the result of a connection attempt: the socket, or `None` if it was refused.
pub(super) type Answer = oneshot::Sender<Option<Socket>>;

pub(super) struct State {
    random: Random,
    /// Powered-on machines with their accept queues. `None` if no process is listening.
    pub(super) hosts: BTreeMap<Id, Option<mpsc::Sender<Socket>>>,
    /// State of the links from one machine to another, if it isn't the default.
    links: BTreeMap<(Id, Id), Link>,
    pub(super) latencies: BTreeMap<(Id, Id), Duration>,
    /// Packets in flight, by arrival time and sequence number.
    flights: BTreeMap<(Time, u64), Flight>,
    /// Packets held back by a link fault or a powered-off receiver, by sequence number.
    held: BTreeMap<u64, Flight>,
    connections: BTreeMap<u64, Connection>,
    /// The last sequence number given to a packet or connection.
    last_number: u64,
    /// Machines that network activity has woken.
    pub(super) stirred: BTreeSet<Id>,
    delivered: DefaultHasher,
}

struct Flight {
    from: Id,
    to: Id,
    freight: Freight,
}

pub(super) enum Freight {
    /// A connection attempt, like TCP's SYN.
    Call(Answer),
    Answer(Answer, Option<Socket>),
    /// `side` is the receiving end of the connection. Both ends may be on one machine.
    Bytes {
        connection: u64,
        side: usize,
        bytes: Bytes,
    },
    /// End of stream, like TCP's FIN. With `is_reset` it is like RST: the sender has stopped reading too.
    End {
        connection: u64,
        side: usize,
        is_reset: bool,
    },
}

/// What the caller must do for a delivered packet, after unlocking the state.
pub(super) enum Landed {
    /// No packet is due.
    Nothing,
    Woken([Option<Waker>; 2]),
    Call {
        from: Id,
        to: Id,
        answer: Answer,
    },
    Answer(Answer, Option<Socket>),
}

pub(super) struct Connection {
    ends: [End; 2],
    /// Whether the connection was reset. Its data in flight is then dropped.
    is_torn: bool,
}

/// State of one end of a connection.
struct End {
    host: Id,
    is_open: bool,
    arrived: VecDeque<Bytes>,
    /// Bytes in flight to this end, plus bytes received but not read.
    unread_bytes: usize,
    last_arrival: Time,
    /// Whether the peer has stopped sending.
    has_all: bool,
    /// Whether the peer has stopped reading, so that writes fail.
    is_broken: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl End {
    fn new(host: Id) -> Self {
        Self {
            host,
            is_open: true,
            arrived: VecDeque::new(),
            unread_bytes: 0,
            last_arrival: Time::ZERO,
            has_all: false,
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
            flights: BTreeMap::new(),
            held: BTreeMap::new(),
            connections: BTreeMap::new(),
            last_number: 0,
            stirred: BTreeSet::new(),
            delivered: DefaultHasher::new(),
        }
    }

    pub(super) fn next(&self) -> Option<Time> {
        self.flights.first_key_value().map(|((at, _), _)| *at)
    }

    pub(super) fn digest(&self) -> u64 {
        self.delivered.finish()
    }

    pub(super) fn set_link(&mut self, from: Id, to: Id, link: Link) {
        self.links.insert((from, to), link);
        if link.is_closed {
            let is_theirs = |connection: &Connection| connection.ends.each_ref().map(|end| end.host) == [from, to];
            let opened: Vec<u64> =
                self.connections.iter().filter(|(_, own)| is_theirs(own)).map(|(number, _)| *number).collect();
            opened.into_iter().for_each(|number| self.tear(number));
        }
        self.release();
    }

    pub(super) fn heal(&mut self) {
        self.links.clear();
        self.release();
    }

    /// Returns whether a packet can't reach its receiver now. Such packets are held, to model retransmission.
    fn is_blocked(&self, Flight { from, to, freight }: &Flight) -> bool {
        let link = self.link(*from, *to);
        link.is_cut || link.is_closed && matches!(freight, Freight::Call(_)) || !self.hosts.contains_key(to)
    }

    /// Releases held packets that are no longer blocked, in send order. Drops connection attempts that the caller has
    /// cancelled.
    pub(super) fn release(&mut self) {
        let now = kernel::now();
        for (number, flight) in std::mem::take(&mut self.held) {
            if self.is_blocked(&flight) {
                self.held.insert(number, flight);
            } else if !matches!(&flight.freight, Freight::Call(answer) if answer.is_closed()) {
                self.flights.insert((now, number), flight);
            }
        }
    }

    pub(super) fn connections_of(&self, host: Id) -> usize {
        let is_open = |connection: &&Connection| connection.ends.iter().any(|end| end.host == host && end.is_open);
        self.connections.values().filter(is_open).count()
    }

    fn link(&self, from: Id, to: Id) -> Link {
        self.links.get(&(from, to)).copied().unwrap_or_default()
    }

    fn take_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn send(&mut self, from: Id, to: Id, freight: Freight) {
        let Link { delay, lost_percent, .. } = self.link(from, to);
        let latency = self.latencies.get(&(from, to)).copied().unwrap_or_default();
        let mut at = kernel::now() + self.random.time(FASTEST, SLOWEST) + latency + delay;
        if lost_percent > 0 {
            let losses = (0..LOSSES).take_while(|_| self.random.chance(lost_percent)).count() as u32;
            at += REPEAT * (2_u32.pow(losses) - 1);
        }
        if let Freight::Bytes { connection, side, .. } | Freight::End { connection, side, .. } = &freight
            && let Some(connection) = self.connections.get_mut(connection)
        {
            let end = &mut connection.ends[*side];
            at = at.max(end.last_arrival);
            end.last_arrival = at;
        }
        let number = self.take_number();
        self.flights.insert((at, number), Flight { from, to, freight });
    }

    /// Resets a connection. Both ends learn of it after the link's latency.
    fn tear(&mut self, number: u64) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        connection.is_torn = true;
        let [one, other] = [connection.ends[0].host, connection.ends[1].host];
        for (from, to, side) in [(one, other, 1), (other, one, 0)] {
            self.send(from, to, Freight::End { connection: number, side, is_reset: true });
        }
    }

    /// Returns whether a data packet is dropped because its connection was reset, or is reset now by a link fault.
    fn loses(&mut self, number: u64, link: Link) -> bool {
        let is_torn = self.connections.get(&number).is_some_and(|connection| connection.is_torn);
        let breaks = !is_torn && link.breaking_percent > 0 && self.random.chance(link.breaking_percent);
        if breaks {
            self.tear(number);
        }
        is_torn || breaks
    }

    /// Delivers the next packet that is due by `now`.
    pub(super) fn land(&mut self, now: Time) -> Landed {
        let Some(first) = self.flights.first_entry().filter(|first| first.key().0 <= now) else {
            return Landed::Nothing;
        };
        let ((at, number), flight) = first.remove_entry();
        if self.is_blocked(&flight) {
            self.held.insert(number, flight);
            return Landed::Woken([None, None]);
        }
        let Flight { from, to, freight } = flight;
        if let Freight::Bytes { connection, .. } = &freight
            && self.loses(*connection, self.link(from, to))
        {
            return Landed::Woken([None, None]);
        }
        (at, from, to).hash(&mut self.delivered);
        self.stirred.insert(to);
        match freight {
            Freight::Call(answer) => Landed::Call { from, to, answer },
            Freight::Answer(answer, accepted) => Landed::Answer(answer, accepted),
            Freight::Bytes { connection, side, bytes } => {
                bytes.hash(&mut self.delivered);
                match self.open_end(connection, side) {
                    Some(end) => {
                        end.arrived.push_back(bytes);
                        Landed::Woken([end.reader.take(), None])
                    }
                    None => {
                        self.send(to, from, Freight::End { connection, side: 1 - side, is_reset: true });
                        Landed::Woken([None, None])
                    }
                }
            }
            Freight::End { connection, side, is_reset } => match self.open_end(connection, side) {
                Some(end) => {
                    end.has_all = true;
                    end.is_broken |= is_reset;
                    Landed::Woken([end.reader.take(), end.writer.take()])
                }
                None => Landed::Woken([None, None]),
            },
        }
    }

    fn open_end(&mut self, connection: u64, side: usize) -> Option<&mut End> {
        self.connections.get_mut(&connection).map(|connection| &mut connection.ends[side]).filter(|end| end.is_open)
    }

    /// Adds a connection and returns its number.
    pub(super) fn open(&mut self, from: Id, to: Id) -> u64 {
        let number = self.take_number();
        self.connections.insert(number, Connection { ends: [End::new(from), End::new(to)], is_torn: false });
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
            if end.has_all {
                return (Poll::Ready(()), None);
            }
            end.reader = Some(waker.clone());
            return (Poll::Pending, None);
        };
        let piece = first.split_to(first.len().min(buffer.remaining()));
        if first.is_empty() {
            end.arrived.pop_front();
        }
        buffer.put_slice(&piece);
        end.unread_bytes -= piece.len();
        let other = &mut ends[1 - side];
        let writer = other.writer.take();
        if writer.is_some() {
            self.stirred.insert(other.host);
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
            Freight::Bytes { connection, side: 1 - side, bytes: Bytes::copy_from_slice(&bytes[..count]) },
        );
        Poll::Ready(Ok(count))
    }

    /// Shuts down the write half of one end.
    pub(super) fn finish(&mut self, connection: u64, side: usize) {
        if let Some(Connection { ends, .. }) = self.connections.get(&connection) {
            let (from, to) = (ends[side].host, ends[1 - side].host);
            self.send(from, to, Freight::End { connection, side: 1 - side, is_reset: false });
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
            self.send(from, to, Freight::End { connection, side: 1 - side, is_reset: true });
        }
        None
    }
}
