//! Network faults: symmetric and asymmetric partitions, latency, packet loss, connection resets and firewalls.

use crate::Id;
use crate::cluster::Cluster;
use crate::environment::network::Link;
use crate::event_queue::Event;
use crate::faults::nemesis::{MS, SECOND};
use crate::random::Random;

/// Cuts the link between two machines, in one direction or in both.
pub fn cut(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) -> &'static str {
    let is_symmetric = random.chance(50);
    cluster.log_fault(format_args!(
        "the link from {one} to {other} is cut{}",
        if is_symmetric { ", and back" } else { "" }
    ));
    let cut = Link { is_cut: true, ..Link::default() };
    cluster.network.set_link(one, other, cut);
    if is_symmetric {
        cluster.network.set_link(other, one, cut);
    }
    schedule_heal(cluster, random, one, other);
    "cut links"
}

/// Partitions a machine from all others, in one direction or in both.
pub fn isolate(cluster: &mut Cluster, random: &mut Random, id: Id, ids: &[Id]) -> &'static str {
    let (can_receive, can_send) = [(true, false), (false, true), (false, false)][random.below(3) as usize];
    cluster.log_fault(format_args!("member {id} is isolated; can receive: {can_receive}, can send: {can_send}"));
    for other in ids.iter().copied().filter(|other| *other != id) {
        cluster.network.set_link(other, id, Link { is_cut: !can_receive, ..Link::default() });
        cluster.network.set_link(id, other, Link { is_cut: !can_send, ..Link::default() });
        schedule_heal(cluster, random, id, other);
    }
    "isolated members"
}

pub fn slow_down_link(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) -> &'static str {
    let delay = random.duration(5 * MS, 700 * MS);
    cluster.log_fault(format_args!("the link from {one} to {other} takes {delay:?} more"));
    cluster.network.set_link(one, other, Link { delay, ..Link::default() });
    schedule_heal(cluster, random, one, other);
    "slow links"
}

pub fn lose_packets(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) -> &'static str {
    let lost_percent = 1 + random.below(40);
    cluster.log_fault(format_args!("the link from {one} to {other} loses {lost_percent} % of all packets"));
    cluster.network.set_link(one, other, Link { lost_percent, ..Link::default() });
    schedule_heal(cluster, random, one, other);
    "lossy links"
}

/// Resets the link's connections at random, usually in the middle of an RPC.
pub fn reset_connections(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) -> &'static str {
    let reset_percent = 1 + random.below(20);
    cluster.log_fault(format_args!("{reset_percent} % of the packets from {one} to {other} reset their connection"));
    cluster.network.set_link(one, other, Link { reset_percent, ..Link::default() });
    schedule_heal(cluster, random, one, other);
    "links that break connections"
}

/// Blocks connections from `one` to `other`, but not those in the opposite direction.
pub fn firewall_link(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) -> &'static str {
    cluster.log_fault(format_args!("member {one} can't open connections to {other}"));
    cluster.network.set_link(one, other, Link { is_firewalled: true, ..Link::default() });
    schedule_heal(cluster, random, one, other);
    "closed links"
}

fn schedule_heal(cluster: &mut Cluster, random: &mut Random, one: Id, other: Id) {
    let heal_at = cluster.now + random.duration(100 * MS, 8 * SECOND);
    cluster.event_queue.schedule(heal_at, Event::HealLink(one, other));
}
