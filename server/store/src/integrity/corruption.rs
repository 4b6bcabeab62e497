//! Tracks corruption found in the store's files.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::error::Error;
use crate::index_log::LogDir;
use crate::kv::row::RowKey;

/// Records the first corruption that is found and notifies waiters. Clones share the same state.
#[derive(Debug, Clone)]
pub struct CorruptionTracker {
    found: Arc<watch::Sender<Option<RecordedError>>>,
    /// Recovery relies on the next start to find the corruption again, so that start must read all rows.
    index_log: Arc<Mutex<Option<LogDir>>>,
}

#[derive(Debug, Clone)]
struct RecordedError {
    reason: String,
    /// True for an I/O error on a read, which may be transient.
    may_be_transient: bool,
}

impl Default for CorruptionTracker {
    fn default() -> Self {
        Self { found: Arc::new(watch::Sender::new(None)), index_log: Arc::default() }
    }
}

impl CorruptionTracker {
    /// Records `error` if it indicates corrupt or unreadable files. The first error wins, except that corruption
    /// replaces a possibly transient read error.
    pub fn report(&self, error: &Error) {
        let is_data_loss = error.is_data_loss();
        if (is_data_loss || error.is_unreadable()) && self.record(quorate_format::error_chain(error), !is_data_loss) {
            tracing::error!(error = error as &dyn std::error::Error, "the store of this member is corrupt");
            self.index_log.lock().iter().for_each(|index_log| index_log.clear(None));
        }
    }

    /// Reports that the key index has a row that the backend lacks, and returns that error.
    pub(crate) fn missing_row(&self, key: RowKey) -> Error {
        let error = Error::Corrupt(format!("row {key:?} is in the index but not stored"));
        self.report(&error);
        error
    }

    pub(crate) fn set_index_log(&self, index_log: Option<LogDir>) {
        *self.index_log.lock() = index_log;
    }

    /// Records an error. Returns false if an earlier error takes precedence.
    fn record(&self, reason: String, may_be_transient: bool) -> bool {
        self.found.send_if_modified(|found| {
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
        self.found.borrow().as_ref().is_some_and(|found| found.may_be_transient)
    }

    /// Clears the recorded error after it proved transient.
    pub fn clear(&self) {
        self.found.send_replace(None);
    }

    pub fn reason(&self) -> Option<String> {
        self.found.borrow().as_ref().map(|found| found.reason.clone())
    }

    /// Waits until corruption is found, and returns its description.
    pub async fn wait(&self) -> String {
        match self.found.subscribe().wait_for(Option::is_some).await.map(|found| found.clone()) {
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
