//! Swaps a member's old files for the converted ones.
//!
//! Each conversion has one rename as its commit point. Before it, the old server can start on the directory. After it,
//! [`resume`] completes the swap, also after a crash. Meanwhile the marker is at `member/snap/db`, so etcd can't start
//! on a mix of old and new files.

use std::path::Path;

use quorate_format::position::Position;
use quorate_format::wal::SegmentName;
use quorate_member::data_dir::DataDir;
use quorate_member::marker;

use crate::files::{self, Files};
use crate::{Error, Layout};

/// Commits an import whose store and segment are durable.
pub(crate) fn import(data_dir: &DataDir, layout: &Layout, keeps_database: bool) -> Result<(), Error> {
    let (database, kept) = (layout.database(), layout.database_before_import());
    layout.files().remove(&kept)?;
    layout.files().remove(&layout.wal_before_import())?;
    layout.files().rename(&layout.partial_store(), &layout.staged_store())?;
    // With a link, the marker replaces the database atomically. Some file systems have no links.
    if keeps_database && layout.options.disk.link(&database, &kept).is_err() {
        layout.files().rename(&database, &kept)?;
    }
    layout.files().write(&database, marker::CONTENT.as_bytes())?;
    resume(data_dir, layout)
}

/// Commits a revert whose database, `.snap` file and segment are durable. `last` is the last entry that follows
/// Quorate's rules.
pub(crate) fn revert(data_dir: &DataDir, layout: &Layout, last: Position) -> Result<(), Error> {
    layout.files().remove(&layout.member_before_revert())?;
    layout.files().remove(&layout.wal_before_revert())?;
    layout.files().create_dir(&layout.member_before_revert())?;
    layout.files().write(&layout.last_reverted(), last.to_string().as_bytes())?;
    write_marker(data_dir)?;
    layout.files().rename(&layout.partial_database(), &layout.staged_database())?;
    resume(data_dir, layout)
}

/// Completes a committed conversion, and removes the files of an uncommitted one. Idempotent.
pub(crate) fn resume(data_dir: &DataDir, layout: &Layout) -> Result<(), Error> {
    if is_committed(layout) {
        // A killed process may not have fsynced its last rename. No later step may become durable without it.
        for path in [layout.database(), layout.store(), layout.staged_segment()] {
            if path.parent().is_some_and(Path::exists) {
                layout.files().sync_parent(&path)?;
            }
        }
    }
    if layout.staged_database().exists() {
        swap_wal(layout, &layout.wal_before_revert())?;
        layout.files().remove(&data_dir.reserve())?;
        let kept = layout.member_before_revert();
        data_dir
            .state_paths()
            .filter(|path| path.exists())
            .try_for_each(|path| layout.files().move_into(&path, &kept))?;
        layout.files().rename(&layout.staged_database(), &layout.database())?;
    } else if is_committed(layout) {
        swap_wal(layout, &layout.wal_before_import())?;
        layout.files().rename(&layout.staged_store(), &layout.store())?;
    }
    abort(layout)
}

/// Removes the files of a conversion, unless it is committed.
pub(crate) fn abort(layout: &Layout) -> Result<(), Error> {
    if is_committed(layout) {
        return Ok(());
    }
    let staged = [layout.staged_store(), layout.partial_store(), layout.partial_database(), layout.staged_segment()];
    staged.iter().filter(|path| path.exists()).try_for_each(|path| layout.files().remove(path))
}

fn is_committed(layout: &Layout) -> bool {
    layout.staged_database().exists() || layout.staged_store().exists() && !marker::is_database(&layout.database())
}

/// Moves the old segments to `kept`, one by one, because the WAL directory may be a mount point.
fn swap_wal(layout: &Layout, kept: &Path) -> Result<(), Error> {
    let (dir, staged) = (&layout.wal_dir, layout.staged_segment());
    if !staged.exists() {
        // Without either, this isn't the WAL directory with which the conversion started.
        return if kept.exists() { Ok(()) } else { Err(Error::NoWal(dir.clone())) };
    }
    layout.files().create_dir(kept)?;
    files::with_extension(dir, "wal")?.iter().try_for_each(|segment| layout.files().move_into(segment, kept))?;
    files::with_extension(dir, "tmp")?.iter().try_for_each(|path| layout.files().remove(path))?;
    layout.files().rename(&staged, &dir.join(SegmentName::default().to_string()))
}

/// Creates the marker at `member/snap/db`, unless that file exists. Call it once the member has data.
pub fn write_marker(data_dir: &DataDir) -> Result<(), Error> {
    let path = data_dir.etcd_database();
    if !path.exists() {
        Files(data_dir.disk()).write(&path, marker::CONTENT.as_bytes())?;
    }
    Ok(())
}
