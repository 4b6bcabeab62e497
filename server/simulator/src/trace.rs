//! The event trace: one line per event, with its time and actor. Equal hashes show that two runs were identical.

use std::collections::hash_map::DefaultHasher;
use std::fmt::Display;
use std::hash::{Hash, Hasher};
use std::io::{self, Write};

use crate::{Id, Time};

/// Part of the simulation that a line is about.
#[derive(Debug, Clone, Copy)]
pub enum Actor {
    Member(Id),
    Client(usize),
    Watcher(usize),
    /// A client that holds leases.
    LeaseHolder,
    Administrator,
    /// The fault injector.
    Nemesis,
}

#[derive(Default)]
pub struct Trace {
    is_printed: bool,
    hash: DefaultHasher,
}

impl Trace {
    pub fn new(is_printed: bool) -> Self {
        Self { is_printed, ..Self::default() }
    }

    pub fn log(&mut self, now: Time, actor: Actor, event: impl Display) {
        let line = format!("{:>11.6} {actor:<13} {event}", now.as_secs_f64());
        line.hash(&mut self.hash);
        self.is_printed = self.is_printed && writeln!(io::stdout(), "{line}").is_ok();
    }

    /// Mixes a number into the hash without printing a line.
    pub fn add(&mut self, number: u64) {
        number.hash(&mut self.hash);
    }

    pub fn hash(&self) -> u64 {
        self.hash.finish()
    }
}

impl Display for Actor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let label = match self {
            Self::Member(id) => format!("member {id}"),
            Self::Client(number) => format!("client {number}"),
            Self::Watcher(number) => format!("watcher {number}"),
            Self::LeaseHolder => "lease holder".to_owned(),
            Self::Administrator => "administrator".to_owned(),
            Self::Nemesis => "nemesis".to_owned(),
        };
        f.pad(&label)
    }
}
