//! Builds the files of a release in `bin/release/`. `docs/internals/releases.md` lists them.
//!
//! Every file depends only on the commit, the profile of [`pgo`], and the versions of compilers and packers: all times
//! are the commit's, lists are sorted, and owners and permissions are fixed. Builds are therefore reproducible.
//!
//! - [`archive`]: the archives of binaries. [`debian`]: the packages. [`image`]: the container images. [`chart`]: the Helm charts.
//! - [`bundle`]: the operator for the Operator Lifecycle Manager. [`site`]: the manual.
//! - [`components`]: the list of all components and their licences. [`notes`]: the release notes.

mod archive;
mod bundle;
mod chart;
mod components;
mod debian;
mod image;
mod notes;
mod site;

use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::arch::Arch;
use crate::build::{self, Build};
use crate::files;
use crate::paths::Paths;
use crate::pgo::{self, Profiles};
use crate::run::{self, Failure};
use crate::version::{self, VERSION};

/// Version of etcd that the server implements. The operator and etcd's installers select images and archives by it.
const ETCD_VERSION: &str = "3.7.3";

/// `git archive` writes the commit and its time into this file, as `dev/.gitattributes` requests.
const ARCHIVED_COMMIT: &str = "dev/archived-commit";

/// Metadata shared by all release artifacts.
struct Release {
    version: String,
    commit: String,
    /// Time of the commit, in seconds since 1970.
    time: String,
    /// Directory for the finished files.
    dir: PathBuf,
    compression: Compression,
}

/// Compression level of archives and packages.
#[derive(Clone, Copy)]
enum Compression {
    /// For artifacts that are published.
    Small,
    /// For artifacts that only tests install.
    Fast,
}

impl Release {
    fn short_commit(&self) -> &str {
        &self.commit[..self.commit.len().min(9)]
    }

    /// Reads the version and the commit of the checkout.
    fn from_checkout(paths: &Paths, dir: PathBuf, compression: Compression) -> Result<Release, Failure> {
        let git = |arguments: &[&str]| run::output(run::command(paths, "git", arguments));
        let line = if paths.checkout.join(".git").exists() {
            if !git(&["status", "--porcelain"])?.is_empty() {
                eprintln!("release: the checkout has changes that aren't committed, and they are in this release");
            }
            git(&["log", "-1", "--format=%H %ct"])?
        } else {
            files::read(&paths.checkout.join(ARCHIVED_COMMIT))?
        };
        // A plain copy of the source still has the placeholder.
        let (commit, time) = line.trim().split_once(' ').filter(|_| !line.starts_with('$')).unwrap_or(("unknown", "0"));
        Ok(Release { version: VERSION.to_owned(), commit: commit.to_owned(), time: time.to_owned(), dir, compression })
    }

    #[cfg(test)]
    fn for_test(dir: &Path) -> Release {
        let (commit, time) = ("0123456789abcdef".to_owned(), "1700000000".to_owned());
        Release { version: "0.0.0".to_owned(), commit, time, dir: dir.to_owned(), compression: Compression::Small }
    }
}

/// Builds all files of a release in `dir`, with the binaries of these builds.
pub fn build_artifacts(paths: &Paths, builds: &[Build], profiles: &Profiles, dir: PathBuf) -> Result<(), Failure> {
    let is_for_tests = matches!(builds, [Build::Development]);
    if !is_for_tests {
        version::check_release(paths)?;
    }
    image::check_user_ids(paths)?;
    let compression = if is_for_tests { Compression::Fast } else { Compression::Small };
    let release = Release::from_checkout(paths, dir, compression)?;
    // Start empty, so that no stale artifact ends up in this release.
    let work = release.dir.join("work");
    image::remove_dir(paths, &release.dir)?;
    files::create_dir(&work)?;
    let components = components::find(paths)?;
    let licences = components::licences(&components)?;
    for build in builds {
        let binaries = compile(paths, &release, *build, profiles, &work)?;
        archive::pack_binaries(paths, &release, build.arch(), &binaries, &licences)?;
        debian::package(paths, &release, build.arch(), &binaries, &licences)?;
    }
    image::layout(paths, &release, &builds.iter().map(|build| build.arch()).collect::<Vec<_>>(), &work)?;
    chart::pack(paths, &release)?;
    bundle::pack(paths, &release, &work)?;
    site::pack(paths, &release, &work)?;
    notes::write(paths, &release)?;
    let bill = release.dir.join(format!("quorate-v{}.cdx.json", release.version));
    files::write(&bill, components::sbom(&release, &components))?;
    image::remove_dir(paths, &work)?;
    write_checksums(&release.dir)
}

/// Builds the images for this machine, as archives in `bin/images-release/`, and pushes them to `registry`. With
/// `profiles`, the server gets PGO.
pub fn host_images(paths: &Paths, registry: Option<&str>, profiles: Option<&Profiles>) -> Result<(), Failure> {
    let registry = registry.map(image::Registry::parse).transpose()?.flatten();
    version::check_release(paths)?;
    image::check_user_ids(paths)?;
    let release = Release::from_checkout(paths, paths.bin().join("images-release"), Compression::Fast)?;
    let names: Vec<_> = build::all().into_iter().filter(|name| *name != "kubectl-quorate").collect();
    let work = release.dir.join("work");
    image::remove_dir(paths, &release.dir)?;
    let binaries = compile_optimised(paths, &release, Arch::HOST, &names, profiles)?;
    strip(paths, Arch::HOST, binaries, &work)?;
    image::save_and_push(paths, &release, registry.as_ref(), &work)?;
    image::remove_dir(paths, &work)
}

/// Builds only the Debian package in `dir`, for this machine, from binaries that may be of another version.
pub fn package(paths: &Paths, binaries: &Path, version: &str, dir: &Path) -> Result<(), Failure> {
    let release =
        Release { version: version.to_owned(), ..Release::from_checkout(paths, dir.to_owned(), Compression::Fast)? };
    let licences = components::licences(&components::find(paths)?)?;
    debian::package(paths, &release, Arch::HOST, binaries, &licences)
}

/// Builds all binaries for one architecture, and returns a directory of stripped copies.
fn compile(
    paths: &Paths,
    release: &Release,
    build: Build,
    profiles: &Profiles,
    work: &Path,
) -> Result<PathBuf, Failure> {
    let arch = build.arch();
    let binaries = match build {
        // Don't embed the commit in development builds, or every commit would recompile the server.
        Build::Development => build::compile(paths, build, &build::all())?,
        Build::Release(_) => compile_optimised(paths, release, arch, &build::all(), Some(profiles))?,
    };
    strip(paths, arch, binaries, work)
}

/// Builds the named binaries, which include the server. With `profiles`, that gets PGO.
fn compile_optimised(
    paths: &Paths,
    release: &Release,
    arch: Arch,
    names: &[&str],
    profiles: Option<&Profiles>,
) -> Result<Vec<PathBuf>, Failure> {
    let without_pgo: Vec<_> = names.iter().copied().filter(|name| *name != "etcd" || profiles.is_none()).collect();
    let mut cargo = Build::Release(arch).command(paths)?;
    cargo.env(build::COMMIT_VARIABLE, release.short_commit());
    let mut binaries = build::executables(&build::messages(cargo, &without_pgo)?);
    if let Some(profiles) = profiles {
        binaries.push(pgo::Server { paths, arch, commit: Some(release.short_commit()) }.build(profiles, &release.dir)?);
    }
    Ok(binaries)
}

/// Returns a directory of copies without debug info. The build ID is removed too, because it hashes debug info that
/// contains the checkout's path.
fn strip(paths: &Paths, arch: Arch, binaries: Vec<PathBuf>, work: &Path) -> Result<PathBuf, Failure> {
    let dir = work.join(arch.name());
    files::create_dir(&dir)?;
    for binary in binaries {
        let options = ["--strip-debug", "--remove-section=.note.gnu.build-id", "-o"];
        let mut strip = run::command(paths, format!("{}-linux-gnu-strip", arch.name()), &options);
        strip.arg(dir.join(binary.file_name().unwrap_or_default())).arg(&binary);
        run::run(strip)?;
    }
    Ok(dir)
}

/// Writes the checksums of all files in the directory, in the format of `sha256sum --check`.
fn write_checksums(dir: &Path) -> Result<(), Failure> {
    let mut text = String::new();
    for name in files::names(dir)? {
        let bytes = files::read_bytes(&dir.join(&name))?;
        text += &format!("{}  {name}\n", run::hex(&Sha256::digest(bytes)[..]));
    }
    eprint!("{text}");
    files::write(&dir.join("SHA256SUMS"), text)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn source_archive_has_commit_without_git() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { checkout: dir.path().to_owned(), ..Paths::find().unwrap() };
        for (text, expected) in [("0123abc 17\n", ["0123abc", "17"]), ("$Format:%H %ct$\n", ["unknown", "0"])] {
            files::write(&dir.path().join(ARCHIVED_COMMIT), text).unwrap();
            let release = Release::from_checkout(&paths, PathBuf::new(), Compression::Fast).unwrap();
            assert_eq!([release.commit, release.time], expected);
        }
    }

    #[test]
    fn checksums_are_sorted_and_pass_sha256sum() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b", "a"] {
            std::fs::write(dir.path().join(name), name).unwrap();
        }
        write_checksums(dir.path()).unwrap();
        let text = std::fs::read_to_string(dir.path().join("SHA256SUMS")).unwrap();
        let names: Vec<_> = text.lines().map(|line| line.split_once("  ").unwrap().1).collect();
        assert_eq!(names, ["a", "b"]);
        let mut check = Command::new("sha256sum");
        check.args(["--check", "--quiet", "SHA256SUMS"]).current_dir(dir.path());
        assert!(check.status().unwrap().success());
    }

    const INDEX: &str =
        r#"{"manifests":[{"annotations":{"org.opencontainers.image.ref.name":"ghcr.io/quorate/quorate:v1.2.3"}}]}"#;
    /// A script that creates a tagged repository with release artifacts.
    const PREPARE: &str = r#"
    set -e
    chmod +x binaries/*
    git init --quiet
    git -c user.name=a -c user.email=a@example.com commit --quiet --allow-empty --message=a
    git tag "$TAG"
    for chart in etcd quorate-operator; do
      tar --create --gzip --file bin/release/$chart-1.2.3.tgz --directory "$CHARTS" $chart/values.yaml
    done
    cd bin/release
    tar --create --file quorate-images-v1.2.3.tar index.json
    rm index.json
    sha256sum * >SHA256SUMS"#;

    /// Runs the publish script for version 1.2.3 with stub tools. Returns whether it succeeded, and the stubs'
    /// invocations.
    fn publish(dir: &Path, tag: &str, corrupt_file: Option<&str>) -> (bool, String) {
        let notes = dir.join("notes");
        for binary in ["skopeo", "helm", "gh"] {
            // For a chart, also records the lines of its values that name the registry.
            let values = r#"$([ "$1" != push ] || tar -xOf "$2" | grep '"registry.test')"#;
            let text = format!("#!/bin/sh\necho {binary} \"$@\" {values} >>'{}'\n", notes.display());
            files::write(&dir.join("binaries").join(binary), text).unwrap();
        }
        for (name, text) in [("index.json", INDEX), ("release-notes.md", "new")] {
            files::write(&dir.join("bin/release").join(name), text).unwrap();
        }
        let run = |command: &mut Command| command.current_dir(dir).env("TAG", tag).status().unwrap().success();
        let paths = Paths::find().unwrap();
        assert!(run(run::command(&paths, "sh", &["-c", PREPARE]).env("CHARTS", paths.checkout.join("charts"))));
        if let Some(file) = corrupt_file {
            files::write(&dir.join("bin/release").join(file), "other").unwrap();
        }
        let path = std::env::var("PATH").unwrap();
        let mut script = run::command(&paths, paths.checkout.join("dev/scripts/publish"), &["registry.test/q"]);
        script.env("PATH", format!("{}:{path}", dir.join("binaries").display()));
        let succeeded = run(script.env_remove("REGISTRY_PASSWORD"));
        (succeeded, std::fs::read_to_string(notes).unwrap_or_default())
    }

    #[test]
    fn publish_uploads_images_charts_and_files() {
        let dir = tempfile::tempdir().unwrap();
        let (succeeded, calls) = publish(dir.path(), "v1.2.3", None);
        assert!(succeeded, "{calls}");
        let calls: Vec<&str> = calls.lines().collect();
        assert!(
            calls[0].starts_with("skopeo copy --all ")
                && calls[0].ends_with(" docker://registry.test/q/quorate/quorate:v1.2.3")
        );
        for (call, key) in [(calls[1], "registry"), (calls[2], "mirror")] {
            let end = format!(r#".tgz oci://registry.test/q/quorate/charts {key}: "registry.test/q""#);
            assert!(call.starts_with("helm push ") && call.ends_with(&end), "{call}");
        }
        assert!(calls[3].starts_with("gh release create v1.2.3 ") && calls[3].contains(" bin/release/SHA256SUMS"));
        assert_eq!(calls.len(), 4, "{calls:?}");
    }

    #[test]
    fn publish_rejects_wrong_tag_and_checksum_mismatch() {
        for (tag, corrupt_file) in [("v1.2.4", None), ("v1.2.3", Some("quorate-operator-1.2.3.tgz"))] {
            let dir = tempfile::tempdir().unwrap();
            assert_eq!(publish(dir.path(), tag, corrupt_file), (false, String::new()));
        }
    }
}
