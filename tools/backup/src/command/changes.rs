//! `quorate-backup changes`

use bytes::Bytes;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::flags::{self, StoreAccess};
use super::listing::{Listing, escape, shell_word};
use crate::changes::{ChunkStore, History, Period, Query, RevisionSummary};
use crate::manifest::Manifest;
use crate::pruning::retention;
use crate::report::{Failure, Reason};
use crate::restore::{self, BackupSelector, TargetTime};
use crate::timeline::{Overview, TimelineId, tree};
use crate::{catalogue, etcd, layout};

/// Maximum number of gaps in the result, which must fit into [`crate::report::BYTES_MAX`].
const GAPS_MAX: usize = 50;

/// Lists the newest recorded changes of a prefix
#[derive(clap::Args)]
pub struct Changes {
    /// The keys whose changes are listed; default: all
    #[arg(long, value_parser = flags::key_parser())]
    prefix: Option<Bytes>,
    /// Only changes at or after this time, such as 2026-11-28T05:00:00Z, or this long ago, such as 1h or 2d
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<Timestamp>,
    /// Only changes at or before this time, or this long ago
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<Timestamp>,
    /// Only revisions that deleted keys
    #[arg(long)]
    deletes: bool,
    #[command(flatten)]
    listing: Listing,
    /// List the changes of this cluster (ID in hexadecimal), if the store has several
    #[arg(long, value_name = "HEX", value_parser = etcd::normalize_id)]
    cluster_id: Option<String>,
    /// List the changes of this backup's timeline, if the store has several
    #[arg(long, value_name = "ID", value_parser = layout::parse_id)]
    id: Option<String>,
    /// List the changes of this timeline, if the store has several
    #[arg(long, value_name = "NAME", conflicts_with_all = ["id", "cluster_id"])]
    timeline: Option<TimelineId>,
    #[command(flatten)]
    access: StoreAccess,
}

fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    let time = match retention::parse_duration(text) {
        Ok(age) => Timestamp::now().checked_sub(age),
        Err(_) => text.parse::<TargetTime>().map(|target| target.time),
    };
    time.map_err(|_| "use a duration such as 1h30m or 2d, or a time such as 2026-11-28T05:00:00Z")
}

impl Changes {
    pub async fn run(self) -> Result<Value, Failure> {
        let query = Query {
            prefix: self.prefix.clone().unwrap_or_default(),
            since: self.since.unwrap_or(Timestamp::MIN),
            until: self.until.unwrap_or(Timestamp::MAX),
            deletes_only: self.deletes,
            limit: self.listing.limit.get(),
        };
        if query.since > query.until {
            return Err(Failure { error: Reason::InvalidArguments, message: "--since is after --until".to_owned() });
        }
        let (store, keys) = (self.access.open()?, self.access.keys()?);
        let overview = Overview::read(&store, &keys).await?;
        let timeline = match &self.id {
            Some(id) => catalogue::read(&*store, id).await?.timeline_id(),
            None => {
                let (cluster_id, timeline) = (self.cluster_id.clone(), self.timeline.clone());
                let found = restore::find(
                    &overview,
                    &BackupSelector { cluster_id, timeline, ..BackupSelector::default() },
                    false,
                )?;
                found.descendants.last().map_or_else(|| found.backup.timeline_id(), |(id, ..)| (*id).clone())
            }
        };
        let chunk_store = ChunkStore::for_timeline(&timeline, store, keys);
        let (History { revisions, has_more, gaps }, recorded_to) = search(&query, &chunk_store, &overview).await?;
        let (backups, rollbacks) = (backups_of(&timeline, &overview), chunk_store.rollbacks().await?);

        let listing = self.listing;
        listing.note(line(["TIME", "REVISION", "CREATED", "UPDATED", "DELETED", "KEYS"]));
        revisions.iter().for_each(|summary| self.show(summary));
        listing.note(format!("\nChanges are recorded up to revision {recorded_to}."));
        for (first, last) in &gaps {
            listing.note(format!("Revisions {first} to {last} are not recorded."));
        }
        if has_more {
            listing.note("There are older changes: raise --limit, or use --until or --deletes.");
        }
        // An undo replays all changes since a backup, so it can't reach a revision after a gap or a rollback.
        let undoable = revisions.iter().filter_map(|summary| {
            let backup = backups.iter().find(|backup| backup.revision < summary.revision)?;
            let is_after_gap = gaps.iter().any(|(first, last)| *last > backup.revision && *first < summary.revision);
            let is_same_history = Period::around(backup.started, &rollbacks).contains(summary.time.as_millisecond());
            (!is_after_gap && is_same_history).then_some((summary, *backup))
        });
        if let Some((largest, backup)) = undoable.max_by_key(|(summary, _)| (summary.deleted, summary.updated)) {
            self.show_undo(&query.prefix, largest.revision, backup);
        }
        Ok(json!({"changes": {
            "clusterId": format!("{:x}", timeline.cluster_id), "count": revisions.len(), "more": has_more, "recordedTo": recorded_to,
            "gaps": gaps[gaps.len().saturating_sub(GAPS_MAX)..],
        }}))
    }

    fn show(&self, summary: &RevisionSummary) {
        let RevisionSummary { revision, time, created, updated, deleted, first_key } = summary;
        let key = escape(first_key);
        let json = json!({
            "time": time, "revision": revision, "created": created, "updated": updated, "deleted": deleted,
            "firstKey": key,
        });
        let keys = match created + updated + deleted - 1 {
            0 => key,
            more => format!("{key} and {more} more"),
        };
        let [created, updated, deleted] = [created, updated, deleted].map(usize::to_string);
        self.listing
            .row(line([&format!("{time:.3}"), &revision.to_string(), &created, &updated, &deleted, &keys]), &json);
    }

    fn show_undo(&self, prefix: &[u8], revision: i64, backup: &Manifest) {
        let store = shell_word(self.access.redacted_url().as_bytes());
        let prefix = if prefix.is_empty() { "PREFIX".to_owned() } else { shell_word(prefix) };
        let is_chosen = self.id.is_some() || self.cluster_id.is_some() || self.timeline.is_some();
        let id = if is_chosen { format!(" --id={}", backup.id) } else { String::new() };
        self.listing.note(format!(
            "\nTo undo revision {revision}, for example, run this with your connection and store flags:\n  \
             quorate-backup undo --store={store}{id} --prefix={prefix} --at-revision={} --until-revision={revision}\n",
            revision - 1
        ));
    }
}

/// Searches a timeline and its ancestors. Also returns the last recorded revision.
async fn search(query: &Query, own: &ChunkStore, overview: &Overview) -> Result<(History, i64), Failure> {
    let Overview { origins, survey, .. } = overview;
    let recorded = own.log().await?.map(|log| log.revision());
    let last = recorded.or(origins.get(own.timeline()).map(|origin| origin.first_revision));
    // An ancestor's writes after the fork were abandoned.
    let ancestors = tree::lineage(own.timeline(), origins).map(|(.., fork)| (&fork.timeline, fork.revision));
    let lineage = Vec::from_iter(last.map(|last| (own.timeline(), last)).into_iter().chain(ancestors));
    let Some(recorded_to) = last.filter(|_| lineage.iter().any(|(id, _)| survey.logs.contains_key(id))) else {
        let message = "this store has no recorded changes of the cluster: `quorate-backup record` records them, and \
                       `quorate-backup undo` also works with a backup alone";
        return Err(Failure { error: Reason::ChangesMissing, message: message.to_owned() });
    };
    let mut history = History::default();
    for (id, last) in lineage {
        let chunk_store = ChunkStore::for_timeline(id, own.store.clone(), own.keys.clone());
        let goes_on = query.run(&chunk_store, &backups_of(id, overview), origins.get(id), last, &mut history).await;
        if !goes_on.map_err(restore::Error::from)? {
            break;
        }
    }
    Ok((history, recorded_to))
}

fn backups_of<'a>(id: &TimelineId, overview: &'a Overview) -> Vec<&'a Manifest> {
    overview.backups.entries.iter().map(|entry| &entry.manifest).filter(|backup| backup.timeline_id() == *id).collect()
}

fn line([time, revision, created, updated, deleted, keys]: [&str; 6]) -> String {
    format!("{time:<24}  {revision:>10}  {created:>7}  {updated:>7}  {deleted:>7}  {keys}")
}
