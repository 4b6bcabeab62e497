//! Builds the container images from the Dockerfile, for all architectures in one OCI image layout, or for this machine.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::{ETCD_VERSION, Release, archive};
use crate::arch::Arch;
use crate::files;
use crate::paths::Paths;
use crate::prerequisite::images::buildah;
use crate::run::{self, Failure};

/// Annotation by which containerd and Docker name an image that they import.
const NAME: &str = "io.containerd.image.name";
const REFERENCE: &str = "org.opencontainers.image.ref.name";
/// The host in the images' names within the archives. The charts and the operator never pull these names.
pub(super) const REGISTRY: &str = "ghcr.io";

/// A target of the Dockerfile, with the names of its image.
pub(super) struct Image {
    pub target: &'static str,
    /// The first name is unique to the release. Later releases reuse the others.
    pub names: Vec<String>,
}

impl Image {
    fn new(target: &'static str, repository: &str, tags: &[String]) -> Image {
        Image { target, names: tags.iter().map(|tag| format!("{REGISTRY}/quorate/{repository}:{tag}")).collect() }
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
    archs.iter().try_for_each(|arch| lay_out(paths, *arch, work))?;
    let images = Image::all(release);
    for Image { target, .. } in &images {
        for arch in archs {
            run::run(build(paths, release, *arch, target, "--manifest", work))?;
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

/// A registry to push to, as in the chart's `registry.mirror`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Registry<'a> {
    /// The host, with an optional port and path.
    name: &'a str,
    /// Whether it may lack TLS. As in Docker, that holds on this machine.
    is_local: bool,
}

impl<'a> Registry<'a> {
    pub fn parse(text: &'a str) -> Result<Option<Self>, Failure> {
        let name = text.trim_end_matches('/');
        let address = name.split('/').next().unwrap_or_default();
        let is_local = matches!(address.split(':').next(), Some("localhost" | "127.0.0.1"));
        // buildah would take a name without a host for an account at Docker Hub.
        if name.contains("://") || !(is_local || address.contains(['.', ':'])) {
            return Err(Failure(format!(
                "REGISTRY={text} must be a host with an optional port and path, such as registry.example/team"
            )));
        }
        if address == "docker.io" || address.ends_with(".docker.io") {
            return Err(Failure(format!("Docker Hub can't store {name}/quorate/quorate: choose another REGISTRY")));
        }
        if name == REGISTRY {
            eprintln!("{REGISTRY} without an account is only the default name: writing only the archives");
            return Ok(None);
        }
        Ok(Some(Self { name, is_local }))
    }
}

/// Fails before the long build if buildah can't give files to the images' user.
pub(super) fn check_user_ids(paths: &Paths) -> Result<(), Failure> {
    if run::is_root()
        || run::output(run::command(paths, "buildah", &["unshare", "cat", "/proc/self/uid_map"]))?.lines().count() > 1
    {
        return Ok(());
    }
    Err(Failure(
        "buildah needs subordinate IDs: install uidmap, and add this user to /etc/subuid and /etc/subgid".into(),
    ))
}

/// Removes a directory with buildah's storage, if it exists. Without root, that needs buildah's user namespace.
pub(super) fn remove_dir(paths: &Paths, dir: &Path) -> Result<(), Failure> {
    if std::fs::remove_dir_all(dir).is_ok() || !dir.exists() {
        return Ok(());
    }
    let mut remove = run::command(paths, "buildah", &["unshare", "rm", "-rf"]);
    remove.arg(dir);
    run::run(remove)
}

/// Builds the images for this machine. Writes an archive for each name, and then pushes them to `registry`.
pub(super) fn save_and_push(
    paths: &Paths,
    release: &Release,
    registry: Option<&Registry>,
    work: &Path,
) -> Result<(), Failure> {
    lay_out(paths, Arch::HOST, work)?;
    let push = |target: &str, destination: String| {
        let verify = format!("--tls-verify={}", !registry.is_some_and(|registry| registry.is_local));
        let mut push = buildah(paths, work);
        push.args(["push", "--quiet", &verify, target, &destination]);
        run::run(push)
    };
    let images = [Image::server(release), Image::operator(release)];
    for Image { target, names } in &images {
        run::run(build(paths, release, Arch::HOST, target, "--tag", work))?;
        for name in names {
            let file = format!("{}.tar", name.rsplit('/').next().unwrap_or(name).replace(':', "-"));
            push(target, format!("docker-archive:{}:{name}", release.dir.join(file).display()))?;
        }
    }
    let Some(registry) = registry else { return Ok(()) };
    for Image { target, names } in &images {
        for name in names {
            push(target, format!("docker://{}", name.replacen(REGISTRY, registry.name, 1)))?;
        }
    }
    Ok(())
}

/// Adds the files that the Dockerfile copies to the architecture's directory of binaries.
fn lay_out(paths: &Paths, arch: Arch, work: &Path) -> Result<(), Failure> {
    let binaries = work.join(arch.name());
    let mut root = run::command(paths, paths.checkout.join("dev/scripts/image-root"), &[&binaries, &binaries]);
    root.arg(arch.name());
    run::run(root)
}

/// Returns the command that builds the image for one architecture. `naming` is `--tag` to name it `target`, or
/// `--manifest` to add it to the manifest list `target`.
fn build(paths: &Paths, release: &Release, arch: Arch, target: &str, naming: &str, work: &Path) -> Command {
    let context = work.join(arch.name());
    let mut build = buildah(paths, work);
    build.args(["build", "--quiet", "--isolation=chroot", "--pull-never", "--target", target, naming, target]);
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
    fn registry_needs_host_and_tls_unless_it_is_local() {
        assert_eq!(Registry::parse("localhost:5001/"), Ok(Some(Registry { name: "localhost:5001", is_local: true })));
        assert_eq!(
            Registry::parse("localhost.test/a"),
            Ok(Some(Registry { name: "localhost.test/a", is_local: false }))
        );
        assert_eq!(Registry::parse("ghcr.io"), Ok(None));
        for text in ["team", "team/a.b", "https://registry.test", "docker.io/team"] {
            assert!(Registry::parse(text).is_err(), "{text}");
        }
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
