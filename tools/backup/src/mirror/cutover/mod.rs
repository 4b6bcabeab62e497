//! The cut-over (cutover, switchover) that ends a migration: lets the target catch up, verifies that it equals the
//! source, and stops mirroring. [`accounts`] copies users and roles, and [`policy`] quotas and user limits.

mod accounts;
pub(super) mod policy;

use std::collections::HashSet;
use std::time::{Duration, Instant};

use serde::Serialize;

pub use self::accounts::AccountCopier;
use super::apply::Applier;
use super::divergence::Divergence;
use super::error::{Error, Side};
use super::lease::{marked_revision, marker_id, marker_ttl_s};
use super::lease_keepalive::LeaseRenewer;
use super::member::{LeaseTtl, Member};

/// Timeout for writes to the source to stop.
const QUIESCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The source counts as quiesced after this long without writes. The mirror writes nothing meanwhile.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// Result of the cut-over. At this point, the target was equal to the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cutover {
    pub revision: i64,
    /// Hash of all keys up to the revision, equal in both clusters. `None` if the target has compacted further than
    /// the source, or after a restart, past the revision.
    pub hash: Option<u32>,
    pub compact_revision: i64,
    /// Number of leases. Their TTLs count from the cut-over.
    pub leases: usize,
    pub took_ms: u64,
    /// How the target's auth setting, quotas and user limits differ from the source's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A retryable reason for rejecting the cut-over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CutoverRejection {
    #[error(
        "the source still receives writes, and is {lag} revisions ahead: stop all clients that write to it, then try \
         again"
    )]
    Busy { lag: i64 },
    #[error(
        "the target would renew the copied leases for a day instead of their TTL: restart its members with \
         --feature-gates=LeaseCheckpoint=true, or etcd 3.5 with --experimental-enable-lease-checkpoint and \
         --experimental-enable-lease-checkpoint-persist"
    )]
    ExtendedLeases,
    #[error("the users and roles of the {side} can't be read from a snapshot, for which --spool needs space: {why}")]
    NoSnapshot { side: Side, why: String },
    #[error("the source's users or roles have changed during the cut-over: try again")]
    UsersChanged,
    #[error(
        "the mirror's user {0:?} has another password or no role root in the source, so copying it would lock the \
         mirror out of the target: restart the mirror with --keep-user for it, or with credentials that both accept"
    )]
    LockedOut(String),
    #[error("authentication was enabled in the source after the copy: run `etcdctl auth enable` in the target")]
    AuthDisabled,
    #[error("passwords have changed in the source, and etcd 3.4 can't take them over: upgrade the target")]
    OldTarget,
}

impl CutoverRejection {
    /// Returns the name in the response.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Busy { .. } => "Busy",
            Self::ExtendedLeases => "ExtendedLeases",
            Self::NoSnapshot { .. }
            | Self::UsersChanged
            | Self::LockedOut(_)
            | Self::AuthDisabled
            | Self::OldTarget => "UsersDiffer",
        }
    }
}

impl Applier {
    /// Performs the cut-over, after which the mirror never writes to the target's keys. The source can't be fenced, so
    /// this only checks that it receives no writes before and during the comparison.
    pub(super) async fn cut_over(
        &mut self,
        copier: &AccountCopier,
    ) -> Result<Result<Cutover, CutoverRejection>, Error> {
        let started = Instant::now();
        if let Err(busy) = self.catch_up(started + QUIESCE_TIMEOUT).await? {
            return Ok(Err(busy));
        }
        let revision = self.applied();
        let ((hash, compact_revision), leases) =
            tokio::try_join!(self.compare(revision), self.sync_and_renew_leases())?;
        if self.keeps_extended_leases().await? {
            return Ok(Err(CutoverRejection::ExtendedLeases));
        }
        let copied = match copier.copy(&self.source, &self.target).await? {
            Ok(copied) => copied,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let warnings = [copied.warning, policy::copy(&self.source, &self.target).await?];
        let warning = warnings.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"));
        let lag = self.source.revision().await? - revision;
        if lag != 0 || accounts::state(&self.source).await? != copied.state {
            policy::suspend(&self.source, &self.target).await?;
            return Ok(Err(if lag != 0 { CutoverRejection::Busy { lag } } else { CutoverRejection::UsersChanged }));
        }
        if let Some(warning) = &warning {
            tracing::warn!("{warning}");
        }
        self.target.grant(marker_id(self.target.cluster_id), marker_ttl_s(revision)).await?;
        let took_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        tracing::info!(revision, hash, compact_revision, leases, took_ms, "the cut-over is done");
        Ok(Ok(Cutover { revision, hash, compact_revision, leases, took_ms, warning }))
    }

    /// Waits until the target has caught up and writes to the source have stopped.
    async fn catch_up(&mut self, deadline: Instant) -> Result<Result<(), CutoverRejection>, Error> {
        loop {
            let wanted = self.source.revision().await?;
            self.monitor.observe_source(wanted);
            while self.applied() < wanted || self.is_uncertain() {
                let is_late = Instant::now() > deadline;
                if is_late && !self.is_uncertain() {
                    break;
                }
                if !is_late {
                    self.send().await?;
                }
                // After the deadline, waits only for transactions in flight.
                let event = self.next((!is_late).then_some(deadline)).await;
                self.handle(event).await?;
            }
            let source_revision = self.source.revision().await?;
            self.monitor.observe_source(source_revision);
            if self.applied() == source_revision && self.is_quiet(source_revision).await? {
                return Ok(Ok(()));
            }
            if Instant::now() > deadline {
                return Ok(Err(CutoverRejection::Busy { lag: source_revision - self.applied() }));
            }
        }
    }

    async fn is_quiet(&self, revision: i64) -> Result<bool, Error> {
        tokio::time::sleep(QUIET_PERIOD).await;
        Ok(self.source.revision().await? == revision)
    }

    /// Fails unless both clusters have the same data. Returns their common `HashKV` if they have the same history, and
    /// the target's compact revision.
    async fn compare(&self, revision: i64) -> Result<(Option<u32>, i64), Error> {
        let source = self.source.hash(revision).await?;
        if source.compact_revision > 0 {
            self.target.compact(source.compact_revision).await?;
        }
        // `HashKV` at exactly the compact revision returns a cached hash from before the compaction. In that case,
        // request revision 0 (latest) to get a fresh hash. Mirroring is paused, so the target's latest revision is
        // `revision`.
        let hash_revision = if source.compact_revision == revision { 0 } else { revision };
        let target = self.target.hash(hash_revision).await?;
        // `HashKV` covers the history, so it differs if the target has compacted by itself to free space.
        let has_same_history = target.compact_revision <= source.compact_revision;
        let (source_hash, target_hash) = match has_same_history {
            true => (source.hash, target.hash),
            false => tokio::try_join!(self.source.hash_keys(revision), self.target.hash_keys(revision))?,
        };
        if source_hash != target_hash {
            return Err(Divergence::HashMismatch { revision, source_hash, target_hash }.into());
        }
        Ok((has_same_history.then_some(source.hash), source.compact_revision.max(target.compact_revision)))
    }

    /// Syncs the target's leases with the source's and renews them. Returns their count.
    async fn sync_and_renew_leases(&self) -> Result<usize, Error> {
        self.sync_leases().await?;
        let mut ids = self.leases.ids();
        ids.sort_unstable();
        LeaseRenewer::renew_once(self.target.clone(), self.leases.clone(), &ids).await
    }

    /// Returns whether a renewal hasn't reset a copied lease to its granted TTL. A lock would outlive its holder then.
    async fn keeps_extended_leases(&self) -> Result<bool, Error> {
        let found = self.target.lease_ttls(self.leases.any_extended().into_iter().collect()).await?;
        Ok(found.into_iter().any(LeaseTtl::is_extended))
    }

    /// Grants leases that the target lacks, and revokes those that the source no longer has. Does nothing while
    /// transactions are in flight.
    pub(super) async fn sync_leases(&self) -> Result<(), Error> {
        let (ids, at) = self.source.leases().await?;
        if self.is_uncertain() || self.applied() < at {
            return Ok(());
        }
        let now = Instant::now();
        let missing: Vec<i64> = ids.iter().copied().filter(|id| !self.leases.is_usable(*id, now)).collect();
        let missing: Vec<(i64, i64)> =
            self.source.lease_ttls(missing).await?.into_iter().map(|found| (found.id, found.granted_s)).collect();
        self.target.grant_all(&missing).await?;
        for (id, granted_s) in missing {
            self.leases.renewed(id, granted_s, now);
        }
        let source_ids: HashSet<i64> = ids.into_iter().collect();
        for id in self.leases.ids().into_iter().filter(|id| !source_ids.contains(id)) {
            // A lease that still has keys was granted after the source's leases were listed, so it must stay.
            if self.target.is_lease_unused(id).await? {
                self.target.revoke(id).await?;
                self.leases.remove(id);
            }
        }
        self.monitor.set_lease_count(self.leases.len());
        Ok(())
    }
}

/// Reconstructs the result of a completed cut-over after the mirror has restarted. `marker` is the lease that the
/// cut-over granted in the target as a record; its TTL encodes the cut-over revision.
pub(super) async fn recover(target: &Member, marker: LeaseTtl, leases: usize) -> Result<Cutover, Error> {
    let revision = marked_revision(marker.granted_s);
    let hash = match target.hash(revision).await {
        Ok(response) => Some(response),
        Err(Error::Rpc { .. }) => None,
        Err(error) => return Err(error),
    };
    let compact_revision = hash.as_ref().map_or(0, |response| response.compact_revision);
    let hash = hash.map(|response| response.hash);
    Ok(Cutover { revision, hash, compact_revision, leases, took_ms: 0, warning: None })
}
