//! The nemesis, as Jepsen calls its fault injector. It alternates between fault phases and recovery phases.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Id;
use crate::cluster::Cluster;
use crate::event_queue::Event;
use crate::faults::scenarios::Scenario;
use crate::faults::{data_loss, disk_faults, late_delivery, link_faults, process_faults};
use crate::member::{Crash, Member};
use crate::random::Random;
use crate::trace::Actor;

pub const MS: Duration = Duration::from_millis(1);
pub const SECOND: Duration = Duration::from_secs(1);
/// Percentage of fault phases that run a scenario instead of random faults.
const SCENARIO_PERCENT: u64 = 30;
/// Percentage of the other fault phases that have only late deliveries. Among all kinds of faults, the majority is
/// seldom healthy enough to elect a leader and to commit while packets are held.
const LATE_DELIVERY_PERCENT: u64 = 20;

pub struct Nemesis {
    pub random: Random,
    /// The leader that is partitioned from a quorum in this recovery phase, and the machines that it can't reach.
    pub minority_leader: Option<(Id, Vec<Id>)>,
    /// Members that will lose power during the next election, while they write the new term and vote to the WAL. The
    /// value is the member's term when it was selected.
    pub(super) vote_crashes: BTreeMap<Id, u64>,
    /// The scenario that this fault phase runs instead of random faults.
    pub(super) scenario: Option<Scenario>,
    /// Members that stay down in the next recovery phase, as far as quorum allows. If empty, they are picked at random.
    pub(super) kept_down: Vec<Id>,
}

impl Nemesis {
    pub fn new(random: Random) -> Self {
        Self { random, minority_leader: None, vote_crashes: BTreeMap::new(), scenario: None, kept_down: Vec::new() }
    }

    /// Starts a fault phase and schedules its end.
    pub fn start_fault_phase(&mut self, cluster: &mut Cluster) {
        cluster.phase.is_recovery = false;
        self.kept_down.clear();
        cluster.phase.is_read_mostly = self.random.chance(30);
        cluster.log(Actor::Nemesis, "a fault phase starts");
        let end = cluster.now + self.random.duration(5 * SECOND, 15 * SECOND);
        cluster.event_queue.schedule(end, Event::StartRecoveryPhase);
        if !(self.random.chance(SCENARIO_PERCENT) && self.start_scenario(cluster)) {
            let is_late = self.random.chance(LATE_DELIVERY_PERCENT);
            cluster.event_queue.schedule(cluster.now, if is_late { Event::DeliverLate } else { Event::InjectFault });
        }
    }

    /// Injects one late delivery and schedules the next.
    pub fn deliver_late(&mut self, cluster: &mut Cluster) {
        let healed_at = late_delivery::hold_links(cluster, &mut self.random);
        cluster.event_queue.schedule(healed_at + self.random.duration(50 * MS, SECOND), Event::DeliverLate);
    }

    /// Injects one random fault and schedules the next.
    pub fn inject_fault(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        let next = cluster.now + self.random.duration(50 * MS, 2 * SECOND);
        cluster.event_queue.schedule(next, Event::InjectFault);
        let ids = cluster.active_machines();
        let random = &mut self.random;
        let (Some(id), Some(other)) = (random.pick(&ids), random.pick(&ids)) else { return Ok(()) };
        let kind = match random.below(100) {
            0..10 => process_faults::crash_and_restart(cluster, random, id, Crash::Killed),
            10..19 => process_faults::crash_and_restart(cluster, random, id, Crash::PowerLoss),
            19..23 => process_faults::power_off_all(cluster, random, &ids),
            23..27 => self.arm_vote_crashes(cluster, &ids),
            27..36 => process_faults::pause(cluster, random, id),
            36..39 => process_faults::jump_wall_clock(cluster, random, id),
            39..49 => link_faults::cut(cluster, random, id, other),
            49..52 => {
                late_delivery::hold_links(cluster, random);
                return Ok(());
            }
            52..59 => link_faults::isolate(cluster, random, id, &ids),
            59..65 => link_faults::slow_down_link(cluster, random, id, other),
            65..71 => link_faults::lose_packets(cluster, random, id, other),
            71..75 => link_faults::reset_connections(cluster, random, id, other),
            75..78 => link_faults::firewall_link(cluster, random, id, other),
            78..83 => disk_faults::slow_down_disk(cluster, random, id),
            83..88 => disk_faults::fill_disk(cluster, random, id),
            88..92 => disk_faults::fail_sync(cluster, id),
            92..96 => disk_faults::stall_store(cluster, random, id),
            96..99 => data_loss::inject_random(cluster, random, id)?,
            _ => data_loss::destroy_machine(cluster, random, id),
        };
        cluster.count_fault(kind);
        Ok(())
    }

    /// Arranges for these members to lose power during the next election.
    fn arm_vote_crashes(&mut self, cluster: &mut Cluster, ids: &[Id]) -> &'static str {
        cluster.log_fault(format_args!("members will lose power while they vote"));
        for id in ids {
            let term = cluster.members.get(id).and_then(Member::components).map(|components| components.raft.term());
            self.vote_crashes.extend(term.map(|term| (*id, term)));
        }
        "armed vote crashes"
    }

    /// Cuts the power of a member in `vote_crashes` if it is writing a newer term to its WAL.
    pub fn trigger_vote_crash(&mut self, cluster: &mut Cluster, id: Id) {
        let Some(armed_term) = self.vote_crashes.get(&id) else { return };
        let Some(member) = cluster.members.get(&id) else { return };
        if member.components().is_some_and(|components| components.raft.term() > *armed_term)
            && member.disk.is_writing()
        {
            self.vote_crashes.remove(&id);
            cluster.log_fault(format_args!("member {id} loses power while it votes"));
            cluster.crash(id, Crash::PowerLoss);
            process_faults::schedule_restart(cluster, &mut self.random, id);
        }
    }
}
