//! Checks that files aren't too long and contain no forbidden text.

use super::File;

/// Maximum number of lines in a Rust file, without its unit tests. A longer file must be split.
const LINES_LIMIT: usize = 700;

/// Markers of unfinished work. Each is written in two halves, so that this file doesn't contain it.
const UNFINISHED: [(&str, &str); 5] =
    [("to", "do!("), ("unimple", "mented!("), ("TO", "DO"), ("FIX", "ME"), ("#[ig", "nore]")];
/// Directories that exist only on one person's machine, such as home directories. Each is written in two halves, so
/// that this file doesn't contain it.
const MACHINE_PATHS: [(&str, &str); 4] = [("/ro", "ot/"), ("/ho", "me/"), ("/Us", "ers/"), ("/wo", "rk/")];

pub(super) fn check(file: &File, violations: &mut Vec<String>) {
    let is_rust = file.path.ends_with(".rs");
    let lines = file.text.lines().take_while(|line| !line.ends_with("mod tests {")).count();
    if is_rust && lines > LINES_LIMIT {
        violations.push(format!("{}: {lines} lines; at most {LINES_LIMIT}, split it", file.path));
    }
    let is_module_root = ["/mod.rs", "/lib.rs"].iter().any(|name| file.path.ends_with(name));
    if is_module_root && !file.text.starts_with("//!") {
        violations
            .push(format!("{}: begin the file with a comment (`//!`) that says what the module is for", file.path));
    }
    for (number, line) in (1..).zip(file.text.lines()) {
        if let Some((one, two)) = found(line, &UNFINISHED).filter(|_| is_rust) {
            violations.push(format!("{}:{number}: `{one}{two}` is unfinished work", file.path));
        }
        if let Some((one, two)) = found(line, &MACHINE_PATHS) {
            violations.push(format!("{}:{number}: `{one}{two}` is a path that other machines don't have", file.path));
        }
    }
}

fn found<'a>(line: &str, forbidden: &'a [(&'a str, &'a str)]) -> Option<&'a (&'a str, &'a str)> {
    forbidden.iter().find(|(one, two)| {
        line.match_indices(one)
            .any(|(at, _)| line[at + one.len()..].starts_with(two) && !continues_a_word(line, at, one))
    })
}

/// Returns whether the match is part of a longer path, such as `network/` or `docs/home/`. An absolute path starts at
/// the start of a word.
fn continues_a_word(line: &str, at: usize, one: &str) -> bool {
    one.starts_with('/')
        && line[..at].ends_with(|c: char| c.is_alphanumeric() || matches!(c, '.' | '_' | '-' | '}' | ')'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(path: &str, text: &str) -> Vec<String> {
        let mut violations = Vec::new();
        check(&File { path: path.into(), text: text.into() }, &mut violations);
        violations
    }

    #[test]
    fn rust_file_over_700_lines_is_rejected() {
        assert!(violations("a/b.rs", &"x\n".repeat(700)).is_empty());
        assert_eq!(violations("a/b.rs", &"x\n".repeat(701)).len(), 1);
        assert!(violations("a/b.rs", &format!("mod tests {{\n{}", "x\n".repeat(701))).is_empty());
        assert!(violations("a/go.mod", &"x\n".repeat(701)).is_empty());
    }

    #[test]
    fn module_root_without_doc_comment_is_rejected() {
        assert_eq!(violations("a/src/lib.rs", "mod b;\n").len(), 1);
        assert!(violations("a/src/lib.rs", "//! What it is for.\nmod b;\n").is_empty());
    }

    #[test]
    fn unfinished_work_markers_are_rejected_only_in_rust() {
        for (one, two) in UNFINISHED {
            let text = format!("fn f() {{ {one}{two} }}\n");
            assert_eq!(violations("a/b.rs", &text).len(), 1, "{text}");
            assert!(violations("a/b.md", &text).is_empty(), "{text}");
        }
    }

    #[test]
    fn machine_specific_paths_are_rejected() {
        for (one, two) in MACHINE_PATHS {
            assert_eq!(violations("a/b.md", &format!("see `{one}{two}x`\n")).len(), 1);
            assert!(violations("a/b.md", &format!("see net{one}{two}x\n")).is_empty());
        }
    }
}
