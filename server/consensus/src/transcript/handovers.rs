//! Transcript commands for leadership transfers from member 1.

use std::collections::BTreeMap;
use std::time::Instant;

use quorate_format::position::Position;

use super::{Scene, number};
use crate::election::transfer::{Handover, Heir, choose_successor};
use crate::{Status, types};

#[derive(Default)]
pub struct Handovers {
    leader: u64,
    term: u64,
    others: BTreeMap<u64, Heir>,
    handover: Option<Handover>,
}

impl Scene for Handovers {
    fn play(&mut self, command: &[&str]) -> Vec<String> {
        let decision = match command {
            ["voters", "1", others @ ..] => {
                let heir = |id| Heir { id, is_voter: true, answers: true, has_full_disk: false, matched: None };
                self.others = others.iter().map(|id| (number(id), heir(number(id)))).collect();
                (self.leader, self.term, self.handover) = (1, 1, None);
                None
            }
            ["member", id, "has", entries, "entries"] => {
                self.other(id).matched = types::log_id(Position::new(1, number(entries)));
                None
            }
            ["member", id, "has", "a", "full", "disk"] => {
                self.other(id).has_full_disk = true;
                None
            }
            ["member", id, "exits"] => {
                self.other(id).answers = false;
                None
            }
            ["member", "1", "transfers", "leadership"] => Some(self.hand_over()),
            ["member", id, "wins"] => self.elect(number(id)),
            _ => panic!("unknown command: {command:?}"),
        };
        decision.into_iter().collect()
    }
}

impl Handovers {
    fn other(&mut self, id: &str) -> &mut Heir {
        self.others.get_mut(&number(id)).unwrap()
    }

    fn hand_over(&mut self) -> String {
        let Some(target) = choose_successor(self.others.values().copied()) else {
            return "there is no transferee".to_owned();
        };
        let vote = types::vote(self.term, self.leader, true).unwrap();
        self.handover = Some(Handover { vote, target, begun: Instant::now() });
        format!("member {target} is the transferee")
    }

    fn elect(&mut self, winner: u64) -> Option<String> {
        (self.leader, self.term) = (winner, self.term + 1);
        let status = Status { leader: self.leader, term: self.term, ..Status::default() };
        let has_succeeded = self.handover?.outcome(&status)?;
        self.handover = None;
        Some(if has_succeeded { "the transfer has succeeded" } else { "the transfer has failed" }.to_owned())
    }
}
