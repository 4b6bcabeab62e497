//! Reassembles revisions from fragmented watch responses.

use quorate_proto::etcdserverpb::WatchResponse;
use quorate_proto::mvccpb::event::EventType;

use super::divergence::Divergence;
use super::revision::SourceRevision;

/// Assembles complete revisions from the responses of a watch on all keys.
#[derive(Debug)]
pub(super) struct RevisionAssembler {
    /// The last complete revision.
    last_complete: i64,
    /// An incomplete revision. Its other events come with the next response.
    partial: Option<SourceRevision>,
    /// Whether the watch may still skip its start revision. That happens if the revision only deleted keys, and a
    /// compaction at exactly that revision removed the tombstones.
    may_lack_first: bool,
}

/// Why a watch can't continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AssemblyError {
    #[error(transparent)]
    Diverged(#[from] Divergence),
    #[error("the watch was cancelled: {0}")]
    Cancelled(String),
    #[error("the watch has sent an event of revision {got} after revision {before}")]
    OutOfOrder { before: i64, got: i64 },
}

impl RevisionAssembler {
    /// `first` is the revision at which the watch begins.
    pub(super) fn new(first: i64) -> Self {
        Self { last_complete: first - 1, partial: None, may_lack_first: true }
    }

    /// Returns the revisions that this response completes. etcd splits a revision only across responses marked as
    /// fragments.
    pub(super) fn push(&mut self, response: WatchResponse) -> Result<Vec<SourceRevision>, AssemblyError> {
        let WatchResponse { canceled, compact_revision, cancel_reason, fragment, events, .. } = response;
        if canceled {
            return Err(match compact_revision {
                0 => AssemblyError::Cancelled(cancel_reason),
                compacted => Divergence::Compacted { revision: self.last_complete + 1, compacted }.into(),
            });
        }
        let mut complete = Vec::new();
        for event in events {
            let kind = event.r#type();
            let pair = event.kv.unwrap_or_default();
            let mut revision = match self.partial.take() {
                Some(partial) if partial.number == pair.mod_revision => partial,
                partial => {
                    if let Some(partial) = partial {
                        self.last_complete = partial.number;
                        complete.push(partial);
                    }
                    self.start_revision(pair.mod_revision)?
                }
            };
            match kind {
                EventType::Put => revision.put(pair),
                EventType::Delete => revision.delete(pair.key),
            }
            self.partial = Some(revision);
        }
        if !fragment && let Some(partial) = self.partial.take() {
            self.last_complete = partial.number;
            complete.push(partial);
        }
        Ok(complete)
    }

    fn start_revision(&mut self, number: i64) -> Result<SourceRevision, AssemblyError> {
        let may_lack = std::mem::take(&mut self.may_lack_first);
        match number - self.last_complete {
            1 => Ok(SourceRevision::new(number)),
            2 if may_lack => Ok(SourceRevision::new(number)),
            gap if gap > 1 => Err(Divergence::Skipped { before: self.last_complete, got: number }.into()),
            _ => Err(AssemblyError::OutOfOrder { before: self.last_complete, got: number }),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::mvccpb::{Event, KeyValue};

    use super::*;

    fn response(fragment: bool, events: &[(i64, &'static str)]) -> WatchResponse {
        let event = |&(mod_revision, key): &(i64, &'static str)| Event {
            kv: Some(KeyValue { key: key.into(), mod_revision, ..KeyValue::default() }),
            ..Event::default()
        };
        WatchResponse { fragment, events: events.iter().map(event).collect(), ..WatchResponse::default() }
    }

    fn numbers(revisions: &[SourceRevision]) -> Vec<(i64, usize)> {
        revisions.iter().map(|revision| (revision.number, revision.operations())).collect()
    }

    #[test]
    fn fragmented_revision_completes_with_last_fragment() {
        let mut assembler = RevisionAssembler::new(5);
        let revisions = assembler.push(response(false, &[(5, "a"), (6, "b"), (6, "c")])).unwrap();
        assert_eq!(numbers(&revisions), [(5, 1), (6, 2)]);
        let revisions = assembler.push(response(true, &[(7, "a"), (8, "b")])).unwrap();
        assert_eq!(numbers(&revisions), [(7, 1)]);
        assert!(assembler.push(response(true, &[(8, "c")])).unwrap().is_empty());
        assert_eq!(numbers(&assembler.push(response(false, &[(8, "d"), (9, "a")])).unwrap()), [(8, 3), (9, 1)]);
        assert!(assembler.push(response(false, &[])).unwrap().is_empty());
    }

    #[test]
    fn skipped_or_out_of_order_revision_is_detected() {
        let mut assembler = RevisionAssembler::new(5);
        assert_eq!(numbers(&assembler.push(response(false, &[(6, "a")])).unwrap()), [(6, 1)]);
        let skipped = assembler.push(response(false, &[(8, "a")])).unwrap_err();
        assert_eq!(skipped, Divergence::Skipped { before: 6, got: 8 }.into());
        assert!(matches!(
            RevisionAssembler::new(5).push(response(false, &[(7, "a")])),
            Err(AssemblyError::Diverged(_))
        ));
        assert!(matches!(
            RevisionAssembler::new(5).push(response(false, &[(4, "a")])),
            Err(AssemblyError::OutOfOrder { .. })
        ));
    }

    #[test]
    fn compaction_of_next_revision_is_reported_as_divergence() {
        let canceled = WatchResponse { canceled: true, compact_revision: 9, ..WatchResponse::default() };
        let error = RevisionAssembler::new(5).push(canceled).unwrap_err();
        assert_eq!(error, Divergence::Compacted { revision: 5, compacted: 9 }.into());
    }
}
