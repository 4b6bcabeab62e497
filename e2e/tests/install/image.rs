//! Tests the container images, which are released as an OCI image layout.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_e2e::binaries::release_artifact;
use quorate_e2e::environment::chroot::Chroot;
use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::{Image, Kubernetes};
use serde_json::Value;

use super::ARCHITECTURE;

const READY_TIMEOUT: Duration = Duration::from_secs(90);

/// Returns the path of the blob that an OCI descriptor refers to.
fn blob(layout: &Path, descriptor: &Value) -> PathBuf {
    layout.join("blobs").join(descriptor["digest"].as_str().unwrap().replace(':', "/"))
}

fn read(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

async fn unpack(archives: &[PathBuf]) -> Chroot {
    let root = Chroot::new().unwrap();
    for archive in archives {
        root.unpack(archive, 0).await.unwrap();
    }
    root
}

async fn layout() -> Chroot {
    unpack(&[release_artifact("quorate-images-v", ".tar").unwrap()]).await
}

/// Returns the config and layer paths of the image `name` for the host architecture.
fn image(layout: &Chroot, name: &str) -> (Value, Vec<PathBuf>) {
    let layout = layout.path();
    let find = |index: &Value, is_wanted: &dyn Fn(&Value) -> bool| {
        let found = index["manifests"].as_array().unwrap().iter().find(|entry| is_wanted(entry));
        read(&blob(&layout, found.unwrap_or_else(|| panic!("no {name} in {index}"))))
    };
    let key = "org.opencontainers.image.ref.name";
    let index = find(&read(&layout.join("index.json")), &|entry| entry["annotations"][key] == name);
    let manifest = find(&index, &|entry| entry["platform"]["architecture"] == ARCHITECTURE);
    let layers = manifest["layers"].as_array().unwrap().iter().map(|layer| blob(&layout, layer)).collect();
    (read(&blob(&layout, &manifest["config"])), layers)
}

#[tokio::test]
async fn image_runs_as_non_root_and_trusts_no_private_ca() {
    let layout = layout().await;
    let (config, layers) = image(&layout, "ghcr.io/quorate/quorate:v3.7.3");
    assert_eq!(config["config"]["Cmd"][0], "/usr/local/bin/etcd");
    assert_eq!(config["config"]["User"], "65532:65532");
    let root = unpack(&layers).await;
    let trusted = std::fs::read_to_string(root.path().join("etc/ssl/certs/ca-certificates.crt")).unwrap();
    // The build host's private CAs must not leak into the image.
    for added in std::fs::read_dir("/usr/local/share/ca-certificates").into_iter().flatten() {
        let added = std::fs::read_to_string(added.unwrap().path()).unwrap();
        assert!(!trusted.contains(added.trim()), "the image trusts {added}");
    }
    let dir = config["config"]["WorkingDir"].as_str().unwrap();
    root.smoke_test("/usr/local/bin", dir, 65532).await.unwrap();
}

#[tokio::test]
async fn etcd_image_runs_as_root_and_shares_binaries_with_server_image() {
    let layout = layout().await;
    let (config, layers) = image(&layout, "ghcr.io/quorate/etcd:v3.7.3");
    assert_eq!(layers[0], image(&layout, "ghcr.io/quorate/quorate:v3.7.3").1[0]);
    assert_eq!(config["config"]["Entrypoint"], Value::Null);
    assert_eq!(config["config"]["Cmd"][0], "/usr/local/bin/etcd");
    assert_eq!(config["config"]["User"], "0");
    assert_eq!(config["config"]["WorkingDir"], "/var/lib/etcd");
    let root = unpack(&layers).await;
    // In a container that drops all capabilities, root can write only to its own directories.
    for dir in ["var/etcd", "var/lib/etcd"] {
        assert_eq!(root.path().join(dir).metadata().unwrap().uid(), 0, "{dir}");
    }
    root.smoke_test("/usr/local/bin", "/var/lib/etcd", 0).await.unwrap();
}

#[tokio::test]
async fn image_runs_in_kubernetes_pod() {
    let kubernetes = Kubernetes::builder().image(Image::Released).start().await.unwrap();
    let pod = format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: etcd}}, spec: {{containers: [{{name: etcd, image: '{}', \
         imagePullPolicy: Never, command: [etcd, '--listen-client-urls=http://0.0.0.0:2379', \
         '--advertise-client-urls=http://etcd:2379'], readinessProbe: {{httpGet: {{path: /readyz, port: 2379}}}}}}]}}}}",
        Image::Released.name()
    );
    kubernetes.apply(&pod).await.unwrap();
    let path = "/api/v1/namespaces/default/pods/etcd";
    kubernetes.api().until("a ready member", READY_TIMEOUT, path, |pod| is_true(pod, "Ready")).await.unwrap();
    for (command, expected) in [("put", "OK\n"), ("get", "greeting\nhello\n")] {
        let arguments = ["exec", "etcd", "--", "etcdctl", command, "greeting", "hello"];
        let arguments = if command == "get" { &arguments[..6] } else { &arguments[..] };
        assert_eq!(kubernetes.kubectl(arguments).await.unwrap().success().unwrap(), expected);
    }
}
