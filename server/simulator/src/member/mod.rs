//! A simulated member: its machine, disk and process.
//!
//! Machines are numbered, and the first member on a machine uses that number as its member ID. A member that loses data
//! is replaced by a successor, which runs on the same machine under a new ID.

pub(crate) mod flags;
mod mixed;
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
use crate::member::process::{Components, ProcessExit, ProcessState};
use crate::random::Random;
use crate::{Id, Time};

const CLUSTER_ID: u64 = 1;
/// Difference between a member's ID and the ID of its replacement. Larger than any machine number.
const SUCCESSOR_ID_OFFSET: Id = 10_000;

/// Returns the member ID that replaces `previous` after data loss.
pub fn successor(previous: Id) -> Id {
    previous + SUCCESSOR_ID_OFFSET
}

/// Returns the number of the machine on which a member runs.
pub fn machine_of(member: Id) -> Id {
    member % SUCCESSOR_ID_OFFSET
}

pub struct Member {
    /// Number of the machine.
    host: Id,
    /// The member ID.
    pub id: Id,
    pub disk: Disk,
    pub hardware: Hardware,
    pub flags: Flags,
    /// Whether the member has detected data loss and chosen a new member ID to rejoin with. From then on, its old ID
    /// may be removed from the cluster at any time.
    has_successor: bool,
    /// Whether the member has forked from the cluster, as a copy or through `--force-new-cluster`. Clients and checks
    /// ignore it.
    pub is_forked: bool,
    /// Time when the nemesis corrupted or deleted the member's data.
    corrupted_at: Option<Time>,
    /// `None` while the member is down.
    process: Option<Process>,
    /// Whether the process is paused, as by SIGSTOP.
    is_paused: bool,
    /// Whether the machine is out of use for good, because its member was removed or it was destroyed.
    pub is_removed: bool,
}

struct Process {
    machine: Machine<ProcessExit>,
    state: Rc<RefCell<ProcessState>>,
    started_at: Time,
    /// Time when the process next wakes up.
    wake_at: Option<Time>,
}

/// How a process crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// SIGKILL: the kernel closes the connections, and completed writes survive.
    Killed,
    /// The machine stops responding, and writes that weren't fsynced may be lost.
    PowerLoss,
}

impl Member {
    /// Creates a machine and its first member. `initial_members` is the initial cluster. It is empty for a member that
    /// joins later, which gets the peer URLs `others` instead.
    pub fn new(
        id: Id,
        initial_members: &[Id],
        others: &[String],
        flags: Flags,
        mut random: Random,
    ) -> Result<Self, String> {
        let metadata = Metadata { node_id: id, cluster_id: CLUSTER_ID };
        let first = match initial_members {
            [] => Vec::new(),
            _ if flags.is_takeover => mixed::first_entries(initial_members),
            _ => vec![first_entry(initial_members)?],
        };
        let disk = Disk::new(random.split(), metadata, &first).map_err(|error| error.to_string())?;
        if flags.is_takeover {
            mixed::prepare(&disk, &first).map_err(|error| error.to_string())?;
        }
        let dir = disk.data_dir().map_err(|error| error.to_string())?;
        dir.mark_initialized(Identity { cluster_id: CLUSTER_ID, member_id: id }).map_err(|error| error.to_string())?;
        if initial_members.is_empty() {
            dir.record_peers(others);
        }
        Ok(Self::with_disk(id, id, disk, flags, random))
    }

    /// Returns another machine with a copy of this one's disk.
    pub fn copy_to(&self, host: Id, mut random: Random) -> Self {
        let disk = self.disk.duplicate(random.split());
        Self { is_forked: true, ..Self::with_disk(host, self.id, disk, self.flags, random) }
    }

    fn with_disk(host: Id, id: Id, disk: Disk, flags: Flags, mut random: Random) -> Self {
        Self {
            host,
            id,
            disk,
            hardware: Hardware::new(&mut random),
            flags,
            has_successor: false,
            is_forked: false,
            corrupted_at: None,
            process: None,
            is_paused: false,
            is_removed: false,
        }
    }

    /// Starts the process.
    pub fn start(&mut self, network: &Network) -> Result<(), String> {
        network.power_on(self.host);
        self.hardware.power_on();
        let state = Rc::<RefCell<ProcessState>>::default();
        let config = self.flags.config(self.host)?;
        let host = Host {
            verifies_all: config.force_new_cluster || self.corrupted_at.is_some(),
            config,
            engine: self.disk.new_engine(),
            wal_writer: self.disk.wal_writer(),
            interface: Interface { network: network.clone(), host_id: self.host },
            incoming: network.listen(self.host).into(),
            state: state.clone(),
        };
        let (hardware, started_at, main_future) = (self.hardware, kernel::now(), process::run(host, state.clone()));
        let machine = hardware.run(|| Machine::new(main_future)).map_err(|error| error.to_string())?;
        self.process = Some(Process { machine, state, started_at, wake_at: Some(started_at) });
        self.is_paused = false;
        Ok(())
    }

    /// Records that the nemesis has corrupted or deleted the member's data.
    pub fn mark_corrupt(&mut self) {
        self.corrupted_at = Some(kernel::now());
    }

    /// Returns whether the member is free of injected corruption: either none was injected, or the member has started
    /// successfully since. That start verifies all data, so it succeeds only after any corruption is repaired.
    pub fn is_intact(&self) -> bool {
        let has_started = |process: &Process| process.state.borrow().components.is_some();
        let checked = self.process.as_ref().filter(|process| has_started(process)).map(|process| process.started_at);
        self.corrupted_at.is_none_or(|corrupted_at| checked > Some(corrupted_at))
    }

    /// Returns whether the member runs with an empty store after a fault corrupted or deleted its data. It can't tell
    /// itself apart from a newly added member. Only the leader can, from the entries that the member acknowledged
    /// earlier.
    pub fn may_have_lost_all(&self) -> bool {
        let is_empty = |process: &Process| {
            process.state.borrow().components.as_ref().is_some_and(|components| components.store.applied().index == 0)
        };
        self.corrupted_at.is_some() && self.process.as_ref().is_some_and(is_empty)
    }

    /// Returns whether a failure of the process would be a bug, because neither its disk nor its data has had a fault.
    pub fn must_not_fail(&self) -> bool {
        !self.is_forked
            && self.is_intact()
            && self.started_at().is_some_and(|started_at| self.disk.is_healthy_since(started_at))
    }

    /// Returns whether the member has detected data loss, and may have requested its replacement.
    pub fn has_successor(&self) -> bool {
        self.has_successor
    }

    /// Returns whether the process has started preparing its replacement since the last call.
    pub fn take_replacement_request(&mut self) -> bool {
        self.process.as_ref().is_some_and(|process| std::mem::take(&mut process.state.borrow_mut().wants_replacement))
    }

    /// Records that the member is preparing its replacement.
    pub fn mark_replacing(&mut self) {
        self.has_successor = true;
        self.mark_corrupt();
    }

    /// Adopts the member ID of the running process. Returns true if it changed, which means that the member was
    /// replaced.
    pub fn refresh_id(&mut self) -> bool {
        let Some(id) = self
            .serving_components()
            .map(|components| components.raft.identity().member_id)
            .filter(|id| *id != self.id)
        else {
            return false;
        };
        (self.id, self.has_successor, self.corrupted_at) = (id, false, None);
        true
    }

    /// Returns whether the member's vote for `leader` in `term`, or a newer term, would survive a power loss right now.
    /// A WAL that is unreadable because of an injected fault counts as true.
    pub fn has_vote_on_disk(&self, term: u64, leader: Id) -> Result<bool, String> {
        match self.disk.durable_state() {
            Ok(state) => Ok(state.term > term || (state.term, state.vote) == (term, leader)),
            Err(_) if !self.is_intact() || self.is_forked || !self.disk.is_healthy_since(kernel::now()) => Ok(true),
            Err(error) => Err(format!("a power loss would corrupt the WAL of member {}: {error}", self.host)),
        }
    }

    pub fn crash(&mut self, crash: Crash, network: &Network) {
        if self.is_intact() && !self.may_have_lost_all() {
            self.corrupted_at = None;
        }
        match crash {
            Crash::Killed => network.stop_listening(self.host),
            Crash::PowerLoss => {
                network.power_off(self.host);
                self.disk.write_partially();
            }
        }
        // Block the disk first: dropping the process runs destructors, which a real crash wouldn't.
        self.disk.crash_after(0);
        let hardware = self.hardware;
        hardware.run(|| self.process = None);
        match crash {
            Crash::Killed => self.disk.on_process_exit(),
            Crash::PowerLoss => {
                self.disk.lose_power();
                self.hardware.power_off();
            }
        }
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub fn started_at(&self) -> Option<Time> {
        self.process.as_ref().map(|process| process.started_at)
    }

    pub fn pause(&mut self) {
        self.is_paused = true;
    }

    pub fn resume(&mut self) {
        self.is_paused = false;
        self.wake();
    }

    /// Returns the member's components, unless it is down, starting, stopping, paused or has forked from the cluster.
    pub fn components(&self) -> Option<Components> {
        self.serving_components().filter(|_| !self.is_forked)
    }

    /// Like [`components`](Self::components), but also during shutdown, when clients may still get responses.
    pub fn components_for_checks(&self) -> Option<Components> {
        self.process.as_ref().filter(|_| !self.is_paused && !self.is_forked)?.state.borrow().components.clone()
    }

    /// Like [`components`](Self::components), but also for a forked member.
    pub fn serving_components(&self) -> Option<Components> {
        let state = self.process.as_ref().filter(|_| !self.is_paused)?.state.borrow();
        state.components.clone().filter(|_| !state.is_stopping)
    }

    /// Schedules the process to run at the current time.
    pub fn wake(&mut self) {
        if let Some(process) = &mut self.process {
            process.wake_at = Some(kernel::now());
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
        self.wake();
    }

    /// Returns the time of the member's next timer or disk completion.
    pub fn due(&mut self) -> Option<Time> {
        let process = self.process.as_ref().filter(|_| !self.is_paused)?;
        [process.wake_at, self.disk.due()].into_iter().flatten().min()
    }

    /// Runs the process until it is idle. Returns the reason if it has exited.
    pub fn run(&mut self) -> Option<ProcessExit> {
        let process = self.process.as_mut().filter(|_| !self.is_paused)?;
        self.hardware.is_disk_full = self.disk.is_full();
        let hardware = self.hardware;
        let idle = hardware.run(|| {
            self.disk.complete_due_write();
            process.machine.run()
        });
        match idle {
            Idle::Until(wake_at) => {
                process.wake_at = wake_at;
                None
            }
            Idle::Exited(exit) => Some(exit),
        }
    }
}

/// Returns the first entry of a new cluster's Raft log.
fn first_entry(initial_members: &[Id]) -> Result<Entry, String> {
    let members = initial_members.iter().map(|id| (*id, vec![url(*id)], false)).collect();
    let data = consensus::membership_entry(members).map_err(|error| error.to_string())?;
    Ok(Entry { kind: EntryKind::ConfChangeV2, position: Position::new(1, 1), data })
}
