//! Decides what an undo does with one key. `quorate-backup undo` and the console both ask [`Rules::decide`].
//!
//! This crate is internal to Quorate's binaries.

use quorate_proto::mvccpb::KeyValue;
use sha2::{Digest, Sha256};

/// The user's choices.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct Rules {
    /// What to do with keys that changed after the mistake; default: keep them, and exit with 1
    #[arg(long, value_name = "ACTION")]
    pub newer: Option<Newer>,
    /// What to do with keys whose lease no longer exists; default: skip them, and exit with 1
    #[arg(long, value_name = "ACTION")]
    pub expired_leases: Option<ExpiredLeases>,
    /// What to do with keys that have a live lease, or would get one back, such as locks; default: keep them, and exit
    /// with 1 if a key will expire that had no lease in the last good state
    #[arg(long, value_name = "ACTION")]
    pub live_leases: Option<LiveLeases>,
    /// Delete all keys that didn't exist in the last good state
    #[arg(long, conflicts_with_all = ["until", "until_revision"])]
    pub delete_added: bool,
    /// Never touch keys that were put after this revision, the `clusterRevision` of a dry run
    #[arg(long, value_name = "REVISION")]
    pub previewed_revision: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Newer {
    Keep,
    Overwrite,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ExpiredLeases {
    Skip,
    /// Write them without a lease, so that they never expire
    Detach,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LiveLeases {
    Keep,
    /// Treat them like other keys. A held lock can get a second holder, and a released one can block again
    Overwrite,
}

/// What is known about the end of the mistake. Changes after it are newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Any existing value may be a good write.
    Unknown,
    /// A revision of the running cluster.
    Revision(i64),
    /// The change log or the MVCC history shows how the mistake left each key.
    Recorded,
}

/// A version of a key, without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    pub create_revision: i64,
    pub mod_revision: i64,
    pub lease: i64,
    pub bytes: usize,
    /// The first half of the value's SHA-256.
    digest: [u8; 16],
}

impl Version {
    pub fn of(pair: &KeyValue) -> Self {
        let KeyValue { create_revision, mod_revision, lease, .. } = *pair;
        let sha256: [u8; 32] = Sha256::digest(&pair.value).into();
        let digest = sha256.first_chunk().copied().unwrap_or_default();
        Self { create_revision, mod_revision, lease, bytes: pair.value.len(), digest }
    }

    pub fn has_contents_of(&self, other: &Self) -> bool {
        self.digest == other.digest && self.lease == other.lease
    }
}

/// How the mistake left a key, according to the change log or the MVCC history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum After {
    #[default]
    Unknown,
    Put(Version),
    Deleted,
    /// Deleted by the mistake, and put again later.
    Recreated,
}

/// The three states of a key. `None` means that it doesn't exist.
#[derive(Clone, Copy, Debug)]
pub struct States {
    pub good: Option<Version>,
    pub after: After,
    pub live: Option<Version>,
    /// Whether the good version has a lease that no longer exists.
    pub is_expired: bool,
}

impl States {
    /// Returns the live lease that the key has, or that a write would give it. The lease's client relies on the key's
    /// current state: it believes that it holds a lock, or that it has released one.
    pub fn live_lease(&self) -> Option<i64> {
        let versions = [self.live, self.good.filter(|_| !self.is_expired)];
        versions.into_iter().flatten().map(|version| version.lease).find(|lease| *lease != 0)
    }
}

/// What happens to a key. Differences are listed in this order, so that a truncated list shows losses of data first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    Delete,
    Revert,
    KeepNewer,
    /// The key or its lease changed after the differences were shown.
    KeepChanged,
    KeepLeased,
    SkipExpired,
    Recreate,
    KeepAdded,
    Unchanged,
}

impl Action {
    pub fn is_write(self) -> bool {
        matches!(self, Self::Delete | Self::Revert | Self::Recreate)
    }
}

impl Rules {
    pub fn decide(&self, end: End, states: States) -> Action {
        let States { good, after, live, is_expired } = states;
        let write = match (good, live) {
            (None, None) => return Action::Unchanged,
            // An expired lease can't come back, so only the value counts then.
            (Some(good), Some(live)) if good.digest == live.digest && (is_expired || good.lease == live.lease) => {
                return Action::Unchanged;
            }
            (Some(_), Some(_)) => Action::Revert,
            (Some(_), None) => Action::Recreate,
            (None, Some(live)) => match end {
                End::Unknown if !self.delete_added => return Action::KeepAdded,
                End::Revision(end) if live.create_revision > end => return Action::KeepAdded,
                _ => Action::Delete,
            },
        };
        let is_put_after = |revision: i64| live.is_some_and(|live| live.mod_revision > revision);
        let is_newer = match end {
            End::Unknown => write == Action::Revert,
            End::Revision(end) => is_put_after(end),
            // Versions are compared for equality, because a restored cluster may have reused revisions.
            End::Recorded => after != live.map_or(After::Deleted, After::Put),
        };
        if states.live_lease().is_some() && self.live_leases != Some(LiveLeases::Overwrite) {
            Action::KeepLeased
        } else if is_newer && self.newer != Some(Newer::Overwrite) {
            Action::KeepNewer
        } else if is_expired && self.expired_leases != Some(ExpiredLeases::Detach) {
            Action::SkipExpired
        } else if self.previewed_revision.is_some_and(is_put_after) {
            Action::KeepChanged
        } else {
            write
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Action::*;
    use super::*;

    const GOOD: Version = version(2);
    const BAD: Version = version(5);
    const LATER: Version = version(9);

    const fn version(revision: u8) -> Version {
        Version { create_revision: 2, mod_revision: revision as i64, lease: 0, bytes: 1, digest: [revision; 16] }
    }

    fn states(good: Option<Version>, live: Option<Version>) -> States {
        States { good, after: After::Unknown, live, is_expired: false }
    }

    #[test]
    fn recorded_mistake_is_reverted_unless_key_changed_again() {
        let overwrite = Rules { newer: Some(Newer::Overwrite), ..Rules::default() };
        for (good, after, live, wanted) in [
            (Some(GOOD), After::Deleted, None, [Recreate, Recreate]),
            (Some(GOOD), After::Deleted, Some(LATER), [KeepNewer, Revert]),
            (Some(GOOD), After::Recreated, None, [KeepNewer, Recreate]),
            (Some(GOOD), After::Recreated, Some(Version { mod_revision: 9, ..GOOD }), [Unchanged, Unchanged]),
            (Some(GOOD), After::Put(BAD), Some(BAD), [Revert, Revert]),
            (Some(GOOD), After::Put(BAD), Some(Version { mod_revision: 5, ..LATER }), [KeepNewer, Revert]),
            (Some(GOOD), After::Put(BAD), None, [KeepNewer, Recreate]),
            (None, After::Put(BAD), Some(BAD), [Delete, Delete]),
            (None, After::Put(BAD), Some(LATER), [KeepNewer, Delete]),
            (None, After::Put(BAD), None, [Unchanged, Unchanged]),
        ] {
            let states = States { after, ..states(good, live) };
            let actions = [Rules::default(), overwrite].map(|rules| rules.decide(End::Recorded, states));
            assert_eq!(actions, wanted, "{states:?}");
        }
    }

    #[test]
    fn existing_key_is_only_touched_up_to_a_known_end() {
        for (good, live, wanted) in [
            (Some(GOOD), None, [Recreate, Recreate]),
            (Some(GOOD), Some(BAD), [KeepNewer, Revert]),
            (Some(GOOD), Some(LATER), [KeepNewer, KeepNewer]),
            (None, Some(BAD), [KeepAdded, Delete]),
            (None, Some(LATER), [KeepAdded, KeepNewer]),
            (None, Some(Version { create_revision: 9, ..LATER }), [KeepAdded, KeepAdded]),
        ] {
            let actions = [End::Unknown, End::Revision(5)].map(|end| Rules::default().decide(end, states(good, live)));
            assert_eq!(actions, wanted, "{good:?} {live:?}");
        }
    }

    #[test]
    fn key_with_live_lease_is_kept_despite_other_flags() {
        let (newer, expired_leases) = (Some(Newer::Overwrite), Some(ExpiredLeases::Detach));
        let keep = Rules { newer, expired_leases, delete_added: true, ..Rules::default() };
        let overwrite = Rules { live_leases: Some(LiveLeases::Overwrite), ..keep };
        let leased = |version, lease| Some(Version { lease, ..version });
        for (good, is_expired, live, wanted) in [
            (None, false, leased(BAD, 1), [KeepLeased, Delete]),
            (Some(GOOD), false, leased(BAD, 1), [KeepLeased, Revert]),
            (leased(GOOD, 1), false, None, [KeepLeased, Recreate]),
            (leased(GOOD, 1), false, Some(BAD), [KeepLeased, Revert]),
            (leased(GOOD, 1), false, leased(BAD, 1), [KeepLeased, Revert]),
            (leased(GOOD, 1), false, leased(GOOD, 2), [KeepLeased, Revert]),
            (leased(GOOD, 1), false, leased(GOOD, 1), [Unchanged, Unchanged]),
            (leased(GOOD, 1), true, leased(BAD, 2), [KeepLeased, Revert]),
            (leased(GOOD, 1), true, None, [Recreate, Recreate]),
        ] {
            let states = States { is_expired, ..states(good, live) };
            for end in [End::Unknown, End::Revision(5), End::Recorded] {
                assert_eq!([keep, overwrite].map(|rules| rules.decide(end, states)), wanted, "{end:?} {states:?}");
            }
        }
    }

    #[test]
    fn put_after_preview_is_kept_despite_other_flags() {
        let rules = Rules { delete_added: true, previewed_revision: Some(5), ..Rules::default() };
        let actions = [BAD, LATER].map(|live| rules.decide(End::Unknown, states(None, Some(live))));
        assert_eq!(actions, [Delete, KeepChanged]);
    }
}
