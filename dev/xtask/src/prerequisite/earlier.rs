//! Builds earlier releases from this repository's Git history. Upgrade tests start from them, and `e2e/samples/make`
//! generates samples of their on-disk formats.

use std::path::{Path, PathBuf};

use crate::build::{self, Build};
use crate::files;
use crate::place::Place;
use crate::prerequisite::{clients, images};
use crate::run::{self, Failure};

/// A release, and the binaries of it that tests and samples need.
struct Release {
    commit: &'static str,
    programs: &'static [&'static str],
    /// Name of the link to its directory in `bin/`.
    link: &'static str,
}

/// The first release whose data, packages and charts can be upgraded.
const FIRST: Release = Release {
    commit: "82d7c892abf8ce37058f331ef352fb96c2c7139c",
    programs: &["etcd", "etcdctl", "etcdutl", "quorate-backup", "quorate-operator"],
    link: "earlier",
};
/// The part of the first release that the operator's tests need. Its server takes longer to compile than both of these binaries.
const FIRST_OPERATOR: Release =
    Release { commit: FIRST.commit, programs: &["quorate-backup", "quorate-operator"], link: "earlier-operator" };
/// The release before this one. Its members and ours form one cluster during a rolling upgrade.
const PREVIOUS: Release = Release {
    commit: "90d04af5273ab521890a6f203ec40206875d4e9e",
    programs: &["etcd", "etcdctl", "etcdutl", "quorate-backup", "quorate-operator"],
    link: "previous",
};

/// Builds all binaries of the first release, and the images of both releases.
pub fn build(place: &Place) -> Result<(), Failure> {
    if is_available(place) {
        programs(place)?;
    }
    images(place)
}

/// Builds the images that the test of `helm upgrade` begins with, unless the cache has them, and links them in `bin/images/`. Skipped in a shallow clone.
pub fn images(place: &Place) -> Result<(), Failure> {
    if !is_available(place) {
        return Ok(());
    }
    let (first, previous) = (FIRST_OPERATOR.provide(place)?, PREVIOUS.provide(place)?);
    let dockerfile = place.checkout.join("Dockerfile");
    let built = clients::complete(PREVIOUS.cache(place).join("images"), |folder| {
        let context = folder.join("context");
        images::lay_out(place, &previous, &context)?;
        images::archive(place, &dockerfile, "server", "previous-server", folder)?;
        images::archive(place, &dockerfile, "operator", "previous-operator", folder)?;
        // The operator's images of both releases differ only in their binaries.
        for program in FIRST_OPERATOR.programs {
            let place_in_image = context.join("image/operator/usr/local/bin").join(program);
            std::fs::copy(first.join(program), place_in_image).map_err(Failure::io(format!("copying {program}")))?;
        }
        images::archive(place, &dockerfile, "operator", "earlier-operator", folder)?;
        images::clear(folder)
    })?;
    let archives = ["previous-server.tar", "previous-operator.tar", "earlier-operator.tar"];
    archives.into_iter().try_for_each(|file| run::link(&built.join(file), &place.images(), file))
}

/// Builds the first release's binaries unless the cache has them. Links their directory as `bin/earlier`, and returns it.
pub fn programs(place: &Place) -> Result<PathBuf, Failure> {
    FIRST.provide(place)
}

/// Builds the previous release's binaries unless the cache has them, and links their directory as `bin/previous`. Skipped in a shallow clone.
pub fn previous(place: &Place) -> Result<(), Failure> {
    if is_available(place) {
        PREVIOUS.provide(place)?;
    }
    Ok(())
}

/// Returns whether the checkout has the commits of both releases. A shallow clone doesn't.
pub fn is_available(place: &Place) -> bool {
    let checkout = place.checkout.to_string_lossy();
    [FIRST, PREVIOUS].iter().all(|release| run::succeeds(&["git", "-C", &checkout, "cat-file", "-e", release.commit]))
}

impl Release {
    fn provide(&self, place: &Place) -> Result<PathBuf, Failure> {
        // The list of binaries is part of the cache key.
        let folder = self.cache(place).join(self.programs.join("+"));
        let folder = clients::complete(folder, |folder| self.make(place, folder))?;
        run::link(&folder, &place.bin(), self.link)?;
        Ok(folder)
    }

    fn cache(&self, place: &Place) -> PathBuf {
        place.cache.join("earlier").join(self.commit)
    }

    /// Fills `folder` with the binaries and the charts.
    fn make(&self, place: &Place, folder: &Path) -> Result<(), Failure> {
        let source = folder.join("source");
        files::make_folder(&source)?;
        // Both releases share a target directory. With `--touch`, cargo sees that their crates differ.
        let script = r#"git archive "$1" | tar --extract --touch --directory "$2""#;
        let mut extract = run::command(place, "sh", &["-c", script, "sh", self.commit]);
        extract.arg(&source);
        run::run(extract)?;

        // The tests put little load on these binaries, so they aren't optimised.
        let settings =
            ["debug", "debug-assertions", "incremental"].map(|name| format!("--config=profile.dev.{name}=false"));
        let mut cargo = run::cargo(place, &["build", "--locked", "--manifest-path"]);
        cargo.arg(source.join("Cargo.toml")).args(settings).env("LIBRARY_PATH", rocksdb(place)?);
        // In this checkout's own target directory, they would replace the binaries under test.
        cargo.env("CARGO_TARGET_DIR", place.target.join("earlier"));
        for program in build::executables(&build::messages(cargo, self.programs)?) {
            let copy = folder.join(program.file_name().unwrap_or_default());
            std::fs::copy(&program, copy).map_err(Failure::io(format!("copying {}", program.display())))?;
        }
        std::fs::rename(source.join("charts"), folder.join("charts")).map_err(Failure::io("moving the charts"))?;
        files::remove_folder(&source)
    }
}

/// Returns the directory of the RocksDB library that this checkout has compiled. The releases expect to find one.
fn rocksdb(place: &Place) -> Result<PathBuf, Failure> {
    let messages = build::messages(Build::Development.command(place)?, &["etcdutl"])?;
    let mut directories = messages.split("\"native=").filter_map(|rest| rest.split('"').next()).map(PathBuf::from);
    let found = directories.find(|directory| directory.join("librocksdb.a").is_file());
    found.ok_or_else(|| Failure("cargo reports no directory with librocksdb.a".into()))
}
