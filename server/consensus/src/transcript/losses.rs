//! Transcript commands for members that restart after data loss.

use std::collections::BTreeMap;

use quorate_proto::peer::BeatAnswer;

use super::{Scenario, number};
use crate::PeerError;
use crate::integrity::acknowledged::{Acknowledged, LeaderTerms};
use crate::integrity::heartbeat_state::HeartbeatReports;

#[derive(Default)]
pub struct Losses {
    /// The last entry acknowledged by each member.
    acknowledged: BTreeMap<u64, Acknowledged>,
    leader_terms: LeaderTerms,
    reports: HeartbeatReports,
    /// The last entry in the leader's log.
    last: u64,
}

impl Scenario for Losses {
    fn execute(&mut self, command: &[&str]) -> Vec<String> {
        match command {
            ["member", id, "acknowledges", "entry", index, "in", "term", term] => {
                self.acknowledged.entry(number(id)).or_default().record(number(term), number(index));
            }
            ["member", id, "leads", "in", "term", term] => self.leader_terms.record(number(id), number(term)),
            ["member", id, "restarts", "with", "entry", last, "and", "term", term] => {
                return self.check(number(id), number(term), number(last));
            }
            ["member", id, "requests", "votes", "for", "term", term] => {
                let forgotten = self.leader_terms.forgotten_by(number(id), number(term)).map(PeerError::TermForgotten);
                return forgotten.iter().map(|refusal| format!("refused: {refusal}")).collect();
            }
            ["the", "leader", "has", last, "entries"] => self.last = number(last),
            ["member", id, "reports", "applied", "index", applied] => {
                let response = BeatAnswer { applied: number(applied), ..BeatAnswer::default() };
                if self.reports.on_response(number(id), &response, self.last).is_ahead {
                    return vec![format!(
                        "member {id} stops and keeps its data, because the leader lacks committed entries"
                    )];
                }
            }
            _ => panic!("unknown command: {command:?}"),
        }
        Vec::new()
    }
}

impl Losses {
    /// Checks a member's term and last index against its peers' records.
    fn check(&self, id: u64, term: u64, last: u64) -> Vec<String> {
        let remembered = self.acknowledged.get(&id).copied().into_iter().chain(self.leader_terms.newest(id));
        let losses = remembered.filter_map(|remembered| remembered.describe_loss(term, last));
        losses.map(|loss| format!("member {id} is replaced by a new one: {loss}")).collect()
    }
}
