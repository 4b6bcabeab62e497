//! Rejects retired words in code and docs. Engineers search for the term that etcd, Raft, RocksDB, Kubernetes or Rust
//! uses, and don't find a paraphrase.

use super::File;

/// Each retired word or phrase, and its replacement.
const RETIRED: [(&str, &str); 10] = [
    ("answer", "response, or respond"),
    ("answered", "responded"),
    ("folder", "directory"),
    ("give way", "the name of the action"),
    ("patience", "timeout"),
    ("processor", "CPU, or architecture"),
    ("rights", "permissions, or RBAC"),
    ("stand for election", "campaign"),
    ("stands for election", "campaigns"),
    ("stranger", "unknown member, or untrusted client"),
];

/// Names and messages that can't change, because they are released or belong to another project. Lines that contain one
/// aren't checked.
const FIXED: [&str; 14] = [
    ".answers()",
    "Answer::",
    "BeatAnswer",
    "ScmRights",
    "SnapshotAnswer",
    "alias = \"folder\"",
    "as data_folder",
    "folder = %",
    "grafana_folder",
    "large-answers",
    "late-heartbeat-answer",
    "oneof answer",
    "rename = \"answered\"",
    "snapshot_answer",
];

pub(super) fn check(file: &File, violations: &mut Vec<String>) {
    // The samples were written by earlier releases.
    if file.path == file!() || file.path.starts_with("e2e/samples/") {
        return;
    }
    for (number, line) in (1..).zip(file.text.lines()) {
        for (word, replacement) in retired_words(line) {
            violations.push(format!("{}:{number}: `{word}` is retired; use {replacement}", file.path));
        }
    }
}

fn retired_words(line: &str) -> Vec<(&'static str, &'static str)> {
    let words = split_words(line);
    let is_used = |word: &str| {
        words.contains(word) && [" ", "s "].iter().any(|ending| words.contains(&format!(" {word}{ending}")))
    };
    RETIRED.into_iter().filter(|(word, _)| is_used(word) && !FIXED.iter().any(|name| line.contains(name))).collect()
}

/// Returns the line's words in lowercase, each between spaces. Splits `snake_case` and `CamelCase`.
fn split_words(line: &str) -> String {
    let (mut words, mut previous) = (String::from(" "), b' ');
    for byte in line.bytes() {
        if byte.is_ascii_uppercase() && previous.is_ascii_lowercase() {
            words.push(' ');
        }
        words.push(if byte.is_ascii_alphabetic() { byte.to_ascii_lowercase().into() } else { ' ' });
        previous = byte;
    }
    words + " "
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_words_are_found_in_prose_and_identifiers() {
        for line in ["Folders are synced.", "struct DataFolder;", "const RPC_PATIENCE: u8", "fn give_way()"] {
            assert_eq!(retired_words(line).len(), 1, "{line}");
        }
    }

    #[test]
    fn longer_words_and_fixed_names_are_accepted() {
        for line in ["the C preprocessor", "copyrights", "pub use data_dir as data_folder;"] {
            assert_eq!(retired_words(line), [], "{line}");
        }
    }
}
