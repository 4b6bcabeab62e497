//! Transcript commands for leadership transfers from member 1.

use std::collections::BTreeMap;

use quorate_format::position::Position;

use super::{Scenario, number, priorities};
use crate::native::election::transfer::{Transferee, choose_successor};
use crate::{Status, types};

#[derive(Default)]
pub struct Transfers {
    leader: u64,
    term: u64,
    others: BTreeMap<u64, Transferee>,
    /// The term and target.
    transfer: Option<(u64, u64)>,
}

impl Scenario for Transfers {
    fn execute(&mut self, command: &[&str]) -> Vec<String> {
        let decision = match command {
            ["voters", "1", others @ ..] => {
                let transferee = |id| Transferee {
                    id,
                    is_voter: true,
                    is_responsive: true,
                    has_full_disk: false,
                    is_healthy: true,
                    priority: 1,
                    matched: None,
                };
                self.others = others.iter().map(|id| (number(id), transferee(number(id)))).collect();
                (self.leader, self.term, self.transfer) = (1, 1, None);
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
            ["priorities", values @ ..] => {
                self.others.values_mut().for_each(|other| other.priority = priorities(values).of(other.id));
                None
            }
            ["member", id, "lags"] => {
                self.other(id).is_healthy = false;
                None
            }
            ["member", id, "exits"] => {
                self.other(id).is_responsive = false;
                None
            }
            ["member", "1", "transfers", "leadership"] => Some(self.transfer_leadership()),
            ["member", id, "wins"] => self.elect(number(id)),
            _ => panic!("unknown command: {command:?}"),
        };
        decision.into_iter().collect()
    }
}

impl Transfers {
    fn other(&mut self, id: &str) -> &mut Transferee {
        self.others.get_mut(&number(id)).unwrap()
    }

    fn transfer_leadership(&mut self) -> String {
        let Some(target) = choose_successor(self.others.values().copied()) else {
            return "there is no transferee".to_owned();
        };
        self.transfer = Some((self.term, target));
        format!("member {target} is the transferee")
    }

    fn elect(&mut self, winner: u64) -> Option<String> {
        (self.leader, self.term) = (winner, self.term + 1);
        let status = Status { leader: self.leader, term: self.term, ..Status::default() };
        let has_succeeded = self.transfer.and_then(|(term, target)| status.transfer_outcome(term, target))?;
        self.transfer = None;
        Some(if has_succeeded { "the transfer has succeeded" } else { "the transfer has failed" }.to_owned())
    }
}
