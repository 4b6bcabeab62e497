//! Late delivery: links hold their packets, often across an election, and then deliver them one by one.
//!
//! A healed partition delivers all packets at once, so a member learns of the new term together with the responses of
//! the old one. Here it acts on each old response first.

use crate::cluster::Cluster;
use crate::environment::network::Link;
use crate::event_queue::Event;
use crate::faults::nemesis::{MS, SECOND};
use crate::random::Random;
use crate::{Id, Time};

/// Holds the links between a random minority, usually with the leader, and the other machines. Returns when they heal.
pub fn hold_links(cluster: &mut Cluster, random: &mut Random) -> Time {
    let (now, election) = (cluster.now, cluster.flags.election);
    let mut others = cluster.active_machines();
    let leader = cluster.known_leader().filter(|_| random.chance(80));
    let Some(first) = leader.or(random.pick(&others)) else { return now };
    let second = random.pick(&others).filter(|id| *id != first && others.len() >= 5);
    let minority: Vec<Id> = [first].into_iter().chain(second).collect();
    others.retain(|id| !minority.contains(id));

    // Most timers of a member expire after about an election timeout.
    let (shortest, longest) = if random.chance(70) { (8, 11) } else { (4, 25) };
    let release_at = now + random.duration(election * shortest / 10, election * longest / 10);
    let heal_at = release_at + random.duration(100 * MS, SECOND);
    // The minority can send a little longer than it can receive, so that responses are among the held packets.
    let sends_until = now + random.duration(MS, 200 * MS);
    let refuses_connections = random.chance(60);
    cluster.log_fault(format_args!(
        "the links of {minority:?} hold packets until {release_at:?}; they refuse connections: {refuses_connections}"
    ));
    cluster.count_fault("late deliveries");
    for &one in &minority {
        for &other in &others {
            cluster.network.set_link(other, one, Link { is_held: true, refuses_connections, ..Link::default() });
            cluster.event_queue.schedule(sends_until, Event::HoldLink(one, other));
            schedule_release(cluster, random, release_at, other, one);
            schedule_release(cluster, random, release_at, one, other);
            cluster.event_queue.schedule(heal_at, Event::HealLink(one, other));
        }
    }

    // Requests that wait at the minority delay later ones, which would then never see the late packets.
    if random.chance(75) {
        cluster.phase.avoided = (minority.clone(), release_at);
    }
    // The regular clients may all be waiting, so others write on both sides, and then read.
    cluster.event_queue.schedule(now, Event::OneShotPutTo(first));
    for other in others {
        cluster.event_queue.schedule(release_at - random.duration(MS, election / 4), Event::OneShotPutTo(other));
    }
    minority.into_iter().for_each(|id| cluster.event_queue.schedule(release_at, Event::OneShotGetFrom(id)));
    heal_at
}

pub fn hold_link(cluster: &mut Cluster, from: Id, to: Id) {
    cluster.network.set_link(from, to, Link { is_held: true, ..Link::default() });
}

/// Delivers a link's oldest packet, and goes on until the link is healed.
pub fn release_packet(cluster: &mut Cluster, random: &mut Random, from: Id, to: Id) {
    if cluster.network.release_oldest(from, to) {
        schedule_release(cluster, random, cluster.now, from, to);
    }
}

fn schedule_release(cluster: &mut Cluster, random: &mut Random, after: Time, from: Id, to: Id) {
    cluster.event_queue.schedule(after + random.duration(MS, 15 * MS), Event::ReleasePacket(from, to));
}
