//! Checks that readers can reach the manual's pages: from its index, and from what released versions print.

use super::{File, links};

/// The index, which is also the navigation of the site.
const INDEX: &str = "docs/README.md";
/// The ADRs have their own index.
const ADR_INDEX: &str = "docs/adr/README.md";

/// What the alerts, messages, charts and units of this release and the previous one name. To rename a heading,
/// keep its anchor as `<a id="…"></a>`. To move a page, leave one with the title "Moved" and a link.
const STABLE: &[&str] = &[
    "docs/migrate/bitnami.md",
    "docs/operate/etcd-chart.md",
    "docs/operate/recovery.md",
    "docs/operator/README.md",
    "docs/operator/adoption.md#tls-and-authentication",
    "docs/operator/backups.md",
    "docs/operator/backups.md#a-backup-failed",
    "docs/operator/conditions.md#reasons",
    "docs/operator/failure-modes.md#a-claim-was-deleted",
    "docs/operator/failure-modes.md#a-member-is-missing",
    "docs/operator/failure-modes.md#an-orphaned-cluster",
    "docs/operator/failure-modes.md#data-is-lost-or-corrupt",
    "docs/operator/failure-modes.md#the-operator-or-the-api-server-is-gone",
    "docs/operator/failure-modes.md#the-quorum-is-lost",
    "docs/operator/install.md#images",
    "docs/operator/reference.md",
    "docs/operator/restore.md",
    "docs/operator/restore.md#from-the-volumes-of-a-deleted-cluster",
    "docs/operator/runbooks.md#quorateauditstalled",
    "docs/operator/runbooks.md#quoratebackupgap",
    "docs/operator/runbooks.md#quoratebackupoverdue",
    "docs/operator/runbooks.md#quoratebackupsfail",
    "docs/operator/runbooks.md#quoratebackuptooold",
    "docs/operator/runbooks.md#quoratecertificateexpiring",
    "docs/operator/runbooks.md#quorateclusterhasnobackups",
    "docs/operator/runbooks.md#quorateclusternotready",
    "docs/operator/runbooks.md#quorateclusternotrestorable",
    "docs/operator/runbooks.md#quorateclusterunavailable",
    "docs/operator/runbooks.md#quoratedatabasefull",
    "docs/operator/runbooks.md#quoratedatabasenearlyfull",
    "docs/operator/runbooks.md#quoratedatacorrupt",
    "docs/operator/runbooks.md#quoratememberoutofmemory",
    "docs/operator/runbooks.md#quoratememberreplaced",
    "docs/operator/runbooks.md#quoratemembersmissing",
    "docs/operator/runbooks.md#quoratenobodyleads",
    "docs/operator/runbooks.md#quorateoperatorfails",
    "docs/operator/runbooks.md#quorateoperatornotready",
    "docs/operator/runbooks.md#quoratequorumononenode",
    "docs/operator/runbooks.md#quoratequotanearlyfull",
    "docs/operator/runbooks.md#quoraterehearsalfailed",
    "docs/operator/runbooks.md#quorateresourceundecodable",
    "docs/operator/runbooks.md#quoraterulerefuses",
    "docs/operator/runbooks.md#quorateupdatefailed",
    "docs/operator/sample.yaml",
    "docs/operator/spanning.md#certificates",
    "docs/operator/upgrades.md#an-update-has-failed",
];

/// Directories whose files, except for their comments in Rust, reach users.
const SHIPPED_DIRS: [&str; 7] = ["charts/", "crds/", "dev/packaging/", "libs/", "operator/", "server/", "tools/"];

pub(super) fn check(files: &[File], violations: &mut Vec<String>) {
    check_stable_targets(files, STABLE, violations);
    check_shipped_references(files, STABLE, violations);
    check_index(files, violations);
}

fn check_stable_targets(files: &[File], stable: &[&str], violations: &mut Vec<String>) {
    for target in stable {
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        let is_valid = files.iter().find(|file| file.path == path).is_some_and(|file| {
            let is_dead_end = links::is_moved(file) && linked_from(file).next().is_none();
            !is_dead_end && (anchor.is_empty() || links::anchors(&file.text).contains(anchor))
        });
        if !is_valid {
            violations.push(format!("{target}: a release names this, so keep it or forward it; see {}", file!()));
        }
    }
}

/// Keeps the list complete for the next release.
fn check_shipped_references(files: &[File], stable: &[&str], violations: &mut Vec<String>) {
    for file in files.iter().filter(|file| SHIPPED_DIRS.iter().any(|dir| file.path.starts_with(dir))) {
        let lines = (1..).zip(file.text.lines()).take_while(|(_, line)| !line.ends_with("mod tests {"));
        for (number, line) in lines.filter(|(_, line)| !line.trim_start().starts_with("//")) {
            for target in links::mentions(line).iter().filter(|target| !stable.contains(&target.as_str())) {
                violations.push(format!("{}:{number}: add {target} to `STABLE` in {}", file.path, file!()));
            }
        }
    }
}

fn check_index(files: &[File], violations: &mut Vec<String>) {
    let indexes = files.iter().filter(|file| [INDEX, ADR_INDEX].contains(&file.path.as_str()));
    let listed: Vec<String> = indexes.flat_map(linked_from).collect();
    for page in files.iter().filter(|file| file.path.starts_with("docs/") && links::is_page(file)) {
        if page.path != INDEX && !links::is_moved(page) && !listed.contains(&page.path) {
            violations.push(format!("{}: list this page in {INDEX}, or an ADR in {ADR_INDEX}", page.path));
        }
    }
}

fn linked_from(page: &File) -> impl Iterator<Item = String> {
    page.text.lines().flat_map(|line| links::links(&page.path, line))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> File {
        File { path: path.into(), text: text.into() }
    }

    #[test]
    fn stable_target_must_exist_or_forward() {
        for (target, text, expected) in [
            ("docs/a.md#old", "# A\n## Old\n", 0),
            ("docs/a.md#old", "# A\n<a id=\"old\"></a>\n## New\n", 0),
            ("docs/a.md", "# Moved\n[b](b.md)\n", 0),
            ("docs/gone.md", "# A\n", 1),
            ("docs/a.md#old", "# A\n## New\n", 1),
            ("docs/a.md#old", "```\n<a id=\"old\"></a>\n```\n", 1),
            ("docs/a.md#old", "# Moved\n[b](b.md#old)\n", 1),
            ("docs/a.md", "# Moved\nElsewhere.\n", 1),
        ] {
            let mut violations = Vec::new();
            check_stable_targets(&[file("docs/a.md", text)], &[target], &mut violations);
            assert_eq!(violations.len(), expected, "{target} in {text}");
        }
    }

    #[test]
    fn reference_that_users_see_must_be_listed_as_stable() {
        for (path, text, expected) in [
            ("server/a.rs", "\"see docs/a.md\"", 0),
            ("server/a.rs", "// See docs/b.md.", 0),
            ("server/a.rs", "mod tests {\n\"docs/b.md\"", 0),
            ("e2e/a.rs", "\"docs/b.md\"", 0),
            ("server/a.rs", "\"see docs/b.md\"", 1),
            ("charts/a/templates/NOTES.txt", "see docs/a.md#new", 1),
        ] {
            let mut violations = Vec::new();
            check_shipped_references(&[file(path, text)], &["docs/a.md"], &mut violations);
            assert_eq!(violations.len(), expected, "{path}: {text}");
        }
    }

    #[test]
    fn page_must_be_in_index_unless_moved() {
        for (path, text, expected) in
            [("docs/x/a.md", "# A\n", 0), ("docs/b.md", "# Moved\n", 0), ("docs/b.md", "# B\n", 1)]
        {
            let mut violations = Vec::new();
            check_index(&[file(INDEX, "[A](x/a.md)"), file(path, text)], &mut violations);
            assert_eq!(violations.len(), expected, "{path}: {text}");
        }
    }
}
