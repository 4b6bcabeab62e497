//! Applies all mutants to the source, each behind a runtime switch.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::mutant::Mutant;
use crate::run::Failure;

const FOLDER: &str = "server/simulator/mutants";

/// The environment variable that selects the active mutant.
pub const CHOICE: &str = "QUORATE_MUTANT";

/// The sources with all mutants.
#[derive(Default)]
pub struct Switched {
    /// Names of the mutants, in order.
    pub names: Vec<String>,
    /// Contents of the changed files, by path relative to the checkout.
    pub texts: BTreeMap<PathBuf, String>,
    /// An error message for each mutant that doesn't apply.
    pub misfits: Vec<String>,
}

/// Reads all mutants and applies them to the source in memory.
pub fn put_in(checkout: &Path) -> Result<Switched, Failure> {
    let mut switched = Switched::default();
    let mut by_source: BTreeMap<String, Vec<Mutant>> = BTreeMap::new();
    for (name, text) in read_all(&checkout.join(FOLDER))? {
        match Mutant::parse(&name, &text) {
            Some(mutant) => by_source.entry(mutant.source.clone()).or_default().push(mutant),
            None => {
                switched.misfits.push(format!("{FOLDER}/{name}.txt: invalid format, see dev/xtask/src/mutants/mutant.rs"))
            }
        }
    }
    let roots = by_source.keys().map(|source| crate_root(source)).collect::<Result<BTreeSet<_>, _>>()?;
    for (source, mutants) in by_source {
        let text = read(&checkout.join(&source))?;
        let changed = switched.change(&text, mutants);
        switched.texts.insert(PathBuf::from(source), changed);
    }
    for root in roots {
        let text = match switched.texts.remove(&root) {
            Some(changed) => changed,
            None => read(&checkout.join(&root))?,
        };
        switched.texts.insert(root, with_choice(&text));
    }
    switched.names.sort();
    Ok(switched)
}

impl Switched {
    /// Applies one file's mutants to its contents.
    fn change(&mut self, text: &str, mutants: Vec<Mutant>) -> String {
        let mut places: Vec<(Range<usize>, Mutant)> = Vec::new();
        for mutant in mutants {
            let is_free = |place: &Range<usize>| {
                places.iter().all(|(other, _)| place.end <= other.start || other.end <= place.start)
            };
            let Some(place) = mutant.find(text).filter(is_free) else {
                let Mutant { name, source, .. } = mutant;
                self.misfits.push(format!(
                    "{FOLDER}/{name}.txt: {source} must have the old text exactly once, and no other mutant may change it"
                ));
                continue;
            };
            self.names.push(mutant.name.clone());
            places.push((place, mutant));
        }
        // Replace from the end, so that earlier offsets stay valid.
        places.sort_by_key(|(place, _)| Reverse(place.start));
        let mut changed = text.to_owned();
        for (place, mutant) in places {
            changed.replace_range(place.clone(), &mutant.switch(&text[place]));
        }
        changed
    }
}

/// Returns the path of the file that is the root of a source file's crate.
fn crate_root(source: &str) -> Result<PathBuf, Failure> {
    let (folder, _) = source.split_once("/src/").ok_or_else(|| Failure(format!("{source} isn't in a library crate")))?;
    Ok(Path::new(folder).join("src/lib.rs"))
}

/// Adds the function that the switches call to the root of a crate.
fn with_choice(root: &str) -> String {
    format!(
        "#![allow(warnings, unused_must_use)]\n{root}
pub(crate) fn mutated(name: &str) -> bool {{
    static CHOSEN: std::sync::LazyLock<Option<String>> = std::sync::LazyLock::new(|| std::env::var({CHOICE:?}).ok());
    CHOSEN.as_deref() == Some(name)
}}
"
    )
}

/// Returns the names and contents of all mutants.
fn read_all(folder: &Path) -> Result<Vec<(String, String)>, Failure> {
    let listing = || Failure::io(format!("listing {}", folder.display()));
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(listing())? {
        let path = entry.map_err(listing())?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        files.push((name, read(&path)?));
    }
    files.sort();
    Ok(files)
}

fn read(path: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(path).map_err(Failure::io(format!("reading {}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disjoint_mutants_apply_and_overlapping_ones_fail() {
        let checkout = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = checkout.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("a/src/lib.rs", "//! A crate.\n");
        write("a/src/b.rs", "fn b() { one(); two() }\n");
        write(&format!("{FOLDER}/first.txt"), "One is left out.\n\na/src/b.rs\n-one();\n");
        write(&format!("{FOLDER}/second.txt"), "Two is three.\n\na/src/b.rs\n-two()\n+three()\n");
        write(&format!("{FOLDER}/third.txt"), "Both are left out.\n\na/src/b.rs\n-one(); two()\n+four()\n");
        let Switched { names, texts, misfits } = put_in(checkout.path()).unwrap();
        assert_eq!(names, ["first", "second"]);
        assert!(misfits.len() == 1 && misfits[0].contains("third.txt"), "{misfits:?}");
        let changed: String = texts[Path::new("a/src/b.rs")].split_whitespace().collect();
        assert_eq!(
            changed,
            "fnb(){ifcrate::mutated(\"first\"){}else{one();}ifcrate::mutated(\"second\"){three()}else{two()}}"
        );
        assert!(texts[Path::new("a/src/lib.rs")].contains("fn mutated("));
    }
}
