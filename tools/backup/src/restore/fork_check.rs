//! Checks that a member had the replayed writes when `--force-new-cluster` began a timeline.
//!
//! A deposed leader has proposals that the other members have replaced. Forcing it commits them, at revisions where the
//! store has other writes. Its timeline then doesn't continue what the store has.

use quorate_format::bbolt::Reader;
use quorate_format::hex;
use quorate_format::revision::{Revision, RevisionKey};
use sha2::{Digest, Sha256};

use super::{Error, Segment};
use crate::changes::RecoveryTarget;
use crate::timeline::LastRows;

/// The forced recoveries of a replay. Revisions only rise from one timeline to the next, so a row's revision tells to
/// which of them it belongs.
#[derive(Default)]
pub(super) struct ForkCheck(Vec<ForcedFork>);

struct ForcedFork {
    revision: i64,
    expected: LastRows,
    replayed: Sha256,
}

impl ForkCheck {
    /// Adds the rows of the `snapshot`. Without it, leaves out the forks that need those rows.
    pub fn new<'a>(segments: impl Iterator<Item = &'a Segment>, snapshot: Option<&Reader>) -> Result<Self, Error> {
        let (mut check, mut backup_revision) = (Self::default(), None);
        for segment in segments {
            let backup_revision = *backup_revision.get_or_insert(segment.after);
            if let (RecoveryTarget::Revision(revision), Some(expected)) = (segment.target, segment.last_rows.clone())
                && (snapshot.is_some() || expected.after >= backup_revision)
            {
                check.0.push(ForcedFork { revision, expected, replayed: Sha256::new() });
            }
        }
        if let Some((snapshot, after)) = snapshot.zip(check.0.iter().map(|fork| fork.expected.after).min())
            && let Some(keys) = snapshot.bucket(b"key")?
        {
            let mut rows = keys.rows_from(&Revision::new(after + 1, 0).to_bytes())?;
            while let Some(row) = rows.next()? {
                check.add(&row.key, &row.value);
            }
        }
        Ok(check)
    }

    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        for fork in &mut self.0 {
            let revisions = fork.expected.after + 1..=fork.revision;
            if RevisionKey::parse(key).is_ok_and(|key| revisions.contains(&key.revision.main)) {
                fork.replayed.update(value);
            }
        }
    }

    /// Checks the forks up to the revision `reached`.
    pub fn finish(self, reached: i64) -> Result<(), Error> {
        for ForcedFork { revision, expected, replayed } in self.0 {
            if revision <= reached && hex(&replayed.finalize()) != expected.sha256 {
                return Err(Error::Diverged(revision));
            }
        }
        Ok(())
    }
}
