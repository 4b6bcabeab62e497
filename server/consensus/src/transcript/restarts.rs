//! Transcript commands for the vote delay after startup.

use std::time::{Duration, Instant};

use quorate_format::position::Position;

use super::{Scenario, duration, number};
use crate::native::election::vote_gate::VoteGate;

const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Restarts {
    now: Instant,
    others: VoteGate,
}

impl Restarts {
    pub fn new() -> Self {
        let now = Instant::now();
        Self { now, others: VoteGate::new(now, ELECTION_TIMEOUT, []) }
    }
}

impl Scenario for Restarts {
    fn execute(&mut self, command: &[&str]) -> Vec<String> {
        match command {
            ["member", _, "starts", "with", "peers", others @ ..] => {
                self.others = VoteGate::new(self.now, ELECTION_TIMEOUT, others.iter().map(|id| number(id)));
            }
            ["after", time] => self.now += duration(time),
            ["member", id, "reports", "last", "index", last] => {
                self.others.record(number(id), Position::new(1, number(last)));
            }
            ["member", _, "campaigns", "with", "last", "index", last] => {
                let delay = self.others.delay(Position::new(1, number(last)), self.now);
                let gets = if delay.is_zero() { "a vote".to_owned() } else { format!("no vote for {delay:?}") };
                return vec![format!("it gets {gets}")];
            }
            _ => panic!("unknown command: {command:?}"),
        }
        Vec::new()
    }
}
