//! `quorate-backup compare`: tells whether a recovery should start from a surviving member or from the store.

mod survivor;

use std::sync::Arc;

use object_store::ObjectStore;
use quorate_backup_report::comparison::{Best, Comparison, StoredEnd};
use serde_json::{Value, json};

use self::survivor::Survivor;
use super::flags::{MemberArguments, OptionalStore};
use crate::changes::{ChunkStore, RecoveryTarget};
use crate::codec::DecryptionKeys;
use crate::layout;
use crate::report::{Failure, Reason};
use crate::restore::{self, BackupSelector, SelectedState, StateSelector};
use crate::timeline::tree::{self, Timeline};
use crate::timeline::{Overview, TimelineId};

const TIMELINE_ASSUMED: &str = "the member doesn't report its cluster, so it was taken for the newest one in the store";

#[derive(clap::Args)]
pub struct Compare {
    #[command(flatten)]
    source: OptionalStore,
    #[command(flatten)]
    members: MemberArguments,
    /// Ask no member, and tell only whether a recovery has replaced this timeline, and how far the store has it
    #[arg(long, value_name = "TIMELINE", conflicts_with = "branch")]
    stopped: Option<TimelineId>,
    /// The --branch of the cluster's backups
    #[arg(long, value_name = "NAME", value_parser = layout::parse_branch)]
    branch: Option<String>,
}

impl Compare {
    pub async fn run(self) -> Result<Value, Failure> {
        let store = self.source.open()?;
        let (survivor, mut warnings) = match self.stopped {
            Some(_) => (None, Vec::new()),
            None => survivor::newest(&self.members.members()?).await.map(|(one, silent)| (Some(one), silent))?,
        };
        let keys = self.source.access.keys()?;
        let overview @ Overview { origins, .. } = &Overview::read(&store, &keys).await?;
        let mut timelines = overview.timelines.clone();
        if timelines.is_empty() {
            restore::check_is_store(&*store).await?;
        }
        tree::add_pruned(&mut timelines, origins);
        let is_stored = |id: TimelineId| timelines.iter().any(|timeline| timeline.id.is_copy_of(&id));
        let survivor =
            survivor.map(|one| if one.timeline.clone().is_some_and(is_stored) { one } else { one.before_recovery() });
        let reported = survivor.as_ref().and_then(|survivor| survivor.timeline.clone());
        let all_live = tree::live_ends(&Vec::from_iter(&timelines));
        let newest = all_live.first().copied();
        let (own, live) = match self.stopped.clone().or(reported.map(|id| TimelineId { branch: self.branch, ..id })) {
            Some(id) => {
                let own = copies(&id, &timelines);
                let live = tree::live_relatives(&own, &timelines, origins);
                (own, live)
            }
            None => {
                warnings.push(TIMELINE_ASSUMED.to_owned());
                (Vec::from_iter(newest), all_live)
            }
        };
        let store = Store { objects: &store, keys: &keys, overview };
        // The operator knows no parent, and a restored cluster may never write to the store that it came from.
        let is_foreign = |id: &TimelineId| timelines.iter().all(|timeline| timeline.id.cluster_id != id.cluster_id);
        let (best, why, end) = match newest.filter(|_| !self.stopped.as_ref().is_some_and(is_foreign)) {
            None => (Best::Member, "the store has nothing of this cluster".to_owned(), None),
            Some(newest) => {
                let (best, why, end) = store.compare(survivor.as_ref(), &own, &live, newest).await?;
                (best, why, Some(end))
            }
        };
        let endpoint = survivor.map(|survivor| survivor.endpoint);
        let mut report = json!({"compared": Comparison { best, why, endpoint, store: end }});
        if !warnings.is_empty() {
            report["warning"] = json!(warnings.join("; "));
        }
        Ok(report)
    }
}

/// Returns the timeline `id`. A branch that has stored nothing yet continues one of the other copies of its volumes.
fn copies<'a>(id: &TimelineId, all: &'a [Timeline]) -> Vec<&'a Timeline> {
    match all.iter().find(|timeline| timeline.id == *id) {
        Some(own) => vec![own],
        None => all.iter().filter(|timeline| timeline.id.is_copy_of(id)).collect(),
    }
}

struct Store<'a> {
    objects: &'a Arc<dyn ObjectStore>,
    keys: &'a DecryptionKeys,
    overview: &'a Overview,
}

impl Store<'_> {
    /// `own` are the member's timelines in the store, and `live` the live ends among their relatives.
    async fn compare(
        &self,
        survivor: Option<&Survivor>,
        own: &[&Timeline],
        live: &[&Timeline],
        newest: &Timeline,
    ) -> Result<(Best, String, StoredEnd), Failure> {
        let timeline = live.iter().copied().find(|one| !own.contains(one)).or(live.first().copied()).unwrap_or(newest);
        let (state, Timeline { id, last_time, end, .. }) = (self.latest(&timeline.id).await?, timeline);
        let access = ChunkStore::for_timeline(id, self.objects.clone(), self.keys.clone()).access_names().await?;
        let backup = state.as_ref().map(|state| &state.backup.manifest).filter(|backup| backup.timeline_id() == *id);
        let end = StoredEnd {
            timeline: id.to_string(),
            revision: state.as_ref().map_or(end.revision, target_revision),
            time: *last_time,
            auth_revision: access
                .iter()
                .max()
                .map(|last| last.auth_revision)
                .max(backup.and_then(|one| one.auth_revision)),
        };
        let (best, why) = decide(survivor, Relation::of(own, live), &end);
        if best == Best::Store && !is_complete(state).await? {
            return Ok((Best::Unclear, format!("{why}, but `verify --latest` shows that it can't be restored"), end));
        }
        Ok((best, why, end))
    }

    /// Returns the state that a restore of the timeline aims at, or `None` if it would refuse.
    async fn latest(&self, id: &TimelineId) -> Result<Option<SelectedState>, Failure> {
        let backup = BackupSelector { timeline: Some(id.clone()), ..BackupSelector::default() };
        let selector = StateSelector { backup, latest: true, ..StateSelector::default() };
        Ok(unless_refused(selector.choose_in(self.overview, self.objects, self.keys).await)?.flatten())
    }
}

/// After a rollback, this is below the highest revision in the store.
fn target_revision(state: &SelectedState) -> i64 {
    match state.segments.last().map(|last| last.target) {
        Some(RecoveryTarget::Revision(revision)) => revision,
        _ => state.backup.manifest.revision,
    }
}

/// Users discard members' data on this result.
async fn is_complete(state: Option<SelectedState>) -> Result<bool, Failure> {
    let Some(state) = state else { return Ok(false) };
    Ok(unless_refused(state.dry_run().await.map_err(Failure::from))?.is_some())
}

/// Keeps only the failures that say nothing about the store's contents.
fn unless_refused<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure @ Failure { error: Reason::StoreUnavailable | Reason::StoreDenied, .. }) => Err(failure),
        result => Ok(result.ok()),
    }
}

/// How the member's timeline relates to the live ends in the store.
#[derive(Clone, Copy, Debug)]
enum Relation {
    Same,
    Replaced,
    /// Both it and a recovery from it have written since.
    Forked,
    Unrelated,
}

impl Relation {
    fn of(own: &[&Timeline], live: &[&Timeline]) -> Self {
        match (live.iter().any(|one| own.contains(one)), live.iter().any(|one| !own.contains(one))) {
            (true, false) => Self::Same,
            (false, true) => Self::Replaced,
            (true, true) => Self::Forked,
            (false, false) => Self::Unrelated,
        }
    }
}

fn decide(survivor: Option<&Survivor>, relation: Relation, end: &StoredEnd) -> (Best, String) {
    let StoredEnd { timeline, revision, time, .. } = end;
    let has = format!("the store has timeline {timeline} up to revision {revision}, at {time:.0}");
    let (best, why) = match (relation, survivor) {
        (Relation::Unrelated, _) => {
            (Best::Unclear, format!("this cluster is unknown to the store, as after a start on an empty disk: {has}"))
        }
        (Relation::Forked, _) => (Best::Unclear, format!("two clusters have gone on: {has}")),
        (Relation::Replaced, _) => (Best::Store, format!("a recovery has replaced this cluster: {has}")),
        (Relation::Same, None) => (Best::Member, "no recovery has replaced this cluster".to_owned()),
        (Relation::Same, Some(one)) => (end.compare(one.progress), end.describe(&one.endpoint, one.progress)),
    };
    if best == Best::Store && survivor.is_some_and(|one| one.has_written_since) {
        return (Best::Unclear, format!("{why}, but the member has been recovered since, and has taken new writes"));
    }
    (best, why)
}

#[cfg(test)]
mod tests {
    use quorate_backup_report::comparison::Progress;

    use super::*;

    #[test]
    fn member_wins_only_on_the_one_live_timeline() {
        let time = jiff::Timestamp::UNIX_EPOCH;
        let end = StoredEnd { timeline: "a".to_owned(), revision: 10, time, auth_revision: None };
        let at = |revision, has_written_since| {
            let progress = Progress { revision, ..Progress::default() };
            Some(Survivor { progress, has_written_since, ..Survivor::default() })
        };
        for (relation, survivor, expected) in [
            (Relation::Same, None, Best::Member),
            (Relation::Same, at(10, true), Best::Member),
            (Relation::Same, at(9, false), Best::Store),
            (Relation::Same, at(9, true), Best::Unclear),
            (Relation::Replaced, None, Best::Store),
            (Relation::Replaced, at(99, false), Best::Store),
            (Relation::Replaced, at(99, true), Best::Unclear),
            (Relation::Forked, None, Best::Unclear),
            (Relation::Forked, at(99, false), Best::Unclear),
            (Relation::Unrelated, at(99, false), Best::Unclear),
        ] {
            let (best, why) = decide(survivor.as_ref(), relation, &end);
            assert_eq!(best, expected, "{relation:?}: {why}");
        }
    }
}
