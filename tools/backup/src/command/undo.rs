//! `quorate-backup undo`

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use clap::ArgGroup;
use clap::builder::TypedValueParser;
use object_store::ObjectStore;
use serde_json::{Value, json};

use super::flags::{self, MemberArguments, StoreAccess};
use super::listing::{Listing, escape};
use crate::changes::RecoveryTarget;
use crate::codec::DecryptionKeys;
use crate::report::{Failure, Reason};
use crate::restore::{self, BackupSelector, SelectedBackup, SelectedState, StateSelector, TargetTime};
use crate::timeline::{Origin, Overview, TimelineId, tree};
use crate::transfer;
use crate::undo::{self, Action, Cluster, Counts, Difference, End, Error, Mistake, Past, Plan, Rules, Spool};

/// Brings an earlier state of one prefix back into the running cluster
#[derive(clap::Args)]
#[command(group(ArgGroup::new("recorded").args(["at", "at_revision"])))]
#[command(group(ArgGroup::new("backup").args(["id", "cluster_id", "timeline"]).multiple(true).requires("store")))]
// clap fills `access` if an argument of its group is given, but leaves the group of a nested struct empty.
#[command(mut_arg("store", |store| store.required(false).group("StoreAccess")))]
pub struct Undo {
    /// The keys to bring back
    #[arg(long, value_parser = flags::key_parser().try_map(not_empty))]
    prefix: Bytes,
    #[command(flatten)]
    choice: BackupSelector,
    /// End of the mistake: changes up to this time are reverted. Without an end, only missing keys are recreated
    #[arg(long, value_name = "TIME", requires = "recorded")]
    until: Option<TargetTime>,
    /// End of the mistake: changes up to and including this revision are reverted
    #[arg(long, value_name = "REVISION", conflicts_with = "until")]
    until_revision: Option<i64>,
    #[command(flatten)]
    rules: Rules,
    /// Accept a backup with another cluster ID, such as one from before a restore
    #[arg(long)]
    allow_other_cluster: bool,
    /// Write without asking for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Only show the differences
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    #[command(flatten)]
    listing: Listing,
    /// Directory for temporary files, with space for a snapshot and the prefix's values; default: $TMPDIR or /var/tmp
    #[arg(long, value_name = "DIR")]
    spool: Option<PathBuf>,
    #[command(flatten)]
    access: Option<StoreAccess>,
    #[command(flatten)]
    members: MemberArguments,
}

/// An unset shell variable must not select all keys.
fn not_empty(prefix: Bytes) -> Result<Bytes, &'static str> {
    if prefix.is_empty() { Err("the prefix is empty; `restore` brings back all keys") } else { Ok(prefix) }
}

impl Undo {
    pub async fn run(self) -> Result<Value, Failure> {
        if self.until.zip(self.choice.at).is_some_and(|(until, at)| until.time <= at.time)
            || self.until_revision.zip(self.choice.at_revision).is_some_and(|(until, at)| until <= at)
        {
            return Err(Error::EndsTooEarly.into());
        }
        let mut cluster = Cluster::connect(self.members.members()?).await?;
        let (backup, past) = self.read_past(&mut cluster).await?;
        let (revision, until_revision) = (past.revision, past.until_revision.or(self.until_revision));
        let end = self.end(&past)?;
        let plan = Plan::new(&mut cluster, &self.prefix, past, self.rules, end).await?;
        let Plan { mut counts, cluster_revision, .. } = plan;
        let (prefix, id) = (escape(&self.prefix), cluster.id);
        self.listing.note(format!("Bringing {prefix} in cluster {id:x} back to revision {revision}.\n"));
        self.show(&plan, end);
        let lease_warning = plan.lease_warning();
        if !self.dry_run {
            if counts.writes() > 0 {
                if !self.yes && !confirm().await {
                    return Err(Error::NotConfirmed.into());
                }
                counts = undo::apply(&mut cluster, plan).await?;
            }
            if let Some(unresolved) = counts.unresolved(self.rules, end) {
                return Err(Error::Incomplete { counts, unresolved }.into());
            }
        }
        let mut report = json!({"undo": counts});
        let undo = &mut report["undo"];
        undo["dryRun"] = json!(self.dry_run);
        undo["backup"] = json!(backup.as_ref().map(|backup| &backup.manifest.id));
        undo["clusterId"] =
            json!(backup.as_ref().map_or_else(|| format!("{id:x}"), |backup| backup.manifest.cluster_id.clone()));
        undo["revision"] = json!(revision);
        undo["untilRevision"] = json!(until_revision);
        undo["clusterRevision"] = json!(cluster_revision);
        let warnings: Vec<String> = backup.and_then(|backup| backup.warning).into_iter().chain(lease_warning).collect();
        if !warnings.is_empty() {
            report["warning"] = json!(warnings.join("; "));
        }
        Ok(report)
    }

    async fn read_past(&self, cluster: &mut Cluster) -> Result<(Option<SelectedBackup>, Past), Failure> {
        let dir = flags::spool_dir(self.spool.clone());
        let spool = Spool::create(&dir).map_err(Error::Spool)?;
        let Some(access) = &self.access else {
            let (Some(at @ 1..), None) = (self.choice.at_revision, self.until) else {
                return Err(Error::NeedsStore.into());
            };
            return Ok((None, Past::from_cluster(cluster, &self.prefix, at, self.until_revision, spool).await?));
        };
        let (store, keys) = (access.open()?, access.keys()?);
        let overview = match Overview::read(&store, &keys).await {
            // A backup alone must work even if the credentials permit no listing of the changes.
            Err(_) if self.choice.recovery_target().is_none() => Overview::default(),
            overview => overview?,
        };
        let record = cluster.timeline_record().await;
        let nonce = record.as_ref().map_or(0, |record| record.nonce);
        let own = TimelineId { cluster_id: cluster.id, nonce, branch: None };
        let state = self.choose(&store, &keys, &overview, &own).await?;
        let (found, mut origins) = (state.timeline(), overview.origins);
        record.iter().for_each(|record| Origin::add_unannounced(&mut origins, &own, record));
        let descendants = tree::descent(&found, &own, &origins);
        // Other timelines with the cluster's ID have other data.
        let is_own = found.cluster_id == own.cluster_id && (record.is_none() || descendants.is_some());
        if !is_own && !self.allow_other_cluster {
            return Err(Error::OtherCluster { backup: found.to_string(), live: own.to_string() }.into());
        }

        let file = tempfile::tempfile_in(&dir).map_err(Error::Spool)?;
        let snapshot =
            transfer::download(&*store, &state.backup.manifest, &keys, file).await.map_err(restore::Error::from)?;
        let until = self.until.map(|until| RecoveryTarget::UnixMs(until.time.as_millisecond()));
        let until = until.or(self.until_revision.map(RecoveryTarget::Revision));
        // A backup alone has no segment.
        let mistake = state
            .segments
            .last()
            .zip(until)
            .map(|(good, until)| Mistake::new(good.chunk_store.clone(), &descendants.unwrap_or_default(), until));
        let past = Past::read(&state, snapshot, self.prefix.clone(), mistake, spool).await?;
        Ok((Some(state.backup), past))
    }

    /// Prefers the backups of the running cluster, `own`, because a store also has those from before a restore.
    async fn choose(
        &self,
        store: &Arc<dyn ObjectStore>,
        keys: &DecryptionKeys,
        overview: &Overview,
        own: &TimelineId,
    ) -> Result<SelectedState, Failure> {
        let mut preferred = self.choice.clone();
        preferred.cluster_id.get_or_insert_with(|| format!("{:x}", own.cluster_id));
        let choose = async |backup: BackupSelector| {
            let selector = StateSelector { backup, ..StateSelector::default() };
            let state = match selector.backup.recovery_target() {
                Some(_) => selector.choose_in(overview, store, keys).await?,
                None => selector.choose(store, keys).await?,
            };
            state.ok_or_else(|| selector.empty_error())
        };
        match choose(preferred.clone()).await {
            Err(Failure { error: Reason::BackupMissing, .. }) => choose(self.choice.clone()).await,
            Err(ambiguous @ Failure { error: Reason::BackupAmbiguous, .. }) if self.choice.cluster_id.is_none() => {
                // A member doesn't know its branch, so it can't tell copies of its volumes apart.
                let copies = Vec::from_iter(overview.timelines.iter().filter(|timeline| own.is_copy_of(&timeline.id)));
                let [only] = copies[..] else { return Err(ambiguous) };
                choose(BackupSelector { timeline: Some(only.id.clone()), ..preferred }).await.map_err(|_| ambiguous)
            }
            result => result,
        }
    }

    /// Fails if the flags select nothing, so that a wrong prefix or time doesn't look like a success.
    fn end(&self, past: &Past) -> Result<End, Error> {
        match (past.until_revision, self.until_revision) {
            (Some(until), _) if past.is_empty() => Err(Error::NoChanges(past.revision, until)),
            (Some(_), _) => Ok(End::Recorded),
            (None, _) if past.is_empty() && !self.rules.delete_added => Err(Error::NoKeys(past.revision)),
            (None, Some(until)) if until <= past.revision && !self.allow_other_cluster => Err(Error::EndsTooEarly),
            (None, until) => Ok(until.map_or(End::Unknown, End::Revision)),
        }
    }

    fn show(&self, plan: &Plan, end: End) {
        let listing = self.listing;
        let line = |[action, then, now, revision, key]: [&str; 5]| {
            format!("{action:<16}  {then:>10}  {now:>9}  {revision:>12}  {key}")
        };
        listing.note(line(["ACTION", "BYTES THEN", "BYTES NOW", "MOD REVISION", "KEY"]));
        for difference in plan.differences.iter().take(listing.limit.get()) {
            let Difference { action, good_bytes, live_bytes, mod_revision, live_lease, .. } = *difference;
            let (key, revision) = (escape(&difference.key), live_bytes.and(Some(mod_revision)));
            listing.row(
                line([label(action), &cell(good_bytes), &cell(live_bytes), &cell(revision), &key]),
                &json!({
                    "action": action, "key": key, "bytesThen": good_bytes, "bytesNow": live_bytes,
                    "modRevision": revision, "lease": live_lease.map(|id| format!("{id:016x}")),
                }),
            );
        }
        if let more @ 1.. = plan.differences.len().saturating_sub(listing.limit.get()) {
            listing.note(format!("... and {more} more; raise --limit to see them"));
        }
        let Counts { recreated, reverted, deleted, unchanged, newer, added, expired, .. } = plan.counts;
        listing.note(format!("\nTo write: {recreated} to recreate, {reverted} to revert, {deleted} to delete."));
        listing.note(format!(
            "Left alone: {unchanged} unchanged, {newer} newer, {added} added later, {expired} whose lease is gone."
        ));
        if let Some(warning) = plan.lease_warning() {
            listing.note(format!("Warning: {warning}."));
        }
        if plan.differences.is_empty() {
            listing.note("If the mistake is still there, choose an earlier state with --at, --at-revision or --id.");
        }
        if let Some(unresolved) = plan.counts.unresolved(self.rules, end) {
            listing.note(format!("The undo will be incomplete, because of {unresolved}."));
        }
    }
}

fn cell(number: Option<impl ToString>) -> String {
    number.map_or_else(|| "-".to_owned(), |number| number.to_string())
}

fn label(action: Action) -> &'static str {
    match action {
        Action::Delete => "delete",
        Action::Revert => "revert",
        Action::Recreate => "recreate",
        Action::KeepNewer => "keep: newer",
        Action::KeepChanged => "keep: changed",
        Action::KeepAdded => "keep: added",
        Action::KeepLeased => "keep: live lease",
        Action::SkipExpired => "skip: lease gone",
        Action::Unchanged => "unchanged",
    }
}

/// Reads the reply on a blocking thread, so that a signal still stops the command.
async fn confirm() -> bool {
    let prompt = || {
        let mut reply = String::new();
        io::stdin().is_terminal()
            && write!(io::stderr(), "Write these changes? [y/N] ").is_ok()
            && io::stdin().read_line(&mut reply).is_ok()
            && matches!(reply.trim().to_lowercase().as_str(), "y" | "yes")
    };
    tokio::task::spawn_blocking(prompt).await.unwrap_or(false)
}
