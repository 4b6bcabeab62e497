//! The recovery phase between two fault phases. The nemesis heals its faults, and the cluster must become available,
//! even if a minority stays down or partitioned.

use std::time::Duration;

use crate::checks::liveness::{self, RECOVERY_TIMEOUT};
use crate::cluster::Cluster;
use crate::event_queue::Event;
use crate::faults::nemesis::{Nemesis, SECOND};
use crate::faults::{data_loss, disk_faults};
use crate::member::{Crash, Member};
use crate::trace::Actor;
use crate::{Id, Time};

/// Interval between extra puts that keep the disks busy while all of them are slow. Each put uses a new client, because
/// the regular clients spend most of that time waiting for responses.
const ONE_SHOT_PUT_INTERVAL: Duration = Duration::from_millis(150);

impl Nemesis {
    /// Starts a recovery phase. Except in the final one, a minority may stay down, all disks may be slow, or the leader
    /// may be partitioned from a quorum.
    pub fn start_recovery_phase(&mut self, cluster: &mut Cluster, is_last: bool) -> Result<(), String> {
        cluster
            .log(Actor::Nemesis, if is_last { "the final recovery phase starts" } else { "a recovery phase starts" });
        cluster.event_queue.cancel(Event::is_phase_scoped);
        (cluster.phase.is_recovery, cluster.phase.is_final) = (true, is_last);
        (self.minority_leader, self.scenario) = (None, None);
        self.vote_crashes.clear();
        cluster.network.heal();
        let (voters, may_degrade) = (cluster.voters(), !is_last && cluster.tolerates_data_loss());
        let leader = cluster.known_leader().filter(|leader| may_degrade && voters.machines().contains(leader));
        let is_partitioned = self.random.chance(20);
        let minority_leader = leader.filter(|_| is_partitioned);
        let kept_down =
            if may_degrade && minority_leader.is_none() { self.pick_kept_down(cluster) } else { Vec::new() };
        let is_slow = may_degrade && minority_leader.is_none() && self.random.chance(15);
        // A leader in a partial partition can delay the election of its successor, and so can slow disks.
        let recovery = if minority_leader.is_some() || is_slow { 2 * RECOVERY_TIMEOUT } else { RECOVERY_TIMEOUT };
        cluster.phase.is_read_mostly &= !is_slow;
        let end = liveness::schedule_checks(cluster, recovery, is_slow) + self.random.duration(SECOND, 3 * SECOND);
        for id in &kept_down {
            cluster.log_fault(format_args!("member {id} stays down"));
            cluster.crash(*id, Crash::PowerLoss);
            cluster.event_queue.schedule(end, Event::Restart(*id));
        }
        let ids: Vec<Id> = cluster.active_machines().into_iter().filter(|id| !kept_down.contains(id)).collect();
        for id in ids {
            cluster.resume(id);
            cluster.heal_disk(id);
            data_loss::kill_if_corrupt(cluster, id);
            cluster.restart(id)?;
        }
        if is_slow {
            slow_down_cluster(cluster, leader, end)?;
        }
        if let Some(leader) = minority_leader {
            let others = voters.machines().into_iter().filter(|id| *id != leader).collect();
            self.partition_leader(cluster, leader, others, end);
        }
        cluster.event_queue.schedule(cluster.now + recovery, Event::StartNewMembers);
        if !is_last {
            cluster.event_queue.schedule(end, Event::StartFaultPhase);
        }
        Ok(())
    }

    /// Picks members that stay down during the recovery phase, leaving a quorum.
    fn pick_kept_down(&mut self, cluster: &Cluster) -> Vec<Id> {
        let max_down = cluster.fault_tolerance();
        if !self.kept_down.is_empty() {
            return self.kept_down.iter().copied().take(max_down as usize).collect();
        }
        let mut ids = cluster.active_machines();
        let mut kept_down = Vec::new();
        for _ in 0..self.random.below(max_down + 1) {
            let at = self.random.below(ids.len() as u64) as usize;
            kept_down.push(ids.swap_remove(at));
        }
        kept_down
    }

    /// Partitions the leader from some of its followers until `end`, leaving it exactly one voter short of a quorum.
    /// The followers still reach each other.
    ///
    /// Four voters are the hard case: electing a new leader then needs the vote of a follower that still hears from the
    /// old one.
    fn partition_leader(&mut self, cluster: &mut Cluster, leader: Id, mut others: Vec<Id>, end: Time) {
        let quorum = others.len().div_ceil(2) + 1;
        for _ in 2..quorum {
            let at = self.random.below(others.len() as u64) as usize;
            others.swap_remove(at);
        }
        cluster.partition_until(leader, &others, end);
        self.minority_leader = Some((leader, others));
    }
}

/// Makes all disks slow and keeps them busy until `end`. Restarts the leader, so that there is an election too.
fn slow_down_cluster(cluster: &mut Cluster, leader: Option<Id>, end: Time) -> Result<(), String> {
    disk_faults::slow_down_all_disks(cluster, end);
    let times = std::iter::successors(Some(cluster.now), |time| Some(*time + ONE_SHOT_PUT_INTERVAL));
    times.take_while(|time| *time < end).for_each(|time| cluster.event_queue.schedule(time, Event::OneShotPut));
    let Some(leader) = leader.filter(|leader| cluster.members.get(leader).is_some_and(Member::is_running)) else {
        return Ok(());
    };
    cluster.crash(leader, Crash::Killed);
    cluster.restart(leader)
}
