//! Breaks machines, disks and links. Storms, in which things break, and calms alternate.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Id;
use crate::agenda::Event;
use crate::faults::scenarios::Scenario;
use crate::member::Death;
use crate::random::Random;
use crate::trace::Actor;
use crate::world::World;

pub const MS: Duration = Duration::from_millis(1);
pub const SECOND: Duration = Duration::from_secs(1);
/// Percentage of the storms that follow a scenario.
const SCENARIOS: u64 = 30;

pub struct Fate {
    pub random: Random,
    is_calm: bool,
    /// Whether no storm follows.
    pub is_over: bool,
    /// A leader that reaches only a minority in this calm, and the machines that it doesn't reach.
    pub minority_leader: Option<(Id, Vec<Id>)>,
    /// Members that lose power as soon as they write a newer term, because they vote or follow another leader.
    pub ambushed: BTreeMap<Id, u64>,
    /// What this storm does instead of random faults.
    pub scenario: Option<Scenario>,
    /// Members that stay away in the next calm, as far as the others have a quorum. If this is empty, chance decides.
    pub absent: Vec<Id>,
    /// Number of faults of each kind.
    pub faults: BTreeMap<&'static str, u64>,
}

impl Fate {
    pub fn new(random: Random) -> Self {
        Self {
            random,
            is_calm: true,
            is_over: false,
            minority_leader: None,
            ambushed: BTreeMap::new(),
            scenario: None,
            absent: Vec::new(),
            faults: BTreeMap::new(),
        }
    }

    pub fn is_calm(&self) -> bool {
        self.is_calm
    }

    /// Notes that everything works from now on.
    pub fn begin_calm(&mut self, is_last: bool) {
        (self.is_calm, self.is_over, self.minority_leader) = (true, is_last, None);
        self.ambushed.clear();
        self.scenario = None;
    }

    /// Counts a fault of this kind.
    pub fn count(&mut self, kind: &'static str) {
        *self.faults.entry(kind).or_default() += 1;
    }
}

impl World {
    /// Begins a storm.
    pub fn storm(&mut self) {
        self.fate.is_calm = false;
        self.fate.absent.clear();
        self.clients.is_quiet = self.fate.random.chance(30);
        self.trace.log(self.now, Actor::Fate, "a storm begins");
        let end = self.now + self.fate.random.time(5 * SECOND, 15 * SECOND);
        self.agenda.add(end, Event::Calm);
        if !(self.fate.random.chance(SCENARIOS) && self.begin_scenario()) {
            self.agenda.add(self.now, Event::Strike);
        }
    }

    /// Breaks something.
    pub fn strike(&mut self) -> Result<(), String> {
        let next = self.now + self.fate.random.time(50 * MS, 2 * SECOND);
        self.agenda.add(next, Event::Strike);
        let ids = self.used_machines();
        let random = &mut self.fate.random;
        let (Some(id), Some(other)) = (random.pick(&ids), random.pick(&ids)) else { return Ok(()) };
        let kind = match random.below(100) {
            0..10 => self.break_process(id, Death::Killed),
            10..19 => self.break_process(id, Death::PowerLoss),
            19..23 => self.black_out(&ids),
            23..27 => self.ambush(&ids),
            27..36 => self.pause(id),
            36..39 => self.change_time_of_day(id),
            39..52 => self.cut(id, other),
            52..59 => self.isolate(id, &ids),
            59..65 => self.slow_down_link(id, other),
            65..71 => self.lose_packets(id, other),
            71..75 => self.break_connections(id, other),
            75..78 => self.close_link(id, other),
            78..83 => self.slow_down_disk(id),
            83..88 => self.fill_disk(id),
            88..92 => self.fail_sync(id),
            92..96 => self.stall_store(id),
            96..99 => self.damage_data(id)?,
            _ => self.destroy_machine(id),
        };
        self.fate.count(kind);
        Ok(())
    }

    pub fn log_fault(&mut self, what: std::fmt::Arguments<'_>) {
        self.trace.log(self.now, Actor::Fate, what);
    }
}
