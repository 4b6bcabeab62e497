//! Runs the checks that a commit must pass, and repairs what can be repaired automatically.

use std::path::Path;
use std::process::Command;

use crate::paths::Paths;
use crate::prerequisite::cargo_tool;
use crate::run::{self, Failure, cargo};
use crate::tidy;

/// Runs all checks that must pass before a commit. Changes nothing in the checkout.
pub fn verify(paths: &Paths) -> Result<(), Failure> {
    run::run(cargo(paths, &["fmt", "--all", "--check"]))?;
    tidy::check(&paths.checkout)?;
    clippy(paths, &["--", "--deny", "warnings"])?;
    run::run(documentation(paths))?;
    let deny = cargo_tool::deny(paths)?;
    // Advisories need a database from the network, so they are checked separately with `cargo-deny check advisories`.
    run::run(run::command(paths, deny, &["check", "--hide-inclusion-graph", "bans", "licenses", "sources"]))
}

/// Runs clippy twice: `--all-targets` skips the e2e suites, which have `test = false`, and overrides `--test`.
fn clippy(paths: &Paths, flags: &[&str]) -> Result<(), Failure> {
    for targets in ["--all-targets", "--test=*"] {
        run::run(cargo(paths, &[&["clippy", "--workspace", targets], flags].concat()))?;
    }
    Ok(())
}

/// Returns the command that runs rustdoc. rustdoc needs the metadata of each crate, which clippy has already produced.
/// Cargo reuses it only if the environment is the one that cargo-clippy sets. Otherwise it checks every crate again.
fn documentation(paths: &Paths) -> Command {
    let mut command = cargo(paths, &["doc", "--workspace", "--no-deps"]);
    command.env("RUSTDOCFLAGS", "--deny warnings");
    if let Some(cargo) = std::env::var_os("CARGO") {
        command.env("RUSTC_WORKSPACE_WRAPPER", Path::new(&cargo).with_file_name("clippy-driver"));
        command.env("CLIPPY_ARGS", "--deny__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__");
    }
    command
}

/// Applies clippy's suggestions, writes the generated CRDs, the operator's reference page, the schema of a chart and
/// the transcripts, and formats the code.
pub fn fix(paths: &Paths) -> Result<(), Failure> {
    clippy(paths, &["--fix", "--allow-dirty", "--allow-staged"])?;
    let operator = ["run", "--bin", "quorate-operator", "--"];
    for dir in ["crds", "charts/quorate-operator/files/crds"] {
        run::run(cargo(paths, &[&operator[..], &["crds", "--dir", dir]].concat()))?;
    }
    for (command, file) in
        [("reference", "docs/operator/reference.md"), ("values-schema", "charts/etcd-cluster/values.schema.json")]
    {
        let text = run::output(cargo(paths, &[&operator[..], &[command]].concat()))?;
        std::fs::write(paths.checkout.join(file), text).map_err(Failure::io(format!("writing {file}")))?;
    }
    let mut transcripts = cargo(paths, &["test", "--lib", "transcript::"]);
    transcripts.env("QUORATE_WRITE_TRANSCRIPTS", "1");
    run::run(transcripts)?;
    run::run(cargo(paths, &["fmt", "--all"]))
}
