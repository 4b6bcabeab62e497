//! Provides cargo's plugins: from `PATH` if they are new enough, else from conda-forge, else from source.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::paths::Paths;
use crate::prerequisite::conda;
use crate::run::{self, Failure};

pub fn nextest(paths: &Paths) -> Result<PathBuf, Failure> {
    let options = ["--no-default-features", "--features=default-no-update"];
    prebuilt(paths, "cargo-nextest", "0.9.132").map_or_else(|| compile(paths, "cargo-nextest", "0.9.152", &options), Ok)
}

pub fn deny(paths: &Paths) -> Result<PathBuf, Failure> {
    prebuilt(paths, "cargo-deny", "0.19.0").map_or_else(|| compile(paths, "cargo-deny", "0.20.2", &[]), Ok)
}

fn prebuilt(paths: &Paths, name: &str, version: &str) -> Option<PathBuf> {
    let is_suitable = |binary: &PathBuf| version_of(binary) >= numbers(version);
    let install = || Some(conda::install(paths, &[&format!("{name}={version}")])?.join(name));
    Some(PathBuf::from(name)).filter(is_suitable).or_else(|| install().filter(is_suitable))
}

/// Returns an empty version if the binary doesn't run.
fn version_of(binary: &Path) -> Vec<u32> {
    let stdout = Command::new(binary).arg("--version").output().map(|output| output.stdout).unwrap_or_default();
    numbers(String::from_utf8_lossy(&stdout).split_whitespace().nth(1).unwrap_or_default())
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map_while(|number| number.parse().ok()).collect()
}

/// Returns the path of the plugin's binary.
fn compile(paths: &Paths, name: &str, version: &str, options: &[&str]) -> Result<PathBuf, Failure> {
    let root = paths.cache.join(format!("{name}-{version}"));
    let binary = root.join("bin").join(name);
    if !binary.is_file() {
        // Install a debug build of the plugin. A release build would add far more compile time than it saves at run
        // time.
        let mut install = run::cargo(paths, &["install", name, "--debug", "--locked", "--version", version]);
        install.args(options).arg("--root").arg(&root);
        install.env("CARGO_PROFILE_DEV_DEBUG", "false").env_remove("CARGO_TARGET_DIR");
        run::run(install)?;
    }
    Ok(binary)
}
