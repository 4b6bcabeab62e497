//! Builds a member's components from its configuration. Shared with the simulator.

use std::io;
use std::sync::Arc;

use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use quorate_api::client;
use quorate_api::client::auth::{self, Authenticator};
use quorate_config::{Config, Gate};
use quorate_consensus as consensus;
use quorate_jobs as jobs;
use quorate_member::data_dir::DataDir;
use quorate_member::full_disk::{DiskFullGate, DiskStatus};
use quorate_member::identity::Identity;
use quorate_store::Store;
use quorate_tls::net::dial::Dialer;

use crate::memory_budget::MemoryBudget;
use crate::recovery;

pub fn raft_options(
    config: &Config,
    identity: Identity,
    data_dir: &DataDir,
    dial: Dialer,
    observer: Arc<dyn consensus::Observer>,
) -> consensus::Options {
    consensus::Options {
        identity,
        heartbeat: config.heartbeat_interval,
        election: config.election_timeout,
        pre_vote: config.pre_vote,
        snapshot_count: config.snapshot_count,
        catchup_entries: config.snapshot_catchup_entries,
        // Only whole segments can be removed, so purging after every entry would be wasted work.
        purge_batch: 1024,
        max_request_bytes: config.max_request_bytes,
        snapshot_dir: config.member_path(),
        seed_urls: data_dir.peers().unwrap_or_default(),
        advertised_urls: config
            .advertise_peer_urls
            .iter()
            .filter(|_| config.unsafe_advertise_source_address)
            .map(ToString::to_string)
            .collect(),
        dial,
        observer,
        rules: consensus::ReconfigOptions { strict: config.strict_reconfig_check, max_learners: config.max_learners },
        was_forced: data_dir.was_ever_forced(),
    }
}

/// Builds the member handle that the client services use.
pub fn client_member(
    config: &Config,
    raft: &consensus::Handle,
    store: &Store,
    hook: client::Hook,
) -> Result<client::Member, auth::Error> {
    let authenticator = Authenticator::new(&auth::Settings::from_config(config))?;
    let limits = client::Limits::new(config, MemoryBudget::new(config).for_clients());
    Ok(client::Member::new(raft.clone(), store.clone(), authenticator, limits, hook))
}

/// Returns a future that runs all background jobs of a member. `check_space` checks the free space.
pub fn run_jobs<L: FnMut() -> io::Result<DiskStatus> + Send + 'static>(
    config: &Config,
    member: &client::Member,
    data_dir: &DataDir,
    dial: &Dialer,
    check_space: L,
    disk_full_gate: &DiskFullGate,
) -> impl Future<Output = ()> + Send + use<L> {
    let (raft, store) = (member.raft().clone(), member.store().clone());
    let version = jobs::monitor_cluster_version(raft.clone(), store.clone(), dial.clone());
    let downgrade = jobs::monitor_downgrade(raft.clone(), store.clone(), dial.clone(), config.downgrade_check_time);
    let compaction = jobs::compact_periodically(raft.clone(), store.clone(), config.auto_compaction);
    let history = member
        .compaction_gate()
        .map(|gate| jobs::compact_for_space(raft.clone(), store.clone(), gate.clone(), config.max_request_bytes));
    let space = jobs::watch_disks(raft.clone(), store.clone(), check_space, disk_full_gate.clone());
    let alarm = jobs::maintain_disk_alarm(raft.clone(), store.clone());
    let events = jobs::evict_old_events(store.clone());
    let rows = jobs::flush_when_idle(raft.clone(), store.clone());
    let peers = recovery::record_peers(raft.identity().member_id, raft.watch_status(), data_dir.clone());
    let members = jobs::CorruptionChecker { raft, store };
    let corruption = jobs::periodic_corruption_check(members.clone(), config.corrupt_check_time);
    let checksums = jobs::check_on_checksum_mismatch(members.clone());
    let checks_compactions = config.feature_gates.enabled(Gate::CompactHashCheck);
    let compactions = jobs::check_compact_hashes(members, checks_compactions.then_some(config.compact_hash_check_time));
    let member = member.clone();
    let tokens = async move { member.authenticator().expire_tokens(member.store()).await };
    // Unlike `join!`, this polls only the job that was woken.
    let all = FuturesUnordered::from_iter([
        version.boxed(),
        downgrade.boxed(),
        compaction.boxed(),
        OptionFuture::from(history).map(drop).boxed(),
        corruption.boxed(),
        compactions.boxed(),
        checksums.boxed(),
        space.boxed(),
        alarm.boxed(),
        events.boxed(),
        rows.boxed(),
        peers.boxed(),
        tokens.boxed(),
    ]);
    all.collect::<()>()
}
