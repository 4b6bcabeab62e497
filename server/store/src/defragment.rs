//! Defragmentation: reclaims the disk space of compacted rows.

use std::time::Instant;

use bytes::Bytes;
use quorate_format::go_size::format_size;

use super::{
    Error, Store,
    backend::{Batch, Family},
    size,
    state::meta,
};

impl Store {
    /// Releases the disk space of compacted rows: RocksDB rewrites its files, and [`Size::total`](crate::Size::total)
    /// becomes [`Size::in_use`](crate::Size::in_use). Blocks until the rewrite is done.
    pub fn defragment(&self) -> Result<(), Error> {
        let started = Instant::now();
        let dir = self.shared.dir.as_ref().map(|dir| dir.lock().db_path()).unwrap_or_default();
        let before = self.size();
        tracing::info!(
            path = %dir.display(),
            current_db_size_bytes = before.total,
            current_db_size = format_size(before.total.unsigned_abs()),
            current_db_size_in_use_bytes = before.in_use,
            current_db_size_in_use = format_size(before.in_use.unsigned_abs()),
            "defragmenting"
        );
        self.shared.notify(|observer| observer.on_defragment(None));
        let defragmented = self.rewrite();
        let took = started.elapsed();
        self.shared.notify(|observer| observer.on_defragment(Some(took)));
        defragmented?;
        let after = self.size();
        tracing::info!(
            path = %dir.display(),
            current_db_size_bytes_diff = after.total - before.total,
            current_db_size_bytes = after.total,
            current_db_size = format_size(after.total.unsigned_abs()),
            current_db_size_in_use_bytes_diff = after.in_use - before.in_use,
            current_db_size_in_use_bytes = after.in_use,
            current_db_size_in_use = format_size(after.in_use.unsigned_abs()),
            ?took,
            "finished defragmenting directory"
        );
        Ok(())
    }

    fn rewrite(&self) -> Result<(), Error> {
        let backend = {
            let _guard = self.shared.lock_writer()?;
            let mut state = self.shared.write();
            state.total_bytes = size::in_use(state.rows_bytes);
            let applied = (Family::Meta, Bytes::from_static(meta::APPLIED.as_bytes()), Some(state.position_row()));
            state.backend.write(Batch { others: vec![applied], ..Default::default() })?;
            self.shared.publish(&state);
            state.backend.clone()
        };
        backend.compact()?;
        self.flush().map(drop)
    }
}
