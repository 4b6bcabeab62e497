//! The recovery phase between two fault phases. The nemesis heals its faults, and the cluster must become available,
//! even if a minority stays down or partitioned.

use std::time::Duration;

use crate::agenda::Event;
use crate::checks::liveness::{self, RECOVERY};
use crate::cluster::Cluster;
use crate::faults::fate::{Fate, SECOND};
use crate::faults::{damage, disk_faults};
use crate::member::{Death, Member};
use crate::trace::Actor;
use crate::{Id, Time};

/// Interval between one-shot puts while all disks are slow. The regular clients are mostly blocked then.
const GUEST_PAUSE: Duration = Duration::from_millis(150);

impl Fate {
    /// Starts a recovery phase. Except in the final one, a minority may stay down, all disks may be slow, or the leader
    /// may be partitioned from a quorum.
    pub fn calm(&mut self, cluster: &mut Cluster, is_last: bool) -> Result<(), String> {
        cluster.log(Actor::Fate, if is_last { "the final recovery phase starts" } else { "a recovery phase starts" });
        cluster.agenda.cancel(Event::is_fate);
        (cluster.phase.is_calm, cluster.phase.is_over) = (true, is_last);
        (self.minority_leader, self.scenario) = (None, None);
        self.ambushed.clear();
        cluster.network.heal();
        let (voters, may_lack_some) = (cluster.voters(), !is_last && cluster.is_whole());
        let leader = cluster.known_leader().filter(|leader| may_lack_some && voters.machines().contains(leader));
        let is_cut_off = self.random.chance(20);
        let minority_leader = leader.filter(|_| is_cut_off);
        let absent = if may_lack_some && minority_leader.is_none() { self.choose_absent(cluster) } else { Vec::new() };
        let is_slow = may_lack_some && minority_leader.is_none() && self.random.chance(15);
        // A leader in a partial partition can delay the election of its successor, and so can slow disks.
        let recovery = if minority_leader.is_some() || is_slow { 2 * RECOVERY } else { RECOVERY };
        cluster.phase.is_quiet &= !is_slow;
        let end = liveness::plan_verdicts(cluster, recovery, is_slow) + self.random.time(SECOND, 3 * SECOND);
        for id in &absent {
            cluster.log_fault(format_args!("member {id} stays down"));
            cluster.end_process(*id, Death::PowerLoss);
            cluster.agenda.add(end, Event::Restart(*id));
        }
        let ids: Vec<Id> = cluster.used_machines().into_iter().filter(|id| !absent.contains(id)).collect();
        for id in ids {
            cluster.resume(id);
            cluster.mend_disk(id);
            damage::uncover_damage(cluster, id);
            cluster.restart(id)?;
        }
        if is_slow {
            slow_down_cluster(cluster, leader, end)?;
        }
        if let Some(leader) = minority_leader {
            let others = voters.machines().into_iter().filter(|id| *id != leader).collect();
            self.cut_off_leader(cluster, leader, others, end);
        }
        cluster.agenda.add(cluster.now + recovery, Event::Populate);
        if !is_last {
            cluster.agenda.add(end, Event::Storm);
        }
        Ok(())
    }

    /// Picks members that stay down during the recovery phase, leaving a quorum.
    fn choose_absent(&mut self, cluster: &Cluster) -> Vec<Id> {
        let most = cluster.spare_voters();
        if !self.absent.is_empty() {
            return self.absent.iter().copied().take(most as usize).collect();
        }
        let mut ids = cluster.used_machines();
        let mut absent = Vec::new();
        for _ in 0..self.random.below(most + 1) {
            let at = self.random.below(ids.len() as u64) as usize;
            absent.push(ids.swap_remove(at));
        }
        absent
    }

    /// Creates a partial partition until `end`, in which the leader is one voter short of a quorum. With four voters, a
    /// new leader needs the vote of the member that the old one still reaches.
    fn cut_off_leader(&mut self, cluster: &mut Cluster, leader: Id, mut others: Vec<Id>, end: Time) {
        let quorum = others.len().div_ceil(2) + 1;
        for _ in 2..quorum {
            let at = self.random.below(others.len() as u64) as usize;
            others.swap_remove(at);
        }
        cluster.separate_until(leader, &others, end);
        self.minority_leader = Some((leader, others));
    }
}

/// Makes all disks slow and keeps them busy until `end`. Restarts the leader, so that there is an election too.
fn slow_down_cluster(cluster: &mut Cluster, leader: Option<Id>, end: Time) -> Result<(), String> {
    disk_faults::slow_down_all_disks(cluster, end);
    let times = std::iter::successors(Some(cluster.now), |time| Some(*time + GUEST_PAUSE));
    times.take_while(|time| *time < end).for_each(|time| cluster.agenda.add(time, Event::Guest));
    let Some(leader) = leader.filter(|leader| cluster.members.get(leader).is_some_and(Member::runs)) else {
        return Ok(());
    };
    cluster.end_process(leader, Death::Killed);
    cluster.restart(leader)
}
