//! Network faults: symmetric and asymmetric partitions, latency, packet loss, connection resets and firewalls.

use crate::Id;
use crate::agenda::Event;
use crate::cluster::Cluster;
use crate::environment::network::Link;
use crate::faults::fate::{MS, SECOND};
use crate::random::Random;

/// Cuts the link between two machines, in one direction or in both.
pub fn cut(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) -> &'static str {
    let is_whole = random.chance(50);
    cluster
        .log_fault(format_args!("the link from {one} to {other} is cut{}", if is_whole { ", and back" } else { "" }));
    let cut = Link { is_cut: true, ..Link::default() };
    cluster.network.set_link(one, other, cut);
    if is_whole {
        cluster.network.set_link(other, one, cut);
    }
    plan_link_repair(cluster, random, one, other);
    "cut links"
}

/// Partitions a machine from all others, in one direction or in both.
pub fn isolate(cluster: &mut Cluster, random: &mut Random, id: Id, ids: &[Id]) -> &'static str {
    let (hears, speaks) = [(true, false), (false, true), (false, false)][random.below(3) as usize];
    cluster.log_fault(format_args!("member {id} is isolated; can receive: {hears}, can send: {speaks}"));
    for other in ids.iter().copied().filter(|other| *other != id) {
        cluster.network.set_link(other, id, Link { is_cut: !hears, ..Link::default() });
        cluster.network.set_link(id, other, Link { is_cut: !speaks, ..Link::default() });
        plan_link_repair(cluster, random, id, other);
    }
    "isolated members"
}

pub fn slow_down_link(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) -> &'static str {
    let delay = random.time(5 * MS, 700 * MS);
    cluster.log_fault(format_args!("the link from {one} to {other} takes {delay:?} more"));
    cluster.network.set_link(one, other, Link { delay, ..Link::default() });
    plan_link_repair(cluster, random, one, other);
    "slow links"
}

pub fn lose_packets(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) -> &'static str {
    let lost_percent = 1 + random.below(40);
    cluster.log_fault(format_args!("the link from {one} to {other} loses {lost_percent} % of all packets"));
    cluster.network.set_link(one, other, Link { lost_percent, ..Link::default() });
    plan_link_repair(cluster, random, one, other);
    "lossy links"
}

/// Resets the link's connections at random, usually in the middle of an RPC.
pub fn break_connections(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) -> &'static str {
    let breaking_percent = 1 + random.below(20);
    cluster.log_fault(format_args!("{breaking_percent} % of the packets from {one} to {other} reset their connection"));
    cluster.network.set_link(one, other, Link { breaking_percent, ..Link::default() });
    plan_link_repair(cluster, random, one, other);
    "links that break connections"
}

/// Blocks connections from `one` to `other`, but not those in the opposite direction.
pub fn close_link(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) -> &'static str {
    cluster.log_fault(format_args!("member {one} can't open connections to {other}"));
    cluster.network.set_link(one, other, Link { is_closed: true, ..Link::default() });
    plan_link_repair(cluster, random, one, other);
    "closed links"
}

fn plan_link_repair(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) {
    let back = cluster.now + random.time(100 * MS, 8 * SECOND);
    cluster.agenda.add(back, Event::MendLink(one, other));
}
