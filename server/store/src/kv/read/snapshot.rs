//! A snapshot of the rows that can outlive the call that took it.

use std::sync::Arc;

use bytes::Bytes;

use crate::backend::{Backend, SizeCheck, View};
use crate::error::Error;
use crate::kv::revision::Revision;
use crate::kv::row::RowKey;
use crate::shared::Shared;
use crate::state::State;

type BoxedView<'a> = Box<dyn View + 'a>;

self_cell::self_cell! {
    struct OwnedView {
        owner: Arc<dyn Backend>,
        #[covariant]
        dependent: BoxedView,
    }
}

/// Keeps its database open, so dropping it may block.
pub(super) struct Snapshot {
    view: OwnedView,
    shared: Arc<Shared>,
}

impl Snapshot {
    /// The state is locked, so the snapshot has every row to which the index refers at this revision.
    pub fn new(shared: &Arc<Shared>, state: &State) -> Self {
        shared.notify(|observer| observer.on_read_snapshot(true));
        Self { view: OwnedView::new(state.backend.clone(), |backend| backend.snapshot()), shared: shared.clone() }
    }

    pub fn rows(&self, revisions: &[Revision], check: &SizeCheck<'_>) -> Result<Vec<Bytes>, Error> {
        self.read(revisions, |view, keys| view.checked_rows(keys, check))
    }

    pub fn page(&self, revisions: &[Revision]) -> Result<Vec<Bytes>, Error> {
        self.read(revisions, |view, keys| view.streamed_rows(keys))
    }

    fn read(
        &self,
        revisions: &[Revision],
        read: impl FnOnce(&dyn View, &[RowKey]) -> Result<Vec<Option<Bytes>>, Error>,
    ) -> Result<Vec<Bytes>, Error> {
        let keys: Vec<RowKey> = revisions.iter().map(|revision| RowKey::put(*revision)).collect();
        let rows = read(&**self.view.borrow_dependent(), &keys)?;
        let missing = |key: &RowKey| self.shared.options.corruption.missing_row(*key);
        rows.into_iter().zip(&keys).map(|(row, key)| row.ok_or_else(|| missing(key))).collect()
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        self.shared.notify(|observer| observer.on_read_snapshot(false));
    }
}
