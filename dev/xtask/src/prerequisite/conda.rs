//! Installs builds of third-party tools from conda-forge. Callers compile the tools if that fails.

use std::path::PathBuf;

use crate::paths::Paths;
use crate::prerequisite::clients;
use crate::run::{self, Failure};

/// Installs packages such as `NAME=VERSION` unless the cache has them, and returns the directory of their binaries.
/// Returns `None` without micromamba, or if conda-forge lacks a package for this machine.
pub fn install(paths: &Paths, packages: &[&str]) -> Option<PathBuf> {
    let installed = clients::build_once(paths.cache.join("conda").join(packages.join("+")), |dir| {
        // The tools need no library other than the system's.
        let options = ["create", "--quiet", "--yes", "--no-deps", "--override-channels", "--channel=conda-forge"];
        let mut micromamba = run::command(paths, "micromamba", &options);
        micromamba.arg("--root-prefix").arg(paths.cache.join("conda/root"));
        micromamba.arg("--prefix").arg(dir.join("prefix")).args(packages);
        run::run(micromamba)
    });
    let installed = installed.inspect_err(|Failure(text)| eprintln!("{text}; using a build from source instead"));
    Some(installed.ok()?.join("prefix/bin"))
}
