//! Fsyncs directories.

use std::fs::File;
use std::io;
use std::path::Path;

/// Fsyncs the parent directory of `path`, so that its creation, rename or removal survives a power loss.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    sync(parent(path))
}

pub(crate) fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Returns the directory that contains `path`. For a bare file name, that is `.`.
pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
