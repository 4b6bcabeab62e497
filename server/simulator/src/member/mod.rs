//! A simulated member: its machine, disk and process.
//!
//! Machines are numbered, and the first member on a machine uses that number as its member ID. A member that loses data
//! is replaced by a successor, which runs on the same machine under a new ID.

pub(crate) mod flags;
pub(crate) mod process;

use std::cell::RefCell;
use std::rc::Rc;

use quorate_consensus::{self as consensus, Identity};
use quorate_format::position::Position;
use quorate_wal::{Entry, EntryKind, Metadata};

use crate::environment::disk::Disk;
use crate::environment::hardware::Hardware;
use crate::environment::host::Host;
use crate::environment::kernel;
use crate::environment::machine::{Idle, Machine};
use crate::environment::network::{Interface, Network, url};
use crate::member::flags::Flags;
use crate::member::process::{Ended, Parts, Progress};
use crate::random::Random;
use crate::{Id, Time};

const CLUSTER: u64 = 1;
/// Difference between the IDs of a member and its successor. Larger than any machine number.
const GENERATION: Id = 10_000;

/// Returns the id of the member that replaces another one.
pub fn successor(former: Id) -> Id {
    former + GENERATION
}

/// Returns the number of the machine on which a member runs.
pub fn machine_of(member: Id) -> Id {
    member % GENERATION
}

pub struct Member {
    /// Number of the machine.
    host: Id,
    /// The member ID.
    pub id: Id,
    pub disk: Disk,
    pub hardware: Hardware,
    pub flags: Flags,
    /// Whether the member has prepared its own replacement, and may have requested it.
    has_successor: bool,
    /// Whether the member has forked from the cluster, as a copy or through `--force-new-cluster`. Clients and checks
    /// ignore it.
    pub is_apart: bool,
    /// Time when the nemesis corrupted or deleted the member's data.
    damaged: Option<Time>,
    /// `None` while the member is down.
    process: Option<Process>,
    /// Whether the process is paused, as by SIGSTOP.
    is_paused: bool,
    /// Whether the machine is out of use for good, because its member was removed or it was destroyed.
    pub is_removed: bool,
}

struct Process {
    machine: Machine<Ended>,
    progress: Rc<RefCell<Progress>>,
    begun: Time,
    /// Time when the process next wakes up.
    next: Option<Time>,
}

/// How a process crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Death {
    /// SIGKILL: the kernel closes the connections, and completed writes survive.
    Killed,
    /// The machine stops responding, and writes that weren't fsynced may be lost.
    PowerLoss,
}

impl Member {
    /// Creates a machine and its first member. `founders` is the initial cluster. It is empty for a member that joins
    /// later, which gets the peer URLs `others` instead.
    pub fn new(id: Id, founders: &[Id], others: &[String], flags: Flags, mut random: Random) -> Result<Self, String> {
        let metadata = Metadata { node_id: id, cluster_id: CLUSTER };
        let first = if founders.is_empty() { Vec::new() } else { vec![first_entry(founders)?] };
        let disk = Disk::new(random.split(), metadata, &first).map_err(|error| error.to_string())?;
        let folder = disk.folder().map_err(|error| error.to_string())?;
        folder.mark_initialized(Identity { cluster_id: CLUSTER, member_id: id }).map_err(|error| error.to_string())?;
        if founders.is_empty() {
            folder.record_peers(others);
        }
        Ok(Self::with_disk(id, id, disk, flags, random))
    }

    /// Returns another machine with a copy of this one's disk.
    pub fn copy_to(&self, host: Id, mut random: Random) -> Self {
        let disk = self.disk.duplicate(random.split());
        Self { is_apart: true, ..Self::with_disk(host, self.id, disk, self.flags, random) }
    }

    fn with_disk(host: Id, id: Id, disk: Disk, flags: Flags, mut random: Random) -> Self {
        Self {
            host,
            id,
            disk,
            hardware: Hardware::new(&mut random),
            flags,
            has_successor: false,
            is_apart: false,
            damaged: None,
            process: None,
            is_paused: false,
            is_removed: false,
        }
    }

    /// Starts the process.
    pub fn start(&mut self, network: &Network) -> Result<(), String> {
        network.power_on(self.host);
        self.hardware.turn_on();
        let progress = Rc::<RefCell<Progress>>::default();
        let host = Host {
            config: self.flags.config(self.host)?,
            databases: self.disk.open_databases(),
            log_writer: self.disk.log_writer(),
            interface: Interface { network: network.clone(), own: self.host },
            incoming: network.listen(self.host).into(),
            progress: progress.clone(),
        };
        let (hardware, begun, program) = (self.hardware, kernel::now(), process::run(host, progress.clone()));
        let machine = hardware.run(|| Machine::new(program)).map_err(|error| error.to_string())?;
        self.process = Some(Process { machine, progress, begun, next: Some(begun) });
        self.is_paused = false;
        Ok(())
    }

    /// Records that the nemesis has corrupted or deleted the member's data.
    pub fn note_damage(&mut self) {
        self.damaged = Some(kernel::now());
    }

    /// Returns whether the member's data must be intact. Startup verifies all data, so a successful one has repaired
    /// any earlier corruption.
    pub fn is_sound(&self) -> bool {
        let has_started = |process: &Process| process.progress.borrow().parts.is_some();
        let checked = self.process.as_ref().filter(|process| has_started(process)).map(|process| process.begun);
        self.damaged.is_none_or(|damaged| checked > Some(damaged))
    }

    /// Returns whether the member has an empty store after a data fault. It then looks new, and only the leader can
    /// detect the loss.
    pub fn may_have_lost_all(&self) -> bool {
        let is_empty = |process: &Process| {
            process.progress.borrow().parts.as_ref().is_some_and(|parts| parts.store.applied().index == 0)
        };
        self.damaged.is_some() && self.process.as_ref().is_some_and(is_empty)
    }

    /// Returns whether a failure of the process would be a bug, because neither its disk nor its data has had a fault.
    pub fn has_to_work(&self) -> bool {
        !self.is_apart && self.is_sound() && self.begun().is_some_and(|begun| self.disk.has_worked_since(begun))
    }

    /// Returns whether the member has detected data loss, and may have requested its replacement.
    pub fn has_successor(&self) -> bool {
        self.has_successor
    }

    /// Returns whether the process has started preparing its replacement since the last call.
    pub fn take_surrender(&mut self) -> bool {
        self.process.as_ref().is_some_and(|process| std::mem::take(&mut process.progress.borrow_mut().gives_up))
    }

    /// Records that the member is preparing its replacement.
    pub fn give_up(&mut self) {
        self.has_successor = true;
        self.note_damage();
    }

    /// Adopts the member ID of the running process. Returns true if it changed, which means that the member was
    /// replaced.
    pub fn renew(&mut self) -> bool {
        let Some(id) = self.own_parts().map(|parts| parts.raft.identity().member_id).filter(|id| *id != self.id) else {
            return false;
        };
        (self.id, self.has_successor, self.damaged) = (id, false, None);
        true
    }

    /// Returns whether the member's vote for `leader` in `term`, or a newer term, would survive a power loss right now.
    /// A WAL that is unreadable because of an injected fault counts as true.
    pub fn has_vote_on_disk(&self, term: u64, leader: Id) -> Result<bool, String> {
        match self.disk.durable_state() {
            Ok(state) => Ok(state.term > term || (state.term, state.vote) == (term, leader)),
            Err(_) if !self.is_sound() || self.is_apart || !self.disk.has_worked_since(kernel::now()) => Ok(true),
            Err(error) => Err(format!("a power loss would corrupt the WAL of member {}: {error}", self.host)),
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
        // Block the disk first: dropping the process runs destructors, which a real crash wouldn't.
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

    /// Returns the components if the member is serving, and is neither paused nor forked.
    pub fn parts(&self) -> Option<Parts> {
        self.own_parts().filter(|_| !self.is_apart)
    }

    /// Like [`parts`](Self::parts), but also during shutdown, when clients may still get responses.
    pub fn checked_parts(&self) -> Option<Parts> {
        self.process.as_ref().filter(|_| !self.is_paused && !self.is_apart)?.progress.borrow().parts.clone()
    }

    /// Like [`parts`](Self::parts), but also for a forked member.
    pub fn own_parts(&self) -> Option<Parts> {
        let progress = self.process.as_ref().filter(|_| !self.is_paused)?.progress.borrow();
        progress.parts.clone().filter(|_| !progress.is_ending)
    }

    /// Schedules the process to run at the current time.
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

    /// Returns the time of the member's next timer or disk completion.
    pub fn due(&mut self) -> Option<Time> {
        let process = self.process.as_ref().filter(|_| !self.is_paused)?;
        [process.next, self.disk.due()].into_iter().flatten().min()
    }

    /// Runs the process until it is idle. Returns the reason if it has exited.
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

/// Returns the first entry of a new cluster's Raft log.
fn first_entry(founders: &[Id]) -> Result<Entry, String> {
    let members = founders.iter().map(|id| (*id, vec![url(*id)], false)).collect();
    let data = consensus::membership_entry(members).map_err(|error| error.to_string())?;
    Ok(Entry { kind: EntryKind::ConfChangeV2, position: Position::new(1, 1), data })
}
