//! Finds the recorded changes of a mistake, and those after it. Recoveries may lie between the last good state and
//! the running cluster, so both can span several timelines. The writes that a recovery has abandoned belong to neither.

use crate::changes::{ChunkStore, RecoveryTarget};
use crate::restore::{self, Replay, ReplayBase, Segment};
use crate::timeline::tree::Descendant;

const END_OF_LOG: RecoveryTarget = RecoveryTarget::Revision(i64::MAX);

pub struct Mistake {
    /// One for each timeline, from that of the last good state to that of the running cluster.
    segments: Vec<Segment>,
    /// The segment in which the mistake ends.
    last: usize,
    until: RecoveryTarget,
}

impl Mistake {
    /// `descendants` lead from the timeline of the `good` state to the running cluster.
    pub fn new(good: ChunkStore, descendants: &[Descendant<'_>], until: RecoveryTarget) -> Self {
        let mut running = Segment::new(good, 0);
        let mut segments = running.descend(descendants);
        segments.push(Segment { target: END_OF_LOG, ..running });
        let has_begun = |(_, origin, _): &&Descendant<'_>| match until {
            RecoveryTarget::Revision(revision) => origin.first_revision < revision,
            RecoveryTarget::UnixMs(unix_ms) => origin.time.as_millisecond() <= unix_ms,
        };
        Self { segments, last: descendants.iter().take_while(has_begun).count(), until }
    }

    /// Returns the segments from the `good` revision to the end of the mistake, and those from that end on. The first of
    /// the latter must start where the replay of the former has ended.
    pub(super) async fn split(self, good: i64) -> Result<(Vec<Segment>, Vec<Segment>), restore::Error> {
        let Self { mut segments, mut last, until } = self;
        segments[0].after = good;
        // The good state is one that a recovery has abandoned, so the running cluster doesn't continue it.
        if matches!(segments[0].target, RecoveryTarget::Revision(fork) if fork < good) {
            segments.truncate(1);
            (segments[0].target, last) = (END_OF_LOG, 0);
        }
        let later = segments.split_off(last);
        let target = clamp(&later[0], until).await?;
        segments.push(Segment { target, last_rows: None, ..later[0].clone() });
        Ok((segments, later))
    }
}

/// Returns `until`, or the end of the `segment` if that is earlier.
async fn clamp(segment: &Segment, until: RecoveryTarget) -> Result<RecoveryTarget, restore::Error> {
    let fork = match segment.target {
        RecoveryTarget::Revision(fork) if segment.target != END_OF_LOG => fork,
        _ => return Ok(until),
    };
    let revision = match until {
        RecoveryTarget::Revision(revision) => revision,
        RecoveryTarget::UnixMs(_) => {
            let base = ReplayBase::from_revision(segment.after);
            match Replay::open(segment.chunk_store.clone(), &base, until).await?.dry_run().await {
                Err(restore::Error::ChangesMissing(reached)) if reached.revision >= fork => fork,
                result => result?.revision,
            }
        }
    };
    Ok(RecoveryTarget::Revision(revision.min(fork)))
}
