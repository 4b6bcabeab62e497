//! Checks elections: each term has at most one leader, and a quorum has its term and its vote on their disks.

use std::collections::BTreeMap;

use crate::member::machine_of;
use crate::world::World;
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
}

impl World {
    /// Checks the leader that a member follows. `leader` is 0 if it follows no member.
    pub fn check_leader(&mut self, term: u64, leader: Id) -> Result<(), String> {
        if leader == 0 {
            return Ok(());
        }
        match self.elections.leaders.insert(term, leader) {
            Some(known) if known == leader => Ok(()),
            Some(known) => Err(format!("it follows {leader} in term {term}, and another member {known}")),
            None => {
                // Late votes may elect the leader of a term that is already over.
                if term == self.elections.term() {
                    self.elections.last = self.now;
                    self.note_election(machine_of(leader));
                }
                self.check_votes(term, leader)
            }
        }
    }

    /// Checks that no loss of power can make a quorum forget its vote.
    fn check_votes(&self, term: u64, leader: Id) -> Result<(), String> {
        let votes = self.members.values().map(|member| member.has_vote_on_disk(term, leader));
        let votes = votes.collect::<Result<Vec<bool>, String>>()?.into_iter().filter(|has_voted| *has_voted).count();
        // The logs speak of losses that never were.
        drop(said::take_lines());
        // The leader may already have removed a voter that this doesn't know of.
        let voters = self.voters().machines().len();
        let needed = voters.saturating_sub(1) / 2 + 1;
        if votes >= needed {
            return Ok(());
        }
        Err(format!("{leader} leads term {term}, but only {votes} of {voters} voters have that vote on their disks"))
    }
}
