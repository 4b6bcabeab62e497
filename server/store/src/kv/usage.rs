//! Sums up the keys by prefix. The index has all sizes, so this reads no rows.

use std::ops::ControlFlow;
use std::path::Path;

use quorate_proto::insight::UsageResponse;
use quorate_usage::TreeBuilder;

use super::index::{Index, KeyRange, Usage};
use crate::snapshot::store_dir::StoreDir;
use crate::{Error, Options, Store, open};

/// Number of rows after which a walk unlocks the state.
const ROWS_PER_LOCK: usize = 1024;
/// Copying this much of a key counts as one more row.
const KEY_BYTES_PER_ROW: usize = 256;

impl Store {
    /// Returns the tree of the keys in `ranges`, which must be ascending and disjoint. Call it on a blocking thread.
    ///
    /// Concurrent writes don't change the result. A concurrent compaction shows in the keys that are visited after it.
    pub fn usage(&self, ranges: Vec<KeyRange>, mut tree: TreeBuilder) -> UsageResponse {
        let revision = self.revision();
        for mut range in ranges {
            loop {
                let batch = self.usage_batch(&range, revision);
                let Some((last, _)) = batch.last() else { break };
                range = range.after(last);
                batch.iter().for_each(|(key, usage)| tree.add(key, *usage));
            }
        }
        UsageResponse { revision, root: Some(tree.finish()), is_partial: false }
    }

    /// Copies the first keys of a range, so that the tree is built without the lock.
    fn usage_batch(&self, range: &KeyRange, revision: i64) -> Vec<(Vec<u8>, Usage)> {
        let (mut batch, mut cost) = (Vec::with_capacity(ROWS_PER_LOCK), 0);
        let state = self.shared.read();
        let at = revision.max(state.compacted);
        state.index.visit_rows(range, |rows| {
            batch.push((rows.key.to_vec(), rows.usage(at, state.compacted)));
            cost += rows.count() + rows.key.len() / KEY_BYTES_PER_ROW;
            if cost < ROWS_PER_LOCK { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        batch
    }
}

/// Returns the tree of a stopped member's store, and changes no file.
pub fn of_dir(dir: &Path, tree: TreeBuilder) -> Result<UsageResponse, Error> {
    let options = Options::default();
    let rows = StoreDir::find_db_path(options.engine.disk(), dir)?;
    let state = open::restore(options.engine.open_read_only(&rows, &options)?, &options)?;
    Ok(of_index(&state.index, state.revision, state.compacted, tree))
}

/// Returns the tree of an index that no writer waits for.
pub fn of_index(index: &Index, revision: i64, compacted: i64, mut tree: TreeBuilder) -> UsageResponse {
    let range = KeyRange::with_prefix(tree.prefix());
    index.visit_rows(&range, |rows| {
        tree.add(rows.key, rows.usage(revision, compacted));
        ControlFlow::Continue(())
    });
    UsageResponse { revision, root: Some(tree.finish()), is_partial: false }
}
