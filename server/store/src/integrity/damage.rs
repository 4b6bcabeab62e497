//! Records damage to the store's own files.

use std::sync::Arc;

use tokio::sync::watch;

use crate::error::Error;

/// The first damage that was found. All clones share it.
#[derive(Debug, Clone)]
pub struct Damage(Arc<watch::Sender<Option<FirstDamage>>>);

#[derive(Debug, Clone)]
struct FirstDamage {
    reason: String,
    /// Whether the disk only failed to read a file. Such an error may pass.
    may_pass: bool,
}

impl Default for Damage {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl Damage {
    /// Records `error` if it means that the store's files are damaged or unreadable. Keeps only the first such error, but damage
    /// replaces an error that may pass.
    pub fn note(&self, error: &Error) {
        let is_loss = error.is_loss();
        if (is_loss || error.is_unreadable()) && self.record(quorate_format::error_chain(error), !is_loss) {
            tracing::error!(error = error as &dyn std::error::Error, "the store of this member is damaged");
        }
    }

    /// Returns whether the record has changed.
    fn record(&self, reason: String, may_pass: bool) -> bool {
        self.0.send_if_modified(|found| {
            let is_new = found.as_ref().is_none_or(|found| found.may_pass && !may_pass);
            if is_new {
                *found = Some(FirstDamage { reason, may_pass });
            }
            is_new
        })
    }

    /// Returns whether the disk only failed to read a file. The caller should try again before it gives up the store.
    pub fn may_pass(&self) -> bool {
        self.0.borrow().as_ref().is_some_and(|found| found.may_pass)
    }

    /// Clears the record after an error has passed.
    pub fn forget(&self) {
        self.0.send_replace(None);
    }

    pub fn found(&self) -> Option<String> {
        self.0.borrow().as_ref().map(|found| found.reason.clone())
    }

    /// Waits until damage is found, and returns its description.
    pub async fn met(&self) -> String {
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
    fn damage_replaces_an_error_that_may_pass_and_nothing_else_does() {
        let damage = Damage::default();
        assert!(!damage.may_pass());
        for (reason, may_pass, is_new) in
            [("unreadable", true, true), ("again", true, false), ("corrupt", false, true), ("unreadable", true, false)]
        {
            assert_eq!(damage.record(reason.to_owned(), may_pass), is_new, "{reason}");
        }
        assert_eq!((damage.found().as_deref(), damage.may_pass()), (Some("corrupt"), false));
    }
}
