//! Opens a member's WAL and store: imports etcd's data, recovers existing data, or bootstraps a new member.

use std::sync::Arc;

use quorate_api::waiting::Waiting;
use quorate_consensus::{self as consensus, NO_MEMBER};
use quorate_format::file::origin::Origin;
use quorate_format::go_size::format_size;
use quorate_format::position::Position;
use quorate_format::version::Release;
use quorate_member::data_dir::database_to_import;
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_store::{self as store, Store};

use super::Error;
use super::host::Host;
use super::observers::StoreObserver;
use super::sockets::Sockets;
use super::statefulset::Pod;
use crate::bootstrap::{self, ImportMode, Source};
use crate::recovery::{self, OpenedMember, Recovery, StartOutcome};

/// Opens or creates the member's data. Returns `None` if it was removed from the cluster. Also returns whether it has
/// just started as [`ImportMode::Undecided`].
pub async fn open(
    recovery: &Recovery<'_, Host<'_>>,
    sockets: &Sockets,
    pod: Option<&Pod>,
) -> Result<Option<(OpenedMember, bool)>, Error> {
    let Recovery { config, data_dir, host, .. } = *recovery;
    let has_import = database_to_import(&config.data_dir).is_some();
    let mut is_undecided =
        sockets.serve_if_slow(config, host.metrics, Waiting::Import, import(recovery, sockets)).await?;
    let starting = recovery.start();
    // A response during the import has ended a pod's startup probe, and this start reads all values.
    let started = match has_import {
        true => sockets.serve_if_slow(config, host.metrics, Waiting::Import, starting).await,
        false => starting.await,
    };
    let opened = match started? {
        StartOutcome::Member(opened) if has_import => *opened,
        StartOutcome::Member(opened) => {
            is_undecided = choose_protocol_after_restore(recovery, sockets, &opened).await?;
            *opened
        }
        StartOutcome::Empty => bootstrap_member(recovery, sockets, pod).await?,
        StartOutcome::Removed => return Ok(None),
    };
    // From now on the member may vote for a native leader. So if it restarts before its first entry, it may still join
    // a mixed cluster, but must not start one.
    data_dir.clear_snapshot_origin()?;
    // Best effort, because a member must start on a full disk.
    if let Err(error) = quorate_takeover::write_marker(data_dir) {
        tracing::warn!(error = &error as &dyn std::error::Error, "cannot write the marker member/snap/db");
    }
    opened.store.set_observer(Arc::new(StoreObserver(host.metrics.clone())));
    if opened.is_restart {
        let defragmented = defragment_at_start(&opened.store, config.bootstrap_defrag_threshold_megabytes).await;
        defragmented.map_err(recovery::Error::from)?;
    }
    Ok(Some((opened, is_undecided)))
}

/// Imports etcd's data, if the directory has any. A member of a cluster first waits until its peers determine the peer
/// protocol. Meanwhile etcd's files are untouched, so a rollback needs no conversion. Returns whether the protocol is
/// still undecided.
async fn import(recovery: &Recovery<'_, Host<'_>>, sockets: &Sockets) -> Result<bool, bootstrap::Error> {
    let Recovery { config, data_dir, dial, .. } = *recovery;
    // Waiting peers neither count an anonymous process toward their quorum, nor wait for it to identify.
    let anonymous = ProcessId::new(Identity { cluster_id: 0, member_id: NO_MEMBER });
    let preparing = bootstrap::prepare_import(config, data_dir);
    let prepared = match database_to_import(&config.data_dir) {
        Some(_) => sockets.serve_peers_during(anonymous, preparing).await,
        None => preparing.await,
    };
    let Some(import) = prepared? else { return Ok(false) };
    if config.force_new_cluster {
        import.check_native_replay()?;
        return Ok(import.complete(None).map(|()| false)?);
    }
    let source = import.source();
    if source.is_removed {
        return Ok(data_dir.mark_removed().map(|()| false)?);
    }
    let cluster = bootstrap::EtcdCluster::new(config, dial, source.identity, source.cluster().clone());
    let takeover = sockets.serve_peers_during(anonymous, cluster.find_takeover(source)).await?;
    if takeover.is_none() {
        // Before the wait, in which the peers count on this member for their quorum.
        import.check_native_replay()?;
    }
    let mode = match takeover {
        Some(state) => ImportMode::Mixed(state),
        None if source.cluster().members.len() <= 1 => ImportMode::Native,
        None => {
            let waiting = cluster.wait_for_peers(Source::Etcd(source));
            sockets.serve_peers_during(ProcessId::new(source.identity), waiting).await?
        }
    };
    import.complete(mode.takeover())?;
    Ok(matches!(mode, ImportMode::Undecided(_)))
}

/// A member that was restored in Quorate's format waits for its peers like an imported one, until its first entry.
/// Returns whether the protocol is still undecided.
async fn choose_protocol_after_restore(
    recovery: &Recovery<'_, Host<'_>>,
    sockets: &Sockets,
    OpenedMember { identity, wal, store, .. }: &OpenedMember,
) -> Result<bool, bootstrap::Error> {
    let Recovery { config, data_dir, dial, host } = *recovery;
    let Some((_, membership)) = store.membership() else { return Ok(false) };
    let members = consensus::members_of(&membership).map_err(bootstrap::Error::Membership)?;
    // A restore counts one entry per member.
    let restored = Position::new(1, members.len() as u64);
    let is_restored = members.len() > 1 && wal.purged() == restored && wal.last() == restored;
    if !is_restored || data_dir.takeover()?.is_some() {
        return Ok(false);
    }
    let cluster = bootstrap::EtcdCluster::from_raft(config, dial, *identity, members);
    let waiting = cluster.wait_for_peers(Source::Native {
        origin: Origin::read(data_dir.member()).unwrap_or(Origin::Native),
        cluster_version: store.cluster_version().as_deref().and_then(Release::parse),
        has_policy: store.policy() != Arc::default(),
    });
    let waiting = sockets.serve_peers_during(ProcessId::new(*identity), waiting);
    let mode = sockets.serve_if_slow(config, host.metrics, Waiting::Join, waiting).await?;
    data_dir.record_takeover(mode.takeover())?;
    Ok(matches!(mode, ImportMode::Undecided(_)))
}

/// Starts a new member for the first time.
async fn bootstrap_member(
    recovery: &Recovery<'_, Host<'_>>,
    sockets: &Sockets,
    pod: Option<&Pod>,
) -> Result<OpenedMember, Error> {
    if recovery.config.force_new_cluster {
        // There is nothing to recover, and the next start must not take the flag for a new request.
        recovery.data_dir.use_up_force_flag()?;
    }
    let info = match pod {
        Some(pod) => pod.identify(recovery, sockets).await,
        None => bootstrap::identify(recovery.config, recovery.dial).await?,
    };
    if let Some(others) = &info.joined {
        recovery.data_dir.record_peers(others);
    }
    // Before the WAL exists, because a restart with a WAL doesn't probe the peers again.
    recovery.data_dir.record_takeover(info.takeover)?;
    let opened = recovery.create(info.identity(), bootstrap::first_entry(&info)?.as_slice()).await?;
    tracing::info!(
        local_member_id = format!("{:x}", info.member_id),
        cluster_id = format!("{:x}", info.cluster_id),
        "starting local member"
    );
    Ok(opened)
}

/// Defragments the store if that would reclaim at least the threshold.
async fn defragment_at_start(store: &Store, threshold_megabytes: Option<u64>) -> Result<(), store::Error> {
    let Some(threshold_megabytes) = threshold_megabytes else { return Ok(()) };
    let size = store.size();
    let free_bytes = (size.total - size.in_use).max(0) as u64;
    let threshold_bytes = threshold_megabytes.saturating_mul(1 << 20);
    if free_bytes < threshold_bytes {
        tracing::info!(
            current_db_size_bytes = size.total,
            current_db_size = format_size(size.total.unsigned_abs()),
            current_db_size_in_use_bytes = size.in_use,
            current_db_size_in_use = format_size(size.in_use.unsigned_abs()),
            bootstrap_defrag_threshold_bytes = threshold_bytes,
            bootstrap_defrag_threshold = format_size(threshold_bytes),
            "Skipping defragmentation"
        );
        return Ok(());
    }
    tracing::info!(free_bytes, threshold_bytes, "Defragmenting before the start");
    let store = store.clone();
    let done = tokio::task::spawn_blocking(move || store.defragment()).await;
    done.map_err(|error| store::Error::Dir(error.to_string()))?
}

#[cfg(test)]
mod tests {
    use quorate_telemetry::capture::Capture;

    use super::*;

    #[tokio::test]
    async fn bootstrap_defrag_is_logged_like_etcd() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _writer) = Store::open(&dir.path().join("store"), store::Options::default()).unwrap();
        let capture = Capture::start();
        defragment_at_start(&store, Some(1)).await.unwrap();
        store.defragment().unwrap();
        let lines = capture.lines().join("\n");
        let bytes = store.size().total;
        let size = format!(r#""current-db-size-bytes":{bytes},"current-db-size":"{}""#, format_size(bytes as u64));
        for line in [
            format!(r#"{{"level":"info","msg":"Skipping defragmentation",{size},"#),
            r#""bootstrap-defrag-threshold-bytes":1048576,"bootstrap-defrag-threshold":"1.0 MB"}"#.to_owned(),
            r#"{"level":"info","msg":"defragmenting","path":""#.to_owned(),
            r#"{"level":"info","msg":"finished defragmenting directory","path":""#.to_owned(),
            format!(r#""current-db-size-bytes-diff":0,{size},"current-db-size-in-use-bytes-diff":0,"#),
        ] {
            assert!(lines.contains(&line), "{line}\n{lines}");
        }
    }
}
