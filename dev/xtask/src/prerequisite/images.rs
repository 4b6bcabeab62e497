//! Builds archives of the container images for the Kubernetes test cluster, which has no registry: our own images and those
//! of third-party tools.
//!
//! An archive is cached in a directory named by the hash of everything that affects the image, and `bin/images/` links to
//! it.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use sha2::{Digest, Sha256};

use crate::place::Place;
use crate::run::{self, Failure};

/// Images that are built from the same Dockerfile.
struct Group {
    name: &'static str,
    /// Path of the Dockerfile in the checkout. Each image is a target in it.
    dockerfile: &'static str,
    images: &'static [&'static str],
    /// Other files of the checkout that affect the images.
    sources: &'static [&'static str],
    /// Binaries that go into the images, and their directory.
    binaries: &'static [&'static str],
    directory: fn(&Place) -> PathBuf,
    /// Fills an empty directory with the files that the Dockerfile copies.
    lay_out: fn(&Place, &Path) -> Result<(), Failure>,
}

const FOREIGN: [&str; 5] = ["coredns", "etcd", "etcdctl", "etcdutl", "versitygw"];

const GROUPS: [Group; 2] = [
    Group {
        name: "ours",
        dockerfile: "Dockerfile",
        images: &["server", "debug", "operator"],
        sources: &["dev/scripts/image-root"],
        binaries: &["etcd", "etcdctl", "etcdutl", "quorate-operator", "quorate-backup"],
        directory: binaries,
        lay_out: lay_out_ours,
    },
    Group {
        name: "foreign",
        dockerfile: "e2e/images/Dockerfile",
        images: &["pause", "coredns", "upstream-etcd", "versitygw"],
        sources: &["e2e/images/pause.c"],
        binaries: &FOREIGN,
        directory: Place::tools,
        lay_out: lay_out_foreign,
    },
];

/// Time without use after which the archives of an earlier build are removed.
const UNUSED_LIMIT: Duration = Duration::from_hours(24);

/// Builds the archives that the cache lacks, and links all archives in `bin/images/`.
pub fn build(place: &Place) -> Result<(), Failure> {
    for group in &GROUPS {
        let built = build_group(place, group)?;
        for image in group.images {
            let file = format!("{image}.tar");
            run::link(&built.join(&file), &place.images(), &file)?;
        }
        remove_unused(&built, group)?;
    }
    Ok(())
}

fn build_group(place: &Place, group: &Group) -> Result<PathBuf, Failure> {
    let folder = place.cache.join("images").join(format!("{}-{}", group.name, key(place, group)?));
    if !folder.is_dir() {
        // Built in another directory and then renamed, so that a directory with the final name is always complete.
        let unfinished = folder.with_extension(format!("{}.unfinished", std::process::id()));
        let context = unfinished.join("context");
        std::fs::create_dir_all(&context).map_err(Failure::io(format!("creating {}", context.display())))?;
        (group.lay_out)(place, &context)?;
        for image in group.images {
            archive(place, &place.checkout.join(group.dockerfile), image, image, &unfinished)?;
        }
        clear(&unfinished)?;
        match std::fs::rename(&unfinished, &folder) {
            // Another run may have finished the same build first.
            Err(_) if folder.is_dir() => std::fs::remove_dir_all(&unfinished)
                .map_err(Failure::io(format!("removing {}", unfinished.display())))?,
            renamed => renamed.map_err(Failure::io(format!("renaming {}", unfinished.display())))?,
        }
    }
    Ok(folder)
}

/// Builds one target of a Dockerfile from the directory `context` in `unfinished`. Writes it to `IMAGE.tar` there, which containerd can import.
pub fn archive(place: &Place, dockerfile: &Path, target: &str, image: &str, unfinished: &Path) -> Result<(), Failure> {
    let buildah = || {
        // The build has its own storage: it leaves nothing in the system's storage, and parallel builds don't wait for
        // each other.
        let mut command = run::command(place, "buildah", &["--storage-driver=vfs"]);
        command.arg("--root").arg(unfinished.join("storage")).arg("--runroot").arg(unfinished.join("run"));
        command
    };
    let name = format!("quorate.test/{image}:e2e");
    let context = unfinished.join("context");
    let mut build = buildah();
    build.args(["build", "--quiet", "--isolation=chroot", "--pull-never", "--target", target, "--tag", &name]);
    build.arg(format!("--build-context=binaries={}", context.display()));
    build.arg("--file").arg(dockerfile).arg(context);
    run::run(build)?;
    let mut push = buildah();
    let file = unfinished.join(format!("{image}.tar"));
    push.args(["push", "--quiet", &name]).arg(format!("docker-archive:{}:{name}", file.display()));
    run::run(push)
}

/// Removes the build context and buildah's storage.
pub fn clear(unfinished: &Path) -> Result<(), Failure> {
    for spent in ["context", "storage", "run"].map(|name| unfinished.join(name)) {
        std::fs::remove_dir_all(&spent).map_err(Failure::io(format!("removing {}", spent.display())))?;
    }
    Ok(())
}

/// Returns the directory of our binaries. As for the e2e tests, `QUORATE_BIN` overrides the development builds.
fn binaries(place: &Place) -> PathBuf {
    std::env::var_os("QUORATE_BIN").map_or_else(|| place.development(), PathBuf::from)
}

fn lay_out_ours(place: &Place, context: &Path) -> Result<(), Failure> {
    lay_out(place, &binaries(place), context)
}

/// Fills `context` with the files of the images that contain these binaries.
pub fn lay_out(place: &Place, binaries: &Path, context: &Path) -> Result<(), Failure> {
    let mut command = run::command(place, place.checkout.join("dev/scripts/image-root"), &[binaries]);
    command.arg(context);
    run::run(command)
}

fn lay_out_foreign(place: &Place, context: &Path) -> Result<(), Failure> {
    for name in FOREIGN {
        std::fs::copy(place.tools().join(name), context.join(name)).map_err(Failure::io(format!("copying {name}")))?;
    }
    let mut command = run::command(place, "cc", &["-static", "-Os", "-s", "-Wall", "-Werror", "-o"]);
    command.arg(context.join("pause")).arg(place.checkout.join("e2e/images/pause.c"));
    run::run(command)
}

/// Returns the first 16 hex digits of the hash over all files that affect the build.
fn key(place: &Place, group: &Group) -> Result<String, Failure> {
    let mut files: Vec<PathBuf> = vec![place.checkout.join(group.dockerfile)];
    files.extend(group.sources.iter().map(|source| place.checkout.join(source)));
    files.extend(group.binaries.iter().map(|name| (group.directory)(place).join(name)));
    let mut hash = Sha256::new();
    for path in files {
        let bytes = std::fs::read(&path).map_err(Failure::io(format!("reading {}", path.display())))?;
        // Name and length are part of the hash, so that two different lists of files can't produce the same bytes.
        hash.update(format!("{}={};", path.file_name().unwrap_or_default().display(), bytes.len()));
        hash.update(bytes);
    }
    Ok(run::hex(&hash.finalize()[..8]))
}

/// Records that `built` is in use, and removes other builds of the group that have been unused for [`UNUSED_LIMIT`].
/// Each build is as large as its binaries.
fn remove_unused(built: &Path, group: &Group) -> Result<(), Failure> {
    let now = SystemTime::now();
    let used = std::fs::File::open(built).and_then(|folder| folder.set_modified(now));
    used.map_err(Failure::io(format!("touching {}", built.display())))?;
    let Some(all) = built.parent() else {
        return Ok(());
    };
    let listing = || format!("listing {}", all.display());
    for entry in std::fs::read_dir(all).map_err(Failure::io(listing()))? {
        let entry = entry.map_err(Failure::io(listing()))?;
        let is_ours = entry.file_name().to_string_lossy().starts_with(&format!("{}-", group.name));
        let modified = entry.metadata().and_then(|metadata| metadata.modified()).map_err(Failure::io(listing()))?;
        if is_ours && now.duration_since(modified).is_ok_and(|unused| unused > UNUSED_LIMIT) {
            std::fs::remove_dir_all(entry.path())
                .map_err(Failure::io(format!("removing {}", entry.path().display())))?;
        }
    }
    Ok(())
}
