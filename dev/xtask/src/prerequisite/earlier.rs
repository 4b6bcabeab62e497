//! Builds the programs of earlier releases from the history of this repository. Tests upgrade them, and `e2e/samples/make` makes samples of
//! what they store.

use std::path::{Path, PathBuf};

use crate::build::{self, Build};
use crate::files;
use crate::place::Place;
use crate::prerequisite::{clients, images};
use crate::run::{self, Failure};

/// A release, and the programs of it that tests and samples need.
struct Release {
    commit: &'static str,
    programs: &'static [&'static str],
    /// Name of the link to its folder in `bin/`.
    link: &'static str,
}

/// The first release whose data, packages and charts can be upgraded.
const FIRST: Release = Release {
    commit: "82d7c892abf8ce37058f331ef352fb96c2c7139c",
    programs: &["etcd", "etcdctl", "etcdutl", "quorate-backup", "quorate-operator"],
    link: "earlier",
};
/// The part of the first release that the operator's tests need. Its server takes longer to compile than both of these programs.
const FIRST_OPERATOR: Release =
    Release { commit: FIRST.commit, programs: &["quorate-backup", "quorate-operator"], link: "earlier-operator" };
/// The release before this one. Its members and ours form one cluster during a rolling upgrade.
const PREVIOUS: Release = Release {
    commit: "90d04af5273ab521890a6f203ec40206875d4e9e",
    programs: &["etcd", "etcdctl", "etcdutl", "quorate-backup", "quorate-operator"],
    link: "previous",
};
/// Dependencies of which this checkout uses more features than a release.
const GROWN: [&str; 4] = ["aws-lc-sys", "libmimalloc-sys", "tokio", "tonic"];

/// Builds all programs of the first release, and the images of both releases.
pub fn build(place: &Place) -> Result<(), Failure> {
    if is_available(place) {
        programs(place)?;
    }
    images(place)
}

/// Builds the images that the test of `helm upgrade` begins with, unless the cache has them, and links them in `bin/images/`. A checkout
/// without history does without them.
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
        // The operator's images of both releases differ only in their programs.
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

/// Builds the first release's programs unless the cache has them. Links their folder as `bin/earlier`, and returns it.
pub fn programs(place: &Place) -> Result<PathBuf, Failure> {
    FIRST.provide(place)
}

/// Builds the previous release's programs unless the cache has them, and links their folder as `bin/previous`. A checkout without history
/// does without them.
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
        // The name has all programs, so that a cached folder with other programs isn't used.
        let folder = self.cache(place).join(self.programs.join("+"));
        let folder = clients::complete(folder, |folder| self.make(place, folder))?;
        run::link(&folder, &place.bin(), self.link)?;
        Ok(folder)
    }

    fn cache(&self, place: &Place) -> PathBuf {
        place.cache.join("earlier").join(self.commit)
    }

    /// Fills `folder` with the programs, without their line tables, and with the charts.
    fn make(&self, place: &Place, folder: &Path) -> Result<(), Failure> {
        let source = folder.join("source");
        self.unpack(place, &source)?;
        // Cargo reads `.cargo/` of the folder in which it runs, which is this checkout. With the same settings, it needn't compile many
        // dependencies again.
        let mut cargo = run::cargo(place, &["build", "--manifest-path"]);
        // The release's own crates compile in a fifth of the time without optimisation.
        let profile = ["--config=profile.dev.opt-level=0", "--config=profile.dev.package.'*'.opt-level=1"];
        cargo.arg(source.join("Cargo.toml")).args(profile).env("LIBRARY_PATH", rocksdb(place)?);
        for program in build::executables(&build::messages(cargo, self.programs)?) {
            let mut strip = run::command(place, "strip", &["--strip-debug", "-o"]);
            strip.arg(folder.join(program.file_name().unwrap_or_default())).arg(&program);
            run::run(strip)?;
        }
        std::fs::rename(source.join("charts"), folder.join("charts")).map_err(Failure::io("moving the charts"))?;
        files::remove_folder(&source)
    }

    /// Writes the files of the release to `source`.
    fn unpack(&self, place: &Place, source: &Path) -> Result<(), Failure> {
        files::make_folder(source)?;
        let mut extract = run::command(place, "sh", &["-c", r#"git archive "$1" | tar --extract --directory "$2""#]);
        extract.args(["sh", self.commit]).arg(source);
        run::run(extract)?;
        let manifest = source.join("Cargo.toml");
        let adapted = adapt(self.commit, &files::read(&manifest)?, &files::read(&place.checkout.join("Cargo.toml"))?);
        files::write(&source.join("features.rs"), "")?;
        files::write(&manifest, adapted)
    }
}

/// Returns the directory of the RocksDB library that this checkout has compiled. The releases expect to find one.
fn rocksdb(place: &Place) -> Result<PathBuf, Failure> {
    let messages = build::messages(Build::Development.command(place)?, &["etcdutl"])?;
    let mut directories = messages.split("\"native=").filter_map(|rest| rest.split('"').next()).map(PathBuf::from);
    let found = directories.find(|directory| directory.join("librocksdb.a").is_file());
    found.ok_or_else(|| Failure("cargo reports no directory with librocksdb.a".into()))
}

/// Returns the `Cargo.toml` of the release `commit` for a build in the target folder of this checkout, whose own is `present`.
fn adapt(commit: &str, earlier: &str, present: &str) -> String {
    let profiles = |manifest: &str| manifest.find("\n[profile.").unwrap_or(manifest.len());
    // Cargo would take crates of the same name and version in another folder for those of this checkout. `Cargo.lock` has the old version,
    // so cargo writes it again and would refuse `--locked`.
    let version = format!("\nversion = \"0.1.0-earlier-{}\"\n", &commit[..7]);
    let own = earlier[..profiles(earlier)].replacen("\nversion = \"0.1.0\"\n", &version, 1);
    // With other features or another profile, cargo would compile the dependencies again. An empty package asks for the same features.
    let package =
        "[package]\nname = \"features\"\nedition = \"2024\"\n\n[lib]\npath = \"features.rs\"\n\n[dependencies]";
    let is_grown = |line: &&str| line.split_once(" = ").is_some_and(|(name, _)| GROWN.contains(&name));
    let grown: Vec<&str> = present.lines().filter(is_grown).collect();
    format!("{own}\n{package}\n{}\n{}", grown.join("\n"), &present[profiles(present)..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earlier_crates_have_a_version_of_their_own_and_the_features_and_profiles_of_this_checkout() {
        let earlier = "[workspace.package]\nversion = \"0.1.0\"\n\n[workspace.dependencies]\nhttp = \"1\"\n\n\
            [profile.release]\ndebug = true\n";
        let present = "[workspace.package]\nversion = \"0.2.0\"\n\n[workspace.dependencies]\nhttp = \"1\"\ntonic = \"2\"\n\n\
            [profile.release]\ncodegen-units = 4\n\n\
            [profile.release.package]\n\"*\" = { debug = false }\n";
        let adapted = "[workspace.package]\nversion = \"0.1.0-earlier-82d7c89\"\n\n[workspace.dependencies]\nhttp = \"1\"\n\n\
            [package]\nname = \"features\"\nedition = \"2024\"\n\n[lib]\npath = \"features.rs\"\n\n[dependencies]\ntonic = \"2\"\n\n\
            [profile.release]\ncodegen-units = 4\n\n[profile.release.package]\n\"*\" = { debug = false }\n";
        assert_eq!(adapt(FIRST.commit, earlier, present), adapted);
    }
}
