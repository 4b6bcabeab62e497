//! Checks the names of source files, and their number in each directory.

use std::collections::BTreeMap;

use super::File;

const FORBIDDEN: [&str; 8] = ["util", "utils", "common", "manager", "helper", "helpers", "misc", "v2"];

/// Maximum number of Rust files in one directory. More must be grouped by subject.
const FILES_LIMIT: usize = 16;

pub(super) fn check(file: &File, violations: &mut Vec<String>) {
    if !file.path.ends_with(".rs") {
        return;
    }
    if ["_test.rs", "/tests.rs", "/src/tests/"].iter().any(|name| file.path.contains(name)) {
        violations
            .push(format!("{}: put unit tests into `mod tests` at the end of the file that they test", file.path));
    }
    for part in file.path.trim_end_matches(".rs").split('/') {
        if FORBIDDEN.contains(&part) {
            violations.push(format!("{}: the name `{part}` doesn't describe the content", file.path));
        }
    }
}

pub(super) fn check_directories(files: &[File], violations: &mut Vec<String>) {
    let mut counts = BTreeMap::<&str, usize>::new();
    for (directory, _) in files.iter().filter_map(|file| file.path.strip_suffix(".rs")?.rsplit_once('/')) {
        *counts.entry(directory).or_default() += 1;
    }
    for (directory, count) in counts.into_iter().filter(|(_, count)| *count > FILES_LIMIT) {
        violations.push(format!("{directory}: {count} Rust files; at most {FILES_LIMIT}, group them by subject"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn violations(path: &str) -> usize {
        let mut violations = Vec::new();
        check(&File { path: path.into(), text: String::new() }, &mut violations);
        violations.len()
    }

    #[test]
    fn generic_file_and_directory_names_are_rejected() {
        assert_eq!(violations("server/src/store/util.rs"), 1);
        assert_eq!(violations("server/src/common/mod.rs"), 1);
        assert_eq!(violations("server/src/store/mutilate.rs"), 0);
        assert_eq!(violations("docs/util.md"), 0);
    }

    #[test]
    fn separate_unit_test_files_are_rejected() {
        assert_eq!(["a/src/b_test.rs", "a/src/b/tests.rs", "a/tests/b.rs"].map(violations), [1, 1, 0]);
    }

    #[test]
    fn directory_with_17_files_is_rejected() {
        let files: Vec<_> = (0..17).map(|n| File { path: format!("a/{n}.rs"), text: String::new() }).collect();
        let mut violations = Vec::new();
        check_directories(&files[1..], &mut violations);
        check_directories(&files, &mut violations);
        assert_eq!(violations, ["a: 17 Rust files; at most 16, group them by subject"]);
    }
}
