//! Liveness checks: in each recovery phase, writes must succeed again, and every voter must serve linearizable reads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::cluster::Cluster;
use crate::environment::hardware;
use crate::event_queue::Event;
use crate::faults::disk_faults::SLOW_SYNC;
use crate::member::Member;
use crate::member::flags::ELECTION_TIMEOUT;
use crate::{Id, Time};

/// Time from the start of a recovery phase until a write must succeed: three election timeouts plus Raft's maximum
/// reconnect backoff, measured by the slowest clock. This covers detecting the leader's failure, one or two split
/// votes, and the new leader's first contact with its followers.
pub const RECOVERY_TIMEOUT: Duration =
    hardware::on_slowest_clock(Duration::from_secs(3 * ELECTION_TIMEOUT.as_secs() + 1));
/// Time in which a member must serve a read once there is a leader.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Time within which a write must succeed once clients resume writing after a read-mostly period.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for the extra puts that are sent to every member just before the write liveness check.
const ONE_SHOT_PUT_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Liveness {
    /// Members that were sent a read, each with the start time of its process.
    sent: Vec<(Id, Time)>,
    served: Arc<Mutex<BTreeSet<Id>>>,
}

impl Liveness {
    /// Sends a linearizable read to every voter, except those that have just started or are partitioned from the
    /// leader.
    pub fn send_reads(&mut self, cluster: &mut Cluster, minority_leader: Option<&(Id, Vec<Id>)>) {
        *self = Self::default();
        let partitioned = match minority_leader {
            // Skip the members that are cut off from a working leader. Normally that is the old leader, which was
            // partitioned into a minority. But a pending member removal can turn its minority into a quorum. It then
            // stays leader, and the other side is skipped.
            Some((leader, unreached)) if cluster.known_leader() == Some(*leader) => unreached.clone(),
            Some((leader, _)) => vec![*leader],
            None => Vec::new(),
        };
        for id in cluster.voters().machines() {
            let Some(member) = cluster.members.get_mut(&id) else { continue };
            let started_at = member.started_at().filter(|started_at| *started_at + 3 * ELECTION_TIMEOUT <= cluster.now);
            let (Some(started_at), Some(components)) = (started_at, member.components()) else { continue };
            if !member.is_intact() || partitioned.contains(&id) {
                continue;
            }
            let served = self.served.clone();
            member.spawn(async move {
                if components.raft.read_barrier().await.is_ok() {
                    served.lock().insert(id);
                }
            });
            self.sent.push((id, started_at));
        }
    }

    /// Checks that the leader has served its read. A read index needs only heartbeat responses, which must not wait for
    /// an fsync.
    pub fn check_leader_read(&self, cluster: &Cluster) -> Result<(), String> {
        let leader = cluster.known_leader();
        match self.pending_reads(cluster).find(|id| Some(*id) == leader) {
            Some(id) => Err(format!("a read at leader {id} has waited for a disk")),
            None => Ok(()),
        }
    }

    /// Checks that all members have served their reads, and lets the clients write again.
    pub fn check_reads(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        cluster.phase.is_read_mostly = false;
        match self.pending_reads(cluster).next() {
            Some(id) => Err(format!("member {id} has not served a read in time, although there is a leader")),
            None => Ok(()),
        }
    }

    /// Returns the members whose read is still pending, except those whose process has exited since.
    fn pending_reads(&self, cluster: &Cluster) -> impl Iterator<Item = Id> {
        let Liveness { sent, served } = self;
        let is_same_process = move |(id, started_at): &&(Id, Time)| {
            cluster.members.get(id).and_then(Member::started_at) == Some(*started_at)
        };
        sent.iter().filter(is_same_process).map(|(id, _)| *id).filter(|id| !served.lock().contains(id))
    }
}

/// Schedules the liveness checks for a cluster that must be available after `recovery`. Returns the time of the last
/// check.
pub fn schedule_checks(cluster: &mut Cluster, recovery: Duration, has_slow_disks: bool) -> Time {
    let recovered = cluster.now + recovery;
    let read = if has_slow_disks { 2 * READ_TIMEOUT } else { READ_TIMEOUT };
    cluster.event_queue.schedule(recovered, Event::SendReads);
    if has_slow_disks {
        cluster.event_queue.schedule(recovered + SLOW_SYNC / 2, Event::CheckLeaderRead);
    }
    cluster.event_queue.schedule(recovered + read, Event::CheckReads);
    // If clients are hardly writing in this phase, check writes only after the reads have been checked. An earlier
    // write would hide a bug in which a read hangs until the next write.
    let (since, deadline) = match cluster.phase.is_read_mostly {
        true => (recovered + read, recovered + read + WRITE_TIMEOUT),
        false => (cluster.now, recovered),
    };
    // Send puts from fresh clients too, because the regular clients may all be blocked on a partitioned member.
    cluster.event_queue.schedule(deadline - ONE_SHOT_PUT_TIMEOUT, Event::OneShotPutToAll);
    cluster.event_queue.schedule(deadline, Event::CheckWrites(since));
    deadline.max(recovered + read)
}
