//! Installs pinned versions of cargo's plugins in the cache.

use std::path::PathBuf;

use crate::place::Place;
use crate::run::{self, Failure};

pub fn nextest(place: &Place) -> Result<PathBuf, Failure> {
    install(place, "cargo-nextest", "0.9.152", &["--no-default-features", "--features=default-no-update"])
}

pub fn deny(place: &Place) -> Result<PathBuf, Failure> {
    install(place, "cargo-deny", "0.20.2", &[])
}

/// Returns the path of the plugin's binary.
fn install(place: &Place, name: &str, version: &str, options: &[&str]) -> Result<PathBuf, Failure> {
    let root = place.cache.join(format!("{name}-{version}"));
    let binary = root.join("bin").join(name);
    if !binary.is_file() {
        // Optimisation would take far longer than it saves.
        let mut install = run::cargo(place, &["install", name, "--debug", "--locked", "--version", version]);
        install.args(options).arg("--root").arg(&root);
        install.env("CARGO_PROFILE_DEV_DEBUG", "false").env_remove("CARGO_TARGET_DIR");
        run::run(install)?;
    }
    Ok(binary)
}
