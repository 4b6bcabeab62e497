//! Tests the bundle for the Operator Lifecycle Manager.

use quorate_e2e::binaries::{self, release_artifact};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::environment::chroot::Chroot;

#[tokio::test]
async fn olm_bundle_matches_helm_chart_and_contains_all_crds() {
    let root = Chroot::new().unwrap();
    root.unpack(&release_artifact("quorate-operator-bundle-v", ".tar.gz").unwrap(), 1).await.unwrap();
    let read = |path: &str| std::fs::read_to_string(root.path().join(path)).unwrap();
    for crd in std::fs::read_dir(binaries::repository().join("crds")).unwrap() {
        let crd = crd.unwrap();
        let name = crd.file_name().into_string().unwrap();
        assert!(read(&format!("manifests/{name}")) == std::fs::read_to_string(crd.path()).unwrap(), "{name}");
    }
    let helm = Ctl::new(binaries::tool("helm").unwrap()).argument("template").argument("--kube-version=1.36");
    let chart = release_artifact("quorate-operator-", ".tgz").unwrap().display().to_string();
    let registry = "--set=registry.mirror=registry.invalid";
    let manifest = helm.run(&["quorate-operator", &chart, registry]).await.unwrap().success().unwrap();
    let csv = read("manifests/quorate-operator.clusterserviceversion.yaml");
    assert!(!csv.contains("ghcr.io"), "{csv}");
    let is_setting = |line: &&str| line.starts_with("- --") || line.starts_with("image: ");
    let lines: Vec<&str> = manifest.lines().map(str::trim).filter(is_setting).collect();
    assert!(lines.len() > 5, "{lines:?}");
    for line in lines {
        assert!(csv.contains(line), "{line} isn't in {csv}");
    }
}
