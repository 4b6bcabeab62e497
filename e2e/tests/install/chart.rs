//! Tests the packaged Helm charts.

use quorate_e2e::binaries::{self, release_artifact};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::environment::chroot::Chroot;

#[tokio::test]
async fn packaged_charts_render_and_reference_released_images() {
    let layout = Chroot::new().unwrap();
    layout.unpack(&release_artifact("quorate-images-v", ".tar").unwrap(), 0).await.unwrap();
    let index = std::fs::read_to_string(layout.path().join("index.json")).unwrap();
    let helm = Ctl::new(binaries::tool("helm").unwrap()).argument("template").argument("--kube-version=1.36");
    for (name, values) in
        [("quorate-operator", ["--set=registry.mirror=ghcr.io"]), ("etcd", ["--set=image.registry=ghcr.io"])]
    {
        let chart = release_artifact(&format!("{name}-{}", env!("CARGO_PKG_VERSION")), ".tgz").unwrap();
        let helm = helm.clone().argument("release").argument(chart.to_string_lossy());
        let manifest = helm.run(&values).await.unwrap().success().unwrap();
        assert_eq!(manifest.contains("kind: CustomResourceDefinition"), name == "quorate-operator");
        let images: Vec<&str> = manifest.lines().filter_map(|line| line.trim().strip_prefix("image: ")).collect();
        assert!(!images.is_empty(), "{manifest}");
        for image in images {
            assert!(index.contains(&format!("\"{}\"", image.trim_matches('"'))), "{image} isn't in {index}");
        }
    }
    let chart = release_artifact("etcd-cluster-", ".tgz").unwrap().display().to_string();
    let manifest = helm.run(&["release", &chart]).await.unwrap().success().unwrap();
    assert!(manifest.contains("kind: EtcdCluster"), "{manifest}");
}
