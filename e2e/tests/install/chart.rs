//! Tests the packaged Helm charts.

use quorate_e2e::binaries::{self, released};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::environment::root::Root;

#[tokio::test]
async fn packaged_charts_render_and_reference_released_images() {
    let layout = Root::new().unwrap();
    layout.unpack(&released("quorate-images-v", ".tar").unwrap(), 0).await.unwrap();
    let index = std::fs::read_to_string(layout.path().join("index.json")).unwrap();
    let helm = Ctl::of(binaries::tool("helm").unwrap()).argument("template").argument("--kube-version=1.36");
    let chart = released("quorate-operator-", ".tgz").unwrap().display().to_string();
    let manifest = helm.run(&["release", &chart]).await.unwrap().success().unwrap();
    let images: Vec<&str> = manifest.lines().filter_map(|line| line.trim().strip_prefix("image: ")).collect();
    assert!(!images.is_empty());
    for image in images {
        assert!(index.contains(&format!("\"{}\"", image.trim_matches('"'))), "{image} isn't in {index}");
    }
    let chart = released("etcd-cluster-", ".tgz").unwrap().display().to_string();
    let manifest = helm.run(&["release", &chart]).await.unwrap().success().unwrap();
    assert!(manifest.contains("kind: EtcdCluster"), "{manifest}");
}
