//! The version of a release. `Cargo.toml` has it, and the charts have copies.

use std::path::PathBuf;

use crate::files;
use crate::paths::Paths;
use crate::run::{self, Failure};

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Copies the version to the charts.
pub fn write_charts(paths: &Paths) -> Result<(), Failure> {
    outdated_charts(paths)?.into_iter().try_for_each(|(file, text)| files::write(&file, text))
}

/// Fails if a chart has another version, or if an earlier release has this one. Nodes don't pull an image tag again, so
/// an upgrade would keep running the old code.
pub fn check(paths: &Paths) -> Result<(), Failure> {
    if let Some((file, _)) = outdated_charts(paths)?.first() {
        return Err(Failure(format!("{} doesn't have version {VERSION}: run `make fix`", file.display())));
    }
    let commit = |name: &str| {
        let mut git = run::command(paths, "git", &["rev-parse", "--verify", &format!("{name}^{{commit}}")]);
        git.output().ok().filter(|output| output.status.success()).map(|output| output.stdout)
    };
    let is_tag_of_other_commit = paths.checkout.join(".git").exists()
        && commit(&format!("v{VERSION}")).is_some_and(|tagged| Some(tagged) != commit("HEAD"));
    if is_tag_of_other_commit || is_earlier(&files::read(&paths.checkout.join("CHANGELOG.md"))?, VERSION) {
        return Err(Failure(format!(
            "an earlier release has the image tag v{VERSION}: raise the version in Cargo.toml, and run `make fix`"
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
        write_charts(&paths).unwrap();

        write("CHANGELOG.md", &format!("## [Unreleased]\n## [{VERSION}]\n"));
        assert!(check(&paths).unwrap_err().0.contains("earlier release"));
        write("CHANGELOG.md", &format!("## [{VERSION}]\n## [0.0.1]\n"));
        ["init", "commit --allow-empty --message=a", &format!("tag v{VERSION}")].into_iter().for_each(git);
        check(&paths).unwrap();
        git("commit --allow-empty --message=b");
        assert!(check(&paths).unwrap_err().0.contains("earlier release"));
    }
}
