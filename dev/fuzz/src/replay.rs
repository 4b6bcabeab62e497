//! Regression tests that replay the corpus and all past crash inputs.

use std::path::{Path, PathBuf};

use super::{TARGETS, Target};

fn input_dir(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Runs a target on all files of a directory. Returns their number.
fn replay(dir: &Path, target: Target) -> usize {
    let names = names(dir);
    for name in &names {
        let path = dir.join(name);
        println!("{}", path.display()); // Names the input if the target panics.
        target(&std::fs::read(path).unwrap());
    }
    names.len()
}

#[test]
fn past_crash_inputs_pass() {
    for (name, target) in TARGETS {
        replay(&input_dir("findings").join(name), target);
    }
}

#[test]
fn corpus_inputs_pass() {
    for (name, target) in TARGETS {
        assert!(replay(&input_dir("corpus").join(name), target) > 0, "{name} has no corpus");
    }
}

#[test]
fn every_input_directory_belongs_to_fuzz_target() {
    for name in names(&input_dir("findings")).into_iter().chain(names(&input_dir("corpus"))) {
        assert!(TARGETS.iter().any(|(target, _)| *target == name), "{name}");
    }
}
