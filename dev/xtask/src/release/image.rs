//! Builds the container images from the Dockerfile, for all architectures, in one OCI image layout.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::{ETCD_VERSION, Release, archive};
use crate::arch::Arch;
use crate::files;
use crate::paths::Paths;
use crate::run::{self, Failure};

/// Annotation by which containerd and Docker name an image that they import.
const NAME: &str = "io.containerd.image.name";
const REFERENCE: &str = "org.opencontainers.image.ref.name";

/// A target of the Dockerfile, with the names of its image.
pub(super) struct Image {
    pub target: &'static str,
    /// The first name is unique to the release. Later releases reuse the others.
    pub names: Vec<String>,
}

impl Image {
    fn new(target: &'static str, repository: &str, tags: &[String]) -> Image {
        Image { target, names: tags.iter().map(|tag| format!("ghcr.io/quorate/{repository}:{tag}")).collect() }
    }

    pub fn server(release: &Release) -> Image {
        Image::new("server", "quorate", &[format!("v{}", release.version), format!("v{ETCD_VERSION}")])
    }

    pub fn operator(release: &Release) -> Image {
        Image::new("operator", "quorate-operator", &[format!("v{}", release.version)])
    }

    /// Returns the stand-in for etcd's image. kubeadm always pulls `REPOSITORY/etcd`, and skips an upgrade to a tag
    /// that is a lower semantic version, so every tag starts with etcd's version.
    fn etcd(release: &Release) -> Image {
        let unique = format!("{ETCD_VERSION}-quorate.{}", release.version);
        Image::new("etcd", "etcd", &[unique, format!("{ETCD_VERSION}-0"), format!("v{ETCD_VERSION}")])
    }

    fn all(release: &Release) -> [Image; 3] {
        [Image::server(release), Image::etcd(release), Image::operator(release)]
    }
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
    let images = Image::all(release);
    for Image { target, .. } in &images {
        for arch in archs {
            run::run(build(paths, release, *arch, target, work))?;
        }
        // Each push compresses the layers again, so push once and add the names to the index afterwards.
        let mut push = buildah(paths, work);
        push.args(["manifest", "push", "--quiet", "--all", "--format=oci", target]);
        push.arg(format!("oci:{}:{target}", layout.display()));
        run::run(push)?;
    }
    let index = layout.join("index.json");
    files::write(&index, name_images(&files::read(&index)?, &images)?)?;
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

/// Rewrites the index of a layout, which has an entry for each target, to have one for each image name.
fn name_images(index: &str, images: &[Image]) -> Result<String, Failure> {
    let unexpected = || Failure(format!("buildah wrote an unexpected index: {index}"));
    let mut index: Value = serde_json::from_str(index).map_err(|_| unexpected())?;
    let pushed = index["manifests"].as_array().ok_or_else(unexpected)?;
    let mut named = Vec::new();
    for Image { target, names } in images {
        let entry = pushed.iter().find(|entry| entry["annotations"][REFERENCE] == *target).ok_or_else(unexpected)?;
        for name in names {
            let mut entry = entry.clone();
            entry["annotations"] = json!({NAME: name, REFERENCE: name});
            named.push(entry);
        }
    }
    index["manifests"] = named.into();
    Ok(index.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_names_match_operator_and_installer_defaults() {
        let release = Release { version: "0.1.0".to_owned(), ..Release::for_test(Path::new("/nonexistent")) };
        let names: Vec<String> = Image::all(&release).into_iter().flat_map(|image| image.names).collect();
        assert_eq!(
            names,
            [
                "ghcr.io/quorate/quorate:v0.1.0",
                "ghcr.io/quorate/quorate:v3.7.3",
                "ghcr.io/quorate/etcd:3.7.3-quorate.0.1.0",
                "ghcr.io/quorate/etcd:3.7.3-0",
                "ghcr.io/quorate/etcd:v3.7.3",
                "ghcr.io/quorate/quorate-operator:v0.1.0"
            ]
        );
    }

    #[test]
    fn index_lists_image_under_each_name() {
        let images = [Image { target: "server", names: vec!["a/b:v1".into(), "a/b:v2".into()] }];
        let pushed = json!({"manifests": [{"digest": "sha256:1", "annotations": {REFERENCE: "server"}}]});
        let index: Value = serde_json::from_str(&name_images(&pushed.to_string(), &images).unwrap()).unwrap();
        let entry = |name| json!({"digest": "sha256:1", "annotations": {NAME: name, REFERENCE: name}});
        assert_eq!(index, json!({"manifests": [entry("a/b:v1"), entry("a/b:v2")]}));
        for incomplete in ["{}", r#"{"manifests": []}"#] {
            assert!(name_images(incomplete, &images).is_err());
        }
    }
}
