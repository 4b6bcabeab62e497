//! `quorate-backup take`

use std::path::PathBuf;

use jiff::Timestamp;
use quorate_backup_report::Report;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::flags::{self, BackupArguments};
use super::prune;
use crate::layout;
use crate::manifest::Compression;
use crate::pruning::retention::Retention;
use crate::pruning::{self, Scope};
use crate::report::Failure;
use crate::take::{self, BackupSpec, CompletedBackup};
use crate::timeline::Origin;

const NO_ORIGIN: &str = "can't store which timeline this cluster continues, so a restore may ask which one to use";
const SEVERAL_TIMELINES: &str = "the store has several live timelines, so a restore will ask which one to use";

/// Takes a backup, then deletes old backups that --keep-last and --keep-for don't keep
#[derive(clap::Args)]
pub struct Take {
    #[command(flatten)]
    pub target: BackupArguments,
    /// Unique name of the backup; default: the time and random digits, such as 20261128T050000Z-4f3a9c1e
    #[arg(long, value_parser = layout::parse_id)]
    id: Option<String>,
    /// Succeed without taking a backup if this cluster has one with this --id, however old
    #[arg(long, requires = "id")]
    idempotent: bool,
    /// If the cluster has no leader, back up the member with the newest data. It may lack the last writes
    #[arg(long)]
    allow_no_quorum: bool,
    /// Directory for temporary files, with space for one snapshot; default: $TMPDIR or /var/tmp
    #[arg(long, value_name = "DIR")]
    spool: Option<PathBuf>,
    /// Compression: `zstd` or `none`
    #[arg(long, default_value = "zstd", value_parser = parse_compression)]
    compression: Compression,
    #[command(flatten)]
    retention: Retention,
}

fn parse_compression(text: &str) -> Result<Compression, String> {
    match text {
        "zstd" => Ok(Compression::Zstd),
        "none" => Ok(Compression::None),
        _ => Err("use zstd or none".to_owned()),
    }
}

impl Take {
    pub async fn run(self, stop: CancellationToken) -> Result<Value, Failure> {
        let Self { target, id, idempotent, allow_no_quorum, spool, compression, retention } = self;
        let id = id.unwrap_or_else(|| layout::id(Timestamp::now(), &format!("{:08x}", rand::random::<u32>())));
        let spec = BackupSpec {
            members: &target.members.members()?,
            cluster_id: target.cluster_id,
            id: &id,
            series: retention.series.as_deref(),
            branch: target.branch.as_deref(),
            is_idempotent: idempotent,
            allows_plaintext: target.allow_plaintext,
            allows_no_quorum: allow_no_quorum,
            spool: &flags::spool_dir(spool),
            encoding: target.encoding(compression)?,
            keys: target.access.keys()?,
        };
        let store = target.open()?;
        let taken = take::take(&*store, &spec, &stop).await;
        let CompletedBackup { manifest, existed, warning, timeline } =
            taken.map_err(|error| Failure::new(error.reason(), &error))?;
        let mut warnings = Vec::from_iter(warning);
        if let Err(failure) = Origin::announce(&store, &spec.keys, &manifest.timeline_id(), timeline.as_ref()).await {
            tracing::warn!(error = failure.message, "{NO_ORIGIN}");
            warnings.push(NO_ORIGIN.to_owned());
        }
        let scope = Scope::Branch(&manifest.cluster_id, manifest.branch.as_deref());
        let pruning = pruning::prune(&store, &spec.keys, scope, retention, Timestamp::now());
        // The backup is complete, even if pruning fails.
        let (mut report, prune_failure) = match stop.run_until_cancelled(pruning).await {
            Some(Ok(pruned)) => (prune::report(&pruned), pruned.failure),
            Some(Err(failure)) => (Report::default(), Some(failure)),
            None => (Report::default(), Some(Failure::stopped())),
        };
        report.backup = Some(manifest.report());
        if let Some(Failure { error, message }) = prune_failure {
            tracing::warn!(error = message, "the backup is complete, but old data could not be deleted");
            report.prune_error = json!(error).as_str().map(str::to_owned);
            report.prune_message = Some(message[..message.floor_char_boundary(prune::ERROR_BYTES_MAX)].to_owned());
        }
        if existed {
            tracing::warn!(id, taken = %manifest.taken, "this backup exists already, so no new one was taken");
        }
        if let Some(count @ 2..) = report.live_timelines {
            tracing::warn!(count, "{SEVERAL_TIMELINES}");
            warnings.push(SEVERAL_TIMELINES.to_owned());
        }
        (report.existed, report.warning) = (existed, (!warnings.is_empty()).then(|| warnings.join("; ")));
        Ok(json!(report))
    }
}
