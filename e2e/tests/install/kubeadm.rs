//! Replaces etcd under kubeadm and goes back, with the steps in docs/migrate/kubeadm.md.

use std::time::Duration;

use hyper::Method;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::kubernetes::Image;
use quorate_e2e::kubernetes::api::{Api, is_true};
use quorate_e2e::kubernetes::kubeadm::{CONFIG, EtcdImage, Host, KubeadmCluster};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

const READY_TIMEOUT: Duration = Duration::from_secs(180);
const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";

const UPGRADE: [&str; 4] = ["upgrade", "node", "phase", "control-plane"];
const QUORATE: EtcdImage =
    EtcdImage { repository: "ghcr.io/quorate", tag: concat!("3.7.3-quorate.", env!("CARGO_PKG_VERSION")) };

/// Shell script that makes the kubelet stop the member, and waits for its exit. The node has its own PID namespace.
const STOP_MEMBER: &str = "
mv /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/
while grep -qsx etcd /proc/[0-9]*/comm; do sleep 0.2; done
";

/// Shell script that sets the image `$1`, and makes the kubelet start the member.
const START_MEMBER: &str = r#"
sed -i "s|image: .*|image: $1|" /etc/kubernetes/etcd.yaml
mv /etc/kubernetes/etcd.yaml /etc/kubernetes/manifests/
"#;

const ETCDCTL_FLAGS: [&str; 4] = [
    "--endpoints=https://127.0.0.1:2379",
    "--cacert=/etc/kubernetes/pki/etcd/ca.crt",
    "--cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt",
    "--key=/etc/kubernetes/pki/etcd/healthcheck-client.key",
];

#[tokio::test]
async fn control_plane_keeps_objects_from_etcd_to_quorate_and_back() {
    let cluster = KubeadmCluster::init(1, Image::Released).await.unwrap();
    let host = cluster.host(1);
    let mut objects = Vec::new();
    verify(&cluster, 1, EtcdImage::UPSTREAM, &mut objects).await;

    select(host, QUORATE).await;
    host.kubeadm(&UPGRADE).await.unwrap();
    verify(&cluster, 1, QUORATE, &mut objects).await;

    // kubeadm checks Quorate's health and copies its data directory, but never installs a lower tag.
    select(host, EtcdImage::UPSTREAM).await;
    let output = host.kubeadm(&UPGRADE).await.unwrap();
    assert!(output.contains("Skipping etcd upgrade"), "{output}");

    host.run("sh", &["-ec", STOP_MEMBER]).await.unwrap();
    let revert = ["takeover", "revert", "--data-dir", "/var/lib/etcd", "--to", "3.6"];
    host.run(Flavour::Quorate.etcdutl().unwrap(), &revert).await.unwrap();
    host.kubeadm(&["init", "phase", "etcd", "local", "--config", CONFIG]).await.unwrap();
    verify(&cluster, 1, EtcdImage::UPSTREAM, &mut objects).await;
}

#[tokio::test]
async fn three_nodes_serve_while_their_members_are_swapped_reverted_and_replaced() {
    let cluster = KubeadmCluster::init(3, Image::Released).await.unwrap();
    let mut objects = Vec::new();
    for node in 1..=3 {
        verify(&cluster, node, EtcdImage::UPSTREAM, &mut objects).await;
    }

    select(cluster.host(1), QUORATE).await;
    for (node, image) in [(1, QUORATE), (2, QUORATE), (2, EtcdImage::UPSTREAM), (2, QUORATE)] {
        swap(&cluster, node, image, &mut objects).await;
    }
    // kubeadm's own membership changes, as when a node is replaced. The new member gets the uploaded image.
    let last = cluster.host(3);
    last.kubeadm(&["reset", "phase", "remove-etcd-member"]).await.unwrap();
    last.run("sh", &["-ec", STOP_MEMBER]).await.unwrap();
    last.join_member().await.unwrap();
    verify(&cluster, 3, QUORATE, &mut objects).await;

    etcdctl(last, &["takeover", "finalize"]).await.unwrap();
    for node in 1..=3 {
        verify(&cluster, node, QUORATE, &mut objects).await;
    }
    swap(&cluster, 1, QUORATE, &mut objects).await;
}

/// Restarts a node's member with `image`. The other API servers must serve meanwhile.
async fn swap(cluster: &KubeadmCluster, node: usize, image: EtcdImage, objects: &mut Vec<Value>) {
    let host = cluster.host(node);
    host.run("sh", &["-ec", STOP_MEMBER]).await.unwrap();
    for other in (1..=3).filter(|other| *other != node) {
        objects.push(create(cluster.api(other), objects.len()).await);
    }
    if image == EtcdImage::UPSTREAM {
        let revert = ["takeover", "revert", "--data-dir", "/var/lib/etcd"];
        host.run(Flavour::Quorate.etcdutl().unwrap(), &revert).await.unwrap();
    }
    host.run("sh", &["-ec", START_MEMBER, "sh", &image.name()]).await.unwrap();
    let health = async || Ok(Check::from_result(etcdctl(host, &["endpoint", "health", "--cluster"]).await));
    wait::slowly_until("healthy members", READY_TIMEOUT, health).await.unwrap();
    verify(cluster, node, image, objects).await;
}

async fn etcdctl(host: &Host, command: &[&str]) -> Result<String, quorate_e2e::Error> {
    host.run(Flavour::Quorate.etcdctl()?, &[&ETCDCTL_FLAGS, command].concat()).await
}

/// Sets the image in kubeadm's configuration file, and in the cluster's copy of it.
async fn select(host: &Host, image: EtcdImage) {
    host.configure(image).unwrap();
    host.kubeadm(&["init", "phase", "upload-config", "kubeadm", "--config", CONFIG]).await.unwrap();
}

/// Waits until a node's member runs `image`, checks that `objects` are unchanged there, and adds a new one.
async fn verify(cluster: &KubeadmCluster, node: usize, image: EtcdImage, objects: &mut Vec<Value>) {
    let (api, image) = (cluster.api(node), image.name());
    let pod = format!("/api/v1/namespaces/kube-system/pods/etcd-node-{node}");
    let is_ready = |pod: &Value| pod["spec"]["containers"][0]["image"] == image && is_true(pod, "Ready");
    api.until(&image, READY_TIMEOUT, &pod, is_ready).await.unwrap();

    // Objects include their resource version, which is the key's revision.
    for (index, object) in objects.iter().enumerate() {
        assert_eq!(&get(api, index).await, object, "on {image}");
    }
    objects.push(create(api, objects.len()).await);

    // Resource version 0 reads the cache, which gets the new object only if the API server's watch has resumed.
    let cached = format!("{CONFIG_MAPS}?labelSelector=test&resourceVersion=0");
    let is_complete = |list: &Value| list["items"].as_array().unwrap().len() == objects.len();
    api.until("the new object in the watch cache", READY_TIMEOUT, &cached, is_complete).await.unwrap();
}

/// Creates an object. Requests time out until the API server has reconnected, and may take effect all the same.
async fn create(api: &Api, index: usize) -> Value {
    let object = json!({"metadata": {"name": format!("object-{index}"), "labels": {"test": "kubeadm"}}});
    let attempt = async || {
        Ok(match api.call(Method::POST, CONFIG_MAPS, Some(&object)).await {
            Ok((201 | 409, _)) => Check::Ready(()),
            failure => Check::Pending(format!("{failure:?}")),
        })
    };
    wait::slowly_until("a write", READY_TIMEOUT, attempt).await.unwrap();
    get(api, index).await
}

/// Reads an object from the member: a get without a resource version bypasses the API server's cache.
async fn get(api: &Api, index: usize) -> Value {
    let path = format!("{CONFIG_MAPS}/object-{index}");
    api.until(&path, READY_TIMEOUT, &path, |_| true).await.unwrap()
}
