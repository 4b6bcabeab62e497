//! The membership workload: a simulated administrator adds, promotes, removes and replaces members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_consensus::{Change, Member as Listed};

use crate::cluster::Cluster;
use crate::environment::network::url;
use crate::event_queue::Event;
use crate::member::machine_of;
use crate::random::Random;
use crate::trace::Actor;
use crate::{Id, Time};

/// Bounds on the cluster size.
const MIN_VOTERS: usize = 3;
pub const MAX_MEMBERS: usize = 5;
/// Delays after a membership change at which the administrator checks for members to start. A change can take long to
/// commit.
const START_CHECK_DELAYS: [Duration; 3] = [Duration::from_millis(200), Duration::from_secs(1), Duration::from_secs(5)];
/// Interval between the steps of a member replacement.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time to provision a new member's machine.
const MAX_PROVISIONING_TIME: Duration = Duration::from_secs(30);

pub struct Administrator {
    random: Random,
    /// Whether this simulation has random membership changes.
    is_active: bool,
    /// Time when each new member's machine is ready.
    ready_times: BTreeMap<Id, Time>,
    /// Results of membership changes, until they are added to the trace.
    results: Arc<Mutex<Vec<String>>>,
}

impl Administrator {
    pub fn new(mut random: Random) -> Self {
        Self { is_active: random.chance(50), random, ready_times: BTreeMap::new(), results: Arc::default() }
    }

    /// Picks a random membership change. `voters` is the current number of voters.
    fn choose(&mut self, cluster: &mut Cluster, members: &[Listed], voters: usize) -> Option<Change> {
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
        if members.len() < MAX_MEMBERS && self.random.chance(60) {
            let id = cluster.next_id();
            return Some(Change::Add { id, peer_urls: vec![url(id)], learner: self.random.chance(50) });
        }
        let other = self.random.pick(&others).filter(|_| voters > MIN_VOTERS);
        other.or_else(|| self.random.pick(&learners)).map(Change::Remove)
    }

    /// Returns when a new member's machine is ready. Most are ready immediately.
    fn ready_at(&mut self, id: Id, now: Time) -> Time {
        let random = &mut self.random;
        *self.ready_times.entry(id).or_insert_with(|| match random.chance(70) {
            true => now,
            false => now + random.duration(Duration::ZERO, MAX_PROVISIONING_TIME),
        })
    }

    /// Requests a random membership change during a fault phase, and schedules the next one.
    pub fn change_membership(&mut self, cluster: &mut Cluster) {
        if !self.is_active {
            return;
        }
        let pause = self.random.duration(Duration::from_secs(3), Duration::from_secs(9));
        cluster.event_queue.schedule(cluster.now + pause, Event::ChangeMembership);
        if cluster.phase.is_recovery {
            return;
        }
        let (known, voters) = (cluster.known_members(), cluster.voters().machines().len());
        if let Some(change) = self.choose(cluster, &known, voters) {
            self.request_change(cluster, change);
        }
    }

    /// Advances the replacement of a member whose machine was destroyed. Responses can be lost, so each step is retried
    /// until the member list reflects it.
    pub fn replace(&mut self, cluster: &mut Cluster, old: Id, new: Id) {
        let known = cluster.known_members();
        // Look the member up by machine, because an automatic replacement may have changed its ID just before the
        // machine was destroyed.
        let listed = known.iter().map(|member| member.id).find(|id| machine_of(*id) == machine_of(old));
        if known.is_empty() || listed.is_some() {
            self.request_change(cluster, Change::Remove(listed.unwrap_or(old)));
        } else if known.iter().any(|member| member.id == new) || cluster.phase.is_final {
            // Stop if the replacement was added. Also stop near the end of the simulation, when a new member would have
            // no time to catch up.
            return;
        } else {
            self.request_change(cluster, Change::Add { id: new, peer_urls: vec![url(new)], learner: false });
        }
        cluster.event_queue.schedule(cluster.now + RETRY_INTERVAL, Event::Replace(old, new));
    }

    /// Sends a membership change to a random running member.
    pub fn request_change(&mut self, cluster: &mut Cluster, change: Change) {
        let running = cluster.running();
        let Some(id) = self.random.pick(&running) else { return };
        let Some(member) = cluster.members.get_mut(&id) else { return };
        let Some(components) = member.components() else { return };
        cluster.trace.log(cluster.now, Actor::Administrator, format_args!("sends to member {id}: {change:?}"));
        if let Change::Remove(removed) = change {
            cluster.pending_removals.insert(removed);
        }
        let results = self.results.clone();
        member.spawn(async move {
            let result = match components.raft.change_members(change.clone()).await {
                Ok(()) => format!("{change:?} is done"),
                Err(error) => format!("{change:?} has failed: {error}"),
            };
            results.lock().push(result);
        });
        for delay in START_CHECK_DELAYS {
            cluster.event_queue.schedule(cluster.now + delay, Event::StartNewMembers);
        }
    }

    /// Adds the results of completed membership changes to the trace.
    pub fn trace_results(&mut self, cluster: &mut Cluster) {
        let results = std::mem::take(&mut *self.results.lock());
        for result in results {
            cluster.log(Actor::Administrator, result);
        }
    }

    /// Starts each newly added member, once its machine is provisioned.
    pub fn start_new_members(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        for Listed { id, .. } in cluster.known_members() {
            // Skip members that already have a machine. This includes a member that rejoined under a new ID after data
            // loss, which stays on its old machine.
            if cluster.members.contains_key(&machine_of(id)) {
                continue;
            }
            let ready_at = self.ready_at(id, cluster.now);
            if ready_at > cluster.now && !cluster.phase.is_final {
                cluster.event_queue.schedule(ready_at, Event::StartNewMembers);
                continue;
            }
            cluster.log(Actor::Administrator, format_args!("starts member {id} on a new machine"));
            cluster.add_member(id, &[])?;
        }
        Ok(())
    }
}
