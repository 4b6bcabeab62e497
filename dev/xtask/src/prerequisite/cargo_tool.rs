//! Installs pinned versions of cargo's plugins in the cache.

use std::path::PathBuf;

use crate::paths::Paths;
use crate::run::{self, Failure};

pub fn nextest(paths: &Paths) -> Result<PathBuf, Failure> {
    install(paths, "cargo-nextest", "0.9.152", &["--no-default-features", "--features=default-no-update"])
}

pub fn deny(paths: &Paths) -> Result<PathBuf, Failure> {
    install(paths, "cargo-deny", "0.20.2", &[])
}

/// Returns the path of the plugin's binary.
fn install(paths: &Paths, name: &str, version: &str, options: &[&str]) -> Result<PathBuf, Failure> {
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
