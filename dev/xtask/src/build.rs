//! Builds our programs with cargo, shows the progress, and copies them to `bin/`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::place::Place;
use crate::progress::Progress;
use crate::run::{self, Failure};

/// All of our programs, each with its package.
pub const PROGRAMS: [(&str, &str); 6] = [
    ("etcd", "quorate-server"),
    ("etcdctl", "quorate-ctl"),
    ("etcdutl", "quorate-ctl"),
    ("quorate-backup", "quorate-backup"),
    ("quorate-operator", "quorate-operator"),
    ("kubectl-quorate", "quorate-plugin"),
];

/// Seconds that one processor needs for each of the largest packages. The table needs an update only if estimates are far from the truth.
const COSTS: [(&str, f64); 16] = [
    ("quorate-server", 270.0),
    ("quorate-operator", 210.0),
    ("object_store", 70.0),
    ("k8s-openapi", 70.0),
    ("quorate-backup", 70.0),
    ("aws-lc-sys", 60.0),
    ("quorate-ctl", 50.0),
    ("quorate-plugin", 50.0),
    ("zstd-sys", 45.0),
    ("kube-client", 40.0),
    ("quorate-store", 25.0),
    ("rustls", 20.0),
    ("reqwest", 20.0),
    ("tonic", 15.0),
    ("openraft", 15.0),
    ("lz4-sys", 15.0),
];
/// Cost of all other packages.
const SMALL: f64 = 1.5;

/// Builds the named programs, or all if `names` is empty, and copies them to `bin/`.
pub fn binaries(place: &Place, names: &[String]) -> Result<(), Failure> {
    let all: Vec<&str> = PROGRAMS.iter().map(|(program, _)| *program).collect();
    if let Some(unknown) = names.iter().find(|name| !all.contains(&name.as_str())) {
        return Err(Failure(format!("no program is named {unknown}: choose from {}", all.join(", "))));
    }
    let chosen = if names.is_empty() { all } else { names.iter().map(String::as_str).collect() };
    let bin = place.bin();
    std::fs::create_dir_all(&bin).map_err(Failure::io(format!("making {}", bin.display())))?;
    for executable in compile(place, run::cargo(place, &["build"]), &chosen)? {
        let name =
            executable.file_name().ok_or_else(|| Failure(format!("{} has no file name", executable.display())))?;
        replace(&executable, &bin.join(name))?;
        eprintln!("bin/{}", name.to_string_lossy());
    }
    Ok(())
}

/// Builds programs and returns their paths. `build` is the command `cargo build`, with options such as those for another processor.
pub fn compile(place: &Place, mut build: Command, programs: &[&str]) -> Result<Vec<PathBuf>, Failure> {
    // With `--workspace`, dependencies have the features that all of our crates need together. So a later build of other programs doesn't
    // compile them again. Only what the named programs need is compiled.
    build.args(["--release", "--workspace", "--quiet", "--message-format=json-render-diagnostics"]);
    build.args(programs.iter().flat_map(|program| ["--bin", program]));
    let mut missing = packages(place, programs)?;
    let mut progress = Progress::new("compiling", missing.iter().map(|package| cost(package)).sum());
    let mut found = Vec::new();
    run::follow(build, |line| {
        let message = line.and_then(|line| serde_json::from_str::<Value>(line).ok()).unwrap_or_default();
        found.extend(message["executable"].as_str().map(PathBuf::from));
        if let Some(package) = finished(&message).filter(|package| missing.remove(*package)) {
            progress.finish(cost(package), message["fresh"] == true);
        }
        progress.show();
    })?;
    Ok(found)
}

/// Returns the names of all packages that the programs need, with their own.
fn packages(place: &Place, programs: &[&str]) -> Result<BTreeSet<String>, Failure> {
    let mut tree = run::cargo(place, &["tree", "--quiet", "--edges=normal,build", "--prefix=none", "--format={p}"]);
    let own = PROGRAMS.iter().filter(|(program, _)| programs.contains(program));
    tree.args(own.flat_map(|(_, package)| ["--package", package]));
    let names = run::output(tree)?;
    Ok(names
        .lines()
        .filter_map(|line| line.split(' ').next())
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect())
}

fn cost(package: &str) -> f64 {
    COSTS.iter().find(|(name, _)| *name == package).map_or(SMALL, |(_, cost)| *cost)
}

/// Returns the package whose library or program a message of cargo reports as compiled. Its id ends with `#NAME@VERSION`, or with
/// `/NAME#VERSION` if the folder has the package's name.
fn finished(message: &Value) -> Option<&str> {
    if message["reason"] != "compiler-artifact" || message["target"]["kind"][0] == "custom-build" {
        return None;
    }
    let (folder, version) = message["package_id"].as_str()?.rsplit_once('#')?;
    match version.split_once('@') {
        Some((name, _)) => Some(name),
        None => folder.rsplit('/').next(),
    }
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
    let beside = to.with_extension("new");
    std::fs::copy(from, &beside).map_err(Failure::io(format!("copying {}", from.display())))?;
    std::fs::rename(&beside, to).map_err(Failure::io(format!("replacing {}", to.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executables_are_found_among_other_messages() {
        let messages = "{\"reason\":\"compiler-artifact\",\"executable\":null}\n\
            {\"reason\":\"compiler-artifact\",\"executable\":\"/t/release/etcd\"}\n{\"reason\":\"build-finished\"}\n";
        assert_eq!(executables(messages), [PathBuf::from("/t/release/etcd")]);
    }

    #[test]
    fn a_finished_package_is_known_by_its_library_and_not_by_its_build_script() {
        let message = |id: &str, kind: &str| {
            let target = serde_json::json!({"kind": [kind]});
            serde_json::json!({"reason": "compiler-artifact", "package_id": id, "target": target})
        };
        let registry = "registry+https://github.com/rust-lang/crates.io-index#serde@1.0.229";
        assert_eq!(finished(&message(registry, "lib")), Some("serde"));
        assert_eq!(finished(&message(registry, "custom-build")), None);
        assert_eq!(finished(&message("path+file:///a/server#quorate-server@0.1.0", "lib")), Some("quorate-server"));
        assert_eq!(finished(&message("path+file:///a/xtask#0.1.0", "bin")), Some("xtask"));
        assert_eq!(finished(&serde_json::json!({"reason": "build-finished", "success": true})), None);
    }

    #[test]
    fn an_unknown_program_is_refused_before_anything_is_built() {
        let Failure(text) = binaries(&Place::find().unwrap(), &["etcdd".to_owned()]).unwrap_err();
        assert!(text.contains("no program is named etcdd: choose from etcd, etcdctl"), "{text}");
    }
}
