//! The version of a release. `Cargo.toml` has it, and the charts and the manual have copies.

use std::path::PathBuf;

use crate::paths::Paths;
use crate::run::{self, Failure};
use crate::{files, sources};

pub const VERSION: &str = env!("CARGO_PKG_VERSION");
const TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"));
/// The parts of the manual whose commands install the current version.
const GUIDES: [&str; 3] = ["docs/migrate", "docs/operator", "docs/start"];

/// Copies the version to the charts, and to the tags and file names in the guides.
pub fn write_copies(paths: &Paths) -> Result<(), Failure> {
    let chart = files::read(&paths.checkout.join("charts/quorate-operator/Chart.yaml"))?;
    let old = chart.lines().find_map(|line| line.strip_prefix("appVersion: ")).unwrap_or(VERSION);
    let update = |text: String, before: &str| text.replace(&format!("{before}{old}"), &format!("{before}{VERSION}"));
    for page in sources::list(&paths.checkout)? {
        if old != VERSION && GUIDES.iter().any(|dir| page.starts_with(dir)) {
            let page = paths.checkout.join(page);
            files::write(&page, ["v", "quorate.", "version: "].into_iter().fold(files::read(&page)?, update))?;
        }
    }
    outdated_charts(paths)?.into_iter().try_for_each(|(file, text)| files::write(&file, text))
}

/// Fails if a chart has another version, or if an earlier release has this one. Nodes don't pull an image tag again, so
/// an upgrade would keep running the old code.
pub fn check(paths: &Paths) -> Result<(), Failure> {
    if let Some((file, _)) = outdated_charts(paths)?.first() {
        return Err(Failure(format!("{} doesn't have version {VERSION}: run `make fix`", file.display())));
    }
    let follows_tag = git(paths, &["merge-base", "--is-ancestor", TAG, "HEAD"]) && differs_from_tag(paths);
    refuse_reuse(follows_tag || is_earlier(&files::read(&paths.checkout.join("CHANGELOG.md"))?, VERSION))
}

/// Checks a build for users. Unlike [`check`], it also refuses commits before the tag, which a bisection tests.
pub fn check_release(paths: &Paths) -> Result<(), Failure> {
    check(paths)?;
    refuse_reuse(differs_from_tag(paths))
}

fn differs_from_tag(paths: &Paths) -> bool {
    git(paths, &["rev-parse", "--verify", TAG]) && !git(paths, &["diff", "--quiet", TAG, "--"])
}

/// Returns whether the command succeeds. A source archive may lie within another repository.
fn git(paths: &Paths, arguments: &[&str]) -> bool {
    paths.checkout.join(".git").exists()
        && run::command(paths, "git", arguments).output().is_ok_and(|output| output.status.success())
}

fn refuse_reuse(is_reused: bool) -> Result<(), Failure> {
    if is_reused {
        return Err(Failure(format!(
            "an earlier release has the image tag {TAG}: raise the version in Cargo.toml, and run `make fix`"
        )));
    }
    Ok(())
}

/// Returns whether the changelog has changes after this version.
fn is_earlier(changelog: &str, version: &str) -> bool {
    let mut older = changelog.lines().filter(|line| line.starts_with("## ")).skip(1);
    older.any(|heading| heading.starts_with(&format!("## [{version}]")))
}

/// Returns each `Chart.yaml` that has another version, with its right text.
fn outdated_charts(paths: &Paths) -> Result<Vec<(PathBuf, String)>, Failure> {
    let (charts, mut outdated) = (paths.checkout.join("charts"), Vec::new());
    for chart in files::names(&charts)? {
        let file = charts.join(&chart).join("Chart.yaml");
        let old = files::read(&file)?;
        let update = |line: &str| match line.split_once(": ") {
            Some(("version", _)) => format!("version: {VERSION}\n"),
            // The application of the other charts is etcd.
            Some(("appVersion", _)) if chart == "quorate-operator" => format!("appVersion: {VERSION}\n"),
            _ => format!("{line}\n"),
        };
        let new: String = old.lines().map(update).collect();
        if new != old {
            outdated.push((file, new));
        }
    }
    Ok(outdated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_rejects_outdated_chart_and_released_version() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { checkout: dir.path().to_owned(), ..Paths::find().unwrap() };
        let write = |file: &str, text: &str| files::write(&dir.path().join(file), text).unwrap();
        let git = |arguments: &str| {
            let line = format!("-c user.name=a -c user.email=a@example.com {arguments}");
            run::run(run::command(&paths, "git", &line.split(' ').collect::<Vec<_>>())).unwrap();
        };
        write("charts/quorate-operator/Chart.yaml", &format!("version: {VERSION}\nappVersion: 0.0.1\n"));
        assert!(check(&paths).unwrap_err().0.contains("Chart.yaml"));
        write("docs/start/a.md", "quorate:v0.0.1, since 0.0.1");
        write_copies(&paths).unwrap();
        assert_eq!(files::read(&dir.path().join("docs/start/a.md")).unwrap(), format!("quorate:{TAG}, since 0.0.1"));

        write("CHANGELOG.md", &format!("## [Unreleased]\n## [{VERSION}]\n"));
        assert!(check(&paths).unwrap_err().0.contains("earlier release"));
        write("CHANGELOG.md", &format!("## [{VERSION}]\n## [0.0.1]\n"));
        ["init", "add .", "commit --message=a"].into_iter().for_each(git);
        write("docs/start/a.md", "released");
        ["commit --all --message=b", &format!("tag {TAG}")].into_iter().for_each(git);
        check_release(&paths).unwrap();
        write("docs/start/a.md", "edited");
        assert!(check(&paths).unwrap_err().0.contains("earlier release"));
        git("commit --all --message=c");
        assert!(check(&paths).is_err());
        git("checkout HEAD~2");
        assert!(check(&paths).is_ok() && check_release(&paths).is_err());
    }
}
