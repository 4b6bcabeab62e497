//! Fuzzes the parsers of untrusted input with libFuzzer. Inputs that reach new code are kept in the cache. Inputs that make a target fail
//! are kept in `dev/fuzz/findings/`, and every test run tries them again.
//!
//! `dev/scripts/rustc-counting` instruments only the workspace's own crates. This works with a stable compiler and reuses the existing builds
//! of RocksDB and all other dependencies. cargo-fuzz would compile all of them again.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::build;
use crate::place::Place;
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

pub fn run(place: &Place, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { targets, seconds, keep } = arguments;
    let targets = if targets.is_empty() { all(place)? } else { targets.clone() };
    let program = program(place)?;
    for name in &targets {
        let target = Target::new(place, &program, name)?;
        target.search(*seconds)?;
        if *keep {
            target.keep()?;
        }
    }
    Ok(())
}

/// A fuzz target and the directories of its inputs.
struct Target<'a> {
    place: &'a Place,
    program: &'a Path,
    name: &'a str,
    /// Inputs found on this machine, in the cache.
    found: PathBuf,
    /// Inputs kept in the repository, in `dev/fuzz/corpus/`.
    kept: PathBuf,
    findings: PathBuf,
}

impl<'a> Target<'a> {
    fn new(place: &'a Place, program: &'a Path, name: &'a str) -> Result<Self, Failure> {
        let folder = place.checkout.join("dev/fuzz");
        let kept = folder.join("corpus").join(name);
        if !kept.is_dir() {
            return Err(Failure(format!(
                "{} is missing: write the seeds first, see dev/fuzz/src/seeds.rs",
                kept.display()
            )));
        }
        let found = made(place.cache.join("fuzz").join(name))?;
        Ok(Self { place, program, name, found, kept, findings: folder.join("findings").join(name) })
    }

    fn search(&self, seconds: u32) -> Result<(), Failure> {
        let Self { found, kept, findings, .. } = self;
        made(findings.clone())?;
        let mut command = self.command(&[found, kept]);
        command.arg(format!("-max_total_time={seconds}")).arg(format!("-artifact_prefix={}/", findings.display()));
        // `-timeout` is in seconds for each input, `-rss_limit_mb` in MiB for the whole process.
        command.args(["-timeout=10", "-rss_limit_mb=2048"]);
        let result = run::run(command);
        let _ = std::fs::remove_dir(findings); // Removes only an empty directory: findings stay.
        result
    }

    fn keep(&self) -> Result<(), Failure> {
        let Self { found, kept, .. } = self;
        let fewest = made(found.with_extension("fewest"))?;
        let mut command = self.command(&[&fewest, kept, found]);
        // With counters, libFuzzer would also keep inputs that only reach the same code more often. Those stay in the cache.
        command.args(["-set_cover_merge=1", "-use_counters=0"]);
        run::run(command)?;
        let replacing = || Failure::io(format!("replacing {}", kept.display()));
        std::fs::remove_dir_all(kept).map_err(replacing())?;
        made(kept.clone())?;
        for entry in std::fs::read_dir(&fewest).map_err(replacing())? {
            let entry = entry.map_err(replacing())?;
            // Copied, not renamed: the cache may be on another file system.
            std::fs::copy(entry.path(), kept.join(entry.file_name())).map_err(replacing())?;
        }
        std::fs::remove_dir_all(&fewest).map_err(replacing())
    }

    fn command(&self, folders: &[&PathBuf]) -> Command {
        let mut command = run::command(self.place, self.program, folders);
        command.env("QUORATE_FUZZ_TARGET", self.name);
        command
    }
}

/// Builds the binary that contains all targets, and returns its path.
fn program(place: &Place) -> Result<PathBuf, Failure> {
    let mut arguments = vec!["build", "--message-format=json-render-diagnostics"];
    arguments.extend(["--workspace", "--features", "quorate-fuzz/libfuzzer", "--bin", "fuzz"]);
    let mut command = run::cargo(place, &arguments);
    command.env("RUSTC_WORKSPACE_WRAPPER", place.checkout.join("dev/scripts/rustc-counting"));
    let messages = run::output(command)?;
    build::executables(&messages).pop().ok_or_else(|| Failure("cargo reports no executable".into()))
}

/// Returns the names of all targets. Each target has a directory in `dev/fuzz/corpus/`.
fn all(place: &Place) -> Result<Vec<String>, Failure> {
    let folder = place.checkout.join("dev/fuzz/corpus");
    let entries = std::fs::read_dir(&folder).map_err(Failure::io(format!("listing {}", folder.display())))?;
    let mut names: Vec<String> =
        entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    Ok(names)
}

fn made(folder: PathBuf) -> Result<PathBuf, Failure> {
    std::fs::create_dir_all(&folder).map_err(Failure::io(format!("creating {}", folder.display())))?;
    Ok(folder)
}
