//! The KV workload: closed-loop clients whose responses are checked against the history.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::checks::history::History;
use crate::cluster::Cluster;
use crate::event_queue::Event;
use crate::random::Random;
use crate::trace::Actor;
use crate::workload::operation::{Failure, KEYS, KvResponse, Operation, Outcome};
use crate::{Id, Time};

/// Number of regular clients. Higher indexes belong to one-shot clients, which send a single request.
const CLIENTS: usize = 4;
const READ_PERCENT: u64 = 37;
/// Maximum think times between a client's requests; each simulation picks one. Requests dominate the CPU cost, so only
/// some clusters are busy.
const MAX_THINK_TIMES_MS: [u64; 4] = [60, 120, 120, 180];

pub struct Clients {
    random: Random,
    clients: Vec<Client>,
    max_think_time: Duration,
    /// Results that haven't been checked yet.
    completions: Arc<Mutex<Vec<Completion>>>,
    /// Number of successful responses.
    pub responses: u64,
    /// Send time of the latest request that changed a key.
    last_change: Option<Time>,
}

#[derive(Default)]
struct Client {
    /// Number of the last request.
    last: u64,
    pending: Option<Request>,
}

struct Request {
    number: u64,
    member: Id,
    operation: Operation,
    /// The highest revision of any response before this request was sent.
    before: i64,
    sent_at: Time,
}

struct Completion {
    client: usize,
    number: u64,
    result: Result<KvResponse, Failure>,
}

impl Clients {
    pub fn new(mut random: Random) -> Self {
        let clients = (0..CLIENTS).map(|_| Client::default()).collect();
        Self {
            max_think_time: Duration::from_millis(random.pick(&MAX_THINK_TIMES_MS).unwrap_or(MAX_THINK_TIMES_MS[0])),
            random,
            clients,
            completions: Arc::default(),
            responses: 0,
            last_change: None,
        }
    }

    pub fn indexes(&self) -> Range<usize> {
        0..self.clients.len()
    }

    /// Sends a client's next request to a random member. Retries later if none is running.
    pub fn request(&mut self, cluster: &mut Cluster, history: &History, client: usize) {
        let (mut running, (avoided, until)) = (cluster.running(), &cluster.phase.avoided);
        running.retain(|id| cluster.now >= *until || !avoided.contains(id));
        let Some(id) = self.random.pick(&running) else { return self.schedule_next(cluster, client) };
        let number = self.clients[client].last + 1;
        let random = &mut self.random;
        let may_write = !cluster.phase.is_read_mostly || !cluster.phase.is_recovery && random.chance(3);
        let operation = random_operation(random, history, format!("{client}-{number}"), may_write);
        self.send_request(cluster, history, client, number, id, operation);
    }

    /// Sends a single put from a temporary client to a random running member.
    pub fn one_shot_put_to_any(&mut self, cluster: &mut Cluster, history: &History) {
        let running = cluster.running();
        if let Some(id) = self.random.pick(&running) {
            self.one_shot_put(cluster, history, id);
        }
    }

    pub fn one_shot_put(&mut self, cluster: &mut Cluster, history: &History, id: Id) {
        let value = Bytes::from(format!("{}-1", self.clients.len()));
        self.send_one_shot(cluster, history, id, Operation::Put { key: KEYS[0].clone(), value });
    }

    pub fn one_shot_get(&mut self, cluster: &mut Cluster, history: &History, id: Id) {
        self.send_one_shot(cluster, history, id, Operation::Get { key: None, is_serializable: false });
    }

    pub fn send_one_shot(&mut self, cluster: &mut Cluster, history: &History, id: Id, operation: Operation) {
        self.clients.push(Client::default());
        self.send_request(cluster, history, self.clients.len() - 1, 1, id, operation);
    }

    fn send_request(
        &mut self,
        cluster: &mut Cluster,
        history: &History,
        client: usize,
        number: u64,
        id: Id,
        operation: Operation,
    ) {
        let Some(member) = cluster.members.get_mut(&id) else { return };
        let Some(components) = member.components() else { return };
        cluster.trace.log(cluster.now, Actor::Client(client), format_args!("sends to member {id}: {operation}"));
        let (sent, completions) = (operation.clone(), self.completions.clone());
        member.spawn(async move {
            let result = sent.execute(&components).await;
            completions.lock().push(Completion { client, number, result });
        });
        let before = history.acked_revision();
        let pending = Some(Request { number, member: id, operation, before, sent_at: cluster.now });
        self.clients[client] = Client { last: number, pending };
        // Timeouts are short in a recovery phase, so that each client retries several times before the liveness check.
        let longest = Duration::from_secs(if cluster.phase.is_recovery { 2 } else { 8 });
        let timeout = self.random.duration(Duration::from_secs(1), longest);
        cluster.event_queue.schedule(cluster.now + timeout, Event::RequestTimeout(client, number));
    }

    /// Abandons all pending requests and stops sending new ones.
    pub fn stop(&mut self, cluster: &mut Cluster) {
        cluster.phase.is_workload_stopped = true;
        self.abandon_requests(cluster, |_| true);
        cluster.event_queue.cancel(|event| matches!(event, Event::Request(_)));
    }

    /// Schedules a regular client's next request after a random think time.
    fn schedule_next(&mut self, cluster: &mut Cluster, client: usize) {
        if cluster.phase.is_workload_stopped || client >= CLIENTS {
            return;
        }
        let pause = self.random.duration(Duration::from_millis(2), self.max_think_time);
        cluster.event_queue.schedule(cluster.now + pause, Event::Request(client));
    }

    /// Checks the responses that have arrived.
    pub fn check_responses(&mut self, cluster: &mut Cluster, history: &mut History) -> Result<(), String> {
        let arrived = std::mem::take(&mut *self.completions.lock());
        for Completion { client, number, result } in arrived {
            // Ignore the results of requests that have timed out.
            let pending = self.clients[client].pending.take_if(|pending| pending.number == number);
            let Some(request) = pending else { continue };
            self.check_response(cluster, history, client, &request, result)
                .map_err(|reason| format!("client {client} requested {}: {reason}", request.operation))?;
            self.schedule_next(cluster, client);
        }
        Ok(())
    }

    fn check_response(
        &mut self,
        cluster: &mut Cluster,
        history: &mut History,
        client: usize,
        Request { operation, before, sent_at, .. }: &Request,
        result: Result<KvResponse, Failure>,
    ) -> Result<(), String> {
        let actor = Actor::Client(client);
        match result {
            Ok(response) => {
                cluster.log(actor, format_args!("gets {response}"));
                operation.check(&response, *before, history)?;
                history.record_response(response.revision);
                self.responses += 1;
                if matches!(response.outcome, Outcome::Changed) {
                    self.last_change = self.last_change.max(Some(*sent_at));
                }
            }
            Err(Failure::NoEffect(reason)) => {
                cluster.log(actor, format_args!("is rejected: {reason}"));
                if let Some(value) = operation.value() {
                    history.record_rejected_write(value)?;
                }
            }
            Err(Failure::Unknown(reason)) => {
                cluster.log(actor, format_args!("doesn't know the outcome: {reason}"));
            }
        }
        Ok(())
    }

    /// Times out a pending request. Its outcome is indeterminate: it may still take effect.
    pub fn time_out(&mut self, cluster: &mut Cluster, client: usize, number: u64) {
        if self.clients[client].pending.take_if(|pending| pending.number == number).is_some() {
            cluster.log(Actor::Client(client), "times out");
            self.schedule_next(cluster, client);
        }
    }

    /// Abandons the pending requests to a member whose process has exited.
    pub fn on_member_exit(&mut self, cluster: &mut Cluster, member: Id) {
        self.abandon_requests(cluster, |request| request.member == member);
    }

    /// Abandons all pending requests, so that each client sends a new one.
    pub fn restart_requests(&mut self, cluster: &mut Cluster) {
        self.abandon_requests(cluster, |_| true);
    }

    fn abandon_requests(&mut self, cluster: &mut Cluster, should_abandon: impl Fn(&Request) -> bool) {
        for client in self.indexes() {
            if self.clients[client].pending.take_if(|pending| should_abandon(pending)).is_some() {
                self.schedule_next(cluster, client);
            }
        }
    }

    /// Checks that a write sent at or after `since` has succeeded.
    pub fn check_writes(&self, since: Time) -> Result<(), String> {
        match self.last_change >= Some(since) {
            true => Ok(()),
            false => Err(format!(
                "no write has succeeded since {since:?}, although a quorum of the members was connected and had \
                 working disks"
            )),
        }
    }
}

fn random_operation(random: &mut Random, history: &History, value: String, may_write: bool) -> Operation {
    let (at, distance) = (random.below(KEYS.len() as u64) as usize, 1 + random.below(KEYS.len() as u64 - 1) as usize);
    let (key, value) = (KEYS[at].clone(), Bytes::from(value));
    let recent_revision = |random: &mut Random, longest| history.latest_revision() - random.below(longest) as i64;
    match random.below(if may_write { 100 } else { READ_PERCENT }) {
        0..20 => Operation::Get { key: Some(key), is_serializable: false },
        20..25 => Operation::Get { key: Some(key), is_serializable: true },
        25..32 => Operation::Get { key: None, is_serializable: false },
        32..READ_PERCENT => Operation::Get { key: None, is_serializable: true },
        READ_PERCENT..67 => Operation::Put { key, value },
        67..77 => Operation::Delete { key },
        // Sometimes compare with a stale revision, so that the failure branch runs.
        number @ 77..99 => {
            let keys = if number < 87 { vec![key] } else { vec![key, KEYS[(at + distance) % KEYS.len()].clone()] };
            let revision = recent_revision(random, 4);
            let expect = |key: Bytes| {
                let written = history.at(&key, revision).map_or(0, |pair| pair.mod_revision);
                (key, written)
            };
            Operation::CompareAndSwap { expected: keys.into_iter().map(expect).collect(), value }
        }
        _ => Operation::Compact { revision: recent_revision(random, 50).max(1) },
    }
}
