//! The nemesis, as Jepsen calls its fault injector. It alternates between fault phases and recovery phases.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Id;
use crate::agenda::Event;
use crate::cluster::Cluster;
use crate::faults::scenarios::Scenario;
use crate::faults::{damage, disk_faults, link_faults, process_faults};
use crate::member::{Death, Member};
use crate::random::Random;
use crate::trace::Actor;

pub const MS: Duration = Duration::from_millis(1);
pub const SECOND: Duration = Duration::from_secs(1);
/// Percentage of fault phases that run a scenario instead of random faults.
const SCENARIOS: u64 = 30;

pub struct Fate {
    pub random: Random,
    /// The leader that is partitioned from a quorum in this recovery phase, and the machines that it can't reach.
    pub minority_leader: Option<(Id, Vec<Id>)>,
    /// Members that lose power as soon as they persist a term above the given one, to vote or to follow a new leader.
    pub(super) ambushed: BTreeMap<Id, u64>,
    /// The scenario that this fault phase runs instead of random faults.
    pub(super) scenario: Option<Scenario>,
    /// Members that stay down in the next recovery phase, as far as quorum allows. If empty, they are picked at random.
    pub(super) absent: Vec<Id>,
}

impl Fate {
    pub fn new(random: Random) -> Self {
        Self { random, minority_leader: None, ambushed: BTreeMap::new(), scenario: None, absent: Vec::new() }
    }

    /// Starts a fault phase and schedules its end.
    pub fn storm(&mut self, cluster: &mut Cluster) {
        cluster.phase.is_calm = false;
        self.absent.clear();
        cluster.phase.is_quiet = self.random.chance(30);
        cluster.log(Actor::Fate, "a fault phase starts");
        let end = cluster.now + self.random.time(5 * SECOND, 15 * SECOND);
        cluster.agenda.add(end, Event::Calm);
        if !(self.random.chance(SCENARIOS) && self.begin_scenario(cluster)) {
            cluster.agenda.add(cluster.now, Event::Strike);
        }
    }

    /// Injects one random fault and schedules the next.
    pub fn strike(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        let next = cluster.now + self.random.time(50 * MS, 2 * SECOND);
        cluster.agenda.add(next, Event::Strike);
        let ids = cluster.used_machines();
        let random = &mut self.random;
        let (Some(id), Some(other)) = (random.pick(&ids), random.pick(&ids)) else { return Ok(()) };
        let kind = match random.below(100) {
            0..10 => process_faults::break_process(cluster, random, id, Death::Killed),
            10..19 => process_faults::break_process(cluster, random, id, Death::PowerLoss),
            19..23 => process_faults::black_out(cluster, random, &ids),
            23..27 => self.ambush(cluster, &ids),
            27..36 => process_faults::pause(cluster, random, id),
            36..39 => process_faults::change_time_of_day(cluster, random, id),
            39..52 => link_faults::cut(cluster, random, id, other),
            52..59 => link_faults::isolate(cluster, random, id, &ids),
            59..65 => link_faults::slow_down_link(cluster, random, id, other),
            65..71 => link_faults::lose_packets(cluster, random, id, other),
            71..75 => link_faults::break_connections(cluster, random, id, other),
            75..78 => link_faults::close_link(cluster, random, id, other),
            78..83 => disk_faults::slow_down_disk(cluster, random, id),
            83..88 => disk_faults::fill_disk(cluster, random, id),
            88..92 => disk_faults::fail_sync(cluster, id),
            92..96 => disk_faults::stall_store(cluster, random, id),
            96..99 => damage::damage_data(cluster, random, id)?,
            _ => damage::destroy_machine(cluster, random, id),
        };
        cluster.count_fault(kind);
        Ok(())
    }

    /// Arranges for these members to lose power during the next election.
    fn ambush(&mut self, cluster: &mut Cluster, ids: &[Id]) -> &'static str {
        cluster.log_fault(format_args!("members will lose power while they vote"));
        for id in ids {
            let term = cluster.members.get(id).and_then(Member::parts).map(|parts| parts.raft.term());
            self.ambushed.extend(term.map(|term| (*id, term)));
        }
        "armed vote crashes"
    }

    /// Cuts a member's power if a vote crash is armed for it and it is persisting a newer term.
    pub fn spring_ambush(&mut self, cluster: &mut Cluster, id: Id) {
        let Some(known) = self.ambushed.get(&id) else { return };
        let Some(member) = cluster.members.get(&id) else { return };
        if member.parts().is_some_and(|parts| parts.raft.term() > *known) && member.disk.is_writing() {
            self.ambushed.remove(&id);
            cluster.log_fault(format_args!("member {id} loses power while it votes"));
            cluster.end_process(id, Death::PowerLoss);
            process_faults::plan_restart(cluster, &mut self.random, id);
        }
    }
}
