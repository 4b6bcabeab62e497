//! Lists the files that belong to the source.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::run::Failure;

/// Directories and files that aren't part of the source.
const SKIPPED: [&str; 4] = [".git", "target", "bin", ".cache"];
/// Extension of members' data directories, which `make run` creates in the checkout.
const DATA: &str = "etcd";

/// Returns the paths of all source files, relative to the checkout.
pub fn list(checkout: &Path) -> Result<BTreeSet<PathBuf>, Failure> {
    let mut files = BTreeSet::new();
    collect(checkout, Path::new(""), &mut files)?;
    Ok(files)
}

fn collect(checkout: &Path, dir: &Path, files: &mut BTreeSet<PathBuf>) -> Result<(), Failure> {
    let listing = || format!("listing {}", checkout.join(dir).display());
    for entry in std::fs::read_dir(checkout.join(dir)).map_err(Failure::io(listing()))? {
        let entry = entry.map_err(Failure::io(listing()))?;
        let (path, kind) = (dir.join(entry.file_name()), entry.file_type().map_err(Failure::io(listing()))?);
        if kind.is_symlink() || SKIPPED.iter().any(|skipped| path == Path::new(skipped)) {
            continue;
        }
        if !kind.is_dir() {
            files.insert(path);
        } else if path.extension().is_none_or(|extension| extension != DATA) {
            collect(checkout, &path, files)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_skips_build_output_git_and_data_dirs() {
        let checkout = tempfile::tempdir().unwrap();
        for file in ["a/bin/b.rs", "c.toml", "bin/etcd", "default.etcd/member/wal", ".git/config"] {
            let path = checkout.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let expected = BTreeSet::from(["a/bin/b.rs", "c.toml"].map(PathBuf::from));
        assert_eq!(list(checkout.path()).unwrap(), expected);
    }
}
