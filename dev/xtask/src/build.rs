//! Builds our binaries with cargo.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::arch::{self, Arch};
use crate::files;
use crate::paths::Paths;
use crate::pgo::{self, Profiles};
use crate::run::{self, Failure};

/// All of our binaries, each with its package.
pub const BINARIES: [(&str, &str); 6] = [
    ("etcd", "quorate-server"),
    ("etcdctl", "quorate-ctl"),
    ("etcdutl", "quorate-ctl"),
    ("quorate-backup", "quorate-backup"),
    ("quorate-operator", "quorate-operator"),
    ("kubectl-quorate", "quorate-plugin"),
];

/// The environment variable with the commit that the binaries report.
pub const COMMIT_VARIABLE: &str = "QUORATE_GIT_SHA";

/// A build profile.
#[derive(Clone, Copy)]
pub enum Build {
    /// A plain `cargo build`: quick to compile, and linked dynamically.
    Development,
    /// Optimised, and linked statically.
    Release(Arch),
}

impl Build {
    pub fn arch(self) -> Arch {
        match self {
            Build::Development => Arch::HOST,
            Build::Release(arch) => arch,
        }
    }

    /// Returns a `cargo build` command with no packages selected.
    pub fn command(self, paths: &Paths) -> Result<Command, Failure> {
        match self {
            Build::Development => Ok(run::cargo(paths, &["build"])),
            Build::Release(arch) => arch.static_build(paths, &["build", "--release"], &arch::remap_flags(paths)),
        }
    }
}

pub fn all() -> [&'static str; 6] {
    BINARIES.map(|(binary, _)| binary)
}

/// Builds the named binaries in release mode, or all if `names` is empty, and copies them to `bin/`. With `profiles`,
/// the server gets PGO.
pub fn binaries(paths: &Paths, names: &[String], profiles: Option<&Profiles>) -> Result<(), Failure> {
    if let Some(unknown) = names.iter().find(|name| !all().contains(&name.as_str())) {
        return Err(Failure(format!("no binary is named {unknown}: choose from {}", all().join(", "))));
    }
    let mut chosen = if names.is_empty() { all().to_vec() } else { names.iter().map(String::as_str).collect() };
    if let Some(profiles) = profiles.filter(|_| chosen.contains(&"etcd")) {
        pgo::build(paths, profiles)?;
        chosen.retain(|name| *name != "etcd");
        if chosen.is_empty() {
            return Ok(());
        }
    }
    compile(paths, Build::Release(Arch::HOST), &chosen)?.iter().try_for_each(|executable| install(paths, executable))
}

/// Copies an executable to `bin/`.
pub fn install(paths: &Paths, executable: &Path) -> Result<(), Failure> {
    let name = executable.file_name().unwrap_or_default();
    files::create_dir(&paths.bin())?;
    replace(executable, &paths.bin().join(name))?;
    eprintln!("bin/{}", name.display());
    Ok(())
}

/// Builds binaries and returns their paths.
pub fn compile(paths: &Paths, build: Build, names: &[&str]) -> Result<Vec<PathBuf>, Failure> {
    Ok(executables(&messages(build.command(paths)?, names)?))
}

/// Runs the command `cargo build` for these binaries, and returns its JSON messages.
pub fn messages(mut build: Command, names: &[&str]) -> Result<String, Failure> {
    // With `--workspace`, dependencies have the same features in every build, so cargo compiles them once.
    build.args(["--workspace", "--message-format=json-render-diagnostics"]);
    build.args(names.iter().flat_map(|binary| ["--bin", binary]));
    run::output(build)
}

/// Returns the paths of the executables that cargo's JSON messages name.
pub fn executables(messages: &str) -> Vec<PathBuf> {
    messages
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter_map(|message| message["executable"].as_str().map(PathBuf::from))
        .collect()
}

/// Copies `from` next to `to`, then renames the copy: a running binary can't be overwritten, but it can be replaced.
fn replace(from: &Path, to: &Path) -> Result<(), Failure> {
    let temp_path = to.with_extension("new");
    std::fs::copy(from, &temp_path).map_err(Failure::io(format!("copying {}", from.display())))?;
    std::fs::rename(&temp_path, to).map_err(Failure::io(format!("replacing {}", to.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executables_are_parsed_from_cargo_messages() {
        let messages = "{\"reason\":\"compiler-artifact\",\"executable\":null}\n\
            {\"reason\":\"compiler-artifact\",\"executable\":\"/t/release/etcd\"}\n{\"reason\":\"build-finished\"}\n";
        assert_eq!(executables(messages), [PathBuf::from("/t/release/etcd")]);
    }

    #[test]
    fn unknown_binary_is_rejected_before_building() {
        let Failure(text) = binaries(&Paths::find().unwrap(), &["etcdd".to_owned()], None).unwrap_err();
        assert!(text.contains("no binary is named etcdd: choose from etcd, etcdctl"), "{text}");
    }
}
