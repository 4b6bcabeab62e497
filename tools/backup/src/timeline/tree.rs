//! Decides which timelines have been replaced, and what a restore of one needs. Pure logic without clock or I/O.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use super::{End, Fork, Origin, TimelineId};
use crate::manifest::Manifest;

/// How long a replaced timeline keeps all its backups. The recovery may be a clone, whose original then has this long to
/// write to the store again.
const CLONE_GRACE: SignedDuration = SignedDuration::from_hours(7 * 24);

/// The first and the last trace of a timeline in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timeline {
    pub id: TimelineId,
    pub first_time: Timestamp,
    pub last_time: Timestamp,
    pub lowest_revision: i64,
    pub end: End,
    /// See [`Origin::seen`]. `None` if its parent is unknown.
    pub seen: Option<BTreeMap<TimelineId, End>>,
}

impl Timeline {
    pub fn at(id: TimelineId, time: Timestamp, revision: i64) -> Self {
        let end = End { revision, ..End::default() };
        Self { id, first_time: time, last_time: time, lowest_revision: revision, end, seen: None }
    }

    pub fn extend(&mut self, time: Timestamp, revision: i64) {
        (self.first_time, self.last_time) = (self.first_time.min(time), self.last_time.max(time));
        self.lowest_revision = self.lowest_revision.min(revision);
        self.end.revision = self.end.revision.max(revision);
    }

    /// A recovery replaces each of its relatives that has written nothing since. A bootstrap replaces no timeline.
    pub fn replaces(&self, other: &Self) -> bool {
        match &self.seen {
            Some(seen) => seen.get(&other.id).is_some_and(|seen| !other.end.is_beyond(seen)),
            None => {
                self.may_continue(other)
                    && other.last_time < self.first_time
                    && other.end.revision <= self.lowest_revision
            }
        }
    }

    /// Returns whether this timeline may have got the data of `other` in a way that leaves no origin: by a copy of
    /// its volumes, by etcd's tools, or by release 0.2.0. Only times and revisions can then show which came first.
    fn may_continue(&self, other: &Self) -> bool {
        self.id.nonce == other.id.nonce || self.id.nonce == 0 && self.id.cluster_id == other.id.cluster_id
    }
}

/// Returns the timelines that no other has replaced, the most recent first. The choice is clear if that is one.
pub fn live_ends<'a>(all: &[&'a Timeline]) -> Vec<&'a Timeline> {
    let mut live: Vec<_> = all.iter().copied().filter(|other| !all.iter().any(|one| one.replaces(other))).collect();
    // Recoveries that announced themselves at the same time may have replaced each other.
    if live.is_empty() {
        live = all.to_vec();
    }
    live.sort_by_key(|timeline| std::cmp::Reverse(timeline.last_time));
    live
}

/// Returns `named`, and the timelines that have replaced them or their successors.
pub fn with_successors<'a>(mut named: Vec<&'a Timeline>, all: &[&'a Timeline]) -> Vec<&'a Timeline> {
    while let Some(next) =
        all.iter().copied().find(|one| !named.contains(one) && named.iter().any(|other| one.replaces(other)))
    {
        named.push(next);
    }
    named
}

/// Returns the timelines that stem from the same bootstrap as `id`, and those that they have replaced. A recovery says
/// nothing about the others, which may be the only copy of another cluster's data.
pub fn relatives<'a>(
    id: &TimelineId,
    all: &'a [Timeline],
    origins: &BTreeMap<TimelineId, Origin>,
) -> Vec<&'a Timeline> {
    let parent = |child: &TimelineId| {
        let (_, origin) = origins.iter().find(|(id, _)| id.is_copy_of(child))?;
        Some(origin.parent.as_ref()?.timeline.clone())
    };
    // The limit ends a cycle, which only an edited store can have.
    let root = |id: &TimelineId| std::iter::successors(Some(id.clone()), parent).take(origins.len() + 1).last();
    let own = root(id);
    let is_related =
        |other: &&Timeline| root(&other.id).zip(own.as_ref()).is_some_and(|(root, own)| root.is_copy_of(own));
    let mut found: Vec<_> = all.iter().filter(is_related).collect();
    while let Some(next) =
        all.iter().find(|other| !found.contains(other) && found.iter().any(|one| one.replaces(other)))
    {
        found.push(next);
    }
    found
}

/// Adds the replaced timelines whose objects retention has deleted. Their members may still exist.
pub fn add_pruned(all: &mut Vec<Timeline>, origins: &BTreeMap<TimelineId, Origin>) {
    for Origin { seen, time, .. } in origins.values() {
        for (id, end) in seen {
            if all.iter().all(|timeline| timeline.id != *id) {
                all.push(Timeline { seen: Some(BTreeMap::new()), ..Timeline::at(id.clone(), *time, end.revision) });
            }
        }
    }
}

/// Returns the live ends among `own`, their relatives, and the timelines that have replaced any of them.
pub fn live_relatives<'a>(
    own: &[&'a Timeline],
    all: &'a [Timeline],
    origins: &BTreeMap<TimelineId, Origin>,
) -> Vec<&'a Timeline> {
    let related = Vec::from_iter(own.iter().flat_map(|one| relatives(&one.id, all, origins)));
    let related = all.iter().filter(|one| related.contains(one)).collect();
    live_ends(&with_successors(related, &Vec::from_iter(all)))
}

/// A timeline that a recovery began, with its origin and its fork.
pub type Descendant<'a> = (&'a TimelineId, &'a Origin, &'a Fork);

/// Returns `id` and its ancestors, newest first, as far as their origins name a parent.
pub fn lineage<'a>(id: &TimelineId, origins: &'a BTreeMap<TimelineId, Origin>) -> impl Iterator<Item = Descendant<'a>> {
    let find = |id: &TimelineId| {
        let (id, origin) = origins.get_key_value(id)?;
        Some((id, origin, origin.parent.as_ref()?))
    };
    // The limit ends a cycle, which only an edited store can have.
    std::iter::successors(find(id), move |(.., fork)| find(&fork.timeline)).take(origins.len())
}

/// Returns the timelines that lead from `ancestor` to `id`, oldest first. A member doesn't know its branch, so any copy
/// of these two counts.
pub fn descent<'a>(
    ancestor: &TimelineId,
    id: &TimelineId,
    origins: &'a BTreeMap<TimelineId, Origin>,
) -> Option<Vec<Descendant<'a>>> {
    if id.is_copy_of(ancestor) {
        return Some(Vec::new());
    }
    let mut found = Vec::from_iter(lineage(origins.keys().find(|stored| stored.is_copy_of(id))?, origins));
    found.truncate(found.iter().position(|(.., fork)| fork.timeline.is_copy_of(ancestor))? + 1);
    found.reverse();
    Some(found)
}

/// The backup of an ancestor from which a timeline can be restored.
#[derive(Debug, PartialEq)]
pub struct Ancestry<'a> {
    pub backup: &'a Manifest,
    /// The timelines after that of the backup, oldest first.
    pub descendants: Vec<Descendant<'a>>,
}

/// Finds the nearest ancestor of `id` that has a backup from before its fork. `backups` must be sorted, newest first.
pub fn ancestry<'a>(
    id: &TimelineId,
    origins: &'a BTreeMap<TimelineId, Origin>,
    backups: &[&'a Manifest],
) -> Option<Ancestry<'a>> {
    let mut descendants = Vec::new();
    for descendant @ (.., fork) in lineage(id, origins) {
        descendants.insert(0, descendant);
        let is_before = |backup: &&Manifest| backup.timeline_id() == fork.timeline && backup.revision <= fork.revision;
        let usable = || backups.iter().copied().filter(is_before);
        // If etcd has reused revisions, only the backup of the restore is sure to have the right ones.
        let restored = usable().find(|backup| Some(&backup.id) == fork.backup.as_ref());
        // A compaction that a forced member has missed can remove the rows that show whether it had the same writes.
        let lacks_rows =
            |backup: &Manifest| fork.last_rows.as_ref().is_some_and(|rows| backup.compact_revision > rows.after);
        // The times of the others may come from a wrong clock.
        let best = || usable().min_by_key(|backup| (lacks_rows(backup), std::cmp::Reverse(backup.revision)));
        if let Some(backup) = restored.or_else(best) {
            return Some(Ancestry { backup, descendants });
        }
    }
    None
}

/// Maps each timeline that a recovery has long replaced to that recovery's, whose retention then applies to both. A
/// branch is declared to be a clone, so it deletes nothing of another branch.
pub fn heirs(all: &[Timeline], now: Timestamp) -> BTreeMap<&TimelineId, &TimelineId> {
    let mut live = live_ends(&Vec::from_iter(all));
    live.retain(|one| one.seen.is_some() && now.duration_since(one.first_time) >= CLONE_GRACE);
    let inherits = |one: &Timeline, other: &Timeline| {
        one.replaces(other) && (one.id.branch.is_none() || one.id.branch == other.id.branch)
    };
    all.iter().filter_map(|other| Some((&other.id, &live.iter().find(|one| inherits(one, other))?.id))).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BUMP: i64 = 1_000_000_000;

    fn timeline(id: &str, days: [i64; 2], revisions: [i64; 2]) -> Timeline {
        let [first, last] = days.map(|day| Timestamp::from_second(day * 86_400).unwrap());
        let mut timeline = Timeline::at(id.parse().unwrap(), first, revisions[0]);
        timeline.extend(last, revisions[1]);
        timeline
    }

    fn live(all: &[Timeline]) -> Vec<String> {
        live_ends(&Vec::from_iter(all)).iter().map(|timeline| timeline.id.to_string()).collect()
    }

    #[test]
    fn timeline_without_origin_replaces_only_an_earlier_one_with_lower_revisions() {
        let a = || timeline("a", [0, 9], [5, 90]);
        assert_eq!(live(&[a(), timeline("b", [10, 19], [BUMP + 90, BUMP + 200])]), ["b"]);
        assert_eq!(live(&[a(), timeline("a.again", [10, 11], [90, 95])]), ["a.again"]);
        assert_eq!(live(&[a(), timeline("e", [10, 99], [1, 500])]), ["e", "a"], "started empty");
        assert_eq!(live(&[a(), timeline("a-1", [10, 99], [91, 500])]), ["a-1", "a"], "bootstrapped again");
        for days in [[1, 2], [5, 99], [9, 10]] {
            assert_eq!(live(&[a(), timeline("c", days, [BUMP; 2])]).len(), 2, "{days:?}");
        }
    }

    #[derive(Clone, Copy, Debug)]
    enum Event {
        Bootstrap,
        Recover(prop::sample::Index),
        Write(prop::sample::Index),
        BackUp(prop::sample::Index),
    }

    proptest! {
        /// The model: a recovery is the only live end of its bootstrap, until another one shows that it still runs.
        #[test]
        fn live_ends_follow_the_recoveries_whatever_the_clocks_say(
            events in prop::collection::vec(
                (prop_oneof![
                    Just(Event::Bootstrap),
                    any::<prop::sample::Index>().prop_map(Event::Recover),
                    any::<prop::sample::Index>().prop_map(Event::Write),
                    any::<prop::sample::Index>().prop_map(Event::BackUp),
                ], 0..1000_i64),
                1..30,
            )
        ) {
            let (mut all, mut model) = (vec![timeline("a-1", [500; 2], [1; 2])], vec!["a-1".to_owned()]);
            let (mut origins, mut roots) = (BTreeMap::new(), vec![0]);
            for (number, (event, day)) in (2..).zip(events) {
                let changed = match event {
                    Event::Bootstrap => {
                        all.push(timeline(&format!("a-{number:x}"), [day; 2], [1; 2]));
                        roots.push(all.len() - 1);
                        all.len() - 1
                    }
                    Event::Recover(which) => {
                        let (parent, root) = (which.get(&all).id.clone(), *which.get(&roots));
                        let seen = relatives(&parent, &all, &origins).into_iter().map(|other| (other.id.clone(), other.end));
                        let new = timeline(&format!("{:x}", 0x100 + number), [day; 2], [BUMP; 2]);
                        let parent = Some(Fork { timeline: parent, revision: 1, backup: None, last_rows: None });
                        let origin = Origin { parent, first_revision: BUMP, time: new.first_time, seen: seen.collect() };
                        model.retain(|name| all.iter().zip(&roots).any(|(one, of)| one.id.to_string() == *name && *of != root));
                        origins.insert(new.id.clone(), origin.clone());
                        all.push(Timeline { seen: Some(origin.seen), ..new });
                        roots.push(root);
                        all.len() - 1
                    }
                    Event::Write(which) => {
                        which.get_mut(&mut all).end.revision += 1;
                        which.index(all.len())
                    }
                    Event::BackUp(which) => {
                        which.get_mut(&mut all).end.backup = Timestamp::from_second(number).ok();
                        which.index(all.len())
                    }
                };
                model.push(all[changed].id.to_string());
                let mut found = live(&all);
                for names in [&mut found, &mut model] {
                    names.sort();
                    names.dedup();
                }
                prop_assert_eq!(&found, &model);
            }
        }
    }
}
