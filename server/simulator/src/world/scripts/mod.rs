//! Scripted runs, which follow one script from start to end instead of random fault phases.
//!
//! Each covers an administrator's mistake, a fault that outlasts a fault phase, or the state that exposed a bug. Most
//! run with WAN latencies ([`wan`]) and matching timing flags, so scripts measure time in election timeouts.

mod catch_up;
mod connections;
mod duplicate_member;
mod force_new_cluster;
mod membership;
mod priorities;
mod slow_disks;
mod slow_votes;
mod stalled_store;
mod steady_writes;
mod storage;
mod takeover;
mod torn_writes;
mod transfer;
mod wan;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_consensus::Change;

use crate::Id;
use crate::environment::network::url;
use crate::faults::nemesis::MS;
use crate::member::process::Components;
use crate::member::{Crash, Member, machine_of};
use crate::random::Random;
use crate::workload::operation::{KEYS, Operation};
use crate::world::World;

/// Percentage of seeds that run a script instead of random fault phases.
const SCRIPT_PERCENT: u64 = 25;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of election timeouts within which a cluster with a quorum must be available again. Allows for several split
/// votes.
const RECOVERY_ELECTION_TIMEOUTS: u32 = 12;

const SCRIPTS: [Script; 20] = [
    Script::new("wan-faults", Setup::Wan, wan::survive_faults),
    Script::new("leader-priorities", Setup::Wan, priorities::follow_priorities),
    Script::new("transient-storage-outage", Setup::Wan, storage::cluster_wide_outage),
    Script::new("permanent-storage-outage", Setup::Wan, storage::permanent_outage),
    Script::new("force-new-cluster", Setup::Wan, force_new_cluster::recover_in_partition),
    Script::new("duplicate-member", Setup::Wan, duplicate_member::start_duplicate),
    Script::new("removal-during-catch-up", Setup::Wan, membership::remove_during_catch_up),
    Script::new("steady-writes", Setup::Wan, steady_writes::survive_faults),
    Script::new("slow-disks", Setup::Wan, slow_disks::keep_leader),
    Script::new("slow-votes", Setup::Lan, slow_votes::elect_leaders),
    Script::new("stalled-store", Setup::Lan, stalled_store::replace_leader),
    Script::new("failed-checkpoint", Setup::Lan, catch_up::fail_checkpoint),
    Script::new("returning-follower", Setup::Lan, catch_up::return_after_outage),
    Script::new("lost-first-snapshot", Setup::Lan, catch_up::lose_first_snapshot),
    Script::new("crash-after-snapshot", Setup::Lan, catch_up::crash_after_snapshot),
    Script::new("no-new-connections", Setup::Lan, connections::fail_over_without_dialing),
    Script::new("undialable-leader", Setup::Lan, connections::forward_without_dialing),
    Script::new("dropped-connections", Setup::Lan, connections::reconnect_after_pause),
    Script::new("torn-writes", Setup::Lan, torn_writes::lose_power_during_writes),
    Script::new("failed-transfer", Setup::Lan, transfer::regain_leadership),
];

/// A sequence of faults and checks that must pass with any seed.
#[derive(Debug, Clone, Copy)]
pub struct Script {
    /// Its name in reports and for `--script`.
    pub name: &'static str,
    setup: Setup,
    steps: Steps,
}

type Steps = fn(&mut World) -> Result<(), String>;

/// The cluster that a script starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Setup {
    /// Round trips of a millisecond and the default timing flags, for scripts with tight deadlines.
    Lan,
    Wan,
    /// Members on etcd's peer protocol.
    Takeover,
}

impl Script {
    const fn new(name: &'static str, setup: Setup, steps: Steps) -> Self {
        Self { name, setup, steps }
    }

    pub fn all() -> impl Iterator<Item = Self> {
        SCRIPTS.into_iter().chain(takeover::SCRIPTS)
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|script| script.name == name)
    }

    /// Returns the script of a seed, or `None` if the seed runs random fault phases.
    pub(super) fn choose(seed: u64, is_takeover: bool, random: &mut Random) -> Option<Self> {
        let is_scripted = random.chance(SCRIPT_PERCENT);
        let scripts = if is_takeover { &takeover::SCRIPTS[..] } else { &SCRIPTS };
        (is_takeover || is_scripted).then(|| scripts[seed as usize % scripts.len()])
    }

    pub(super) fn is_takeover(self) -> bool {
        self.setup == Setup::Takeover
    }
}

impl World {
    /// Bootstraps a cluster and runs `script` on it.
    pub(super) fn run_script(&mut self, script: Script) -> Result<(), String> {
        match script.setup {
            Setup::Lan => wan::set_latencies(&mut self.cluster, &mut self.nemesis.random, MS),
            Setup::Wan => wan::choose_latencies(&mut self.cluster, &mut self.nemesis.random),
            Setup::Takeover => return self.run_takeover(script),
        }
        self.cluster.bootstrap()?;
        self.start_workload();
        self.expect_all_available("at the start")?;
        self.run_steps(script)
    }

    fn run_steps(&mut self, Script { name, steps, .. }: Script) -> Result<(), String> {
        self.cluster.log_fault(format_args!("a script starts: {name}"));
        steps(self)?;
        self.cluster.count_fault(name);
        Ok(())
    }

    /// Stops the workload and checks that all members converge. Not for scripts that fork the cluster.
    fn finish_script(&mut self) -> Result<(), String> {
        self.expect_all_available("at the end")?;
        self.workload.clients.stop(&mut self.cluster);
        // Pending requests time out after five seconds plus two election timeouts.
        self.run_for(Duration::from_secs(5) + self.election_timeouts(4))?;
        self.check_final_state()
    }

    fn election_timeouts(&self, count: u32) -> Duration {
        self.cluster.flags.election * count
    }

    fn run_for(&mut self, time: Duration) -> Result<(), String> {
        self.run_until(self.cluster.now + time)
    }

    /// Runs until a condition holds. Returns false if it doesn't within `timeout`.
    fn wait_for(&mut self, timeout: Duration, holds: impl Fn(&Self) -> bool) -> Result<bool, String> {
        let end = self.cluster.now + timeout;
        while !holds(self) {
            if self.cluster.now >= end {
                return Ok(false);
            }
            self.run_for(POLL_INTERVAL)?;
        }
        Ok(true)
    }

    /// Runs until a condition holds. Fails with `failure` after [`RECOVERY_ELECTION_TIMEOUTS`] election timeouts.
    fn expect_eventually(&mut self, failure: &str, holds: impl Fn(&Self) -> bool) -> Result<(), String> {
        if self.wait_for(self.election_timeouts(RECOVERY_ELECTION_TIMEOUTS), holds)? {
            Ok(())
        } else {
            Err(failure.to_owned())
        }
    }

    /// Runs until the moment at which `find` returns a machine. Faults may prevent that, so the wait is bounded.
    fn stop_at(&mut self, find: impl Fn(&Self) -> Option<Id>) -> Result<Option<Id>, String> {
        let end = self.cluster.now + self.election_timeouts(3);
        self.run_while(end, |world| find(world).is_none())?;
        Ok(find(self))
    }

    /// Runs `work` in the process on a machine, and returns its result. `None` if no member runs there, or if `timeout`
    /// passes first.
    fn call<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        host: Id,
        timeout: Duration,
        work: impl FnOnce(Components) -> F,
    ) -> Result<Option<T>, String> {
        let Some(member) = self.cluster.members.get_mut(&host) else { return Ok(None) };
        let Some(work) = member.serving_components().map(work) else { return Ok(None) };
        let result = Arc::new(Mutex::new(None));
        let filled = result.clone();
        member.spawn(async move {
            let output = work.await;
            *filled.lock() = Some(output);
        });
        self.wait_for(timeout, |_| result.lock().is_some())?;
        Ok(result.lock().take())
    }

    /// Returns whether a put and then a linearizable read succeed at a member, each at the first attempt.
    fn serves(&mut self, host: Id) -> Result<bool, String> {
        let put = Operation::Put { key: KEYS[0].clone(), value: Bytes::from(format!("{host}-{:?}", self.cluster.now)) };
        let get = Operation::Get { key: None, is_serializable: false };
        let both = async move |components: Components| {
            put.execute(&components).await.is_ok() && get.execute(&components).await.is_ok()
        };
        Ok(self.call(host, self.election_timeouts(3), both)? == Some(true))
    }

    /// Checks that a member serves requests within [`RECOVERY_ELECTION_TIMEOUTS`] election timeouts. `when` completes
    /// the failure message.
    fn expect_available(&mut self, host: Id, when: &str) -> Result<(), String> {
        let end = self.cluster.now + self.election_timeouts(RECOVERY_ELECTION_TIMEOUTS);
        while !self.serves(host)? {
            if self.cluster.now >= end {
                return Err(format!("member {host} is unavailable {when}"));
            }
            self.run_for(self.cluster.flags.heartbeat)?;
        }
        Ok(())
    }

    /// Checks that every running member serves requests.
    fn expect_all_available(&mut self, when: &str) -> Result<(), String> {
        let is_running =
            |host: &Id| self.cluster.members.get(host).is_some_and(|member| member.is_running() && !member.is_forked);
        let hosts: Vec<Id> = self.cluster.active_machines().into_iter().filter(is_running).collect();
        hosts.into_iter().try_for_each(|host| self.expect_available(host, when))
    }

    /// Partitions or crashes a member, and checks that all others serve requests.
    fn fail_member(&mut self, host: Id) -> Result<(), String> {
        let others: Vec<Id> = self.cluster.active_machines().into_iter().filter(|other| *other != host).collect();
        match self.nemesis.random.below(3) {
            0 => self.cluster.partition(&[host], &others),
            kind => {
                let crash = if kind == 1 { Crash::Killed } else { Crash::PowerLoss };
                self.cluster.log_fault(format_args!("member {host}: {crash:?}"));
                self.cluster.crash(host, crash);
            }
        }
        others.iter().try_for_each(|other| self.expect_available(*other, "while one member is unavailable"))
    }

    /// Returns the machine of the leader, and those of the other voters in a random order.
    fn leader_and_followers(&mut self) -> Result<(Id, Vec<Id>), String> {
        self.expect_eventually("the cluster has no leader", |world| world.cluster.known_leader().is_some())?;
        let leader = self.cluster.known_leader().unwrap_or_default();
        let mut followers: Vec<Id> = self.cluster.voters().machines().into_iter().filter(|id| *id != leader).collect();
        let offset = self.nemesis.random.below(followers.len().max(1) as u64);
        followers.rotate_left(offset as usize);
        Ok((leader, followers))
    }

    /// Sends a membership change to the member on `host`. Returns whether it succeeded in time.
    fn change_membership(&mut self, host: Id, change: Change) -> Result<bool, String> {
        self.cluster.log_fault(format_args!("member {host} receives a membership change: {change:?}"));
        let work = async move |components: Components| components.raft.change_members(change).await.is_ok();
        Ok(self.call(host, self.election_timeouts(RECOVERY_ELECTION_TIMEOUTS), work)? == Some(true))
    }

    /// Adds a voter to the cluster, and returns the number of its machine, which has no member yet.
    fn add_voter(&mut self) -> Result<Id, String> {
        let id = self.cluster.next_id();
        // Retry, because `--strict-reconfig-check` requires members to have been connected for five seconds.
        for _ in 0..RECOVERY_ELECTION_TIMEOUTS {
            let (leader, _) = self.leader_and_followers()?;
            self.change_membership(leader, Change::Add { id, peer_urls: vec![url(id)], learner: false })?;
            if self.cluster.known_members().iter().any(|member| machine_of(member.id) == id) {
                return Ok(id);
            }
            self.run_for(self.election_timeouts(1))?;
        }
        Err("a healthy cluster rejected a new member".to_owned())
    }

    fn machine(&mut self, host: Id) -> Result<&mut Member, String> {
        self.cluster.members.get_mut(&host).ok_or_else(|| format!("there is no machine {host}"))
    }
}
