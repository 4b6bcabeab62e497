//! Begins and ends the lasting conditions of a trial.

use std::time::Duration;

use super::cluster::{Cluster, LEADER};
use super::trial::Condition;
use crate::Error;

pub const NEARLY_FULL_FREE_BYTES: u64 = 150 << 20;

pub async fn set_all(cluster: &mut Cluster, is_on: bool) -> Result<(), Error> {
    for condition in cluster.trial.clone().conditions() {
        for at in 0..cluster.members.len() {
            set(cluster, at, condition, is_on).await?;
        }
    }
    Ok(())
}

async fn set(cluster: &mut Cluster, at: usize, condition: Condition, is_on: bool) -> Result<(), Error> {
    let member = &cluster.members[at];
    let latency = |ms| Duration::from_millis(if is_on { ms } else { 0 });
    match condition {
        Condition::DnsDown => cluster.name_server.set_latency((!is_on).then_some(Duration::ZERO)),
        Condition::DnsSlow => cluster.name_server.set_latency(Some(latency(1200))),
        Condition::DnsStale => {
            cluster.is_dns_stale = is_on;
            cluster.update_dns(at);
        }
        Condition::SlowDisks => {
            cluster.fsync_latency = latency(1100);
            cluster.machines.member(at).iter().for_each(|running| running.disk.delay(cluster.fsync_latency));
        }
        Condition::HungLeaderDisk | Condition::HungFollowerDisk => {
            let hung = if condition == Condition::HungLeaderDisk { LEADER } else { cluster.trial.voters() - 1 };
            if at == hung {
                cluster.frozen = if is_on { Some((at, member.data_volume.freeze()?)) } else { None };
            }
        }
        Condition::NearlyFullDisks if is_on => member.data_volume.fill_except(NEARLY_FULL_FREE_BYTES)?,
        Condition::NearlyFullDisks => member.data_volume.free()?,
        // That member would stall at random, and Quorate would be blamed.
        Condition::ColdPageCache if cluster.trial.etcd_voter() == Some(at) => {}
        Condition::ColdPageCache => {
            member.cgroup.limit_reads(member.data_volume.device()?, is_on.then_some(300))?;
            if is_on {
                member.cgroup.evict_page_cache()?;
            }
        }
        Condition::LowBandwidth => cluster.machines.limit_bandwidth(at, is_on.then_some(10)).await?,
        // The firewall must see a connection open, so `Cluster::prepare` has started it.
        Condition::IdleDrops if is_on => {}
        Condition::IdleDrops => cluster.machines.drop_idle_connections(at, None).await?,
        Condition::ExpiredCertificates => cluster.issue_peer_certificate(at, is_on)?,
        // `Cluster::start` sets it.
        Condition::SmallMemoryBudget => {}
        Condition::CpuThrottling => member.cgroup.limit_cpu(is_on.then_some(15_000))?,
    }
    Ok(())
}
