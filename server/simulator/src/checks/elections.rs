//! Checks Raft's election safety: each term has at most one leader (no split brain), and a quorum has durably voted for
//! that leader.

use std::collections::BTreeMap;

use crate::cluster::Cluster;
use crate::member::machine_of;
use crate::{Id, Time, log_capture};

#[derive(Default)]
pub struct Elections {
    /// The leader of each term.
    leaders: BTreeMap<u64, Id>,
    /// Time when the leader of the newest term was elected.
    pub last_elected_at: Time,
}

impl Elections {
    /// Returns the newest term that has had a leader.
    pub fn term(&self) -> u64 {
        self.leaders.last_key_value().map_or(0, |(term, _)| *term)
    }

    /// Checks the leader that a member reports for `term`; 0 means none. Returns the leader's machine if it is newly
    /// elected.
    pub fn check_leader(&mut self, cluster: &Cluster, term: u64, leader: Id) -> Result<Option<Id>, String> {
        if leader == 0 {
            return Ok(None);
        }
        match self.leaders.insert(term, leader) {
            Some(known) if known == leader => Ok(None),
            Some(known) => {
                Err(format!("it follows leader {leader} in term {term}, but another member follows {known}"))
            }
            None => {
                // Late votes may elect the leader of a term that is already over.
                let is_newest = term == self.term();
                if is_newest {
                    self.last_elected_at = cluster.now;
                }
                check_votes(cluster, term, leader)?;
                Ok(is_newest.then(|| machine_of(leader)))
            }
        }
    }
}

/// Checks that a quorum's votes for `leader` would survive a power loss.
fn check_votes(cluster: &Cluster, term: u64, leader: Id) -> Result<(), String> {
    let votes = cluster.members.values().map(|member| member.has_vote_on_disk(term, leader));
    let votes = votes.collect::<Result<Vec<bool>, String>>()?.into_iter().filter(|has_voted| *has_voted).count();
    // The check above opens a copy of each WAL as a power loss would leave it, which logs recovery warnings. Discard
    // them, because no member really crashed.
    drop(log_capture::take_lines());
    // Allow for one voter fewer, in case a member removal is in the Raft log but not yet applied.
    let voters = cluster.voters().machines().len();
    let needed = voters.saturating_sub(1) / 2 + 1;
    if votes >= needed {
        return Ok(());
    }
    Err(format!("{leader} leads term {term}, but only {votes} of {voters} voters have persisted that vote"))
}
