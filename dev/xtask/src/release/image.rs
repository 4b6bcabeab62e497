//! Builds the container images from the Dockerfile, for all architectures, in one OCI image layout.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::{Release, archive};
use crate::arch::Arch;
use crate::files;
use crate::paths::Paths;
use crate::run::{self, Failure};

/// Version of etcd that the server implements. The operator uses it as an image tag.
const ETCD_VERSION: &str = "3.7.3";
/// Annotation by which containerd and Docker name an image that they import.
const NAME: &str = "io.containerd.image.name";
const REFERENCE: &str = "org.opencontainers.image.ref.name";

/// Returns the targets in the Dockerfile, each with the names of its image. The charts and the operator use these
/// names.
pub(super) fn images(release: &Release) -> [(&'static str, Vec<String>); 2] {
    let tagged = |image: &str, version: &str| format!("ghcr.io/quorate/{image}:v{version}");
    [
        ("server", vec![tagged("quorate", &release.version), tagged("quorate", ETCD_VERSION)]),
        ("operator", vec![tagged("quorate-operator", &release.version)]),
    ]
}

/// Builds all images into a tarred OCI layout. `work` has a directory of binaries for each architecture.
pub(super) fn layout(paths: &Paths, release: &Release, archs: &[Arch], work: &Path) -> Result<(), Failure> {
    let layout = work.join("layout");
    for arch in archs {
        let name = arch.name();
        let binaries = work.join(name);
        let mut root = run::command(paths, paths.checkout.join("dev/scripts/image-root"), &[&binaries, &binaries]);
        root.arg(name);
        run::run(root)?;
    }
    for (target, names) in images(release) {
        for arch in archs {
            run::run(build(paths, release, *arch, target, work))?;
        }
        for name in names {
            let mut push = buildah(paths, work);
            push.args(["manifest", "push", "--quiet", "--all", "--format=oci", target]);
            push.arg(format!("oci:{}:{name}", layout.display()));
            run::run(push)?;
        }
    }
    let index = layout.join("index.json");
    files::write(&index, annotate_names(&files::read(&index)?)?)?;
    let file = release.dir.join(format!("quorate-images-v{}.tar", release.version));
    let mut tar = archive::tar(paths, release, &layout, &file);
    tar.args(["blobs", "index.json", "oci-layout"]);
    run::run(tar)
}

/// Returns a buildah command with private storage under `work`.
fn buildah(paths: &Paths, work: &Path) -> Command {
    let mut command = run::command(paths, "buildah", &["--storage-driver=vfs"]);
    command.arg("--root").arg(work.join("storage")).arg("--runroot").arg(work.join("run"));
    command
}

/// Returns the command that builds the image for one architecture and adds it to the manifest list `target`.
fn build(paths: &Paths, release: &Release, arch: Arch, target: &str, work: &Path) -> Command {
    let context = work.join(arch.name());
    let mut build = buildah(paths, work);
    build.args(["build", "--quiet", "--isolation=chroot", "--pull-never", "--target", target, "--manifest", target]);
    build.arg(format!("--platform=linux/{}", arch.debian_name())).arg(format!("--timestamp={}", release.time));
    // Omit the label with buildah's version, so that the image is reproducible.
    build.arg("--identity-label=false");
    build.arg(format!("--build-arg=VERSION={}", release.version));
    build.arg(format!("--build-arg=REVISION={}", release.commit));
    build.arg(format!("--build-context=binaries={}", context.display()));
    build.arg("--file").arg(paths.checkout.join("Dockerfile")).arg(context);
    build
}

/// Adds the annotation [`NAME`] to all images in the index of a layout.
fn annotate_names(index: &str) -> Result<String, Failure> {
    let unexpected = || Failure(format!("buildah wrote an unexpected index: {index}"));
    let mut index: Value = serde_json::from_str(index).map_err(|_| unexpected())?;
    for image in index["manifests"].as_array_mut().ok_or_else(unexpected)? {
        image["annotations"][NAME] = image["annotations"][REFERENCE].clone();
    }
    Ok(index.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_names_match_operator_defaults() {
        let release = Release { version: "0.1.0".to_owned(), ..Release::for_test(Path::new("/nonexistent")) };
        let names: Vec<String> = images(&release).into_iter().flat_map(|(_, names)| names).collect();
        assert_eq!(
            names,
            [
                "ghcr.io/quorate/quorate:v0.1.0",
                "ghcr.io/quorate/quorate:v3.7.3",
                "ghcr.io/quorate/quorate-operator:v0.1.0"
            ]
        );
    }

    #[test]
    fn index_gets_containerd_name_annotation() {
        let index =
            r#"{"manifests":[{"digest":"sha256:1","annotations":{"org.opencontainers.image.ref.name":"a/b:v1"}}]}"#;
        let index: Value = serde_json::from_str(&annotate_names(index).unwrap()).unwrap();
        assert_eq!(index["manifests"][0]["annotations"][NAME], "a/b:v1");
        assert!(annotate_names("{}").is_err());
    }
}
