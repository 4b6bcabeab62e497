//! Cuts links between machines, and makes them slow or unreliable.

use crate::agenda::Event;
use crate::environment::network::Link;
use crate::faults::fate::{MS, SECOND};
use crate::world::World;
use crate::{Id, Time};

impl World {
    /// Cuts the link between two machines, in one direction or in both.
    pub fn cut(&mut self, one: Id, other: Id) -> &'static str {
        let is_whole = self.fate.random.chance(50);
        self.log_fault(format_args!(
            "the link from {one} to {other} is cut{}",
            if is_whole { ", and back" } else { "" }
        ));
        let cut = Link { is_cut: true, ..Link::default() };
        self.network.set_link(one, other, cut);
        if is_whole {
            self.network.set_link(other, one, cut);
        }
        self.plan_link_repair(one, other);
        "cut links"
    }

    /// Cuts all links between two groups of machines in both directions.
    pub fn separate(&mut self, some: &[Id], others: &[Id]) {
        self.log_fault(format_args!("{some:?} and {others:?} don't reach each other"));
        let cut = Link { is_cut: true, ..Link::default() };
        for (one, other) in some.iter().flat_map(|one| others.iter().map(move |other| (*one, *other))) {
            self.network.set_link(one, other, cut);
            self.network.set_link(other, one, cut);
        }
    }

    /// Cuts the links between a machine and some others until `end`.
    pub fn separate_until(&mut self, one: Id, others: &[Id], end: Time) {
        self.separate(&[one], others);
        others.iter().for_each(|other| self.agenda.add(end, Event::MendLink(one, *other)));
    }

    /// Mends the links between a machine and some others.
    pub fn connect(&mut self, one: Id, others: &[Id]) {
        self.log_fault(format_args!("member {one} reaches {others:?} again"));
        others.iter().for_each(|other| self.mend_link(one, *other));
    }

    /// Cuts a machine from all others, in one direction or in both.
    pub fn isolate(&mut self, id: Id, ids: &[Id]) -> &'static str {
        let (hears, speaks) = [(true, false), (false, true), (false, false)][self.fate.random.below(3) as usize];
        self.log_fault(format_args!("member {id} is isolated; it hears: {hears}, it is heard: {speaks}"));
        for other in ids.iter().copied().filter(|other| *other != id) {
            self.network.set_link(other, id, Link { is_cut: !hears, ..Link::default() });
            self.network.set_link(id, other, Link { is_cut: !speaks, ..Link::default() });
            self.plan_link_repair(id, other);
        }
        "isolated members"
    }

    pub fn slow_down_link(&mut self, one: Id, other: Id) -> &'static str {
        let delay = self.fate.random.time(5 * MS, 700 * MS);
        self.log_fault(format_args!("the link from {one} to {other} takes {delay:?} more"));
        self.network.set_link(one, other, Link { delay, ..Link::default() });
        self.plan_link_repair(one, other);
        "slow links"
    }

    pub fn lose_packets(&mut self, one: Id, other: Id) -> &'static str {
        let lost_percent = 1 + self.fate.random.below(40);
        self.log_fault(format_args!("the link from {one} to {other} loses {lost_percent} % of all packets"));
        self.network.set_link(one, other, Link { lost_percent, ..Link::default() });
        self.plan_link_repair(one, other);
        "lossy links"
    }

    /// Lets connections break again and again, mostly in the middle of calls.
    pub fn break_connections(&mut self, one: Id, other: Id) -> &'static str {
        let breaking_percent = 1 + self.fate.random.below(20);
        self.log_fault(format_args!(
            "{breaking_percent} % of the packets from {one} to {other} break their connection"
        ));
        self.network.set_link(one, other, Link { breaking_percent, ..Link::default() });
        self.plan_link_repair(one, other);
        "links that break connections"
    }

    /// Lets only one of two machines open connections.
    pub fn close_link(&mut self, one: Id, other: Id) -> &'static str {
        self.log_fault(format_args!("member {one} can't open connections to {other}"));
        self.network.set_link(one, other, Link { is_closed: true, ..Link::default() });
        self.plan_link_repair(one, other);
        "closed links"
    }

    fn plan_link_repair(&mut self, one: Id, other: Id) {
        let back = self.now + self.fate.random.time(100 * MS, 8 * SECOND);
        self.agenda.add(back, Event::MendLink(one, other));
    }

    pub fn mend_link(&mut self, one: Id, other: Id) {
        self.network.set_link(one, other, Link::default());
        self.network.set_link(other, one, Link::default());
    }
}
