//! Runs the checks that a commit must pass, and repairs what can be repaired automatically.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use crate::paths::Paths;
use crate::prerequisite::cargo_tool;
use crate::run::{self, Failure, cargo};
use crate::{tidy, version};

/// Runs all checks that must pass before a commit. Changes nothing in the checkout.
pub fn verify(paths: &Paths) -> Result<(), Failure> {
    run::run(cargo(paths, &["fmt", "--all", "--check"]))?;
    tidy::check(&paths.checkout)?;
    version::check(paths)?;
    check_features(paths)?;
    clippy(paths, &["--", "--deny", "warnings"])?;
    run::run(documentation(paths))?;
    let deny = cargo_tool::deny(paths)?;
    run::run(run::command(paths, deny, &["check", "--hide-inclusion-graph", "bans", "licenses", "sources"]))
}

/// Isn't part of [`verify`], because it needs the network, and can fail without any change to the checkout.
pub fn advisories(paths: &Paths) -> Result<(), Failure> {
    run::run(run::command(paths, cargo_tool::deny(paths)?, &["check", "advisories"]))
}

/// Checks that `cargo test -p CRATE` reuses the dependencies that the workspace has compiled.
fn check_features(paths: &Paths) -> Result<(), Failure> {
    let features = |selection: &str| {
        let tree = run::output(cargo(paths, &["tree", selection, "--prefix=none", "--format={p} {f}"]))?;
        Ok::<BTreeSet<_>, Failure>(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
    };
    match features("--package=quorate-features")?.difference(&features("--workspace")?).next() {
        None => Ok(()),
        Some(line) => Err(Failure(format!(
            "the workspace enables more features than `{line}`: add the new dependency to dev/features/Cargo.toml"
        ))),
    }
}

/// Runs clippy twice: `--all-targets` skips the e2e suites, which have `test = false`, and overrides `--test`.
fn clippy(paths: &Paths, flags: &[&str]) -> Result<(), Failure> {
    for targets in ["--all-targets", "--test=*"] {
        run::run(cargo(paths, &[&["clippy", "--workspace", targets], flags].concat()))?;
    }
    Ok(())
}

/// Returns the command that runs rustdoc. rustdoc needs the metadata of each crate, which clippy has already produced.
/// Cargo reuses it only if the environment is the one that cargo-clippy sets. Otherwise it checks every crate again,
/// which triples the time.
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
    version::write_copies(paths)?;
    clippy(paths, &["--fix", "--allow-dirty", "--allow-staged"])?;
    let operator = ["run", "--bin", "quorate-operator", "--"];
    run::run(cargo(paths, &[&operator[..], &["crds", "--dir", "crds"]].concat()))?;
    for (command, file) in
        [("reference", "docs/operator/reference.md"), ("values-schema", "charts/etcd-cluster/values.schema.json")]
    {
        let text = run::output(cargo(paths, &[&operator[..], &[command]].concat()))?;
        std::fs::write(paths.checkout.join(file), text).map_err(Failure::io(format!("writing {file}")))?;
    }
    let mut transcripts = cargo(paths, &["test", "--workspace", "--lib", "transcript::"]);
    transcripts.env("QUORATE_WRITE_TRANSCRIPTS", "1");
    run::run(transcripts)?;
    run::run(cargo(paths, &["fmt", "--all"]))
}
