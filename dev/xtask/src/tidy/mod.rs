//! Checks the layout rules of ARCHITECTURE.md for all files of the checkout.
//!
//! - [`text`]: forbidden text, and the length of files.
//! - [`words`]: retired words.
//! - [`name`]: forbidden file names, and the size of directories.
//! - [`links`]: links to pages that don't exist.
//! - [`manual`]: pages that releases name, and the manual's index.
//! - [`layers`]: dependencies between the modules of the server, and of the operator.
//! - [`crates`]: dependencies between our crates.
//! - [`mutants`]: mutants that no longer apply to the source.

mod crates;
mod layers;
mod links;
mod manual;
mod name;
mod text;
mod words;

use std::path::Path;

use crate::run::Failure;
use crate::{mutants, sources};

/// Extensions of the files that are checked.
const CHECKED_EXTENSIONS: [&str; 12] =
    ["rs", "toml", "md", "sh", "yaml", "yml", "proto", "mod", "json", "tpl", "service", "cc"];

/// A file to check.
pub(crate) struct File {
    /// Path relative to the checkout, with `/` as separator.
    path: String,
    text: String,
}

/// Checks all rules. The failure lists every violation.
pub fn check(checkout: &Path) -> Result<(), Failure> {
    let files = read(checkout)?;
    let mut violations = Vec::new();
    for file in &files {
        text::check(file, &mut violations);
        words::check(file, &mut violations);
        name::check(file, &mut violations);
        layers::check(file, &mut violations);
        crates::check(file, &mut violations);
    }
    violations.extend(mutants::check(checkout)?);
    name::check_directories(&files, &mut violations);
    links::check(&files, &mut violations);
    manual::check(&files, &mut violations);
    if violations.is_empty() {
        eprintln!("tidy: {} files follow the layout rules", files.len());
        return Ok(());
    }
    violations.sort();
    Err(Failure(format!("layout rules are broken:\n  {}", violations.join("\n  "))))
}

fn read(checkout: &Path) -> Result<Vec<File>, Failure> {
    let paths = sources::list(checkout)?.into_iter().filter(|path| is_checked(path));
    paths
        .map(|path| {
            let text = std::fs::read_to_string(checkout.join(&path));
            let text = text.map_err(Failure::io(format!("reading {}", path.display())))?;
            Ok(File { path: path.to_string_lossy().into_owned(), text })
        })
        .collect()
}

fn is_checked(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default().to_string_lossy();
    CHECKED_EXTENSIONS.contains(&extension.as_ref())
        || path.file_name().is_some_and(|name| name == "Makefile" || name == "NOTES.txt")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paths::Paths;

    #[test]
    fn read_includes_sources_and_skips_git_dir() {
        let files = read(&Paths::find().unwrap().checkout).unwrap();
        assert!(files.iter().any(|file| file.path == "dev/xtask/src/tidy/mod.rs"));
        assert!(files.iter().any(|file| file.path.starts_with("tools/ctl/src/bin/")));
        assert!(!files.iter().any(|file| file.path.starts_with(".git/")));
    }

    #[test]
    fn every_violation_is_reported_with_its_path() {
        let checkout = tempfile::tempdir().unwrap();
        let dir = checkout.path().join("server/src/bootstrap");
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::create_dir_all(checkout.path().join("server/simulator/mutants")).unwrap();
        std::fs::write(dir.join("mod.rs"), "//! Bootstrap.\nuse crate::node::Node;\n").unwrap();
        std::fs::write(dir.join("util.rs"), "//! Odds and ends.\n").unwrap();
        let Failure(text) = check(checkout.path()).unwrap_err();
        assert!(text.contains("server/src/bootstrap/mod.rs:2:"), "{text}");
        assert!(text.contains("server/src/bootstrap/util.rs:"), "{text}");
    }
}
