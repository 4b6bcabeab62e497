use jiff::Timestamp;
use quorate_format::revision::{Revision, RevisionKey};

use super::chunk::follows;
use super::{Chunk, Lease, Link, Moment, Name, Row};

/// Selects the rows that follow a backup from chunks. Chunks must be offered in the order of their names.
///
/// Chunks may overlap. If the cluster went back to an earlier revision, some chunks belong to its abandoned history.
/// These are skipped.
#[derive(Clone, Debug)]
pub struct Chain {
    cluster_id: u64,
    goal: Goal,
    at: Revision,
    /// The last complete revision.
    done: i64,
    /// The last row of revision `done`, and the last row of all.
    links: [Option<Link>; 2],
    last_moment: Option<Moment>,
    /// The revision to stop at. If the goal is a time, it is known only when a moment at or after that time is found.
    until: Option<i64>,
}

/// Where a restore ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    Revision(i64),
    /// The last revision that had been received at that time.
    UnixMs(i64),
}

impl Goal {
    /// Returns whether a chunk with this name can be needed to reach the goal from a backup at `revision`.
    pub fn may_need(self, name: &Name, revision: i64) -> bool {
        let is_beyond = matches!(self, Self::Revision(until) if name.after >= until);
        name.last >= revision && !is_beyond
    }
}

/// Whether a chunk is needed, according to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    No,
    Yes,
    /// Changes before this chunk are missing, and no later chunk has them.
    Beyond,
}

/// The latest state that can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reached {
    pub revision: i64,
    /// Time until which no later revision had been received.
    pub unix_ms: Option<i64>,
}

impl Reached {
    pub fn time(&self) -> Option<Timestamp> {
        self.unix_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok())
    }
}

impl Chain {
    /// Starts after a backup at `revision`. `link` is the last row of that revision, if the backup has it.
    pub fn new(cluster_id: u64, revision: i64, link: Option<Link>, goal: Goal) -> Self {
        let until = match goal {
            Goal::Revision(until) => Some(until),
            Goal::UnixMs(_) => None,
        };
        // The backup has all rows of this revision.
        let at = Revision::new(revision, i64::MAX - 1);
        Self { cluster_id, goal, at, done: revision, links: [link.clone(), link], last_moment: None, until }
    }

    /// Returns whether the goal is reached.
    pub fn is_complete(&self) -> bool {
        self.until.is_some_and(|until| self.done >= until)
    }

    pub fn reached(&self) -> Reached {
        Reached { revision: self.done, unix_ms: self.last_moment.map(|moment| moment.unix_ms) }
    }

    pub fn wants(&self, name: &Name) -> Wanted {
        if name.after > self.done {
            return Wanted::Beyond;
        }
        if name.last < self.done || self.is_complete() {
            return Wanted::No;
        }
        // The chunk has no new rows, but may have a later moment, which matters if the goal is a time.
        let is_old = name.last == self.done && !matches!(self.goal, Goal::UnixMs(_));
        if is_old { Wanted::No } else { Wanted::Yes }
    }

    /// Returns the leases and rows that the chunk adds. Both are empty if it belongs to another history.
    pub fn take(&mut self, chunk: Chunk) -> (Vec<Lease>, Vec<Row>) {
        let nothing = (Vec::new(), Vec::new());
        if chunk.cluster_id != self.cluster_id || chunk.after > self.done || !self.is_same_history(&chunk) {
            return nothing;
        }
        let at = self.at;
        let new = chunk.rows.into_iter().filter_map(|row| row.revision().ok().map(|revision| (revision, row)));
        let mut new = new.skip_while(|(revision, _)| *revision <= at).peekable();
        // If the next row doesn't follow, rows before it are missing.
        if new.peek().is_some_and(|(revision, _)| !follows(at, *revision)) {
            return nothing;
        }
        self.take_moments(&chunk.moments);
        let (last, unfinished, until) = (chunk.last, chunk.unfinished, self.until);
        let mut added = Vec::new();
        for (revision, row) in new.take_while(|(revision, _)| until.is_none_or(|until| revision.main <= until)) {
            if revision.main > self.at.main {
                self.done = self.at.main;
                self.links[0] = self.links[1].take();
            }
            self.links[1] = Some(row.link());
            self.at = revision;
            added.push(row);
        }
        if self.at.main < last || (self.at.main == last && !unfinished) {
            self.done = self.at.main;
            self.links[0] = self.links[1].clone();
        }
        (chunk.leases, added)
    }

    /// Returns false if the chunk contradicts one of `links`. A chunk without any of these rows can't be checked, and
    /// is accepted.
    fn is_same_history(&self, chunk: &Chunk) -> bool {
        self.links.iter().flatten().all(|link| {
            let main = main_of(link);
            if let Ok(at) = chunk.rows.binary_search_by(|row| row.key.cmp(&link.key)) {
                let next = chunk.rows.get(at + 1).and_then(|row| row.revision().ok());
                let is_longer = main <= self.done && next.is_some_and(|next| next.main == main);
                return chunk.rows[at].link() == *link && !is_longer;
            }
            let first_whole = chunk.after + if chunk.first_sub() > 0 { 2 } else { 1 };
            // The chunk covers this revision, but has other rows.
            if (first_whole..=chunk.done()).contains(&main) {
                return false;
            }
            match &chunk.link {
                Some(other) if other.key == link.key => other == link,
                Some(other) => main_of(other) != main || chunk.first_sub() > 0,
                None => true,
            }
        })
    }

    fn take_moments(&mut self, moments: &[Moment]) {
        // Ignores moments of earlier revisions, which have been processed already. Another recorder may have received
        // these revisions later.
        let (done, is_done) = (self.done, self.is_complete());
        for moment in moments.iter().filter(|moment| moment.revision >= done && !is_done) {
            match self.goal {
                Goal::Revision(until) => {
                    self.last_moment = Some(*moment);
                    if moment.revision >= until {
                        return;
                    }
                }
                Goal::UnixMs(goal_ms) => {
                    // Chunks without rows have the same revisions, so their names don't sort by time.
                    let order = |moment: Moment| (moment.revision, moment.unix_ms);
                    if moment.unix_ms <= goal_ms && self.last_moment.is_none_or(|last| order(last) < order(*moment)) {
                        self.last_moment = Some(*moment);
                    }
                    if moment.unix_ms >= goal_ms {
                        self.until = Some(self.last_moment.map_or(done, |last| last.revision));
                        return;
                    }
                }
            }
        }
    }
}

fn main_of(link: &Link) -> i64 {
    RevisionKey::parse(&link.key).map_or(0, |key| key.revision.main)
}

#[cfg(test)]
mod tests;
