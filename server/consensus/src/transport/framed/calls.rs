//! The caller's side of concurrent requests on a framed connection.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use futures::{SinkExt, StreamExt};
use parking_lot::Mutex;
use quorate_member::wakeups;
use quorate_proto::peer::request_frame::Request;
use quorate_proto::peer::response_frame::Response;
use quorate_proto::peer::{RequestFrame, ResponseFrame};
use tokio::sync::{mpsc, oneshot};

use super::{CALLS_PATH, Connection, split};
use crate::timing::Timing;
use crate::transport::{Traffic, Transport};

/// Maximum number of calls that wait to be written, and of calls that a peer serves at once.
pub(crate) const MAX_CALLS: usize = 256;

type Call = (Request, oneshot::Sender<Response>);

/// Handle to a connection, which closes when the last clone is dropped.
#[derive(Clone)]
pub struct Caller(mpsc::Sender<Call>);

impl Caller {
    pub fn start(connection: Connection, timing: Timing) -> Self {
        let (queue, calls) = mpsc::channel(MAX_CALLS);
        tokio::spawn(run(connection, calls, timing));
        Self(queue)
    }

    /// Returns `None` if the call or the connection has failed. The request may still take effect.
    pub async fn call(&self, request: Request) -> Option<Response> {
        let (respond, response) = oneshot::channel();
        self.0.send((request, respond)).await.ok()?;
        response.await.ok()
    }
}

/// Runs a connection until it fails, or the peer has been silent for [`Timing::inactivity`] despite pings.
async fn run(connection: Connection, mut calls: mpsc::Receiver<Call>, timing: Timing) -> Option<()> {
    let (mut reader, mut writer) = split::<ResponseFrame, RequestFrame>(connection);
    let pending = Mutex::new(BTreeMap::new());
    // Counts ticks instead of time, so that a pause of this process doesn't close the connection.
    let (silent_ticks, (ping, mut pings)) = (AtomicU32::new(0), mpsc::channel(1));
    let send = async {
        let mut id = 0;
        loop {
            id += 1;
            let request = tokio::select! {
                biased;
                call = calls.recv() => {
                    let (request, respond) = call?;
                    pending.lock().insert(id, respond);
                    Some(request)
                }
                _ = pings.recv() => None,
            };
            writer.send(RequestFrame { id, request }).await.ok()?;
        }
    };
    let receive = async {
        loop {
            let ResponseFrame { id, response } = reader.next().await?.ok()?;
            silent_ticks.store(0, Ordering::Relaxed);
            if let Some((respond, response)) = pending.lock().remove(&id).zip(response) {
                // The caller may have stopped waiting.
                let _ = oneshot::Sender::send(respond, response);
            }
        }
    };
    let keep_alive = async {
        loop {
            tokio::time::sleep(wakeups::next(timing.ping)).await;
            match silent_ticks.fetch_add(1, Ordering::Relaxed) {
                0 => {}
                ticks if ticks * timing.ping >= timing.inactivity => return None,
                // Fails only if a ping is already queued.
                _ => _ = ping.try_send(()),
            }
        }
    };
    tokio::select! {
        biased;
        closed = receive => closed,
        closed = keep_alive => closed,
        closed = send => closed,
    }
}

/// The last upgrade for each peer and kind of traffic.
pub type Upgrades = HashMap<(u64, Traffic), Upgrade>;

pub struct Upgrade {
    started: Instant,
    /// `None` until it has succeeded.
    caller: Option<Caller>,
}

impl Upgrade {
    fn open_caller(&self) -> Option<&Caller> {
        self.caller.as_ref().filter(|caller| !caller.0.is_closed())
    }
}

impl Transport {
    /// Returns the framed connection to a peer, if one is open.
    pub(crate) fn caller(&self, target: u64, traffic: Traffic) -> Option<Caller> {
        self.upgrades.lock().get(&(target, traffic))?.open_caller().cloned()
    }

    /// Opens a framed connection in the background. Call it after a gRPC call has succeeded.
    pub(crate) fn upgrade(&self, target: u64, traffic: Traffic) {
        let (key, mut upgrades) = ((target, traffic), self.upgrades.lock());
        let is_over =
            |last: &Upgrade| last.open_caller().is_none() && last.started.elapsed() >= self.upgrade_interval();
        if !upgrades.get(&key).is_none_or(is_over) {
            return;
        }
        upgrades.insert(key, Upgrade { started: Instant::now(), caller: None });
        let transport = self.clone();
        tokio::spawn(async move {
            let Some(connection) = transport.open_framed(target, CALLS_PATH).await else { return };
            if let Some(upgrade) = transport.upgrades.lock().get_mut(&key) {
                upgrade.caller = Some(Caller::start(connection, transport.timing));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::{SinkExt, StreamExt};
    use quorate_proto::peer;

    use super::*;
    use crate::transport::framed::{Reader, Writer, split};

    fn connect() -> (Caller, Reader<RequestFrame>, Writer<ResponseFrame>) {
        let (ours, theirs) = tokio::io::duplex(1024);
        let (reader, writer) = split(Box::new(theirs));
        let timing = Timing::new(Duration::from_millis(100), Duration::from_secs(1));
        (Caller::start(Box::new(ours), timing), reader, writer)
    }

    fn request() -> Request {
        Request::ReadIndex(peer::Vote::default())
    }

    fn response(index: u64) -> Option<Response> {
        Some(Response::ReadIndex(peer::ReadIndexResponse { index }))
    }

    #[tokio::test(start_paused = true)]
    async fn responses_reach_their_callers_in_any_order() {
        let (caller, reader, mut writer) = connect();
        let peer = async {
            let ids: Vec<u64> = reader.take(3).map(|frame| frame.unwrap().id).collect().await;
            for (id, response) in [(ids[2], response(30)), (ids[1], None), (ids[0], response(10))] {
                writer.send(ResponseFrame { id, response }).await.unwrap();
            }
        };
        let (responses, ()) = tokio::join!(futures::future::join_all((0..3).map(|_| caller.call(request()))), peer);
        assert_eq!(responses, [response(10), None, response(30)]);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_call_waits_only_while_peer_responds_to_pings() {
        let (caller, mut reader, mut writer) = connect();
        let call = tokio::spawn(async move { caller.call(request()).await });
        assert!(reader.next().await.unwrap().unwrap().request.is_some());
        for _ in 0..20 {
            let ping = reader.next().await.unwrap().unwrap();
            writer.send(ResponseFrame { id: ping.id, response: None }).await.unwrap();
        }
        assert!(!call.is_finished());
        assert_eq!(call.await.unwrap(), None);
    }
}
