//! Partial writes: key rows that are stored before the write batch that completes their revision.
//!
//! One request can change more than fits into memory. The writer then stores the rows in parts, while it keeps the
//! state locked. A flush or a checkpoint can still capture such a part. So each part has a marker, and opening a store
//! removes the marked rows. Replay writes them again.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_machine::mark;

use crate::backend::{Backend, Batch, Family, View};
use crate::error::Error;
use crate::kv::row::RowKey;
use crate::state::meta;

/// Contains the first revision whose rows the stored applied position doesn't cover. This row is the last of
/// [`Family::Key`]. Releases before 0.2.0 can't parse it there, and so never serve a part of a revision.
const MARKER: &[u8] = b"\xffpartial";
const REMOVED_ROWS_PER_BATCH: usize = 1 << 16;

/// Stores `rows`, and marks all rows from revision `first` on as partial.
pub(crate) fn write(backend: &dyn Backend, first: i64, rows: Vec<(RowKey, Bytes)>) -> Result<(), Error> {
    let marker = (Family::Key, Bytes::from_static(MARKER), Some(meta::encode_number(first)));
    backend.write(Batch { rows, removed: Vec::new(), others: vec![marker] })
}

/// Makes `batch` remove the marker.
pub(crate) fn unmark(batch: &mut Batch) {
    batch.others.push((Family::Key, Bytes::from_static(MARKER), None));
}

/// Returns the key at which the partial rows start, if there are any.
pub(crate) fn start(view: &dyn View) -> Result<Option<[u8; 8]>, Error> {
    let marker = view.get(Family::Key, MARKER)?;
    marker.map(|first| meta::decode_number("partial", &first).map(RowKey::bound)).transpose()
}

/// Removes the partial rows, and then the marker.
pub(crate) fn remove(backend: &dyn Backend) -> Result<(), Error> {
    let Some(mut from) = start(backend)?.map(Vec::from) else { return Ok(()) };
    mark!("store: partly written revision is removed");
    tracing::info!("removing the rows of a partly written revision");
    loop {
        let mut batch = Batch::default();
        backend.scan(Family::Key, &from, Some(MARKER), &mut |key, _| {
            batch.removed.extend(RowKey::parse(key));
            if batch.removed.len() < REMOVED_ROWS_PER_BATCH {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        let Some(last) = batch.removed.last() else {
            unmark(&mut batch);
            return backend.write(batch);
        };
        from = last.as_bytes().to_vec();
        backend.write(batch)?;
    }
}
