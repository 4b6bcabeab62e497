//! Chooses the backup to restore, export or verify.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::Arc;

use jiff::Timestamp;
use object_store::ObjectStore;

use crate::catalogue::{self, Entry, Listing};
use crate::changes::{RecoveryTarget, Rollback};
use crate::codec::DecryptionKeys;
use crate::manifest::Manifest;
use crate::report::{Failure, MESSAGE_CHARS_MAX, Reason};
use crate::timeline::tree::{self, Ancestry, Timeline};
use crate::timeline::{Overview, TimelineId};

/// The operator shows these messages too, so they also name its fields.
const CHOOSE: &str =
    "choose with --timeline (on Kubernetes: bootstrap.auto.clusterId, or select.id with select.latest)";

/// Flags that select a backup and, optionally, a point-in-time recovery target.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct BackupSelector {
    /// Name of the backup; default: the newest that matches the other flags
    #[arg(long, value_name = "ID", value_parser = crate::layout::parse_id)]
    pub id: Option<String>,

    /// Use only backups of this cluster (ID in hexadecimal)
    #[arg(long, value_name = "HEX", value_parser = crate::etcd::normalize_id)]
    pub cluster_id: Option<String>,

    /// Use this timeline, if the store has several that no recovery has replaced
    #[arg(long, value_name = "NAME", conflicts_with_all = ["id", "cluster_id"])]
    pub timeline: Option<TimelineId>,

    /// Point-in-time recovery: use the recorded state at this time, such as 2026-11-28T05:00:00Z or `now`
    #[arg(long, value_name = "TIME")]
    pub at: Option<TargetTime>,

    /// Point-in-time recovery: use the recorded state at this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "at")]
    pub at_revision: Option<i64>,
}

/// The value of `--at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetTime {
    pub time: Timestamp,
    /// Whether the value was `now`, which resolves differently on each invocation.
    pub is_now: bool,
}

impl FromStr for TargetTime {
    type Err = jiff::Error;

    fn from_str(text: &str) -> Result<Self, jiff::Error> {
        let is_now = text == "now";
        Ok(Self { time: if is_now { Timestamp::now() } else { text.parse()? }, is_now })
    }
}

impl BackupSelector {
    /// Returns the time or revision up to which changes are applied. `None` means that only the backup is restored.
    pub fn recovery_target(&self) -> Option<RecoveryTarget> {
        let at = self.at.map(|at| RecoveryTarget::UnixMs(at.time.as_millisecond()));
        at.or(self.at_revision.map(RecoveryTarget::Revision))
    }

    fn matches(&self, manifest: &Manifest) -> bool {
        let Self { id, cluster_id, timeline, at, at_revision } = self;
        id.as_ref().is_none_or(|id| *id == manifest.id)
            && cluster_id.as_ref().is_none_or(|cluster_id| *cluster_id == manifest.cluster_id)
            && timeline.as_ref().is_none_or(|timeline| *timeline == manifest.timeline_id())
            && at.is_none_or(|at| manifest.taken <= at.time)
            && at_revision.is_none_or(|revision| manifest.revision <= revision)
    }

    /// Returns whether the flags allow `timeline`, and it had begun by the target.
    fn allows(&self, timeline: &Timeline) -> bool {
        self.cluster_id.as_ref().is_none_or(|id| *id == format!("{:x}", timeline.id.cluster_id))
            && self.timeline.as_ref().is_none_or(|id| *id == timeline.id)
            && self.at.is_none_or(|at| timeline.first_time <= at.time)
            && self.at_revision.is_none_or(|revision| timeline.lowest_revision <= revision)
    }
}

/// Result of [`choose`].
pub struct SelectedBackup {
    pub manifest: Manifest,
    /// Set if unreadable backups were skipped, or a rollback followed.
    pub warning: Option<String>,
}

/// Returns the newest backup that matches `choice`. If those of several timelines do, [`find`] decides.
pub async fn choose(
    store: &Arc<dyn ObjectStore>,
    keys: &DecryptionKeys,
    choice: &BackupSelector,
) -> Result<SelectedBackup, Failure> {
    if let Some(id) = &choice.id {
        let manifest = catalogue::read(&**store, id).await?;
        if choice.matches(&manifest) {
            return Ok(SelectedBackup { manifest, warning: None });
        }
        let Manifest { taken, revision, .. } = manifest;
        let message = format!(
            "backup {id} can't be used: it was taken at {taken} at revision {revision}, which is after the requested \
             time or revision, or it belongs to another cluster"
        );
        return Err(Failure { error: Reason::BackupMissing, message });
    }
    let listed = catalogue::list(&**store, choice.cluster_id.as_deref()).await?;
    match candidates(choice, &listed.entries, Timestamp::now()).as_slice() {
        [] => Err(missing_error(choice, listed.entries.last())),
        [only] => read(&**store, choice, &listed, &only.manifest.id).await,
        _ => {
            let overview = Overview::read(store, keys).await?;
            read(&**store, choice, &listed, &find(&overview, choice, false)?.backup.id).await
        }
    }
}

/// Returns the only live timeline that `choice` allows, as the backup and the timelines that lead to it. With
/// `follows_successors`, it also allows those that have replaced them.
pub fn find<'a>(
    overview: &'a Overview,
    choice: &BackupSelector,
    follows_successors: bool,
) -> Result<Ancestry<'a>, Failure> {
    let Overview { backups, origins, timelines, .. } = overview;
    let manifests: Vec<_> = backups.entries.iter().map(|entry| &entry.manifest).collect();
    let path_to = |timeline: &'a Timeline| {
        let own = BackupSelector { timeline: Some(timeline.id.clone()), cluster_id: None, ..choice.clone() };
        match candidates(&own, &backups.entries, Timestamp::now()).first() {
            Some(entry) => Some(Ancestry { backup: &entry.manifest, descendants: Vec::new() }),
            None => tree::ancestry(&timeline.id, origins, &manifests),
        }
    };
    let mut allowed: Vec<_> = timelines.iter().filter(|timeline| choice.allows(timeline)).collect();
    if follows_successors {
        let restorable: Vec<_> = timelines.iter().filter(|timeline| path_to(timeline).is_some()).collect();
        allowed = tree::with_successors(allowed, &restorable);
    }
    let oldest = || {
        let any_target = BackupSelector { at: None, at_revision: None, ..choice.clone() };
        backups.entries.iter().rfind(|entry| any_target.matches(&entry.manifest))
    };
    match tree::live_ends(&allowed)[..] {
        [] => Err(missing_error(choice, oldest())),
        [only] => path_to(only).ok_or_else(|| match only.end.backup {
            None if !manifests.is_empty() => without_backup_error(only),
            _ => missing_error(choice, oldest()),
        }),
        ref several => Err(ambiguous_error(several, &manifests)),
    }
}

/// Like [`find`], for a backup that the user has named. Follows the recoveries that continue it, unless its own timeline
/// is live.
pub(super) fn continue_backup<'a>(
    overview: &'a Overview,
    choice: &BackupSelector,
    backup: &'a Manifest,
) -> Result<Ancestry<'a>, Failure> {
    let path_to = |timeline: &'a Timeline| tree::ancestry(&timeline.id, &overview.origins, &[backup]);
    let own = overview.timelines.iter().filter(|timeline| timeline.id == backup.timeline_id());
    let later = overview.timelines.iter().filter(|timeline| choice.allows(timeline) && path_to(timeline).is_some());
    match &tree::live_ends(&tree::with_successors(own.collect(), &Vec::from_iter(later)))[..] {
        several @ [_, _, ..] => Err(ambiguous_error(several, &[backup])),
        live => Ok(live.first().and_then(|only| path_to(only)).unwrap_or(Ancestry { backup, descendants: Vec::new() })),
    }
}

/// Reads the whole manifest of a backup that was chosen from `listed`.
pub(super) async fn read(
    store: &dyn ObjectStore,
    choice: &BackupSelector,
    listed: &Listing,
    id: &str,
) -> Result<SelectedBackup, Failure> {
    let warning = (listed.unreadable > 0).then(|| {
        format!("the store has unreadable backups ({}), which may be newer; the log names them", listed.unreadable)
    });
    let manifest = catalogue::read(store, id).await?;
    let abandoned = match choice.at_revision {
        Some(revision) => check_not_abandoned(store, &manifest, revision).await?,
        None => None,
    };
    Ok(SelectedBackup { manifest, warning: abandoned.into_iter().chain(warning).reduce(|one, two| one + "; " + &two) })
}

/// Fails if a rollback after `backup` has reused `revision`. Warns if it may have: the cluster can take writes before
/// the recorder notices.
async fn check_not_abandoned(
    store: &dyn ObjectStore,
    backup: &Manifest,
    revision: i64,
) -> Result<Option<String>, Failure> {
    // The credentials may permit no listing of the changes, and the replay reports that if it needs them.
    let mut rollbacks = Rollback::list(store, &backup.timeline_id().prefix()).await.unwrap_or_default();
    rollbacks.retain(|rollback| backup.started < rollback.time);
    let Some(rollback) = rollbacks.iter().min_by_key(|rollback| rollback.revision) else { return Ok(None) };
    let (id, time) = (&backup.id, rollback.time);
    let event = format!("the cluster went back to revision {} at {time:.0}, after backup {id}", rollback.revision);
    if revision <= rollback.revision {
        return Ok(Some(format!("{event}, so the last revisions before that may have abandoned writes")));
    }
    let message = format!("{event}; for the abandoned writes, add --id {id} (on Kubernetes: select.id)");
    Err(Failure { error: Reason::ChangesMissing, message })
}

/// Returns the newest matching backup of each timeline.
///
/// Newest means by time, not by revision, because a restored cluster can keep its ID and continue from an earlier
/// revision. But a backup is ignored if one with a higher revision only seems older, because a host's clock was wrong.
fn candidates<'a>(choice: &BackupSelector, newest_first: &'a [Entry], now: Timestamp) -> Vec<&'a Entry> {
    let allowed = || newest_first.iter().filter(|entry| choice.matches(&entry.manifest));
    let is_outdated = |entry @ Entry { manifest, stored, .. }: &Entry| {
        // In a copy of the store, the order of the objects says nothing.
        let is_original = !entry.is_late();
        let is_later = |other: &Entry| {
            manifest.taken > now && other.manifest.taken <= now || is_original && other.stored > *stored
        };
        allowed().any(|other| {
            other.manifest.revision > manifest.revision
                && is_later(other)
                && other.manifest.timeline_id() == manifest.timeline_id()
        })
    };
    let mut seen = BTreeSet::new();
    let is_first = |entry: &&Entry| {
        let timeline = entry.manifest.timeline_id();
        !seen.contains(&timeline) && !is_outdated(entry) && seen.insert(timeline)
    };
    allowed().filter(is_first).collect()
}

pub(super) fn missing_error(choice: &BackupSelector, oldest: Option<&Entry>) -> Failure {
    let message = match (oldest.map(|oldest| &oldest.manifest), &choice.cluster_id) {
        (Some(Manifest { id, taken, revision, .. }), _) => format!(
            "every backup is newer than the requested time or revision; the oldest, {id}, was taken at {taken} at \
             revision {revision}"
        ),
        (None, Some(id)) => {
            format!("this store has no backup of cluster {id}; `quorate-backup list` shows those of other clusters")
        }
        (None, None) if choice.timeline.is_some() => {
            "this store has no backup of that timeline; `quorate-backup list` shows the others".to_owned()
        }
        (None, None) => "this store has no backup".to_owned(),
    };
    Failure { error: Reason::BackupMissing, message }
}

fn without_backup_error(Timeline { id, last_time, end, .. }: &Timeline) -> Failure {
    let message = format!(
        "the newest data is of timeline {id}, up to revision {} at {last_time:.0}, but the store has no backup that it \
         continues; to restore an earlier one, {CHOOSE}",
        end.revision
    );
    Failure { error: Reason::ChangesMissing, message }
}

/// Lists as many of the live timelines as fit. `backups` must be sorted, newest first.
fn ambiguous_error(live: &[&Timeline], backups: &[&Manifest]) -> Failure {
    const MORE: &str = "; `quorate-backup list` shows more";
    let mut message = format!(
        "this store has {} timelines that no recovery has replaced, as after a clone or a start on an empty disk, so \
         {CHOOSE}",
        live.len()
    );
    for (number, Timeline { id, last_time, end, .. }) in live.iter().enumerate() {
        let backup = backups.iter().find(|backup| backup.timeline_id() == *id);
        let backup =
            backup.map_or("no backup".to_owned(), |one| format!("backup {} with {} key versions", one.id, one.keys));
        let separator = if number == 0 { ':' } else { ';' };
        let line = format!("{separator} --timeline {id} (until {last_time:.0}, revision {}, {backup})", end.revision);
        if message.len() + line.len() + MORE.len() > MESSAGE_CHARS_MAX {
            message += MORE;
            break;
        }
        message += &line;
    }
    Failure { error: Reason::BackupAmbiguous, message }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Encoding;
    use crate::manifest::Compression;
    use crate::transfer::{self, Uploaded};

    fn entry(second: i64, revision: i64, cluster_id: &str) -> Entry {
        let taken = Timestamp::from_second(second).unwrap();
        let uploaded = Uploaded { parts: Vec::new(), database_bytes: 4096, database_sha256: String::new() };
        let encoding = Encoding { compression: Compression::None, recipients: Vec::new() };
        let manifest = transfer::tests::manifest(&second.to_string(), uploaded, &encoding);
        let manifest = Manifest { cluster_id: cluster_id.into(), taken, finished: taken, revision, ..manifest };
        Entry { manifest, stored_bytes: 0, is_complete: true, time: taken, stored: taken }
    }

    /// Returns the candidates' IDs, with the clock at Unix time 50 s.
    fn ids(choice: &BackupSelector, newest_first: &[Entry]) -> String {
        let found = candidates(choice, newest_first, Timestamp::from_second(50).unwrap());
        found.iter().map(|entry| &*entry.manifest.id).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn selects_newest_backup_per_cluster_before_recovery_target() {
        let entries = [entry(30, 300, "a"), entry(25, 50, "b"), entry(20, 200, "a"), entry(10, 100, "a")];
        let any = BackupSelector::default;
        let of_a = || BackupSelector { cluster_id: Some("a".into()), ..any() };
        let at = |second| Some(TargetTime { time: Timestamp::from_second(second).unwrap(), is_now: false });
        for (choice, expected) in [
            (any(), "30 25"),
            (BackupSelector { id: Some("10".into()), ..any() }, "10"),
            (BackupSelector { cluster_id: Some("b".into()), ..any() }, "25"),
            (BackupSelector { at: at(24), ..any() }, "20"),
            (BackupSelector { at: at(25), ..any() }, "25 20"),
            (BackupSelector { at: at(25), ..of_a() }, "20"),
            (BackupSelector { at: at(9), ..any() }, ""),
            (BackupSelector { at_revision: Some(200), ..of_a() }, "20"),
            (BackupSelector { at_revision: Some(199), ..of_a() }, "10"),
            (BackupSelector { id: Some("30".into()), at_revision: Some(199), ..any() }, ""),
        ] {
            assert_eq!(ids(&choice, &entries), expected, "{choice:?}");
        }
    }

    #[test]
    fn future_dated_backup_loses_to_backup_with_higher_revision() {
        let newest = |other| ids(&BackupSelector::default(), &[entry(99, 100, "a"), other]);
        assert_eq!(newest(entry(20, 200, "a")), "20");
        assert_eq!(newest(entry(20, 90, "a")), "99");
        assert_eq!(newest(entry(20, 200, "b")), "99 20");
    }

    #[test]
    fn backup_from_a_slow_clock_wins_unless_the_store_is_a_copy() {
        let stored = |second, entry| Entry { stored: Timestamp::from_second(second).unwrap(), ..entry };
        let newest = |at| {
            ids(&BackupSelector::default(), &[stored(at, entry(30, 100, "a")), stored(at + 1, entry(20, 200, "a"))])
        };
        assert_eq!([newest(30), newest(1000)], ["20", "30"]);
    }

    #[test]
    fn newest_backup_wins_despite_lower_revision_after_restore() {
        assert_eq!(ids(&BackupSelector::default(), &[entry(30, 150, "a"), entry(20, 200, "a")]), "30");
    }

    #[test]
    fn ambiguous_backup_error_fits_message_limit() {
        let backup = entry(5, 7, "0").manifest;
        let timeline = |number: u64| Timeline::at(format!("{number:x}").parse().unwrap(), backup.taken, 7);
        let all: Vec<_> = (0..100).map(timeline).collect();
        let message = ambiguous_error(&Vec::from_iter(&all), &[&backup]).message;
        let first =
            ": --timeline 0 (until 1970-01-01T00:00:05Z, revision 7, backup 5 with 6 key versions); --timeline 1 (";
        assert!(message.contains(first), "{message}");
        assert!(message.len() <= MESSAGE_CHARS_MAX && message.ends_with("shows more"), "{message}");
    }
}
