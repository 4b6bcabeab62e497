//! Builds the simulator from a copy of the checkout that has all mutants. The copy and its build are kept in the cache,
//! so that the next run compiles only what has changed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::paths::Paths;
use crate::run::{self, Failure};
use crate::{build, sources};

/// Builds a simulator with the file contents in `contents`, keyed by path relative to the checkout. Returns the
/// binary's path.
pub fn build(paths: &Paths, contents: &BTreeMap<PathBuf, String>, binary: &str) -> Result<PathBuf, Failure> {
    let dir = paths.cache.join("mutants");
    // Use a separate target directory, or cargo would confuse the copy's crates with the checkout's.
    let copy = Paths { checkout: dir.join("source"), cache: paths.cache.clone(), target: dir.join("target") };
    update(&paths.checkout, &copy.checkout, contents)?;
    let arguments = ["build", "--workspace", "--message-format=json-render-diagnostics", "--bin", binary];
    let messages = run::output(run::cargo(&copy, &arguments))?;
    build::executables(&messages).pop().ok_or_else(|| Failure("cargo reports no executable".into()))
}

/// Syncs `copy` with the checkout, overridden by `contents`. Leaves unchanged files untouched, so that cargo doesn't
/// recompile them.
fn update(checkout: &Path, copy: &Path, contents: &BTreeMap<PathBuf, String>) -> Result<(), Failure> {
    let copying = |file: &Path| Failure::io(format!("copying {}", file.display()));
    let files = sources::list(checkout)?;
    for file in &files {
        let target = copy.join(file);
        let wanted = match contents.get(file) {
            Some(text) => text.clone().into_bytes(),
            None => std::fs::read(checkout.join(file)).map_err(copying(file))?,
        };
        if std::fs::read(&target).is_ok_and(|present| present == wanted) {
            continue;
        }
        let dir = target.parent().unwrap_or(copy);
        std::fs::create_dir_all(dir).map_err(copying(file))?;
        std::fs::write(&target, wanted).map_err(copying(file))?;
    }
    // Remove stale files, or a moved module would exist twice.
    for gone in sources::list(copy)?.difference(&files) {
        std::fs::remove_file(copy.join(gone)).map_err(Failure::io(format!("removing {}", gone.display())))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_syncs_copy_without_touching_unchanged_files() {
        let dir = tempfile::tempdir().unwrap();
        let (checkout, copy) = (dir.path().join("checkout"), dir.path().join("copy"));
        std::fs::create_dir_all(checkout.join("a")).unwrap();
        for file in ["a/same", "a/changed", "moved"] {
            std::fs::write(checkout.join(file), "old").unwrap();
        }
        update(&checkout, &copy, &BTreeMap::new()).unwrap();
        let written = |file: &str| std::fs::metadata(copy.join(file)).unwrap().modified().unwrap();
        let before = written("a/same");
        std::fs::rename(checkout.join("moved"), checkout.join("a/moved")).unwrap();
        update(&checkout, &copy, &BTreeMap::from([(PathBuf::from("a/changed"), "new".to_owned())])).unwrap();
        assert_eq!(written("a/same"), before);
        assert_eq!(std::fs::read_to_string(copy.join("a/changed")).unwrap(), "new");
        assert_eq!(sources::list(&copy).unwrap(), sources::list(&checkout).unwrap());
    }
}
