//! DNS fault injection: a name server that can be slow or silent. It has only A records.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::task::JoinHandle;

use crate::Error;

const HEADER_BYTES: usize = 12;
/// Type A and class IN.
const ADDRESS_RECORD: [u8; 4] = [0, 1, 0, 1];

#[derive(Debug)]
pub struct NameServer {
    state: Arc<Mutex<State>>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct State {
    records: HashMap<String, Ipv4Addr>,
    latency: Option<Duration>,
    /// The clients and their questions since [`NameServer::ignore_repeated_queries`].
    seen: Option<HashSet<(IpAddr, Vec<u8>)>>,
    /// When the first response for each name is due, since the latency was set.
    due: HashMap<String, Instant>,
}

impl NameServer {
    pub async fn start(address: Ipv4Addr) -> Result<Self, Error> {
        let socket = UdpSocket::bind((address, 53)).await.map_err(Error::io("listening for DNS queries"))?;
        let state = Arc::new(Mutex::new(State { latency: Some(Duration::ZERO), ..State::default() }));
        Ok(Self { task: tokio::spawn(serve(Arc::new(socket), state.clone())), state })
    }

    pub fn set_record(&self, name: String, address: Ipv4Addr) {
        self.state.lock().records.insert(name, address);
    }

    /// With `None`, queries get no response.
    pub fn set_latency(&self, latency: Option<Duration>) {
        let mut state = self.state.lock();
        (state.latency, state.due) = (latency, HashMap::new());
    }

    /// Returns the names whose first query waits for the latency.
    pub fn pending(&self) -> Vec<String> {
        self.state.lock().due.iter().filter(|(_, due)| **due > Instant::now()).map(|(name, _)| name.clone()).collect()
    }

    /// From now on, a client gets only one response for each name.
    pub fn ignore_repeated_queries(&self) {
        self.state.lock().seen = Some(HashSet::new());
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(socket: Arc<UdpSocket>, state: Arc<Mutex<State>>) {
    let mut query = [0; 512];
    while let Ok((length, client)) = socket.recv_from(&mut query).await {
        let mut state = state.lock();
        let question = query.get(HEADER_BYTES..length).unwrap_or_default();
        if state.seen.as_mut().is_none_or(|seen| seen.insert((client.ip(), question.to_vec())))
            && let Some((latency, (name, response))) = state.latency.zip(respond(&query[..length], &state.records))
        {
            state.due.entry(name).or_insert(Instant::now() + latency);
            let socket = socket.clone();
            tokio::spawn(async move {
                tokio::time::sleep(latency).await;
                socket.send_to(&response, client).await
            });
        }
    }
}

/// Returns the queried name and the response. The format is that of RFC 1035, section 4.1.
fn respond(query: &[u8], records: &HashMap<String, Ipv4Addr>) -> Option<(String, Vec<u8>)> {
    let (mut labels, mut at) = (Vec::new(), HEADER_BYTES);
    while let length @ 1.. = usize::from(*query.get(at)?) {
        labels.push(String::from_utf8_lossy(query.get(at + 1..=at + length)?).to_lowercase());
        at += 1 + length;
    }
    let question = query.get(HEADER_BYTES..=at + ADDRESS_RECORD.len())?;
    let name = labels.join(".");
    let address = records.get(&name).filter(|_| question.ends_with(&ADDRESS_RECORD));
    // An authoritative response without an error, and the sizes of its four sections.
    let header = [query[0], query[1], 0x85, 0x80, 0, 1, 0, address.is_some().into(), 0, 0, 0, 0];
    let mut response = [&header, question].concat();
    if let Some(address) = address {
        let (name_pointer, ttl, length) = ([0xc0, HEADER_BYTES as u8], 1u32.to_be_bytes(), 4u16.to_be_bytes());
        response.extend([&name_pointer[..], &ADDRESS_RECORD, &ttl, &length, &address.octets()].concat());
    }
    Some((name, response))
}
