//! Fuzzes the parsers of untrusted input with libFuzzer. Inputs that reach new code are kept in the cache. Inputs that
//! make a target fail are kept in `dev/fuzz/findings/`, and every test run tries them again.
//!
//! `dev/scripts/rustc-counting` instruments only the workspace's own crates. This works with a stable compiler and
//! reuses the existing builds of RocksDB and all other dependencies. cargo-fuzz would compile all of them again.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::build;
use crate::paths::Paths;
use crate::run::{self, Failure};

#[derive(clap::Args)]
pub struct Arguments {
    /// Targets to fuzz: names of directories in dev/fuzz/corpus/. All if omitted.
    targets: Vec<String>,
    /// Seconds to fuzz each target.
    #[arg(long, default_value_t = 60)]
    seconds: u32,
    /// Replaces each target's corpus in dev/fuzz/corpus/ with a minimal set of inputs that has the same coverage as all
    /// known inputs.
    #[arg(long)]
    keep: bool,
}

pub fn run(paths: &Paths, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { targets, seconds, keep } = arguments;
    let targets = if targets.is_empty() { all(paths)? } else { targets.clone() };
    let binary = build_fuzzer(paths)?;
    for name in &targets {
        let target = Target::new(paths, &binary, name)?;
        target.fuzz(*seconds)?;
        if *keep {
            target.minimize_corpus()?;
        }
    }
    Ok(())
}

/// A fuzz target and the directories of its inputs.
struct Target<'a> {
    paths: &'a Paths,
    binary: &'a Path,
    name: &'a str,
    /// Inputs found on this machine, in the cache.
    cached: PathBuf,
    /// Inputs kept in the repository, in `dev/fuzz/corpus/`.
    corpus: PathBuf,
    findings: PathBuf,
}

impl<'a> Target<'a> {
    fn new(paths: &'a Paths, binary: &'a Path, name: &'a str) -> Result<Self, Failure> {
        let dir = paths.checkout.join("dev/fuzz");
        let corpus = dir.join("corpus").join(name);
        if !corpus.is_dir() {
            return Err(Failure(format!(
                "{} is missing: write the seeds first, see dev/fuzz/src/seeds.rs",
                corpus.display()
            )));
        }
        let cached = ensure_dir(paths.cache.join("fuzz").join(name))?;
        Ok(Self { paths, binary, name, cached, corpus, findings: dir.join("findings").join(name) })
    }

    fn fuzz(&self, seconds: u32) -> Result<(), Failure> {
        let Self { cached, corpus, findings, .. } = self;
        ensure_dir(findings.clone())?;
        let mut command = self.command(&[cached, corpus]);
        command.arg(format!("-max_total_time={seconds}")).arg(format!("-artifact_prefix={}/", findings.display()));
        // `-timeout` is in seconds for each input, `-rss_limit_mb` in MiB for the whole process.
        command.args(["-timeout=10", "-rss_limit_mb=2048"]);
        let result = run::run(command);
        let _ = std::fs::remove_dir(findings); // Removes only an empty directory: findings stay.
        result
    }

    fn minimize_corpus(&self) -> Result<(), Failure> {
        let Self { cached, corpus, .. } = self;
        let minimized = ensure_dir(cached.with_extension("fewest"))?;
        let mut command = self.command(&[&minimized, corpus, cached]);
        // Keep only inputs that cover new code. Without `-use_counters=0`, libFuzzer would also keep inputs that merely
        // run the same code a different number of times.
        command.args(["-set_cover_merge=1", "-use_counters=0"]);
        run::run(command)?;
        let replacing = || Failure::io(format!("replacing {}", corpus.display()));
        std::fs::remove_dir_all(corpus).map_err(replacing())?;
        ensure_dir(corpus.clone())?;
        for entry in std::fs::read_dir(&minimized).map_err(replacing())? {
            let entry = entry.map_err(replacing())?;
            // Copied, not renamed: the cache may be on another file system.
            std::fs::copy(entry.path(), corpus.join(entry.file_name())).map_err(replacing())?;
        }
        std::fs::remove_dir_all(&minimized).map_err(replacing())
    }

    fn command(&self, dirs: &[&PathBuf]) -> Command {
        let mut command = run::command(self.paths, self.binary, dirs);
        command.env("QUORATE_FUZZ_TARGET", self.name);
        command
    }
}

/// Builds the binary that contains all targets, and returns its path.
fn build_fuzzer(paths: &Paths) -> Result<PathBuf, Failure> {
    let mut arguments = vec!["build", "--message-format=json-render-diagnostics"];
    arguments.extend(["--workspace", "--features", "quorate-fuzz/libfuzzer", "--bin", "fuzz"]);
    let mut command = run::cargo(paths, &arguments);
    command.env("RUSTC_WORKSPACE_WRAPPER", paths.checkout.join("dev/scripts/rustc-counting"));
    let messages = run::output(command)?;
    build::executables(&messages).pop().ok_or_else(|| Failure("cargo reports no executable".into()))
}

/// Returns the names of all targets. Each target has a directory in `dev/fuzz/corpus/`.
fn all(paths: &Paths) -> Result<Vec<String>, Failure> {
    let dir = paths.checkout.join("dev/fuzz/corpus");
    let entries = std::fs::read_dir(&dir).map_err(Failure::io(format!("listing {}", dir.display())))?;
    let mut names: Vec<String> =
        entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    Ok(names)
}

fn ensure_dir(dir: PathBuf) -> Result<PathBuf, Failure> {
    std::fs::create_dir_all(&dir).map_err(Failure::io(format!("creating {}", dir.display())))?;
    Ok(dir)
}
