//! Builds archives of the container images for the Kubernetes test cluster, which has no registry: our own images and
//! those of third-party tools.
//!
//! An archive is cached in a directory named by the hash of everything that affects the image, and `bin/images/` links
//! to it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use sha2::{Digest, Sha256};

use crate::paths::Paths;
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
    directory: fn(&Paths) -> PathBuf,
    /// Fills an empty directory with the files that the Dockerfile copies.
    lay_out: fn(&Paths, &Group, &Path) -> Result<(), Failure>,
}

const GROUPS: [Group; 2] = [
    Group {
        name: "ours",
        dockerfile: "Dockerfile",
        images: &["server", "debug", "operator"],
        sources: &["dev/scripts/image-root"],
        binaries: &["etcd", "etcdctl", "etcdutl", "quorate-operator", "quorate-backup"],
        directory: binaries_dir,
        lay_out: lay_out_ours,
    },
    Group {
        name: "foreign",
        dockerfile: "e2e/images/Dockerfile",
        images: &["pause", "coredns", "upstream-etcd", "versitygw"],
        sources: &["e2e/images/pause.c"],
        binaries: &["coredns", "etcd", "etcdctl", "etcdutl", "versitygw"],
        directory: Paths::tools,
        lay_out: lay_out_third_party,
    },
];

const KUBEADM: Group =
    Group { name: "kubeadm", images: &["etcd-3.6", "control-plane"], binaries: &["etcd-3.6"], ..GROUPS[1] };

/// Time without use after which the archives of an earlier build are removed.
const MAX_UNUSED_AGE: Duration = Duration::from_hours(24);

/// Builds the archives that the cache lacks, and links all archives in `bin/images/`.
pub fn build(paths: &Paths) -> Result<(), Failure> {
    GROUPS.iter().try_for_each(|group| build_and_link(paths, group))
}

/// Like [`build`], for the images that only the test of kubeadm needs.
pub fn kubeadm(paths: &Paths) -> Result<(), Failure> {
    build_and_link(paths, &KUBEADM)
}

fn build_and_link(paths: &Paths, group: &Group) -> Result<(), Failure> {
    let built = build_group(paths, group)?;
    for image in group.images {
        let file = format!("{image}.tar");
        run::link(&built.join(&file), &paths.images(), &file)?;
    }
    remove_unused(&built, group)
}

fn build_group(paths: &Paths, group: &Group) -> Result<PathBuf, Failure> {
    let dir = paths.cache.join("images").join(format!("{}-{}", group.name, cache_key(paths, group)?));
    if !dir.is_dir() {
        // Built in another directory and then renamed, so that a directory with the final name is always complete.
        let staging = dir.with_extension(format!("{}.unfinished", std::process::id()));
        let context = staging.join("context");
        std::fs::create_dir_all(&context).map_err(Failure::io(format!("creating {}", context.display())))?;
        (group.lay_out)(paths, group, &context)?;
        for image in group.images {
            archive(paths, &paths.checkout.join(group.dockerfile), image, image, &staging)?;
        }
        clear(&staging)?;
        match std::fs::rename(&staging, &dir) {
            // Another run may have finished the same build first.
            Err(_) if dir.is_dir() => {
                std::fs::remove_dir_all(&staging).map_err(Failure::io(format!("removing {}", staging.display())))?
            }
            renamed => renamed.map_err(Failure::io(format!("renaming {}", staging.display())))?,
        }
    }
    Ok(dir)
}

/// Builds one target of a Dockerfile from the directory `context` in `staging`. Writes it to `IMAGE.tar` there, which
/// containerd can import.
pub fn archive(paths: &Paths, dockerfile: &Path, target: &str, image: &str, staging: &Path) -> Result<(), Failure> {
    let name = format!("quorate.test/{image}:e2e");
    let context = staging.join("context");
    let mut build = buildah(paths, staging);
    build.args(["build", "--quiet", "--isolation=chroot", "--pull-never", "--target", target, "--tag", &name]);
    build.arg(format!("--build-context=binaries={}", context.display()));
    build.arg("--file").arg(dockerfile).arg(context);
    run::run(build)?;
    let mut push = buildah(paths, staging);
    let file = staging.join(format!("{image}.tar"));
    push.args(["push", "--quiet", &name]).arg(format!("docker-archive:{}:{name}", file.display()));
    run::run(push)
}

/// Returns a buildah command with its own storage under `work`. It leaves nothing in the system's storage, and parallel
/// builds don't wait for each other.
pub fn buildah(paths: &Paths, work: &Path) -> Command {
    let mut command = run::command(paths, "buildah", &["--storage-driver=vfs"]);
    command.arg("--root").arg(work.join("storage")).arg("--runroot").arg(work.join("run"));
    command
}

/// Removes the build context and buildah's storage.
pub fn clear(staging: &Path) -> Result<(), Failure> {
    for spent in ["context", "storage", "run"].map(|name| staging.join(name)) {
        std::fs::remove_dir_all(&spent).map_err(Failure::io(format!("removing {}", spent.display())))?;
    }
    Ok(())
}

/// Returns the directory of our binaries. As for the e2e tests, `QUORATE_BIN` overrides the development builds.
fn binaries_dir(paths: &Paths) -> PathBuf {
    std::env::var_os("QUORATE_BIN").map_or_else(|| paths.development(), PathBuf::from)
}

fn lay_out_ours(paths: &Paths, _: &Group, context: &Path) -> Result<(), Failure> {
    lay_out(paths, &binaries_dir(paths), context)
}

/// Fills `context` with the files of the images that contain these binaries.
pub fn lay_out(paths: &Paths, binaries: &Path, context: &Path) -> Result<(), Failure> {
    let mut command = run::command(paths, paths.checkout.join("dev/scripts/image-root"), &[binaries]);
    command.arg(context);
    run::run(command)
}

fn lay_out_third_party(paths: &Paths, group: &Group, context: &Path) -> Result<(), Failure> {
    for name in group.binaries {
        std::fs::copy(paths.tools().join(name), context.join(name)).map_err(Failure::io(format!("copying {name}")))?;
    }
    let mut command = run::command(paths, "cc", &["-static", "-Os", "-s", "-Wall", "-Werror", "-o"]);
    command.arg(context.join("pause")).arg(paths.checkout.join("e2e/images/pause.c"));
    run::run(command)
}

/// Returns the first 16 hex digits of the hash over all files that affect the build.
fn cache_key(paths: &Paths, group: &Group) -> Result<String, Failure> {
    let mut files: Vec<PathBuf> = vec![paths.checkout.join(group.dockerfile)];
    files.extend(group.sources.iter().map(|source| paths.checkout.join(source)));
    files.extend(group.binaries.iter().map(|name| (group.directory)(paths).join(name)));
    let mut hash = Sha256::new();
    for path in files {
        let bytes = std::fs::read(&path).map_err(Failure::io(format!("reading {}", path.display())))?;
        // Name and length are part of the hash, so that two different lists of files can't produce the same bytes.
        hash.update(format!("{}={};", path.file_name().unwrap_or_default().display(), bytes.len()));
        hash.update(bytes);
    }
    Ok(run::hex(&hash.finalize()[..8]))
}

/// Records that `built` is in use, and removes other builds of the group that have been unused for [`MAX_UNUSED_AGE`].
/// Each build is as large as its binaries.
fn remove_unused(built: &Path, group: &Group) -> Result<(), Failure> {
    let now = SystemTime::now();
    let used = std::fs::File::open(built).and_then(|dir| dir.set_modified(now));
    used.map_err(Failure::io(format!("touching {}", built.display())))?;
    let Some(all) = built.parent() else {
        return Ok(());
    };
    let listing = || format!("listing {}", all.display());
    for entry in std::fs::read_dir(all).map_err(Failure::io(listing()))? {
        let entry = entry.map_err(Failure::io(listing()))?;
        let is_ours = entry.file_name().to_string_lossy().starts_with(&format!("{}-", group.name));
        let modified = entry.metadata().and_then(|metadata| metadata.modified()).map_err(Failure::io(listing()))?;
        if is_ours && now.duration_since(modified).is_ok_and(|unused| unused > MAX_UNUSED_AGE) {
            std::fs::remove_dir_all(entry.path())
                .map_err(Failure::io(format!("removing {}", entry.path().display())))?;
        }
    }
    Ok(())
}
