//! Runs the checks that a commit must pass, and repairs what can be repaired automatically.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::place::Place;
use crate::run::{self, Failure, cargo};
use crate::test::{CHECKED, QUICKLY};
use crate::tidy;

/// Version of cargo-deny, which checks licences, sources, and banned or duplicate crates.
const CARGO_DENY: &str = "0.20.2";

/// Runs all checks that must pass before a commit. Changes nothing in the checkout.
pub fn verify(place: &Place) -> Result<(), Failure> {
    run::run(cargo(place, &["fmt", "--all", "--check"]))?;
    tidy::check(&place.checkout)?;
    run::run(cargo(place, &["clippy", "--release", "--workspace", "--all-targets", "--", "--deny", "warnings"]))?;
    run::run(documentation(place))?;
    let deny = cargo_deny(place)?;
    // Advisories need a database from the network, so they are checked separately with `cargo-deny check advisories`.
    run::run(run::command(place, deny, &["check", "--hide-inclusion-graph", "bans", "licenses", "sources"]))
}

/// Returns the command that runs rustdoc. rustdoc needs the metadata of each crate, which clippy has already produced. Cargo reuses it only
/// if the environment is the one that cargo-clippy sets. Otherwise it checks every crate again.
fn documentation(place: &Place) -> Command {
    let mut command = cargo(place, &["doc", "--release", "--workspace", "--no-deps"]);
    command.env("RUSTDOCFLAGS", "--deny warnings");
    if let Some(cargo) = std::env::var_os("CARGO") {
        command.env("RUSTC_WORKSPACE_WRAPPER", Path::new(&cargo).with_file_name("clippy-driver"));
        command.env("CLIPPY_ARGS", "--deny__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__");
    }
    command
}

/// Applies clippy's suggestions, writes the generated CRDs, the operator's reference page, the schema of a chart and the transcripts, and
/// formats the code.
pub fn fix(place: &Place) -> Result<(), Failure> {
    let clippy = ["clippy", "--release", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"];
    run::run(cargo(place, &clippy))?;
    let operator = ["run", "--release", QUICKLY[0], QUICKLY[1], "--bin", "quorate-operator", "--"];
    for folder in ["crds", "charts/quorate-operator/files/crds"] {
        run::run(cargo(place, &[&operator[..], &["crds", "--folder", folder]].concat()))?;
    }
    for (command, file) in
        [("reference", "docs/operator/reference.md"), ("values-schema", "charts/etcd-cluster/values.schema.json")]
    {
        let text = run::output(cargo(place, &[&operator[..], &[command]].concat()))?;
        std::fs::write(place.checkout.join(file), text).map_err(Failure::io(format!("writing {file}")))?;
    }
    // With the whole workspace, the dependencies have the features for which `make test` has compiled them.
    let transcripts = ["test", "--release", "--workspace", "--lib", "raft::transcript"];
    let mut transcripts = cargo(place, &[&transcripts[..], &CHECKED, &QUICKLY].concat());
    transcripts.env("QUORATE_WRITE_TRANSCRIPTS", "1");
    run::run(transcripts)?;
    run::run(cargo(place, &["fmt", "--all"]))
}

/// Returns the path of the pinned cargo-deny, and installs it in the cache if it is missing.
fn cargo_deny(place: &Place) -> Result<PathBuf, Failure> {
    let root = place.cache.join(format!("cargo-deny-{CARGO_DENY}"));
    let binary = root.join("bin/cargo-deny");
    if !binary.is_file() {
        // It runs for seconds, so optimising it would take far longer than it saves.
        let mut install = cargo(place, &["install", "cargo-deny", "--debug", "--locked", "--version", CARGO_DENY]);
        install.env("CARGO_PROFILE_DEV_DEBUG", "false").arg("--root");
        // The build uses neither the workspace's target folder nor its build options, which are for our static binaries.
        install.arg(&root).env("CARGO_TARGET_DIR", root.join("target")).current_dir(&place.cache);
        run::run(install)?;
        std::fs::remove_dir_all(root.join("target")).map_err(Failure::io("removing the build of cargo-deny"))?;
    }
    Ok(binary)
}
