//! Checks elections: each term has at most one leader, and a quorum has its term and its vote on their disks.

use std::collections::BTreeMap;

use crate::cluster::Cluster;
use crate::member::machine_of;
use crate::{Id, Time, said};

#[derive(Default)]
pub struct Elections {
    /// The leader of each term.
    leaders: BTreeMap<u64, Id>,
    /// Time when the leader of the newest term was elected.
    pub last: Time,
}

impl Elections {
    /// Returns the newest term that has had a leader.
    pub fn term(&self) -> u64 {
        self.leaders.last_key_value().map_or(0, |(term, _)| *term)
    }

    /// Checks the leader that a member follows. `leader` is 0 if it follows no member. Returns the machine of a newly elected leader.
    pub fn check_leader(&mut self, cluster: &Cluster, term: u64, leader: Id) -> Result<Option<Id>, String> {
        if leader == 0 {
            return Ok(None);
        }
        match self.leaders.insert(term, leader) {
            Some(known) if known == leader => Ok(None),
            Some(known) => Err(format!("it follows {leader} in term {term}, and another member {known}")),
            None => {
                // Late votes may elect the leader of a term that is already over.
                let is_newest = term == self.term();
                if is_newest {
                    self.last = cluster.now;
                }
                check_votes(cluster, term, leader)?;
                Ok(is_newest.then(|| machine_of(leader)))
            }
        }
    }
}

/// Checks that no loss of power can make a quorum forget its vote.
fn check_votes(cluster: &Cluster, term: u64, leader: Id) -> Result<(), String> {
    let votes = cluster.members.values().map(|member| member.has_vote_on_disk(term, leader));
    let votes = votes.collect::<Result<Vec<bool>, String>>()?.into_iter().filter(|has_voted| *has_voted).count();
    // The logs speak of losses that never were.
    drop(said::take_lines());
    // The leader may already have removed a voter that this doesn't know of.
    let voters = cluster.voters().machines().len();
    let needed = voters.saturating_sub(1) / 2 + 1;
    if votes >= needed {
        return Ok(());
    }
    Err(format!("{leader} leads term {term}, but only {votes} of {voters} voters have that vote on their disks"))
}
