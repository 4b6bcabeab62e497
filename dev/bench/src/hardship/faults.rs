//! Fault injection.

use std::time::Duration;

use quorate_e2e::Error;
use quorate_e2e::environment::machines::Machines;
use quorate_e2e::member::connect;
use quorate_e2e::wait::{self, Check};
use tokio::time::{Instant, sleep, sleep_until};

use super::scenarios::{Fault, Members};
use crate::driver::fill;

/// TTL of the leases that must not expire during the measurement.
const LONG_TTL_SECONDS: i64 = 3600;
/// TTL of the leases that must expire during the measurement. They are granted last, and the load starts
/// before they expire.
const SHORT_TTL_SECONDS: i64 = 20;
/// Remaining TTL of the first expiring lease when the load starts.
const REMAINING_SECONDS: i64 = 5;

/// Prepares the cluster for the fault before clients connect.
pub async fn prepare(fault: Fault, cluster: &mut Machines, leader: usize) -> Result<(), Error> {
    match fault {
        Fault::CatchUp { mib, .. } => {
            cluster.kill(follower(cluster, leader)).await?;
            fill::fill(&connect(&cluster.endpoints()[leader..=leader]).await?, mib).await
        }
        Fault::ExpiringLeases { all, expiring } => grant_leases(&cluster.endpoints()[leader], all, expiring).await,
        Fault::SlowFsyncs { .. }
        | Fault::PausedLeader { .. }
        | Fault::LeaderReachesOne
        | Fault::LostFromLeader
        | Fault::LostToLeader
        | Fault::FollowerDown => Ok(()),
    }
}

/// Injects the fault and returns after `time`. A paused leader is resumed. No other fault is undone.
pub async fn inject(fault: Fault, cluster: &mut Machines, leader: usize, time: Duration) -> Result<(), Error> {
    let end = Instant::now() + time;
    let others: Vec<usize> = (0..cluster.size()).filter(|at| *at != leader).collect();
    match fault {
        Fault::SlowFsyncs { of, delay_ms } => {
            let slow = (0..cluster.size()).filter(|at| of == Members::All || *at == leader);
            slow.filter_map(|at| cluster.member(at))
                .for_each(|member| member.disk.delay(Duration::from_millis(delay_ms)));
        }
        Fault::PausedLeader { seconds } => {
            if let Some(member) = cluster.member(leader) {
                member.process.pause()?;
                sleep(Duration::from_secs(seconds)).await;
                member.process.resume()?;
            }
        }
        Fault::LeaderReachesOne => {
            for other in others.into_iter().skip(1) {
                cluster.drop_packets(leader, other).await?;
                cluster.drop_packets(other, leader).await?;
            }
        }
        Fault::LostFromLeader => {
            for other in others {
                cluster.drop_packets(leader, other).await?;
            }
        }
        Fault::LostToLeader => {
            for other in others {
                cluster.drop_packets(other, leader).await?;
            }
        }
        Fault::FollowerDown => cluster.kill(follower(cluster, leader)).await?,
        Fault::CatchUp { delay_ms, .. } => {
            if let Some(down) = (0..cluster.size()).find(|at| cluster.member(*at).is_none()) {
                cluster.launch(down)?;
                cluster.member(down).iter().for_each(|member| member.disk.delay(Duration::from_millis(delay_ms)));
            }
        }
        // The leases expire without further action.
        Fault::ExpiringLeases { .. } => {}
    }
    sleep_until(end).await;
    Ok(())
}

fn follower(cluster: &Machines, leader: usize) -> usize {
    (leader + 1) % cluster.size()
}

/// Grants `all` leases. The last `expiring` of them have a key each and expire soon. Returns shortly before the first
/// one expires.
async fn grant_leases(leader: &str, all: usize, expiring: usize) -> Result<(), Error> {
    let clients = fill::connections(leader).await?;
    let first = (all - expiring) as i64 + 1;
    fill::grant(&clients, 1..first, LONG_TTL_SECONDS).await?;
    let expiring = first..all as i64 + 1;
    fill::grant(&clients, expiring.clone(), SHORT_TTL_SECONDS).await?;
    fill::attach(&clients[0], expiring).await?;
    let mut client = clients[0].clone();
    let limit = Duration::from_secs(SHORT_TTL_SECONDS as u64);
    wait::until("the first lease to near its expiry", limit, async || {
        let lease = client.lease_time_to_live(first, None).await.map_err(Error::client("reading a lease's TTL"))?;
        let left = lease.ttl();
        Ok(if left <= REMAINING_SECONDS { Check::Ready(()) } else { Check::Pending(format!("{left} s are left")) })
    })
    .await
}
