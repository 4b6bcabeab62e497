//! Checks for broken links and anchors in Markdown files, and in references to the docs from code and charts.

use std::collections::{BTreeMap, BTreeSet};

use super::File;

/// Skipped, because xtask's own tests contain broken links on purpose.
const EXEMPT_DIR: &str = "dev/xtask/";

pub(super) fn check(files: &[File], violations: &mut Vec<String>) {
    let pages = files.iter().filter(|file| is_page(file));
    let pages: BTreeMap<&str, BTreeSet<String>> = pages.map(|page| (page.path.as_str(), anchors(&page.text))).collect();
    let moved: Vec<&str> = files.iter().filter(|file| is_moved(file)).map(|file| file.path.as_str()).collect();
    for file in files.iter().filter(|file| !file.path.starts_with(EXEMPT_DIR)) {
        for (number, line) in (1..).zip(file.text.lines()) {
            let targets = if is_page(file) { links(&file.path, line) } else { mentions(line) };
            for target in targets {
                let (page, section) = target.split_once('#').unwrap_or((target.as_str(), ""));
                let is_there = pages.get(page).is_some_and(|known| section.is_empty() || known.contains(section));
                if !is_there {
                    violations.push(format!("{}:{number}: {target} doesn't exist", file.path));
                } else if moved.contains(&page) {
                    violations.push(format!("{}:{number}: {target} has moved; name the new page", file.path));
                }
            }
        }
    }
}

pub(super) fn is_page(file: &File) -> bool {
    file.path.ends_with(".md")
}

/// Returns whether the page only forwards the users of earlier releases.
pub(super) fn is_moved(file: &File) -> bool {
    file.text.starts_with("# Moved\n")
}

/// Returns a page's explicit anchors, and those that GitHub generates for its headings.
pub(super) fn anchors(text: &str) -> BTreeSet<String> {
    let mut is_code = false;
    let lines = text.lines().filter(|line| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    });
    let anchor_char = |ch: char| match ch {
        ' ' => Some('-'),
        '-' | '_' => Some(ch),
        other => other.is_alphanumeric().then_some(other),
    };
    let section = |heading: &str| heading.to_lowercase().chars().filter_map(anchor_char).collect();
    let anchor = |line: &str| match line.strip_prefix("<a id=\"") {
        Some(rest) => rest.split('"').next().map(str::to_owned),
        None => line.starts_with('#').then(|| section(line.trim_start_matches('#').trim())),
    };
    lines.filter_map(anchor).collect()
}

/// Returns the pages to which a line of the page `from` links. Quoted code doesn't count.
pub(super) fn links(from: &str, line: &str) -> Vec<String> {
    let text: String = line.split('`').step_by(2).collect();
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let (dir, _) = from.rsplit_once('/').unwrap_or_default();
    let inside = targets.filter(|target| !target.contains("://"));
    let found = inside.filter_map(|target| match target.split('#').next() {
        Some("") => Some(format!("{from}{target}")),
        Some(page) if page.ends_with(".md") => Some(resolve(dir, target)),
        _ => None,
    });
    found.collect()
}

/// Resolves a link in `dir` to a path relative to the checkout.
fn resolve(dir: &str, target: &str) -> String {
    let mut parts: Vec<&str> = dir.split('/').filter(|part| !part.is_empty()).collect();
    for part in target.split('/') {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// Returns the pages that a line of code or a chart names, such as `docs/operator/metrics.md#alerts`.
pub(super) fn mentions(line: &str) -> Vec<String> {
    let is_outside = |ch: char| !ch.is_ascii_alphanumeric() && !"/._-#".contains(ch);
    let named = line.match_indices("docs/").map(|(start, _)| {
        let rest = &line[start..];
        rest[..rest.find(is_outside).unwrap_or(rest.len())].trim_end_matches('.')
    });
    named.filter(|name| name.contains(".md")).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(path: &str, text: &str) -> Vec<String> {
        let page = File {
            path: "docs/operator/a.md".into(),
            text: "# A\n\n## It's *here*\n\n```sh\n# no heading\n```\n".into(),
        };
        let mut violations = Vec::new();
        let moved = File { path: "docs/old.md".into(), text: "# Moved\n\n[a](operator/a.md)\n".into() };
        check(&[page, moved, File { path: path.into(), text: text.into() }], &mut violations);
        violations
    }

    #[test]
    fn valid_links_and_anchors_are_accepted() {
        for (path, text) in [
            ("docs/b.md", "see [a](operator/a.md), [`here`](operator/a.md#its-here) and [us](https://a.test/b.md)"),
            ("docs/operator/b.md", "# B\n[a](a.md) [up](../operator/a.md#a) [self](#b) [code](../../src/) `[x](y.md)`"),
            ("README.md", "[a](docs/operator/a.md)"),
            ("src/a.rs", "// See docs/operator/a.md#its-here.\n"),
            ("charts/a.yaml", "url: https://a.test/docs/operator/a.md#a"),
        ] {
            assert!(violations(path, text).is_empty(), "{text}");
        }
    }

    #[test]
    fn broken_links_are_rejected() {
        for (path, text) in [
            ("docs/b.md", "[a](a.md)"),
            ("docs/b.md", "[a](operator/a.md#there)"),
            ("docs/b.md", "[self](#b)"),
            ("docs/b.md", "[code](operator/a.md#no-heading)"),
            ("src/a.rs", "\"see docs/operator/a.md#there\""),
            ("charts/a.yaml", "url: docs/c.md"),
            ("docs/b.md", "[moved](old.md)"),
            ("src/a.rs", "\"see docs/old.md\""),
        ] {
            assert_eq!(violations(path, text).len(), 1, "{text}");
        }
    }
}
