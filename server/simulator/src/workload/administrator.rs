//! The simulated administrator adds members, gives learners their vote, and removes and replaces members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_consensus::{Change, Member as Listed};

use crate::agenda::Event;
use crate::environment::network::url;
use crate::member::machine_of;
use crate::random::Random;
use crate::trace::Actor;
use crate::world::World;
use crate::{Id, Time};

/// Number of members between which the cluster changes.
const FEWEST_VOTERS: usize = 3;
const MOST_MEMBERS: usize = 5;
/// Times after a change at which the administrator looks for members to start. A change may take long.
const LOOKS: [Duration; 3] = [Duration::from_millis(200), Duration::from_secs(1), Duration::from_secs(5)];
/// Pause before the administrator continues with a replacement.
const AGAIN: Duration = Duration::from_secs(1);
/// Longest time until the machine of a new member is there.
const DELIVERY: Duration = Duration::from_secs(30);

pub struct Administrator {
    random: Random,
    /// Whether the members of this cluster change at all.
    is_active: bool,
    /// Members whose removal was asked for. It may take effect at any later time, even after an error.
    pub unwanted: BTreeSet<Id>,
    /// The highest number that a machine had.
    last_id: Id,
    /// Times when the machines of new members are there.
    deliveries: BTreeMap<Id, Time>,
    /// Results of changes.
    results: Arc<Mutex<Vec<String>>>,
}

impl Administrator {
    pub fn new(mut random: Random) -> Self {
        Self {
            is_active: random.chance(50),
            unwanted: BTreeSet::new(),
            random,
            last_id: MOST_MEMBERS as Id,
            deliveries: BTreeMap::new(),
            results: Arc::default(),
        }
    }

    /// Returns the number of a new machine.
    pub fn next_id(&mut self) -> Id {
        self.last_id += 1;
        self.last_id
    }

    /// Chooses a change for a cluster with these members. `voters` is the number of those that have their vote already.
    fn choose(&mut self, members: &[Listed], voters: usize) -> Option<Change> {
        let ids = |is_learner| {
            let some = members.iter().filter(move |member| member.is_learner == is_learner);
            some.map(|member| member.id).collect::<Vec<Id>>()
        };
        let (learners, others) = (ids(true), ids(false));
        if let Some(learner) = self.random.pick(&learners)
            && self.random.chance(70)
        {
            return Some(Change::Promote(learner));
        }
        if members.len() < MOST_MEMBERS && self.random.chance(60) {
            let id = self.next_id();
            return Some(Change::Add { id, peer_urls: vec![url(id)], learner: self.random.chance(50) });
        }
        let other = self.random.pick(&others).filter(|_| voters > FEWEST_VOTERS);
        other.or_else(|| self.random.pick(&learners)).map(Change::Remove)
    }

    /// Returns the time when the machine of a new member is there. Most are there at once.
    fn delivery(&mut self, id: Id, now: Time) -> Time {
        let random = &mut self.random;
        *self.deliveries.entry(id).or_insert_with(|| match random.chance(70) {
            true => now,
            false => now + random.time(Duration::ZERO, DELIVERY),
        })
    }
}

impl World {
    /// Asks a member for a change of the members.
    pub fn administer(&mut self) {
        if !self.administrator.is_active {
            return;
        }
        let pause = self.administrator.random.time(Duration::from_secs(3), Duration::from_secs(9));
        self.agenda.add(self.now + pause, Event::Administer);
        if self.fate.is_calm() {
            return;
        }
        let (known, voters) = (self.known_members(), self.voters().machines().len());
        if let Some(change) = self.administrator.choose(&known, voters) {
            self.ask_for_change(change);
        }
    }

    /// Goes on with the replacement of a member whose machine is gone. Each step is repeated until the members show that it is done, because
    /// its result may get lost.
    pub fn replace(&mut self, gone: Id, new: Id) {
        let known = self.known_members();
        // The others may have replaced the member by another one on the same machine, shortly before that was gone.
        let listed = known.iter().map(|member| member.id).find(|id| machine_of(*id) == machine_of(gone));
        if known.is_empty() || listed.is_some() {
            self.ask_for_change(Change::Remove(listed.unwrap_or(gone)));
        } else if known.iter().any(|member| member.id == new) || self.fate.is_over {
            // Near the end, a new member would have no time to catch up.
            return;
        } else {
            self.ask_for_change(Change::Add { id: new, peer_urls: vec![url(new)], learner: false });
        }
        self.agenda.add(self.now + AGAIN, Event::Replace(gone, new));
    }

    /// Returns the members of the cluster. Empty if no member runs.
    pub fn known_members(&self) -> Vec<Listed> {
        self.most_advanced().map(|parts| parts.raft.agreed_members()).unwrap_or_default()
    }

    /// Asks a running member for a change.
    pub fn ask_for_change(&mut self, change: Change) {
        let running = self.running();
        let Some(id) = self.administrator.random.pick(&running) else { return };
        let Some(member) = self.members.get_mut(&id) else { return };
        let Some(parts) = member.parts() else { return };
        self.trace.log(self.now, Actor::Administrator, format_args!("asks member {id}: {change:?}"));
        if let Change::Remove(unwanted) = change {
            self.administrator.unwanted.insert(unwanted);
        }
        let results = self.administrator.results.clone();
        member.spawn(async move {
            let result = match parts.raft.change_members(change.clone()).await {
                Ok(()) => format!("{change:?} is done"),
                Err(error) => format!("{change:?} has failed: {error}"),
            };
            results.lock().push(result);
        });
        for look in LOOKS {
            self.agenda.add(self.now + look, Event::Populate);
        }
    }

    /// Tells the results of changes.
    pub fn take_changes(&mut self) {
        let results = std::mem::take(&mut *self.administrator.results.lock());
        for result in results {
            self.trace.log(self.now, Actor::Administrator, result);
        }
    }

    /// Starts the members that were added, each on a new machine. Some machines come late.
    pub fn populate(&mut self) -> Result<(), String> {
        for Listed { id, .. } in self.known_members() {
            // A member that has replaced another one runs on the machine of that one.
            if self.members.contains_key(&machine_of(id)) {
                continue;
            }
            let delivery = self.administrator.delivery(id, self.now);
            if delivery > self.now && !self.fate.is_over {
                self.agenda.add(delivery, Event::Populate);
                continue;
            }
            self.trace.log(self.now, Actor::Administrator, format_args!("starts member {id} on a new machine"));
            self.add_member(id, &[])?;
        }
        Ok(())
    }
}
