//! The commands that delete backups.

use jiff::Timestamp;
use quorate_backup_report::Report;
use serde_json::{Value, json};

use super::flags::StoreAccess;
use crate::pruning::retention::Retention;
use crate::pruning::{self, PruneOutcome, Scope};
use crate::report::{Failure, Reason};
use crate::{catalogue, etcd, layout};

/// Size limits for the list of deleted backup IDs and for the error message in the JSON report. The report must fit in
/// a Kubernetes pod's termination message (4 KiB). Its other fields use up to 1,300 bytes, and JSON escaping can double
/// a string's size.
const IDS_BYTES_MAX: usize = 1600;
pub(super) const ERROR_BYTES_MAX: usize = 500;

/// Deletes old backups that --keep-last and --keep-for don't keep
#[derive(clap::Args)]
pub struct Prune {
    #[command(flatten)]
    access: StoreAccess,
    /// Prune only the backups of this cluster (ID in hexadecimal); default: each cluster separately
    #[arg(long, value_name = "HEX", value_parser = etcd::normalize_id)]
    cluster_id: Option<String>,
    #[command(flatten)]
    retention: Retention,
}

/// Deletes one backup
#[derive(clap::Args)]
pub struct Delete {
    #[command(flatten)]
    access: StoreAccess,
    /// Name of the backup
    #[arg(long, value_parser = layout::parse_id)]
    id: String,
    /// Don't warn if the backup doesn't exist
    #[arg(long)]
    idempotent: bool,
    /// Succeed if the directory of a file:// store doesn't exist. Only for a volume that is known to be mounted
    #[arg(long)]
    allow_missing_store: bool,
}

impl Prune {
    pub async fn run(self) -> Result<Value, Failure> {
        let Self { access, cluster_id, retention } = self;
        let scope = cluster_id.as_deref().map_or(Scope::All, Scope::Cluster);
        let pruned = pruning::prune(&access.open()?, &access.keys()?, scope, retention, Timestamp::now()).await?;
        pruned.failure.clone().map_or_else(|| Ok(json!(report(&pruned))), Err)
    }
}

impl Delete {
    pub async fn run(self) -> Result<Value, Failure> {
        let Self { access, id, idempotent, allow_missing_store } = self;
        let mut report = json!({"deleted": id});
        let store = match access.open() {
            Err(Failure { error: Reason::StoreMissing, .. }) if allow_missing_store => return Ok(report),
            opened => opened?,
        };
        if !idempotent && !catalogue::exists(&*store, &id).await? {
            let warning = "this backup doesn't exist: it was deleted before, or --id or --store is wrong";
            tracing::warn!(id, "{warning}");
            report["warning"] = json!(warning);
        }
        catalogue::delete(&*store, &id).await?;
        Ok(report)
    }
}

/// Returns the report's fields about pruning. `prunedIds` has only as many IDs as fit; `pruned` counts all.
pub(super) fn report(pruned: &PruneOutcome) -> Report {
    let mut bytes = 0;
    let fitting = pruned.ids.iter().take_while(|id| {
        bytes += id.len() + r#""","#.len();
        bytes <= IDS_BYTES_MAX
    });
    Report {
        pruned: Some(pruned.ids.len()),
        pruned_ids: fitting.cloned().collect(),
        catalogue: Some(pruned.remaining.summary()),
        live_timelines: Some(pruned.live_timelines),
        ..Report::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prune_report_counts_all_backups_but_truncates_id_list() {
        assert!(report(&PruneOutcome::default()).pruned_ids.is_empty());
        let ids = vec!["20261128T050000Z-4f3a9c1e".to_owned(); 1000];
        let report = report(&PruneOutcome { ids, ..PruneOutcome::default() });
        assert_eq!((report.pruned, report.pruned_ids.len()), (Some(1000), 57));
    }
}
