//! Repairs everything between two storms. The cluster must work then, although a few members or links may still be missing.

use std::time::Duration;

use crate::agenda::Event;
use crate::checks::liveness::RECOVERY;
use crate::faults::fate::SECOND;
use crate::member::{Death, Member, machine_of};
use crate::trace::Actor;
use crate::world::World;
use crate::{Id, Time};

/// Time between two puts of guests while all disks are slow. The regular clients mostly wait then.
const GUEST_PAUSE: Duration = Duration::from_millis(150);

impl World {
    /// Begins a calm. If it isn't the last one, a minority of the members may stay away, all disks may be slow, or the leader may reach
    /// only a few members.
    pub fn calm(&mut self, is_last: bool) -> Result<(), String> {
        self.trace.log(self.now, Actor::Fate, if is_last { "the last calm begins" } else { "a calm begins" });
        self.agenda.cancel(Event::is_fate);
        self.fate.begin_calm(is_last);
        self.network.heal();
        let (voters, may_lack_some) = (self.voters(), !is_last && self.is_whole());
        let leader = self.known_leader().filter(|leader| may_lack_some && voters.machines().contains(leader));
        let is_cut_off = self.fate.random.chance(20);
        let minority_leader = leader.filter(|_| is_cut_off);
        let absent = if may_lack_some && minority_leader.is_none() { self.choose_absent() } else { Vec::new() };
        let is_slow = may_lack_some && minority_leader.is_none() && self.fate.random.chance(15);
        // A leader that reaches a few members tries to win the others back, which may delay their election. So do slow disks.
        let recovery = if minority_leader.is_some() || is_slow { 2 * RECOVERY } else { RECOVERY };
        self.clients.is_quiet &= !is_slow;
        let end = self.plan_verdicts(recovery, is_slow) + self.fate.random.time(SECOND, 3 * SECOND);
        for id in &absent {
            self.log_fault(format_args!("member {id} stays away"));
            self.end_process(*id, Death::PowerLoss);
            self.agenda.add(end, Event::Restart(*id));
        }
        let ids: Vec<Id> = self.used_machines().into_iter().filter(|id| !absent.contains(id)).collect();
        for id in ids {
            self.resume(id);
            self.mend_disk(id);
            self.uncover_damage(id);
            self.restart(id)?;
        }
        if is_slow {
            self.slow_down_cluster(leader, end)?;
        }
        if let Some(leader) = minority_leader {
            let others = voters.machines().into_iter().filter(|id| *id != leader).collect();
            self.cut_off_leader(leader, others, end);
        }
        self.renew_requests();
        self.agenda.add(self.now + recovery, Event::Populate);
        if !is_last {
            self.agenda.add(end, Event::Storm);
        }
        Ok(())
    }

    /// Returns the machine of the leader that the most advanced member follows.
    pub fn known_leader(&self) -> Option<Id> {
        let leader = self.most_advanced().map(|parts| parts.raft.leader());
        leader.filter(|leader| *leader != 0).map(machine_of)
    }

    /// Chooses members that stay away. The others have a quorum.
    fn choose_absent(&mut self) -> Vec<Id> {
        let most = self.spare_voters();
        if !self.fate.absent.is_empty() {
            return self.fate.absent.iter().copied().take(most as usize).collect();
        }
        let mut ids = self.used_machines();
        let mut absent = Vec::new();
        for _ in 0..self.fate.random.below(most + 1) {
            let at = self.fate.random.below(ids.len() as u64) as usize;
            absent.push(ids.swap_remove(at));
        }
        absent
    }

    /// Makes all disks slow and keeps them busy until `end`. Restarts the leader, so that there is an election too.
    fn slow_down_cluster(&mut self, leader: Option<Id>, end: Time) -> Result<(), String> {
        self.slow_down_all_disks(end);
        let times = std::iter::successors(Some(self.now), |time| Some(*time + GUEST_PAUSE));
        times.take_while(|time| *time < end).for_each(|time| self.agenda.add(time, Event::Guest));
        let Some(leader) = leader.filter(|leader| self.members.get(leader).is_some_and(Member::runs)) else {
            return Ok(());
        };
        self.end_process(leader, Death::Killed);
        self.restart(leader)
    }

    /// Cuts a leader from so many voters that it has no quorum until `end`. If there are four voters, the others don't have one either without
    /// the member that it still reaches.
    fn cut_off_leader(&mut self, leader: Id, mut others: Vec<Id>, end: Time) {
        let quorum = others.len().div_ceil(2) + 1;
        for _ in 2..quorum {
            let at = self.fate.random.below(others.len() as u64) as usize;
            others.swap_remove(at);
        }
        self.separate_until(leader, &others, end);
        self.fate.minority_leader = Some((leader, others));
    }
}
