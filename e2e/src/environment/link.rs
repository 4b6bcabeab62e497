//! Network fault injection: a TCP proxy in front of a member that adds latency, limits bandwidth, holds data or
//! simulates a network partition.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use crate::Error;
use crate::port::Port;

/// Maximum number of delayed chunks in one direction of a connection.
const MAX_QUEUED_CHUNKS: usize = 1024;
const CHUNK_BYTES: usize = 16 << 10;
const SYN_RETRANSMIT_INTERVAL: Duration = Duration::from_secs(1);

/// A proxy that forwards connections. Dropping it closes them.
#[derive(Debug)]
pub struct Link {
    port: Port,
    state: Arc<State>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The one-way latency, and the only source address that it applies to, if any.
    delay: Mutex<(Duration, Option<IpAddr>)>,
    /// 0 means no limit.
    bytes_per_second: AtomicU64,
    is_cut: AtomicBool,
    refuses_http2: AtomicBool,
    /// IDs of the members whose rafthttp connections are cut.
    cut_dialers: Mutex<Vec<u64>>,
    forwarded_bytes: AtomicU64,
    /// The process whose connections [`Link::hold`] affects, for each [`Direction`].
    held: [watch::Sender<Option<Pid>>; 2],
}

/// One direction of a link's connections.
#[derive(Debug, Clone, Copy)]
pub enum Direction {
    Requests,
    Responses,
}

impl State {
    fn is_cut(&self, dialer: Option<&u64>) -> bool {
        self.is_cut.load(Ordering::Relaxed) || dialer.is_some_and(|id| self.cut_dialers.lock().contains(id))
    }

    fn delay(&self, source: SocketAddr) -> Duration {
        let (delay, only) = *self.delay.lock();
        if only.is_none_or(|only| only == source.ip()) { delay } else { Duration::ZERO }
    }
}

impl Link {
    /// Starts a link to `target` without a delay.
    pub async fn start(target: SocketAddr) -> Result<Link, Error> {
        let port = Port::reserve()?;
        let listener = TcpListener::bind(port.address()).await.map_err(Error::io("listening for a link"))?;
        let state = Arc::new(State::default());
        let task = tokio::spawn(accept(listener, target, state.clone()));
        Ok(Link { port, state, task })
    }

    /// Sets the one-way latency for subsequent data, in both directions.
    pub fn delay(&self, by: Duration) {
        *self.state.delay.lock() = (by, None);
    }

    /// Like [`Link::delay`], but only for connections from this address.
    pub fn delay_from(&self, source: IpAddr, by: Duration) {
        *self.state.delay.lock() = (by, Some(source));
    }

    /// Limits the bandwidth of each connection in each direction. `None` removes the limit.
    pub fn throttle(&self, bytes_per_second: Option<u64>) {
        self.state.bytes_per_second.store(bytes_per_second.unwrap_or(0), Ordering::Relaxed);
    }

    /// Partitions the link until [`Link::heal`] is called. A connection is closed when it sends data.
    pub fn cut(&self) {
        self.state.is_cut.store(true, Ordering::Relaxed);
    }

    /// Like [`Link::cut`], but only for the plain-text rafthttp connections that member `id` opens. Two members can
    /// exchange Raft messages as long as either can connect to the other.
    pub fn cut_from(&self, id: u64) {
        self.state.cut_dialers.lock().push(id);
    }

    /// Closes new plain-text HTTP/2 connections until [`Link::heal`], like a proxy that has only HTTP/1.1.
    pub fn refuse_http2(&self) {
        self.state.refuses_http2.store(true, Ordering::Relaxed);
    }

    /// Holds the data in one direction of the connections that process `dialer` opens, until [`Link::release`].
    pub fn hold(&self, direction: Direction, dialer: Pid) {
        self.state.held[direction as usize].send_replace(Some(dialer));
    }

    pub fn release(&self, direction: Direction) {
        self.state.held[direction as usize].send_replace(None);
    }

    pub fn heal(&self) {
        self.state.cut_dialers.lock().clear();
        self.state.refuses_http2.store(false, Ordering::Relaxed);
        self.state.is_cut.store(false, Ordering::Relaxed);
    }

    /// Returns the number of bytes that the link has forwarded in both directions.
    pub fn forwarded_bytes(&self) -> u64 {
        self.state.forwarded_bytes.load(Ordering::Relaxed)
    }

    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// Returns the URL at which the link accepts connections.
    pub fn url(&self) -> String {
        self.port.url()
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(listener: TcpListener, target: SocketAddr, state: Arc<State>) {
    // Dropped with the task, which closes all connections.
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(forward(near, target, state.clone()));
    }
}

async fn forward(near: TcpStream, target: SocketAddr, state: Arc<State>) {
    let (Ok(source), Ok(destination)) = (near.peer_addr(), near.local_addr()) else { return };
    // On a real network, TCP's handshake takes a round trip before any data is sent. If the delay ends
    // meanwhile, a retransmitted SYN completes it.
    let started = Instant::now();
    while let Some(remaining) = (2 * state.delay(source)).checked_sub(started.elapsed()) {
        tokio::time::sleep(remaining.min(SYN_RETRANSMIT_INTERVAL)).await;
    }
    // If the member doesn't listen yet, the client must connect again.
    let Ok(far) = TcpStream::connect(target).await else { return };
    // Nagle's algorithm would add up to 40 ms to the delay.
    if near.set_nodelay(true).and_then(|()| far.set_nodelay(true)).is_err() {
        return;
    }
    let [requests, responses] =
        state.held.each_ref().map(|held| Hold { held: held.subscribe(), source, destination, not_opened_by: None });
    let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
    let dialer = OnceLock::new();
    tokio::join!(
        relay(near_in, far_out, requests, &state, &dialer),
        relay(far_in, near_out, responses, &state, &dialer)
    );
}

/// Applies [`Link::hold`] to one direction of a connection.
struct Hold {
    held: watch::Receiver<Option<Pid>>,
    source: SocketAddr,
    destination: SocketAddr,
    /// Saves a slow lookup for each chunk.
    not_opened_by: Option<Pid>,
}

impl Hold {
    async fn wait(&mut self) {
        let dialer = *self.held.borrow();
        let Some(dialer) = dialer.filter(|dialer| self.not_opened_by != Some(*dialer)) else { return };
        let (source, destination) = (self.source, self.destination);
        // On the runtime, the lookup would stall the connections of all links.
        let lookup = tokio::task::spawn_blocking(move || is_opened_by(dialer, source, destination));
        if matches!(lookup.await, Ok(Some(false))) {
            self.not_opened_by = Some(dialer);
        } else {
            // The sender outlives the connections.
            let _ = self.held.wait_for(Option::is_none).await;
        }
    }
}

/// Returns `None` if the socket or the process is gone.
fn is_opened_by(process: Pid, source: SocketAddr, destination: SocketAddr) -> Option<bool> {
    let sockets = std::fs::read("/proc/net/tcp").ok()?;
    // Other tests leave tens of thousands of rows, and parsing each would take longer than an election.
    let row = memchr::memmem::find_iter(&sockets, &format!(":{:04X} ", source.port()))
        .filter_map(|at| std::str::from_utf8(sockets[at..].split(|byte| *byte == b'\n').next()?).ok())
        .map(|row| Vec::from_iter(row.split_whitespace()))
        .find(|row| row[1].ends_with(&format!(":{:04X}", destination.port())))?;
    let socket = format!("socket:[{}]", row.get(8).filter(|inode| **inode != "0")?);
    let files = std::fs::read_dir(format!("/proc/{}/fd", process.as_raw_nonzero())).ok()?;
    Some(files.flatten().any(|file| file.path().read_link().is_ok_and(|target| target.as_os_str() == &*socket)))
}

async fn relay(mut from: OwnedReadHalf, to: OwnedWriteHalf, hold: Hold, state: &State, dialer: &OnceLock<u64>) {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
    let source = hold.source;
    let writer = deliver(receiver, to, hold);
    let reader = async move {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut chunk).await {
            let due = Instant::now() + state.delay(source);
            if let Some(id) = rafthttp_sender(&chunk[..length]) {
                dialer.get_or_init(|| id);
            }
            let is_refused =
                state.refuses_http2.load(Ordering::Relaxed) && chunk[..length].starts_with(b"PRI * HTTP/2");
            if is_refused || state.is_cut(dialer.get()) || sender.send((due, chunk[..length].to_vec())).await.is_err() {
                break;
            }
            state.forwarded_bytes.fetch_add(length as u64, Ordering::Relaxed);
            if let limit @ 1.. = state.bytes_per_second.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_secs_f64(length as f64 / limit as f64)).await;
            }
        }
    };
    tokio::join!(reader, writer);
}

/// Returns the sender's member ID if a rafthttp request begins in `chunk`.
fn rafthttp_sender(chunk: &[u8]) -> Option<u64> {
    let request = chunk.strip_prefix(b"GET /raft").or_else(|| chunk.strip_prefix(b"POST /raft"))?;
    let request = String::from_utf8_lossy(request).to_ascii_lowercase();
    u64::from_str_radix(request.lines().find_map(|line| line.strip_prefix("x-server-from: "))?, 16).ok()
}

async fn deliver(mut chunks: mpsc::Receiver<(Instant, Vec<u8>)>, mut to: OwnedWriteHalf, mut hold: Hold) {
    while let Some((due, chunk)) = chunks.recv().await {
        tokio::time::sleep_until(due).await;
        hold.wait().await;
        if to.write_all(&chunk).await.is_err() {
            break;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn link_delivers_all_data_after_delay() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let link = Link::start(listener.local_addr().unwrap()).await.unwrap();
        let delay = Duration::from_millis(50);
        link.delay(delay);
        let started = Instant::now();
        let mut near = TcpStream::connect(link.url().strip_prefix("http://").unwrap()).await.unwrap();
        let (mut far, _) = listener.accept().await.unwrap();
        let sent = vec![7; 3 * CHUNK_BYTES];
        near.write_all(&sent).await.unwrap();
        near.shutdown().await.unwrap();
        let mut arrived = Vec::new();
        far.read_to_end(&mut arrived).await.unwrap();
        assert_eq!(arrived, sent);
        assert!(started.elapsed() >= delay);
    }
}
