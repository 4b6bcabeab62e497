//! Liveness checks: in each recovery phase, writes must succeed again, and every voter must serve linearizable reads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::agenda::Event;
use crate::cluster::Cluster;
use crate::environment::hardware;
use crate::faults::disk_faults::SLOW_SYNC;
use crate::member::Member;
use crate::member::flags::ELECTION;
use crate::{Id, Time};

/// Time from the start of a recovery phase until a write must succeed: three election timeouts plus Raft's maximum
/// reconnect backoff, measured by the slowest clock. This covers detecting the leader's failure, one or two split
/// votes, and the new leader's first contact with its followers.
pub const RECOVERY: Duration = hardware::longest(Duration::from_secs(3 * ELECTION.as_secs() + 1));
/// Time in which a member must serve a read once there is a leader.
const READ: Duration = Duration::from_secs(1);
/// Time in which a write must succeed after a read-mostly period.
const WRITE: Duration = Duration::from_secs(2);
/// How long before each write check the one-shot clients send their puts.
const GUESTS_WRITE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Liveness {
    /// Members that were sent a read, each with the start time of its process.
    asked: Vec<(Id, Time)>,
    answered: Arc<Mutex<BTreeSet<Id>>>,
}

impl Liveness {
    /// Sends a linearizable read to every voter, except those that have just started or are partitioned from the
    /// leader.
    pub fn ask_for_reads(&mut self, cluster: &mut Cluster, minority_leader: Option<&(Id, Vec<Id>)>) {
        *self = Self::default();
        let apart = match minority_leader {
            // A pending member removal can give the partitioned leader a quorum. It then stays leader, and the members
            // that it can't reach can't serve reads.
            Some((leader, unreached)) if cluster.known_leader() == Some(*leader) => unreached.clone(),
            Some((leader, _)) => vec![*leader],
            None => Vec::new(),
        };
        for id in cluster.voters().machines() {
            let Some(member) = cluster.members.get_mut(&id) else { continue };
            let begun = member.begun().filter(|begun| *begun + 3 * ELECTION <= cluster.now);
            let (Some(begun), Some(parts)) = (begun, member.parts()) else { continue };
            if !member.is_sound() || apart.contains(&id) {
                continue;
            }
            let answered = self.answered.clone();
            member.spawn(async move {
                if parts.raft.read_barrier().await.is_ok() {
                    answered.lock().insert(id);
                }
            });
            self.asked.push((id, begun));
        }
    }

    /// Checks that the leader has served its read. A read index needs only heartbeat responses, which must not wait for
    /// an fsync.
    pub fn check_leaders_read(&self, cluster: &Cluster) -> Result<(), String> {
        let leader = cluster.known_leader();
        match self.unanswered(cluster).find(|id| Some(*id) == leader) {
            Some(id) => Err(format!("a read at leader {id} has waited for a disk")),
            None => Ok(()),
        }
    }

    /// Checks that all members have served their reads, and lets the clients write again.
    pub fn check_reads(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        cluster.phase.is_quiet = false;
        match self.unanswered(cluster).next() {
            Some(id) => Err(format!("member {id} has not served a read in time, although there is a leader")),
            None => Ok(()),
        }
    }

    /// Returns the members whose read is still pending, except those whose process has exited since.
    fn unanswered(&self, cluster: &Cluster) -> impl Iterator<Item = Id> {
        let Liveness { asked, answered } = self;
        let runs = move |(id, begun): &&(Id, Time)| cluster.members.get(id).and_then(Member::begun) == Some(*begun);
        asked.iter().filter(runs).map(|(id, _)| *id).filter(|id| !answered.lock().contains(id))
    }
}

/// Schedules the liveness checks for a cluster that must be available after `recovery`. Returns the time of the last
/// check.
pub fn plan_verdicts(cluster: &mut Cluster, recovery: Duration, has_slow_disks: bool) -> Time {
    let recovered = cluster.now + recovery;
    let read = if has_slow_disks { 2 * READ } else { READ };
    cluster.agenda.add(recovered, Event::AskForReads);
    if has_slow_disks {
        cluster.agenda.add(recovered + SLOW_SYNC / 2, Event::CheckLeadersRead);
    }
    cluster.agenda.add(recovered + read, Event::CheckReads);
    // In a read-mostly period, writes resume only after the read check. This catches reads that block until the next
    // write.
    let (begin, limit) = match cluster.phase.is_quiet {
        true => (recovered + read, recovered + read + WRITE),
        false => (cluster.now, recovered),
    };
    // The regular clients may all be blocked on a partitioned member.
    cluster.agenda.add(limit - GUESTS_WRITE, Event::GuestsEverywhere);
    cluster.agenda.add(limit, Event::CheckWrites(begin));
    limit.max(recovered + read)
}
