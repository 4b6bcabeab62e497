//! Tests of `.ci/run`, in a small repository with its own Makefile.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::paths::Paths;
use crate::{files, run};

struct Repository {
    dir: tempfile::TempDir,
    paths: Paths,
}

impl Repository {
    /// Commits the scripts, and a Makefile whose target `test` runs `recipe`.
    fn new(recipe: &str) -> Self {
        let (dir, own) = (tempfile::tempdir().unwrap(), Paths::find().unwrap());
        let [checkout, cache, target] = ["clone", "cache", "target"].map(|name| dir.path().join(name));
        files::write(&checkout.join("Makefile"), format!("verify:\n\t@true\ntest:\n\t@{recipe}\n")).unwrap();
        run::run(run::command(&own, "cp", &[Path::new("-R"), Path::new(".ci"), &checkout])).unwrap();
        let repository = Self { dir, paths: Paths { checkout, cache, target } };
        let commit = "git init && git add . && git -c user.name=a -c user.email=a@example.com commit --message=a";
        run::run(repository.shell(commit)).unwrap();
        repository
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = run::like_cargo(&self.paths, "sh", &["-c", script]);
        command.env("QUORATE_CACHE", &self.paths.cache);
        command
    }

    fn cached_checkout(&self) -> PathBuf {
        self.dir.path().canonicalize().unwrap().join("cache/checkout")
    }
}

#[test]
fn run_from_git_hook_leaves_repository_unchanged() {
    let repository = Repository::new("git tag from-test");
    run::run(repository.shell(r#"GIT_DIR="$PWD/.git" GIT_INDEX_FILE="$PWD/.git/index" .ci/run"#)).unwrap();
    assert_eq!(run::output(repository.shell("git tag")).unwrap(), "");
}

#[test]
fn commands_of_tasks_do_not_inherit_repository_of_git_hook() {
    let command = run::command(&Paths::find().unwrap(), "git", &["init"]);
    assert!(command.get_envs().any(|(name, value)| name == "GIT_DIR" && value.is_none()));
}

#[test]
fn cached_checkout_does_not_share_target_directory() {
    let repository = Repository::new(r#"echo "$$CARGO_TARGET_DIR""#);
    let output = run::output(repository.shell(".ci/run")).unwrap();
    assert!(output.lines().any(|line| Path::new(line) == repository.cached_checkout().join("target")), "{output}");
}

#[test]
fn run_succeeds_after_git_was_killed() {
    let repository = Repository::new("true");
    run::run(repository.shell(".ci/run")).unwrap();
    for lock in ["index.lock", "shallow.lock"] {
        files::write(&repository.cached_checkout().join(".git").join(lock), "").unwrap();
    }
    run::run(repository.shell(".ci/run")).unwrap();
}
