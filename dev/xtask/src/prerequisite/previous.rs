//! Builds the previous release from this repository's Git history. The upgrade tests start from it, and
//! `e2e/samples/make` generates the sample of what it stores.

use std::path::{Path, PathBuf};

use crate::build;
use crate::files;
use crate::paths::Paths;
use crate::prerequisite::{clients, images};
use crate::run::{self, Failure};

/// Release 0.2.0.
const COMMIT: &str = "20e48b024438f296e1b12ef05dbe51010f0e7f02";
const BINARIES: [&str; 5] = ["etcd", "etcdctl", "etcdutl", "quorate-backup", "quorate-operator"];
/// The targets of the Dockerfile that the test of `helm upgrade` begins with.
const IMAGES: [&str; 2] = ["server", "operator"];

/// Returns whether the checkout has the release's commit. A shallow clone doesn't, and skips the upgrade tests.
pub fn is_available(paths: &Paths) -> bool {
    run::succeeds(&["git", "-C", &paths.checkout.to_string_lossy(), "cat-file", "-e", COMMIT])
}

/// Builds the binaries unless the cache has them. Links their directory as `bin/previous`, and returns it.
pub fn binaries(paths: &Paths) -> Result<PathBuf, Failure> {
    let dir = clients::build_once(cache(paths).join("binaries"), |dir| compile(paths, dir))?;
    run::link(&dir, &paths.bin(), "previous")?;
    Ok(dir)
}

/// Builds the binaries and the images unless the cache has them. Links each image as `bin/images/previous-TARGET.tar`.
pub fn images(paths: &Paths) -> Result<(), Failure> {
    let binaries = binaries(paths)?;
    let built = clients::build_once(cache(paths).join("images"), |dir| {
        images::lay_out(paths, &binaries, &dir.join("context"))?;
        for target in IMAGES {
            images::archive(paths, &paths.checkout.join("Dockerfile"), target, &format!("previous-{target}"), dir)?;
        }
        images::clear(dir)
    })?;
    let mut archives = IMAGES.iter().map(|target| format!("previous-{target}.tar"));
    archives.try_for_each(|file| run::link(&built.join(&file), &paths.images(), &file))
}

fn cache(paths: &Paths) -> PathBuf {
    paths.cache.join("previous").join(COMMIT)
}

/// Fills `dir` with the binaries and the charts.
fn compile(paths: &Paths, dir: &Path) -> Result<(), Failure> {
    let source = dir.join("source");
    files::create_dir(&source)?;
    // `tar --touch` gives the sources fresh mtimes, so that cargo doesn't reuse the output of another release.
    let script = r#"git archive "$1" | tar --extract --touch --directory "$2""#;
    let mut extract = run::command(paths, "sh", &["-c", script, "sh", COMMIT]);
    extract.arg(&source);
    run::run(extract)?;

    // The tests put little load on these binaries, so they needn't be optimised.
    let settings = [
        "opt-level=0",
        "debug=false",
        "debug-assertions=false",
        "overflow-checks=false",
        "incremental=false",
        "codegen-units=4",
    ]
    .map(|setting| format!("--config=profile.dev.{setting}"));
    let mut cargo = run::cargo(paths, &["build", "--locked", "--manifest-path"]);
    cargo.arg(source.join("Cargo.toml")).args(settings);
    // Use a separate target directory, or the old binaries would overwrite those under test.
    cargo.env("CARGO_TARGET_DIR", paths.target.join("previous"));
    for binary in build::executables(&build::messages(cargo, &BINARIES)?) {
        let copy = dir.join(binary.file_name().unwrap_or_default());
        std::fs::copy(&binary, copy).map_err(Failure::io(format!("copying {}", binary.display())))?;
    }
    // A chart may link to files outside `charts/`.
    let mut copy = run::command(paths, "cp", &["--recursive", "--dereference"]);
    copy.arg(source.join("charts")).arg(dir);
    run::run(copy)?;
    files::remove_dir(&source)
}
