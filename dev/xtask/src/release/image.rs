//! Builds the container images from the Dockerfile, for all architectures, in one OCI image layout.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::{Release, parcel};
use crate::files;
use crate::place::Place;
use crate::processor::Processor;
use crate::run::{self, Failure};

/// Version of etcd that the server implements. The operator uses it as an image tag.
const SERVED: &str = "3.7.3";
/// Annotation by which containerd and Docker name an image that they import.
const NAME: &str = "io.containerd.image.name";
const REFERENCE: &str = "org.opencontainers.image.ref.name";

/// Returns the targets in the Dockerfile, each with the names of its image. The charts and the operator use these names.
pub(super) fn images(release: &Release) -> [(&'static str, Vec<String>); 2] {
    let tagged = |image: &str, version: &str| format!("ghcr.io/quorate/{image}:v{version}");
    [
        ("server", vec![tagged("quorate", &release.version), tagged("quorate", SERVED)]),
        ("operator", vec![tagged("quorate-operator", &release.version)]),
    ]
}

/// Writes an archive of the layout. `work` has a directory of binaries for each architecture.
pub(super) fn layout(place: &Place, release: &Release, processors: &[Processor], work: &Path) -> Result<(), Failure> {
    let layout = work.join("layout");
    for processor in processors {
        let name = processor.name();
        let programs = work.join(name);
        let mut root = run::command(place, place.checkout.join("dev/scripts/image-root"), &[&programs, &programs]);
        root.arg(name);
        run::run(root)?;
    }
    for (target, names) in images(release) {
        for processor in processors {
            run::run(build(place, release, *processor, target, work))?;
        }
        for name in names {
            let mut push = buildah(place, work);
            push.args(["manifest", "push", "--quiet", "--all", "--format=oci", target]);
            push.arg(format!("oci:{}:{name}", layout.display()));
            run::run(push)?;
        }
    }
    let index = layout.join("index.json");
    files::write(&index, named(&files::read(&index)?)?)?;
    let file = release.folder.join(format!("quorate-images-v{}.tar", release.version));
    let mut tar = parcel::tar(place, release, &layout, &file);
    tar.args(["blobs", "index.json", "oci-layout"]);
    run::run(tar)
}

/// Returns buildah with a storage of its own, as for the images of the tests.
fn buildah(place: &Place, work: &Path) -> Command {
    let mut command = run::command(place, "buildah", &["--storage-driver=vfs"]);
    command.arg("--root").arg(work.join("storage")).arg("--runroot").arg(work.join("run"));
    command
}

/// Returns the command that builds the image for one architecture and adds it to the manifest list `target`.
fn build(place: &Place, release: &Release, processor: Processor, target: &str, work: &Path) -> Command {
    let context = work.join(processor.name());
    let mut build = buildah(place, work);
    build.args(["build", "--quiet", "--isolation=chroot", "--pull-never", "--target", target, "--manifest", target]);
    build.arg(format!("--platform=linux/{}", processor.architecture())).arg(format!("--timestamp={}", release.time));
    // This label would embed buildah's version.
    build.arg("--identity-label=false");
    build.arg(format!("--build-arg=VERSION={}", release.version));
    build.arg(format!("--build-arg=REVISION={}", release.commit));
    build.arg(format!("--build-context=binaries={}", context.display()));
    build.arg("--file").arg(place.checkout.join("Dockerfile")).arg(context);
    build
}

/// Adds the annotation [`NAME`] to all images in the index of a layout.
fn named(index: &str) -> Result<String, Failure> {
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
        let index: Value = serde_json::from_str(&named(index).unwrap()).unwrap();
        assert_eq!(index["manifests"][0]["annotations"][NAME], "a/b:v1");
        assert!(named("{}").is_err());
    }
}
