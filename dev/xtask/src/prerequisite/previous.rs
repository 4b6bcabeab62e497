//! Builds earlier releases from this repository's Git history. Upgrade tests start from them, and `e2e/samples/make`
//! generates samples of their on-disk formats.

use std::path::{Path, PathBuf};

use crate::build::{self, Build};
use crate::files;
use crate::paths::Paths;
use crate::prerequisite::{clients, images};
use crate::run::{self, Failure};

/// An earlier release, and which of its binaries to build.
struct Release {
    commit: &'static str,
    binaries: &'static [&'static str],
    /// Name of the link to its directory in `bin/`.
    link: &'static str,
}

/// The first release whose data, packages and charts can be upgraded.
const FIRST: Release = Release {
    commit: "82d7c892abf8ce37058f331ef352fb96c2c7139c",
    binaries: &["etcd", "etcdctl", "etcdutl", "quorate-backup", "quorate-operator"],
    link: "earlier",
};
/// The first release without its server, which is slow to compile and which the operator's tests don't need.
const FIRST_OPERATOR: Release =
    Release { commit: FIRST.commit, binaries: &["quorate-backup", "quorate-operator"], link: "earlier-operator" };
/// The first release with rolling upgrades. Its members and ours form one cluster during a rolling upgrade.
const SECOND: Release = Release {
    commit: "90d04af5273ab521890a6f203ec40206875d4e9e",
    binaries: &["etcd", "etcdctl", "etcdutl", "quorate-backup", "quorate-operator"],
    link: "previous",
};
/// The first release that joins clusters of etcd.
const THIRD: Release =
    Release { commit: "cec0e9d60753117e91f0a01cff147fa7e1d5bf9e", binaries: SECOND.binaries, link: "cec0e9d6" };

/// Builds all binaries of the first release, and the images of all three.
pub fn build(paths: &Paths) -> Result<(), Failure> {
    images(paths)?;
    if is_available(paths) {
        binaries(paths)?;
    }
    Ok(())
}

/// Builds the images that the test of `helm upgrade` begins with, unless the cache has them, and links them in
/// `bin/images/`. Skipped in a shallow clone.
pub fn images(paths: &Paths) -> Result<(), Failure> {
    if !is_available(paths) {
        return Ok(());
    }
    THIRD.images(paths, &["server", "operator"], "cec0e9d6")?;
    SECOND.images(paths, &["server", "operator"], "previous")?;
    FIRST_OPERATOR.images(paths, &["operator"], "earlier")
}

/// Builds the first release's binaries unless the cache has them. Links their directory as `bin/earlier`, and returns
/// it.
pub fn binaries(paths: &Paths) -> Result<PathBuf, Failure> {
    FIRST.ensure_built(paths)
}

/// Builds the releases that rolling upgrades begin with, unless the cache has them, and links their directories in
/// `bin/`. Skipped in a shallow clone.
pub fn previous(paths: &Paths) -> Result<(), Failure> {
    if is_available(paths) {
        SECOND.ensure_built(paths)?;
        THIRD.ensure_built(paths)?;
    }
    Ok(())
}

/// Returns whether the checkout has the commits of all releases. A shallow clone doesn't.
pub fn is_available(paths: &Paths) -> bool {
    let checkout = paths.checkout.to_string_lossy();
    [FIRST, SECOND, THIRD]
        .iter()
        .all(|release| run::succeeds(&["git", "-C", &checkout, "cat-file", "-e", release.commit]))
}

impl Release {
    fn ensure_built(&self, paths: &Paths) -> Result<PathBuf, Failure> {
        // The list of binaries is part of the cache key.
        let dir = self.cache(paths).join(self.binaries.join("+"));
        let dir = clients::build_once(dir, |dir| self.compile(paths, dir))?;
        run::link(&dir, &paths.bin(), self.link)?;
        Ok(dir)
    }

    /// Builds these targets of the Dockerfile, and links them as `bin/images/PREFIX-TARGET.tar`.
    fn images(&self, paths: &Paths, targets: &[&str], prefix: &str) -> Result<(), Failure> {
        let binaries = self.ensure_built(paths)?;
        let built = clients::build_once(self.cache(paths).join("images"), |dir| {
            images::lay_out(paths, &binaries, &dir.join("context"))?;
            for target in targets {
                images::archive(paths, &paths.checkout.join("Dockerfile"), target, &format!("{prefix}-{target}"), dir)?;
            }
            images::clear(dir)
        })?;
        let mut archives = targets.iter().map(|target| format!("{prefix}-{target}.tar"));
        archives.try_for_each(|file| run::link(&built.join(&file), &paths.images(), &file))
    }

    fn cache(&self, paths: &Paths) -> PathBuf {
        paths.cache.join("earlier").join(self.commit)
    }

    /// Fills `dir` with the binaries and the charts.
    fn compile(&self, paths: &Paths, dir: &Path) -> Result<(), Failure> {
        let source = dir.join("source");
        files::create_dir(&source)?;
        // All earlier releases are built in the same target directory. `tar --touch` gives the extracted sources fresh
        // mtimes, so that cargo doesn't reuse the output of another release.
        let script = r#"git archive "$1" | tar --extract --touch --directory "$2""#;
        let mut extract = run::command(paths, "sh", &["-c", script, "sh", self.commit]);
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
        cargo.arg(source.join("Cargo.toml")).args(settings).env("LIBRARY_PATH", rocksdb(paths)?);
        // Use a separate target directory, or the old binaries would overwrite those under test.
        cargo.env("CARGO_TARGET_DIR", paths.target.join("earlier"));
        for binary in build::executables(&build::messages(cargo, self.binaries)?) {
            let copy = dir.join(binary.file_name().unwrap_or_default());
            std::fs::copy(&binary, copy).map_err(Failure::io(format!("copying {}", binary.display())))?;
        }
        std::fs::rename(source.join("charts"), dir.join("charts")).map_err(Failure::io("moving the charts"))?;
        files::remove_dir(&source)
    }
}

/// Returns the directory of this checkout's `librocksdb.a`. The first two releases link against a prebuilt RocksDB.
/// Later ones find the same build through `ROCKSDB_LIB_DIR`.
fn rocksdb(paths: &Paths) -> Result<PathBuf, Failure> {
    let messages = build::messages(Build::Development.command(paths)?, &["etcdutl"])?;
    let mut directories = messages.split("\"native=").filter_map(|rest| rest.split('"').next()).map(PathBuf::from);
    let found = directories.find(|directory| directory.join("librocksdb.a").is_file());
    found.ok_or_else(|| Failure("cargo reports no directory with librocksdb.a".into()))
}
