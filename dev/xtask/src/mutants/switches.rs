//! Applies all mutants to the source, each behind a runtime switch.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::mutant::Mutant;
use crate::run::Failure;

const MUTANTS_DIR: &str = "server/simulator/mutants";

/// The environment variable that selects the active mutant.
pub const MUTANT_ENV: &str = "QUORATE_MUTANT";

/// The sources with all mutants.
#[derive(Default)]
pub struct MutatedSources {
    /// Names of the mutants, in order.
    pub names: Vec<String>,
    /// The script of each mutant that names one.
    pub scripts: BTreeMap<String, String>,
    /// Contents of the changed files, by path relative to the checkout.
    pub contents: BTreeMap<PathBuf, String>,
    /// An error message for each mutant that doesn't apply.
    pub errors: Vec<String>,
}

/// Reads all mutants and applies them to the source in memory.
pub fn apply_all(checkout: &Path) -> Result<MutatedSources, Failure> {
    let mut mutated = MutatedSources::default();
    let mut by_source: BTreeMap<String, Vec<Mutant>> = BTreeMap::new();
    for (name, text) in read_all(&checkout.join(MUTANTS_DIR))? {
        match Mutant::parse(&name, &text) {
            Some(mutant) => by_source.entry(mutant.source.clone()).or_default().push(mutant),
            None => mutated
                .errors
                .push(format!("{MUTANTS_DIR}/{name}.txt: invalid format, see dev/xtask/src/mutants/mutant.rs")),
        }
    }
    let roots = by_source.keys().map(|source| crate_root(source)).collect::<Result<BTreeSet<_>, _>>()?;
    for (source, mutants) in by_source {
        let text = read(&checkout.join(&source))?;
        let changed = mutated.change(&text, mutants);
        mutated.contents.insert(PathBuf::from(source), changed);
    }
    for root in roots {
        let text = match mutated.contents.remove(&root) {
            Some(changed) => changed,
            None => read(&checkout.join(&root))?,
        };
        mutated.contents.insert(root, with_selector(&text));
    }
    mutated.names.sort();
    Ok(mutated)
}

impl MutatedSources {
    /// Applies one file's mutants to its contents.
    fn change(&mut self, text: &str, mutants: Vec<Mutant>) -> String {
        let mut spans: Vec<(Range<usize>, Mutant)> = Vec::new();
        for mutant in mutants {
            let is_free =
                |span: &Range<usize>| spans.iter().all(|(other, _)| span.end <= other.start || other.end <= span.start);
            let Some(span) = mutant.find(text).filter(is_free) else {
                let Mutant { name, source, .. } = mutant;
                self.errors.push(format!(
                    "{MUTANTS_DIR}/{name}.txt: {source} must have the old text exactly once, and no other mutant may \
                     change it"
                ));
                continue;
            };
            self.names.push(mutant.name.clone());
            self.scripts.extend(mutant.script.clone().map(|script| (mutant.name.clone(), script)));
            spans.push((span, mutant));
        }
        // Replace from the end, so that earlier offsets stay valid.
        spans.sort_by_key(|(span, _)| Reverse(span.start));
        let mut changed = text.to_owned();
        for (span, mutant) in spans {
            changed.replace_range(span.clone(), &mutant.switch(&text[span]));
        }
        changed
    }
}

fn crate_root(source: &str) -> Result<PathBuf, Failure> {
    let (dir, _) = source.split_once("/src/").ok_or_else(|| Failure(format!("{source} isn't in a library crate")))?;
    Ok(Path::new(dir).join("src/lib.rs"))
}

/// Appends `mutated()`, which checks at run time whether a mutant is active, to a crate root.
fn with_selector(root: &str) -> String {
    format!(
        "#![allow(warnings, unused_must_use)]\n{root}
pub(crate) fn mutated(name: &str) -> bool {{
    static CHOSEN: std::sync::LazyLock<Option<String>> = std::sync::LazyLock::new(|| std::env::var({MUTANT_ENV:?}).ok());
    CHOSEN.as_deref() == Some(name)
}}
"
    )
}

/// Returns the names and contents of all mutants.
fn read_all(dir: &Path) -> Result<Vec<(String, String)>, Failure> {
    let listing = || Failure::io(format!("listing {}", dir.display()));
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(listing())? {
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
        write(&format!("{MUTANTS_DIR}/first.txt"), "One is left out.\n\na/src/b.rs\n-one();\n");
        write(&format!("{MUTANTS_DIR}/second.txt"), "Two is three.\nscript: count\n\na/src/b.rs\n-two()\n+three()\n");
        write(&format!("{MUTANTS_DIR}/third.txt"), "Both are left out.\n\na/src/b.rs\n-one(); two()\n+four()\n");
        let MutatedSources { names, scripts, contents, errors } = apply_all(checkout.path()).unwrap();
        assert_eq!(names, ["first", "second"]);
        assert_eq!(scripts, BTreeMap::from([("second".to_owned(), "count".to_owned())]));
        assert!(errors.len() == 1 && errors[0].contains("third.txt"), "{errors:?}");
        let changed: String = contents[Path::new("a/src/b.rs")].split_whitespace().collect();
        assert_eq!(
            changed,
            "fnb(){ifcrate::mutated(\"first\"){}else{one();}ifcrate::mutated(\"second\"){three()}else{two()}}"
        );
        assert!(contents[Path::new("a/src/lib.rs")].contains("fn mutated("));
    }
}
