//! Reads and writes files, with errors that name them.

use std::path::Path;

use crate::run::Failure;

/// Creates the directory and its parents unless they exist.
pub fn create_dir(path: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(path).map_err(Failure::io(format!("creating {}", path.display())))
}

pub fn remove_dir(path: &Path) -> Result<(), Failure> {
    std::fs::remove_dir_all(path).map_err(Failure::io(format!("removing {}", path.display())))
}

pub fn read(path: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(path).map_err(Failure::io(format!("reading {}", path.display())))
}

pub fn read_bytes(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(Failure::io(format!("reading {}", path.display())))
}

/// Writes the file, and creates its directory if that is missing.
pub fn write(path: &Path, text: impl AsRef<[u8]>) -> Result<(), Failure> {
    path.parent().map_or(Ok(()), create_dir)?;
    std::fs::write(path, text).map_err(Failure::io(format!("writing {}", path.display())))
}

/// Copies the file with its permissions, and creates the directory of `to` if that is missing. Returns the number of
/// bytes.
pub fn copy(from: &Path, to: &Path) -> Result<u64, Failure> {
    to.parent().map_or(Ok(()), create_dir)?;
    std::fs::copy(from, to).map_err(Failure::io(format!("copying {} to {}", from.display(), to.display())))
}

/// Returns the sorted names in the directory.
pub fn names(dir: &Path) -> Result<Vec<String>, Failure> {
    let listing = || format!("listing {}", dir.display());
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(Failure::io(listing()))? {
        names.push(entry.map_err(Failure::io(listing()))?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}
