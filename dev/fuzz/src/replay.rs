//! Regression tests that replay the corpus and all past crash inputs.

use std::path::{Path, PathBuf};

use super::{TARGETS, Target};

fn folder(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn names(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Runs a target on all files of a directory. Returns their number.
fn replay(folder: &Path, target: Target) -> usize {
    let names = names(folder);
    for name in &names {
        let path = folder.join(name);
        println!("{}", path.display()); // Names the input if the target panics.
        target(&std::fs::read(path).unwrap());
    }
    names.len()
}

#[test]
fn past_crash_inputs_pass() {
    for (name, target) in TARGETS {
        replay(&folder("findings").join(name), target);
    }
}

#[test]
fn corpus_inputs_pass() {
    for (name, target) in TARGETS {
        assert!(replay(&folder("corpus").join(name), target) > 0, "{name} has no corpus");
    }
}

#[test]
fn every_input_directory_belongs_to_fuzz_target() {
    for name in names(&folder("findings")).into_iter().chain(names(&folder("corpus"))) {
        assert!(TARGETS.iter().any(|(target, _)| *target == name), "{name}");
    }
}
