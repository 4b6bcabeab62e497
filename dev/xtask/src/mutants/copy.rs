//! Builds the simulator from a copy of the checkout that has all mutants. The copy and its build are kept in the cache, so that the next run
//! compiles only what has changed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::place::Place;
use crate::run::{self, Failure};
use crate::{build, sources};

/// Builds the simulator with other `texts` for some files, which are named relative to the checkout. Returns the program's path.
pub fn build(place: &Place, texts: &BTreeMap<PathBuf, String>) -> Result<PathBuf, Failure> {
    let folder = place.cache.join("mutants");
    // The usual target directory belongs to the checkout: cargo takes the crates of a copy for those of the checkout.
    let copy = Place { checkout: folder.join("source"), cache: place.cache.clone(), target: folder.join("target") };
    update(&place.checkout, &copy.checkout, texts)?;
    let arguments = ["build", "--workspace", "--message-format=json-render-diagnostics", "--bin", "quorate-simulator"];
    let messages = run::output(run::cargo(&copy, &arguments))?;
    build::executables(&messages).pop().ok_or_else(|| Failure("cargo reports no executable".into()))
}

/// Makes a copy equal to the checkout, except for the `texts`. Doesn't write files that are equal already, because cargo would compile them
/// again.
fn update(checkout: &Path, copy: &Path, texts: &BTreeMap<PathBuf, String>) -> Result<(), Failure> {
    let copying = |file: &Path| Failure::io(format!("copying {}", file.display()));
    let files = sources::list(checkout)?;
    for file in &files {
        let target = copy.join(file);
        let wanted = match texts.get(file) {
            Some(text) => text.clone().into_bytes(),
            None => std::fs::read(checkout.join(file)).map_err(copying(file))?,
        };
        if std::fs::read(&target).is_ok_and(|present| present == wanted) {
            continue;
        }
        let folder = target.parent().unwrap_or(copy);
        std::fs::create_dir_all(folder).map_err(copying(file))?;
        std::fs::write(&target, wanted).map_err(copying(file))?;
    }
    // A module that has moved must not be there twice.
    for gone in sources::list(copy)?.difference(&files) {
        std::fs::remove_file(copy.join(gone)).map_err(Failure::io(format!("removing {}", gone.display())))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_gets_the_changes_and_keeps_equal_files() {
        let folder = tempfile::tempdir().unwrap();
        let (checkout, copy) = (folder.path().join("checkout"), folder.path().join("copy"));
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
