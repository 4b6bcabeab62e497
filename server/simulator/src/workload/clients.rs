//! The KV workload: closed-loop clients whose responses are checked against the history.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::agenda::Event;
use crate::checks::ledger::Ledger;
use crate::cluster::Cluster;
use crate::random::Random;
use crate::trace::Actor;
use crate::workload::operation::{Answer, Failure, KEYS, Operation, Outcome};
use crate::{Id, Time};

/// Number of regular clients. Higher indexes belong to one-shot clients, which send a single request.
const CLIENTS: usize = 4;
const READS: u64 = 37;
/// Maximum think times between a client's requests; each simulation picks one. Requests dominate the CPU cost, so only
/// some clusters are busy.
const PAUSES_MS: [u64; 4] = [60, 120, 120, 180];

pub struct Clients {
    random: Random,
    clients: Vec<Client>,
    longest_pause: Duration,
    /// Results that haven't been checked yet.
    answers: Arc<Mutex<Vec<Arrived>>>,
    /// Number of successful responses.
    pub answered: u64,
    /// Send time of the latest request that changed a key.
    last_change: Option<Time>,
}

#[derive(Default)]
struct Client {
    /// Number of the last request.
    last: u64,
    waiting: Option<Request>,
}

struct Request {
    number: u64,
    member: Id,
    operation: Operation,
    /// The highest revision of any response before this request was sent.
    before: i64,
    begun: Time,
}

struct Arrived {
    client: usize,
    number: u64,
    result: Result<Answer, Failure>,
}

impl Clients {
    pub fn new(mut random: Random) -> Self {
        let clients = (0..CLIENTS).map(|_| Client::default()).collect();
        Self {
            longest_pause: Duration::from_millis(random.pick(&PAUSES_MS).unwrap_or(PAUSES_MS[0])),
            random,
            clients,
            answers: Arc::default(),
            answered: 0,
            last_change: None,
        }
    }

    pub fn numbers(&self) -> Range<usize> {
        0..self.clients.len()
    }

    /// Sends a client's next request to a random member. Retries later if none is running.
    pub fn request(&mut self, cluster: &mut Cluster, ledger: &Ledger, client: usize) {
        let running = cluster.running();
        let Some(id) = self.random.pick(&running) else { return self.continue_soon(cluster, client) };
        let number = self.clients[client].last + 1;
        let random = &mut self.random;
        let may_write = !cluster.phase.is_quiet || !cluster.phase.is_calm && random.chance(3);
        let operation = choose(random, ledger, format!("{client}-{number}"), may_write);
        self.send_request(cluster, ledger, client, number, id, operation);
    }

    /// Sends a one-shot put to a random running member.
    pub fn put_anywhere(&mut self, cluster: &mut Cluster, ledger: &Ledger) {
        let running = cluster.running();
        if let Some(id) = self.random.pick(&running) {
            self.put_as_guest(cluster, ledger, id);
        }
    }

    pub fn put_as_guest(&mut self, cluster: &mut Cluster, ledger: &Ledger, id: Id) {
        let value = Bytes::from(format!("{}-1", self.clients.len()));
        self.request_as_guest(cluster, ledger, id, Operation::Put { key: KEYS[0].clone(), value });
    }

    pub fn get_as_guest(&mut self, cluster: &mut Cluster, ledger: &Ledger, id: Id) {
        self.request_as_guest(cluster, ledger, id, Operation::Get { key: None, is_serializable: false });
    }

    fn request_as_guest(&mut self, cluster: &mut Cluster, ledger: &Ledger, id: Id, operation: Operation) {
        self.clients.push(Client::default());
        self.send_request(cluster, ledger, self.clients.len() - 1, 1, id, operation);
    }

    fn send_request(
        &mut self,
        cluster: &mut Cluster,
        ledger: &Ledger,
        client: usize,
        number: u64,
        id: Id,
        operation: Operation,
    ) {
        let Some(member) = cluster.members.get_mut(&id) else { return };
        let Some(parts) = member.parts() else { return };
        cluster.trace.log(cluster.now, Actor::Client(client), format_args!("sends to member {id}: {operation}"));
        let (asked, answers) = (operation.clone(), self.answers.clone());
        member.spawn(async move {
            let result = asked.perform(&parts).await;
            answers.lock().push(Arrived { client, number, result });
        });
        let before = ledger.answered();
        let waiting = Some(Request { number, member: id, operation, before, begun: cluster.now });
        self.clients[client] = Client { last: number, waiting };
        // Timeouts are short in a recovery phase, so that each client retries several times before the liveness check.
        let longest = Duration::from_secs(if cluster.phase.is_calm { 2 } else { 8 });
        let patience = self.random.time(Duration::from_secs(1), longest);
        cluster.agenda.add(cluster.now + patience, Event::GiveUp(client, number));
    }

    /// Abandons all pending requests and stops sending new ones.
    pub fn silence(&mut self, cluster: &mut Cluster) {
        cluster.phase.is_silent = true;
        self.end_requests(cluster, |_| true);
        cluster.agenda.cancel(|event| matches!(event, Event::Request(_)));
    }

    /// Schedules a regular client's next request after a random think time.
    fn continue_soon(&mut self, cluster: &mut Cluster, client: usize) {
        if cluster.phase.is_silent || client >= CLIENTS {
            return;
        }
        let pause = self.random.time(Duration::from_millis(2), self.longest_pause);
        cluster.agenda.add(cluster.now + pause, Event::Request(client));
    }

    /// Checks the responses that have arrived.
    pub fn take_answers(&mut self, cluster: &mut Cluster, ledger: &mut Ledger) -> Result<(), String> {
        let arrived = std::mem::take(&mut *self.answers.lock());
        for Arrived { client, number, result } in arrived {
            // Ignore the results of requests that have timed out.
            let waiting = self.clients[client].waiting.take_if(|waiting| waiting.number == number);
            let Some(request) = waiting else { continue };
            self.check_answer(cluster, ledger, client, &request, result)
                .map_err(|reason| format!("client {client} requested {}: {reason}", request.operation))?;
            self.continue_soon(cluster, client);
        }
        Ok(())
    }

    fn check_answer(
        &mut self,
        cluster: &mut Cluster,
        ledger: &mut Ledger,
        client: usize,
        Request { operation, before, begun, .. }: &Request,
        result: Result<Answer, Failure>,
    ) -> Result<(), String> {
        let actor = Actor::Client(client);
        match result {
            Ok(answer) => {
                cluster.log(actor, format_args!("gets {answer}"));
                operation.check(&answer, *before, ledger)?;
                ledger.note_answer(answer.revision);
                self.answered += 1;
                if matches!(answer.outcome, Outcome::Changed) {
                    self.last_change = self.last_change.max(Some(*begun));
                }
            }
            Err(Failure::NoEffect(reason)) => {
                cluster.log(actor, format_args!("is rejected: {reason}"));
                if let Some(value) = operation.value() {
                    ledger.note_refused(value)?;
                }
            }
            Err(Failure::Unknown(reason)) => {
                cluster.log(actor, format_args!("doesn't know the outcome: {reason}"));
            }
        }
        Ok(())
    }

    /// Times out a pending request. Its outcome is indeterminate: it may still take effect.
    pub fn give_up(&mut self, cluster: &mut Cluster, client: usize, number: u64) {
        if self.clients[client].waiting.take_if(|waiting| waiting.number == number).is_some() {
            cluster.log(Actor::Client(client), "times out");
            self.continue_soon(cluster, client);
        }
    }

    /// Abandons the pending requests to a member whose process has exited.
    pub fn lose_requests(&mut self, cluster: &mut Cluster, member: Id) {
        self.end_requests(cluster, |request| request.member == member);
    }

    /// Abandons all pending requests, so that each client sends a new one.
    pub fn renew_requests(&mut self, cluster: &mut Cluster) {
        self.end_requests(cluster, |_| true);
    }

    fn end_requests(&mut self, cluster: &mut Cluster, is_ended: impl Fn(&Request) -> bool) {
        for client in self.numbers() {
            if self.clients[client].waiting.take_if(|waiting| is_ended(waiting)).is_some() {
                self.continue_soon(cluster, client);
            }
        }
    }

    /// Checks that a write sent at or after `begin` has succeeded.
    pub fn check_writes(&self, begin: Time) -> Result<(), String> {
        match self.last_change >= Some(begin) {
            true => Ok(()),
            false => Err(format!(
                "no write has succeeded since {begin:?}, although a quorum of the members was connected and had working disks"
            )),
        }
    }
}

fn choose(random: &mut Random, ledger: &Ledger, value: String, may_write: bool) -> Operation {
    let (at, distance) = (random.below(KEYS.len() as u64) as usize, 1 + random.below(KEYS.len() as u64 - 1) as usize);
    let (key, value) = (KEYS[at].clone(), Bytes::from(value));
    let recently = |random: &mut Random, longest| ledger.newest() - random.below(longest) as i64;
    match random.below(if may_write { 100 } else { READS }) {
        0..20 => Operation::Get { key: Some(key), is_serializable: false },
        20..25 => Operation::Get { key: Some(key), is_serializable: true },
        25..32 => Operation::Get { key: None, is_serializable: false },
        32..READS => Operation::Get { key: None, is_serializable: true },
        READS..67 => Operation::Put { key, value },
        67..77 => Operation::Delete { key },
        // Sometimes compare with a stale revision, so that the failure branch runs.
        number @ 77..99 => {
            let keys = if number < 87 { vec![key] } else { vec![key, KEYS[(at + distance) % KEYS.len()].clone()] };
            let revision = recently(random, 4);
            let expect = |key: Bytes| {
                let written = ledger.at(&key, revision).map_or(0, |pair| pair.mod_revision);
                (key, written)
            };
            Operation::Exchange { expected: keys.into_iter().map(expect).collect(), value }
        }
        _ => Operation::Compact { revision: recently(random, 50).max(1) },
    }
}
