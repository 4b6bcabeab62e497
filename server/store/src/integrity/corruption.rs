//! Tracks corruption found in the store's files.

use std::sync::Arc;

use tokio::sync::watch;

use crate::error::Error;

/// Records the first corruption that is found and notifies waiters. Clones share the same state.
#[derive(Debug, Clone)]
pub struct CorruptionTracker(Arc<watch::Sender<Option<RecordedError>>>);

#[derive(Debug, Clone)]
struct RecordedError {
    reason: String,
    /// True for an I/O error on a read, which may be transient.
    may_be_transient: bool,
}

impl Default for CorruptionTracker {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl CorruptionTracker {
    /// Records `error` if it indicates corrupt or unreadable files. The first error wins, except that corruption
    /// replaces a possibly transient read error.
    pub fn report(&self, error: &Error) {
        let is_data_loss = error.is_data_loss();
        if (is_data_loss || error.is_unreadable()) && self.record(quorate_format::error_chain(error), !is_data_loss) {
            tracing::error!(error = error as &dyn std::error::Error, "the store of this member is corrupt");
        }
    }

    /// Records an error. Returns false if an earlier error takes precedence.
    fn record(&self, reason: String, may_be_transient: bool) -> bool {
        self.0.send_if_modified(|found| {
            let is_new = found.as_ref().is_none_or(|found| found.may_be_transient && !may_be_transient);
            if is_new {
                *found = Some(RecordedError { reason, may_be_transient });
            }
            is_new
        })
    }

    /// Returns whether the recorded error is only an I/O error on a read. The caller should retry before it discards
    /// the store.
    pub fn may_be_transient(&self) -> bool {
        self.0.borrow().as_ref().is_some_and(|found| found.may_be_transient)
    }

    /// Clears the recorded error after it proved transient.
    pub fn clear(&self) {
        self.0.send_replace(None);
    }

    pub fn reason(&self) -> Option<String> {
        self.0.borrow().as_ref().map(|found| found.reason.clone())
    }

    /// Waits until corruption is found, and returns its description.
    pub async fn wait(&self) -> String {
        match self.0.subscribe().wait_for(Option::is_some).await.map(|found| found.clone()) {
            Ok(Some(found)) => found.reason,
            // Unreachable: the channel can't close, because `self` holds its sender.
            _ => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracker_keeps_first_error_but_corruption_replaces_transient_one() {
        let corruption = CorruptionTracker::default();
        assert!(!corruption.may_be_transient());
        for (reason, may_be_transient, is_new) in
            [("unreadable", true, true), ("again", true, false), ("corrupt", false, true), ("unreadable", true, false)]
        {
            assert_eq!(corruption.record(reason.to_owned(), may_be_transient), is_new, "{reason}");
        }
        assert_eq!((corruption.reason().as_deref(), corruption.may_be_transient()), (Some("corrupt"), false));
    }
}
