//! Writes the release notes: the part of CHANGELOG.md about the version.

use super::Release;
use crate::files;
use crate::paths::Paths;
use crate::run::Failure;

/// The repository's URL, relative to a release page at `releases/tag/TAG`. It works wherever the release is published.
const REPOSITORY: &str = "../..";

pub(super) fn write(paths: &Paths, release: &Release) -> Result<(), Failure> {
    let changelog = files::read(&paths.checkout.join("CHANGELOG.md"))?;
    files::write(&release.dir.join("release-notes.md"), notes(&changelog, &release.version)?)
}

/// Returns the version's section of the changelog, or `Unreleased` if it has none yet.
fn notes(changelog: &str, version: &str) -> Result<String, Failure> {
    let headings = [format!("## [{version}]"), "## [Unreleased]".to_owned()];
    let part = headings.iter().find_map(|heading| changelog.split_once(heading.as_str()));
    let (_, part) = part.ok_or_else(|| Failure(format!("CHANGELOG.md has no heading `{}`", headings[0])))?;
    // The rest of the heading is the date.
    let part = part.split_once('\n').map_or("", |(_, part)| part);
    let part = part.split("\n## ").next().unwrap_or(part);
    // The changelog's links are relative to the repository root; point them at the tagged files.
    let mut pieces = part.split("](");
    let mut linked = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let root = if piece.starts_with("http") { String::new() } else { format!("{REPOSITORY}/blob/v{version}/") };
        linked += &format!("]({root}{piece}");
    }
    Ok(format!("{}\n", linked.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGELOG: &str = "# Changelog\n\n## [Unreleased]\n\n- New.\n\n## [0.2.0] - 2027-01-01\n\n### Server\n\n- Use \
        [TLS](docs/tls.md) and [packages](README.md#install-it) as [etcd](https://etcd.io) does.\n\n## [0.1.0] - 2026-12-24\n\n- First.\n";

    #[test]
    fn notes_are_changelog_section_with_links_to_tag() {
        let actual = notes(CHANGELOG, "0.2.0").unwrap();
        let root = format!("{REPOSITORY}/blob/v0.2.0");
        let line = format!(
            "- Use [TLS]({root}/docs/tls.md) and [packages]({root}/README.md#install-it) as [etcd](https://etcd.io) does."
        );
        assert_eq!(actual, format!("### Server\n\n{line}\n"));
        assert_eq!(notes(CHANGELOG, "0.1.0").unwrap(), "- First.\n");
    }

    #[test]
    fn notes_fall_back_to_unreleased_section() {
        assert_eq!(notes(CHANGELOG, "0.3.0").unwrap(), "- New.\n");
        assert!(notes("# Changelog\n", "0.3.0").is_err());
    }
}
