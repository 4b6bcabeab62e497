use std::io;
use std::path::{Path, PathBuf};

use quorate_format::go_size::format_size;

/// Reasons why copying a member fails.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{} doesn't exist: only a data directory with Quorate's store can be repaired", .0.display())]
    NoStore(PathBuf),
    #[error("--wal-dir {} has no WAL", .0.display())]
    NoWal(PathBuf),
    #[error("could not read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} is neither a file nor a directory: move it out of the data directory", .0.display())]
    SpecialFile(PathBuf),
    #[error("{} is nested too deeply, or is one of too many files: look for symbolic links that lead elsewhere", .0.display())]
    TraversalLimit(PathBuf),
    #[error("--output-dir {} and the member's own directories must not be inside each other", .0.display())]
    Nested(PathBuf),
    #[error("--output-dir {} is not an empty directory: name a new one, or move its content away", .0.display())]
    NotEmpty(PathBuf),
    #[error(
        "the copy needs {}, but {} has only {} free: name an --output-dir on another disk",
        format_size(*wanted_bytes), path.display(), format_size(*free_bytes)
    )]
    NoSpace { path: PathBuf, free_bytes: u64, wanted_bytes: u64 },
    #[error("could not copy {} to {}", from.display(), to.display())]
    Copy { from: PathBuf, to: PathBuf, source: io::Error },
    #[error("could not write {}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("the store ends at entry {applied}, but the WAL begins only at entry {first}")]
    StoreTooOld { applied: u64, first: u64 },
    #[error(transparent)]
    Output(#[from] crate::Error),
}

impl Error {
    pub(super) fn read(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Read { path: path.to_owned(), source }
    }

    pub(super) fn write(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Write { path: path.to_owned(), source }
    }
}
