//! Checks in each calm that the cluster works again: writes succeed, and every member with a vote answers reads.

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

/// Time from the beginning of a calm until a write must succeed: three election timeouts, and the longest pause before Raft calls a member
/// again that it couldn't reach. In that time, the members notice that a leader is gone, one or two elections fail because the votes are
/// split, and a new leader reaches the others. The members measure this with clocks that may be slow.
pub const RECOVERY: Duration = hardware::longest(Duration::from_secs(3 * ELECTION.as_secs() + 1));
/// Time in which a member must answer a read when there is a leader again.
const READ: Duration = Duration::from_secs(1);
/// Time for a write after a calm in which the clients have only read.
const WRITE: Duration = Duration::from_secs(2);
/// Time for the writes of the guests that come before each check.
const GUESTS_WRITE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Liveness {
    /// Members that were asked for a read, with the time when their process began.
    asked: Vec<(Id, Time)>,
    answered: Arc<Mutex<BTreeSet<Id>>>,
}

impl Liveness {
    /// Asks every member with a vote for a read, except those that have only just begun or don't reach the leader.
    pub fn ask_for_reads(&mut self, cluster: &mut Cluster, minority_leader: Option<&(Id, Vec<Id>)>) {
        *self = Self::default();
        let apart = match minority_leader {
            // A removal that was under way can give that leader a quorum. It then continues without the members that it doesn't reach.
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

    /// Checks that the leader has answered. It only needs to hear from its followers, and they must not wait for their disks for that.
    pub fn check_leaders_read(&self, cluster: &Cluster) -> Result<(), String> {
        let leader = cluster.known_leader();
        match self.unanswered(cluster).find(|id| Some(*id) == leader) {
            Some(id) => Err(format!("a read at leader {id} has waited for a disk")),
            None => Ok(()),
        }
    }

    /// Checks that all members have answered. Then the clients write again.
    pub fn check_reads(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        cluster.phase.is_quiet = false;
        match self.unanswered(cluster).next() {
            Some(id) => Err(format!("member {id} has not answered a read in time, although there is a leader")),
            None => Ok(()),
        }
    }

    /// Returns the members that were asked for a read and haven't answered, unless their process has ended.
    fn unanswered(&self, cluster: &Cluster) -> impl Iterator<Item = Id> {
        let Liveness { asked, answered } = self;
        let runs = move |(id, begun): &&(Id, Time)| cluster.members.get(id).and_then(Member::begun) == Some(*begun);
        asked.iter().filter(runs).map(|(id, _)| *id).filter(|id| !answered.lock().contains(id))
    }
}

/// Plans the checks of a calm in which the cluster must work after `recovery`. Returns the time when they are over.
pub fn plan_verdicts(cluster: &mut Cluster, recovery: Duration, has_slow_disks: bool) -> Time {
    let recovered = cluster.now + recovery;
    let read = if has_slow_disks { 2 * READ } else { READ };
    cluster.agenda.add(recovered, Event::AskForReads);
    if has_slow_disks {
        cluster.agenda.add(recovered + SLOW_SYNC / 2, Event::CheckLeadersRead);
    }
    cluster.agenda.add(recovered + read, Event::CheckReads);
    // In a quiet time, the clients write only after the reads. So these can't depend on later writes.
    let (begin, limit) = match cluster.phase.is_quiet {
        true => (recovered + read, recovered + read + WRITE),
        false => (cluster.now, recovered),
    };
    // The regular clients may all wait for a member that is cut off.
    cluster.agenda.add(limit - GUESTS_WRITE, Event::GuestsEverywhere);
    cluster.agenda.add(limit, Event::CheckWrites(begin));
    limit.max(recovered + read)
}
