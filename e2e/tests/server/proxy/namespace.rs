//! Quorate's own commands through `etcd grpc-proxy --namespace`.

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

use crate::proxy::grpc_proxy::{Proxy, open_watch};

async fn run(ctl: &Ctl, line: &str) -> String {
    ctl.run(&line.split(' ').collect::<Vec<_>>()).await.unwrap().success().unwrap()
}

#[tokio::test]
async fn du_top_audit_and_quota_stay_within_namespace() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &["--namespace=/team"]).await;
    let [direct, proxied] =
        [cluster.endpoints(), vec![proxy.address()]].map(|to| Ctl::etcdctl(Flavour::Quorate, &to).unwrap());
    let (mut client, mut watches) = (cluster.client().await.unwrap(), Vec::new());
    for key in ["/team/own", "/hidden"] {
        client.put(key, "value", None).await.unwrap();
        client.delete(key, None).await.unwrap();
        client.put(key, "value", None).await.unwrap();
        watches.push(open_watch(&mut client, key, None).await);
    }
    run(&direct, "quota set /hidden --max-keys=5").await;
    run(&proxied, "quota set /own --max-keys=5").await;
    for line in ["du", "du /own", "top --interval=100ms --sort=watchers", "audit", "audit /own", "quota list"] {
        let output = run(&proxied, line).await;
        assert!(
            output.contains("/own") && !output.contains("/team") && !output.contains("/hidden"),
            "{line}: {output}"
        );
    }
    assert!(run(&direct, "quota list").await.contains("/team/own"));
}
