//! Scripted runs, which follow one script from start to end instead of random fault phases.
//!
//! Each covers an administrator's mistake, or a fault that outlasts a fault phase. Most run with WAN latencies
//! ([`distance`]) and matching timing flags, so scripts measure time in election timeouts.

mod copies;
mod distance;
mod forced;
mod membership;
mod storage;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_consensus::Change;

use crate::Id;
use crate::environment::network::url;
use crate::member::process::Parts;
use crate::member::{Member, machine_of};
use crate::workload::operation::{KEYS, Operation};
use crate::world::World;

const LOOK: Duration = Duration::from_millis(20);
/// Number of election timeouts within which a cluster with a quorum must be available again. Allows for several split
/// votes.
const RECOVERY: u32 = 12;

type Script = fn(&mut World) -> Result<(), String>;

/// Each script with its name in reports.
const SCRIPTS: [(&str, Script); 7] = [
    ("faults over a WAN", distance::survive_faults),
    ("faults over a WAN", distance::survive_faults),
    ("storage faults of all members", storage::strike_all_members),
    ("storage faults that last", storage::strike_one_member_for_good),
    ("forced recoveries in partitions", forced::recover_in_partition),
    ("copied data directories", copies::start_copy),
    ("changes while a member catches up", membership::change_beside_waiting_voter),
];

impl World {
    /// Bootstraps a cluster and runs a random script on it.
    pub(super) fn drill(&mut self) -> Result<(), String> {
        distance::choose_distance(&mut self.cluster, &mut self.fate.random);
        self.cluster.found()?;
        self.begin_requests();
        self.demand_service("at the start")?;
        let Some((name, script)) = self.fate.random.pick(&SCRIPTS) else { return Ok(()) };
        self.cluster.log_fault(format_args!("a script starts: {name}"));
        script(self)?;
        self.cluster.count_fault(name);
        Ok(())
    }

    /// Stops the workload and checks that all members converge. Not for scripts that fork the cluster.
    fn finish_drill(&mut self) -> Result<(), String> {
        self.demand_service("at the end")?;
        self.workload.clients.silence(&mut self.cluster);
        // Pending requests time out after five seconds plus two election timeouts.
        self.run_for(Duration::from_secs(5) + self.elections(4))?;
        self.check_end()
    }

    /// Returns `count` election timeouts.
    fn elections(&self, count: u32) -> Duration {
        self.cluster.flags.election * count
    }

    fn run_for(&mut self, time: Duration) -> Result<(), String> {
        self.run_until(self.cluster.now + time)
    }

    /// Runs until a condition holds. Returns false if it doesn't within `limit`.
    fn run_while_not(&mut self, limit: Duration, holds: impl Fn(&Self) -> bool) -> Result<bool, String> {
        let end = self.cluster.now + limit;
        while !holds(self) {
            if self.cluster.now >= end {
                return Ok(false);
            }
            self.run_for(LOOK)?;
        }
        Ok(true)
    }

    /// Runs until a condition holds. Fails with `failure` after [`RECOVERY`] election timeouts.
    fn demand(&mut self, failure: &str, holds: impl Fn(&Self) -> bool) -> Result<(), String> {
        if self.run_while_not(self.elections(RECOVERY), holds)? { Ok(()) } else { Err(failure.to_owned()) }
    }

    /// Runs `work` in the process on a machine, and returns its result. `None` if no member runs there, or if `limit` passes first.
    fn call<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        host: Id,
        limit: Duration,
        work: impl FnOnce(Parts) -> F,
    ) -> Result<Option<T>, String> {
        let Some(member) = self.cluster.members.get_mut(&host) else { return Ok(None) };
        let Some(work) = member.own_parts().map(work) else { return Ok(None) };
        let result = Arc::new(Mutex::new(None));
        let filled = result.clone();
        member.spawn(async move {
            let output = work.await;
            *filled.lock() = Some(output);
        });
        self.run_while_not(limit, |_| result.lock().is_some())?;
        Ok(result.lock().take())
    }

    /// Returns whether a put and then a linearizable read succeed at a member, each at the first attempt.
    fn serves(&mut self, host: Id) -> Result<bool, String> {
        let put = Operation::Put { key: KEYS[0].clone(), value: Bytes::from(format!("{host}-{:?}", self.cluster.now)) };
        let get = Operation::Get { key: None, is_serializable: false };
        let both = async move |parts: Parts| put.perform(&parts).await.is_ok() && get.perform(&parts).await.is_ok();
        Ok(self.call(host, self.elections(3), both)? == Some(true))
    }

    /// Checks that a member serves requests within [`RECOVERY`] election timeouts. `when` completes the failure
    /// message.
    fn demand_service_at(&mut self, host: Id, when: &str) -> Result<(), String> {
        let end = self.cluster.now + self.elections(RECOVERY);
        while !self.serves(host)? {
            if self.cluster.now >= end {
                return Err(format!("member {host} is unavailable {when}"));
            }
            self.run_for(self.cluster.flags.heartbeat)?;
        }
        Ok(())
    }

    /// Checks that every running member serves requests.
    fn demand_service(&mut self, when: &str) -> Result<(), String> {
        let runs = |host: &Id| self.cluster.members.get(host).is_some_and(|member| member.runs() && !member.is_apart);
        let hosts: Vec<Id> = self.cluster.used_machines().into_iter().filter(runs).collect();
        hosts.into_iter().try_for_each(|host| self.demand_service_at(host, when))
    }

    /// Returns the machine of the leader, and those of the other voters in a random order.
    fn cast(&mut self) -> Result<(Id, Vec<Id>), String> {
        self.demand("the cluster has no leader", |world| world.cluster.known_leader().is_some())?;
        let leader = self.cluster.known_leader().unwrap_or_default();
        let mut followers: Vec<Id> = self.cluster.voters().machines().into_iter().filter(|id| *id != leader).collect();
        let turn = self.fate.random.below(followers.len().max(1) as u64);
        followers.rotate_left(turn as usize);
        Ok((leader, followers))
    }

    /// Sends a membership change to the member on `host`. Returns whether it succeeded in time.
    fn change(&mut self, host: Id, change: Change) -> Result<bool, String> {
        self.cluster.log_fault(format_args!("member {host} receives a membership change: {change:?}"));
        let work = async move |parts: Parts| parts.raft.change_members(change).await.is_ok();
        Ok(self.call(host, self.elections(RECOVERY), work)? == Some(true))
    }

    /// Adds a voter to the cluster, and returns the number of its machine, which has no member yet.
    fn add_voter(&mut self) -> Result<Id, String> {
        let id = self.cluster.next_id();
        // Retry, because `--strict-reconfig-check` requires members to have been connected for five seconds.
        for _ in 0..RECOVERY {
            let (leader, _) = self.cast()?;
            self.change(leader, Change::Add { id, peer_urls: vec![url(id)], learner: false })?;
            if self.cluster.known_members().iter().any(|member| machine_of(member.id) == id) {
                return Ok(id);
            }
            self.run_for(self.elections(1))?;
        }
        Err("a healthy cluster rejected a new member".to_owned())
    }

    fn machine(&mut self, host: Id) -> Result<&mut Member, String> {
        self.cluster.members.get_mut(&host).ok_or_else(|| format!("there is no machine {host}"))
    }
}
