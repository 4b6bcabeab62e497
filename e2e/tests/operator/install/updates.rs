//! Gives the operator another default image, which all clusters get one after the other.

use quorate_e2e::kubernetes::Operated;
use quorate_e2e::kubernetes::operated::LIMIT;
use serde_json::Value;

const CLUSTERS: &str = "/apis/quorate.io/v1alpha1/namespaces/default/etcdclusters";

/// Returns the clusters whose update is in this phase.
fn in_phase<'a>(list: &'a Value, phase: &str) -> Vec<&'a Value> {
    let all = list["items"].as_array().into_iter().flatten();
    all.filter(|cluster| cluster["status"]["update"]["phase"] == phase).collect()
}

#[tokio::test]
async fn a_default_image_that_is_missing_costs_one_cluster_and_the_others_say_why_they_wait() {
    let names = ["one", "two", "three"];
    let mut site = Operated::start(1).await.unwrap();
    for name in names {
        site.kubernetes.apply(&crate::SINGLE.replace("sample", name)).await.unwrap();
        site.running(name, 1).await.unwrap();
    }
    site.kill().await.unwrap();
    site.launch_with("quorate.test/missing:e2e").unwrap();
    let is_told = |list: &Value| {
        let waiting = in_phase(list, "Waiting");
        let message = |cluster: &&Value| cluster["status"]["message"].as_str().unwrap_or_default().to_owned();
        in_phase(list, "Failed").len() == 1
            && waiting.len() == 2
            && waiting.iter().all(|cluster| message(cluster).contains("it has failed for default/"))
    };
    site.kubernetes.api().until("a failed update", 2 * LIMIT, CLUSTERS, is_told).await.unwrap();

    // The cure of the operator's values is that of the cluster.
    site.kill().await.unwrap();
    site.launch().unwrap();
    for name in names {
        site.running(name, 1).await.unwrap();
    }
}
