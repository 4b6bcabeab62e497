//! A machine with a disk, and the member of the cluster that runs there.
//!
//! The machines have numbers. The first member on a machine has that number as its id. If the member loses data, the others replace it by a
//! new one, which runs on the same machine and has another id.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use quorate_server::data_folder::Successor;
use quorate_server::last_words;
use quorate_server::position::Position;
use quorate_server::raft::{self, Identity, Replacement};
use quorate_server::wal::{self, Entry, EntryKind, Metadata};

use crate::disk::Disk;
use crate::hardware::Hardware;
use crate::machine::{Idle, Machine};
use crate::network::{Interface, Network, url};
use crate::process::{self, Ended, Given, Parts, Records};
use crate::random::Random;
use crate::{Id, Time, kernel, rejoin};

pub const CLUSTER: u64 = 1;
/// Difference between the ids of a member and of the one that replaces it. No simulation has as many machines.
const GENERATION: Id = 10_000;

/// Returns the id of the member that replaces another one.
fn successor(former: Id) -> Id {
    former + GENERATION
}

/// Returns the successor of a member that hasn't asked for one yet.
fn unchosen_successor(former: Id) -> Arc<Successor> {
    Arc::new(Successor::new(None, move || Ok(successor(former))))
}

/// Returns the number of the machine on which a member runs.
pub fn machine_of(member: Id) -> Id {
    member % GENERATION
}

pub struct Member {
    /// Number of the machine.
    host: Id,
    /// Id in the cluster.
    pub id: Id,
    pub disk: Disk,
    pub hardware: Hardware,
    records: Records,
    /// Set while the member has lost data, and waits until the others have replaced it by a new one.
    replacement: Option<Replacement>,
    /// Time when fate damaged the member's data.
    damaged: Option<Time>,
    /// `None` while the member doesn't run.
    process: Option<Process>,
    /// Whether the process is stopped for a while, together with its clock.
    is_paused: bool,
    /// Whether the machine is never used again, because the cluster has removed its member or because it has burnt down.
    pub is_removed: bool,
}

struct Process {
    machine: Machine<Ended>,
    /// `None` until the member has started.
    parts: Rc<RefCell<Option<Parts>>>,
    begun: Time,
    /// Time when the process continues by itself.
    next: Option<Time>,
}

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Death {
    /// The kernel closes its connections and keeps everything that it has written.
    Killed,
    /// The machine is silent, and its disk may have lost everything that wasn't synced.
    PowerLoss,
}

impl Member {
    /// Creates a machine and its first member. `founders` are the first members of the cluster, or empty for a member that joins later.
    pub fn new(id: Id, founders: &[Id], mut random: Random) -> Result<Self, String> {
        let hardware = Hardware::new(&mut random);
        let metadata = Metadata { node_id: id, cluster_id: CLUSTER };
        let first = if founders.is_empty() { Vec::new() } else { vec![first_entry(founders)?] };
        let disk = Disk::new(random, metadata, &first).map_err(|error| error.to_string())?;
        Ok(Self {
            host: id,
            id,
            disk,
            hardware,
            records: Records { peers: Vec::new(), successor: unchosen_successor(id) },
            replacement: None,
            damaged: None,
            process: None,
            is_paused: false,
            is_removed: false,
        })
    }

    /// Starts the process. Returns false if the disk prevents that, so that a supervisor has to try again. `members` are those of the
    /// cluster.
    pub fn start(&mut self, network: &Network, members: Vec<raft::Member>) -> Result<bool, String> {
        let interface = Interface { network: network.clone(), own: self.host };
        // A real member records them when it joins.
        if self.records.peers.is_empty() || self.replacement.is_some() && !members.is_empty() {
            let others = members.iter().filter(|member| machine_of(member.id) != self.host);
            self.records.peers = others.flat_map(|member| member.peer_urls.clone()).collect();
        }
        if let Some(replacement) = self.replacement {
            self.run_program(rejoin::run(replacement, members, interface), Rc::default(), network)?;
            return Ok(true);
        }
        let log = match self.disk.open_log() {
            Ok(log) => Ok(log),
            Err(error) if error.is_loss() || matches!(error, wal::Error::Missing(_)) => Err(last_words::chain(&error)),
            Err(_) => return Ok(false),
        };
        let identity = Identity { cluster_id: CLUSTER, member_id: self.id };
        let (databases, records) = (self.disk.open_databases(), self.records.clone());
        let given = Given { identity, log, databases, interface, records };
        let parts = Rc::default();
        self.run_program(process::run(given, Rc::clone(&parts)), parts, network)?;
        Ok(true)
    }

    fn run_program(
        &mut self,
        program: impl Future<Output = Ended> + 'static,
        parts: Rc<RefCell<Option<Parts>>>,
        network: &Network,
    ) -> Result<(), String> {
        network.power_on(self.host);
        self.hardware.turn_on();
        let (hardware, begun) = (self.hardware, kernel::now());
        let machine = hardware.run(|| Machine::new(program)).map_err(|error| error.to_string())?;
        self.process = Some(Process { machine, parts, begun, next: Some(begun) });
        self.is_paused = false;
        Ok(())
    }

    /// Notes that fate has damaged the member's data.
    pub fn note_damage(&mut self) {
        self.damaged = Some(kernel::now());
    }

    /// Returns whether the member must have all of its data. A start reads and checks everything, so earlier damage is repaired then.
    pub fn is_sound(&self) -> bool {
        let has_started = |process: &Process| process.parts.borrow().is_some();
        let checked = self.process.as_ref().filter(|process| has_started(process)).map(|process| process.begun);
        self.replacement.is_none() && self.damaged.is_none_or(|damaged| checked > Some(damaged))
    }

    /// Returns whether the member looks like a new one after fate has damaged its data. Then only a leader can tell whether it has lost some.
    pub fn may_have_lost_all(&self) -> bool {
        let is_empty =
            |process: &Process| process.parts.borrow().as_ref().is_some_and(|parts| parts.store.applied().index == 0);
        self.damaged.is_some() && self.process.as_ref().is_some_and(is_empty)
    }

    /// Returns whether the process has no reason to fail: neither its disk nor its data has had a fault.
    pub fn has_to_work(&self) -> bool {
        self.is_sound() && self.begun().is_some_and(|begun| self.disk.has_worked_since(begun))
    }

    /// Returns whether a process of this member has found damage, and may have asked the others for a replacement.
    pub fn has_successor(&self) -> bool {
        self.records.successor.id().is_some()
    }

    /// Lets the next process ask the others for a new member. This one knows that the entries up to `committed` are committed.
    pub fn give_up(&mut self, committed: Position) {
        let (former_id, id) = (self.id, successor(self.id));
        self.replacement = Some(Replacement { former_id, id, committed, is_running: false });
    }

    /// Becomes the new member that has replaced the former one, without data. Returns false if the disk prevents that.
    pub fn renew(&mut self) -> bool {
        let Some(Replacement { id, .. }) = self.replacement else { return false };
        if self.disk.renew(Metadata { node_id: id, cluster_id: CLUSTER }).is_err() {
            return false;
        }
        (self.id, self.replacement, self.damaged) = (id, None, None);
        self.records.successor = unchosen_successor(id);
        true
    }

    /// Returns whether a loss of power at this moment would leave the member's vote for the leader of a term, or a newer term. Damaged data
    /// can't show that, so it counts as true then.
    pub fn has_vote_on_disk(&self, term: u64, leader: Id) -> Result<bool, String> {
        match self.disk.durable_state() {
            Ok(state) => Ok(state.term > term || (state.term, state.vote) == (term, leader)),
            Err(_) if !self.is_sound() => Ok(true),
            Err(error) => Err(format!("a loss of power would damage the log of member {}: {error}", self.host)),
        }
    }

    pub fn end(&mut self, death: Death, network: &Network) {
        if self.is_sound() && !self.may_have_lost_all() {
            self.damaged = None;
        }
        match death {
            Death::Killed => network.stop_listening(self.host),
            Death::PowerLoss => {
                network.power_off(self.host);
                self.disk.write_last();
            }
        }
        // Dropping the process runs code that a process doesn't run when it is killed.
        self.disk.cut_off_after(0);
        let hardware = self.hardware;
        hardware.run(|| self.process = None);
        match death {
            Death::Killed => self.disk.end_process(),
            Death::PowerLoss => {
                self.disk.lose_power();
                self.hardware.turn_off();
            }
        }
    }

    pub fn runs(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the time when the current process began.
    pub fn begun(&self) -> Option<Time> {
        self.process.as_ref().map(|process| process.begun)
    }

    pub fn pause(&mut self) {
        self.is_paused = true;
    }

    pub fn resume(&mut self) {
        self.is_paused = false;
        self.stir();
    }

    /// Returns the parts of the member, if it has started and isn't paused.
    pub fn parts(&self) -> Option<Parts> {
        self.process.as_ref().filter(|_| !self.is_paused)?.parts.borrow().clone()
    }

    /// Lets the process run at this time.
    pub fn stir(&mut self) {
        if let Some(process) = &mut self.process {
            process.next = Some(kernel::now());
        }
    }

    /// Returns the number of tasks in the process.
    pub fn tasks(&self) -> usize {
        self.process.as_ref().map_or(0, |process| process.machine.tasks())
    }

    /// Adds a task to the process.
    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process {
            process.machine.spawn(task);
        }
        self.stir();
    }

    /// Returns the time when the member continues by itself.
    pub fn due(&mut self) -> Option<Time> {
        let process = self.process.as_ref().filter(|_| !self.is_paused)?;
        [process.next, self.disk.due()].into_iter().flatten().min()
    }

    /// Runs everything that can continue at this time. Returns a reason if the process has ended by itself.
    pub fn run(&mut self) -> Option<Ended> {
        let process = self.process.as_mut().filter(|_| !self.is_paused)?;
        self.hardware.is_disk_full = self.disk.is_full();
        let hardware = self.hardware;
        let idle = hardware.run(|| {
            self.disk.work();
            process.machine.run()
        });
        match idle {
            Idle::Until(next) => {
                process.next = next;
                None
            }
            Idle::Ended(ended) => Some(ended),
        }
    }
}

/// Returns the first entry of a new cluster's log.
fn first_entry(founders: &[Id]) -> Result<Entry, String> {
    let members = founders.iter().map(|id| (*id, vec![url(*id)], false)).collect();
    let data = raft::membership_entry(members).map_err(|error| error.to_string())?;
    Ok(Entry { kind: EntryKind::ConfChangeV2, position: Position::new(1, 1), data })
}
