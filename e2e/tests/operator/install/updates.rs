//! Changes the operator's default image, which is rolled out to one cluster at a time.

use quorate_e2e::kubernetes::OperatorEnv;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use serde_json::Value;

/// Returns the clusters whose update is in this phase.
fn in_phase<'a>(list: &'a Value, phase: &str) -> Vec<&'a Value> {
    let all = list["items"].as_array().into_iter().flatten();
    all.filter(|cluster| cluster["status"]["update"]["phase"] == phase).collect()
}

pub async fn bad_default_image_halts_rollout_after_first_cluster(env: &mut OperatorEnv) {
    let names = ["one", "two", "three"];
    for name in names {
        env.apply(&crate::SINGLE.replace("sample", name)).await.unwrap();
        env.wait_running(name, 1).await.unwrap();
    }
    env.kill().await.unwrap();
    env.launch_with("quorate.test/missing:e2e").unwrap();
    let cause = format!("it has failed for {}/", env.namespace);
    let is_halted = |list: &Value| {
        let waiting = in_phase(list, "Waiting");
        let message = |cluster: &&Value| cluster["status"]["message"].as_str().unwrap_or_default().to_owned();
        in_phase(list, "Failed").len() == 1
            && waiting.len() == 2
            && waiting.iter().all(|cluster| message(cluster).contains(&cause))
    };
    env.kubernetes
        .api()
        .until("a failed update", 2 * CONVERGE_TIMEOUT, &env.path("etcdclusters"), is_halted)
        .await
        .unwrap();

    // Reverting the operator's default image must repair the failed cluster.
    env.kill().await.unwrap();
    env.launch().unwrap();
    for name in names {
        env.wait_running(name, 1).await.unwrap();
    }
}
