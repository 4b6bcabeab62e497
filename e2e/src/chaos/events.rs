//! Carries out the events of a trial. [`Error::Timeout`] means that the cluster kept refusing a command.

use std::time::Duration;

use rand::distr::{Alphanumeric, SampleString};
use rustix::process::Signal;

use super::clients::Clients;
use super::cluster::{Cluster, FOLLOWER, LEADER};
use super::conditions::NEARLY_FULL_FREE_BYTES;
use super::trial::Event::{self, *};
use super::trial::{Condition, Deployment};
use crate::Error;
use crate::binaries::Flavour;
use crate::wait::{self, Check};

pub const NO_SPACE: &str = "database space exceeded";

impl Event {
    /// Returns whether its victim accepts requests, and lets them time out.
    pub(super) fn hangs_requests(self) -> bool {
        matches!(self, PauseLeader | IsolateLeader | PartialPartition | LateDelivery)
    }

    /// Returns whether a leader can transfer its leadership first.
    pub(super) fn is_planned(self) -> bool {
        matches!(self, StopLeader | RestartFollower | ReplaceLeader | Swap)
    }

    /// Returns the member that it takes away from the cluster, if there is one.
    pub(super) fn target(self, voters: usize) -> Option<usize> {
        match self {
            ReplaceLeader => Some(LEADER),
            RestartFollower => Some(FOLLOWER),
            Swap => Some(voters - 1),
            _ => self.victim(),
        }
    }

    /// Returns the member that can't serve until [`end`]. Events without one need no [`end`].
    pub(super) fn victim(self) -> Option<usize> {
        match self {
            KillLeader | StopLeader | PauseLeader | IsolateLeader | LateDelivery | FillDisk => Some(LEADER),
            PartialPartition | SendSnapshot | LoseWal => Some(FOLLOWER),
            RestartFollower | RestartAll | TransferLeadership | AddMember | ReplaceLeader | Swap | Compact
            | Defragment | SaveSnapshot | ExceedQuota => None,
        }
    }
}

pub async fn begin(event: Event, cluster: &mut Cluster, clients: &Clients) -> Result<(), Error> {
    let size = cluster.members.len();
    event.victim().into_iter().for_each(|at| cluster.members[at].is_excluded = true);
    match event {
        KillLeader => cluster.kill(LEADER).await?,
        StopLeader => cluster.stop(LEADER).await?,
        PauseLeader => cluster.signal(LEADER, Signal::STOP)?,
        IsolateLeader => {
            for other in FOLLOWER..size {
                cluster.machines.drop_packets(LEADER, other).await?;
                cluster.machines.drop_packets(other, LEADER).await?;
            }
        }
        PartialPartition => cluster.machines.drop_packets(LEADER, FOLLOWER).await?,
        LateDelivery => delay_leader(cluster, Duration::from_secs(3)),
        FillDisk => cluster.unfrozen(LEADER, async |cluster| fill_disk(cluster, LEADER)).await?,
        RestartFollower => {
            cluster.stop(FOLLOWER).await?;
            if cluster.trial.has(Deployment::HostNames) {
                cluster.machines.change_peer_address(FOLLOWER).await?;
                cluster.update_dns(FOLLOWER);
            }
            cluster.start(FOLLOWER)?;
        }
        RestartAll => restart_all(cluster).await?,
        SendSnapshot => cluster.kill(FOLLOWER).await?,
        LoseWal => {
            cluster.kill(FOLLOWER).await?;
            cluster.delete(FOLLOWER, cluster.members[FOLLOWER].wal_dir()).await?;
            cluster.start(FOLLOWER)?;
        }
        TransferLeadership => cluster.transfer_leadership(FOLLOWER).await?,
        AddMember => cluster.add_voter(size - 1).await?,
        ReplaceLeader => cluster.replace(LEADER).await?,
        Swap => swap(cluster).await?,
        Compact => compact(cluster, clients).await?,
        Defragment => command(cluster, "defrag").await?,
        SaveSnapshot => {
            let file = cluster.machines.dir().join("snapshot.db");
            let ctl = cluster.ctl(&Vec::from_iter(cluster.measured().first().copied()))?;
            let arguments = ["snapshot", "save", &file.to_string_lossy()];
            cluster.retry("snapshot save", async |_| ctl.run(&arguments).await?.success()).await?;
        }
        ExceedQuota => {
            let filled = fill_quota(cluster).await;
            reclaim_space(cluster, clients).await.and(filled)?;
        }
    }
    Ok(())
}

pub async fn end(event: Event, victim: usize, cluster: &mut Cluster) -> Result<(), Error> {
    match event {
        PauseLeader => cluster.signal(victim, Signal::CONT)?,
        IsolateLeader | PartialPartition => {
            for at in 0..cluster.members.len() {
                cluster.machines.accept_packets(at).await?;
            }
        }
        LateDelivery => delay_leader(cluster, Duration::ZERO),
        FillDisk => cluster.unfrozen(victim, async |cluster| free_disk(cluster, victim)).await?,
        LoseWal => cluster.replace(victim).await?,
        _ => cluster.restart(victim).await?,
    }
    cluster.members[victim].is_excluded = false;
    Ok(())
}

fn fill_disk(cluster: &Cluster, at: usize) -> Result<(), Error> {
    let volume = &cluster.members[at].data_volume;
    // Allocating is faster than writing, but fails if the member takes some of the space meanwhile.
    volume.fill_except(16 << 20)?;
    volume.fill()
}

fn free_disk(cluster: &Cluster, at: usize) -> Result<(), Error> {
    let volume = &cluster.members[at].data_volume;
    if cluster.trial.has(Condition::NearlyFullDisks) {
        volume.fill_except(NEARLY_FULL_FREE_BYTES)
    } else {
        volume.free()
    }
}

fn delay_leader(cluster: &Cluster, by: Duration) {
    let machines = &cluster.machines;
    machines.proxy(LEADER).iter().for_each(|proxy| proxy.delay(by));
    let others = (FOLLOWER..machines.size()).filter_map(|at| machines.proxy(at));
    others.for_each(|proxy| proxy.delay_from(machines.peer_address(LEADER).into(), by));
}

async fn restart_all(cluster: &mut Cluster) -> Result<(), Error> {
    let running: Vec<usize> = (0..cluster.members.len()).filter(|&at| cluster.machines.member(at).is_some()).collect();
    running.iter().try_for_each(|&at| cluster.signal(at, Signal::KILL))?;
    for at in running {
        cluster.kill(at).await?;
        cluster.restart(at).await?;
    }
    Ok(())
}

/// Returns to etcd if the import refuses to begin on a nearly full disk.
async fn swap(cluster: &mut Cluster) -> Result<(), Error> {
    const START_DURATION: Duration = Duration::from_secs(5);
    let at = cluster.trial.voters() - 1;
    cluster.swap(at).await?;
    if cluster.trial.has(Condition::NearlyFullDisks)
        && let Some(running) = cluster.machines.member_mut(at)
        && tokio::time::timeout(START_DURATION, running.process.wait_for_exit()).await.is_ok()
    {
        cluster.members[at].binary = Flavour::Upstream.etcd()?;
        cluster.start(at)?;
        // The other side has waited as long, and some of etcd's metrics need that time.
        tokio::time::sleep(START_DURATION).await;
    }
    Ok(())
}

async fn command(cluster: &mut Cluster, line: &str) -> Result<(), Error> {
    cluster.retry(line, async |cluster| cluster.etcdctl(line).await.map(drop)).await
}

/// Compacts only what a watch has received, because the check of the history needs all events.
async fn compact(cluster: &mut Cluster, clients: &Clients) -> Result<(), Error> {
    let line = format!("compact {}", clients.results().watched_revision());
    cluster
        .retry("compact", async |cluster| match cluster.etcdctl(&line).await {
            Err(error) if !error.to_string().contains("has been compacted") => Err(error),
            _ => Ok(()),
        })
        .await
}

async fn fill_quota(cluster: &Cluster) -> Result<(), Error> {
    let (ctl, value) = (cluster.ctl(&cluster.measured())?, Alphanumeric.sample_string(&mut rand::rng(), 1_000_000));
    wait::until("NOSPACE", cluster.timeout, async || {
        let output = ctl.run_with_input(&["put", "filler"], &value).await?;
        Ok(if output.stderr.contains(NO_SPACE) { Check::Ready(()) } else { Check::Pending(output.stderr) })
    })
    .await
}

/// Follows etcd's runbook for NOSPACE.
pub async fn reclaim_space(cluster: &mut Cluster, clients: &Clients) -> Result<(), Error> {
    // A member that is defragmented before it has caught up may exceed the quota afterwards.
    for at in cluster.measured() {
        cluster.retry("a read", async |cluster| cluster.ctl(&[at])?.run(&["get", "absent"]).await?.success()).await?;
    }
    compact(cluster, clients).await?;
    command(cluster, "defrag").await?;
    command(cluster, "alarm disarm").await
}
