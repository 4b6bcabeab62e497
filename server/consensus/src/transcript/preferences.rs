//! Transcript commands for leader priorities. Clients write all the time, and every transfer succeeds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::{Scenario, duration, number, priorities, timed};
use crate::native::election::preference::{Follower, LeaderState, Preference};

const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Preferences {
    now: Instant,
    leader: u64,
    term: u64,
    committed: u64,
    preferences: BTreeMap<u64, Preference>,
    running: BTreeMap<u64, Follower>,
    lagging: BTreeSet<u64>,
}

impl Scenario for Preferences {
    fn execute(&mut self, command: &[&str]) -> Vec<String> {
        match command {
            ["after", time] => return self.advance(duration(time)),
            ["voters", ids @ ..] => {
                *self = Self::new();
                for id in ids.iter().copied().map(number) {
                    self.preferences.insert(id, Preference::new(id, ELECTION_TIMEOUT));
                    self.start(id);
                }
            }
            ["priorities", values @ ..] => {
                self.preferences.values_mut().for_each(|preference| preference.set_priorities(priorities(values)));
            }
            ["member", id, "wins"] => self.elect(number(id)),
            ["member", id, "restarts"] => self.start(number(id)),
            ["member", id, "exits"] => drop(self.running.remove(&number(id))),
            ["member", id, "lags"] => drop(self.lagging.insert(number(id))),
            ["member", id, "has", "an", "alarm"] => self.running.get_mut(&number(id)).unwrap().has_fault = true,
            ["member", id, "recovers"] => {
                self.lagging.remove(&number(id));
                self.running.get_mut(&number(id)).unwrap().has_fault = false;
            }
            ["move-leader", id] => self.transfer(number(id)),
            _ => panic!("unknown command: {command:?}"),
        }
        Vec::new()
    }
}

impl Preferences {
    pub fn new() -> Self {
        let (preferences, running, lagging) = Default::default();
        Self { now: Instant::now(), leader: 1, term: 1, committed: 0, preferences, running, lagging }
    }

    fn start(&mut self, id: u64) {
        self.running.insert(id, Follower { id, active_since: self.now, progress: 0, has_fault: false });
    }

    fn elect(&mut self, winner: u64) {
        (self.leader, self.term) = (winner, self.term + 1);
    }

    fn transfer(&mut self, target: u64) {
        self.preferences.values_mut().for_each(|preference| preference.on_transfer(target, self.now));
        self.elect(target);
    }

    fn advance(&mut self, time: Duration) -> Vec<String> {
        let (started, mut decisions) = (self.now, Vec::new());
        while self.now < started + time {
            self.now += ELECTION_TIMEOUT;
            self.committed += 100;
            for follower in self.running.values_mut().filter(|follower| !self.lagging.contains(&follower.id)) {
                follower.progress = self.committed - 1;
            }
            let followers = self.running.values().copied().filter(|follower| follower.id != self.leader).collect();
            let state = LeaderState { term: self.term, committed: self.committed, followers };
            if let Some(target) = self.preferences.get_mut(&self.leader).unwrap().decide(&state, self.now) {
                let decision = format!("member {} transfers leadership to member {target}", self.leader);
                decisions.push(timed(self.now - started, &decision));
                self.transfer(target);
            }
        }
        decisions
    }
}
