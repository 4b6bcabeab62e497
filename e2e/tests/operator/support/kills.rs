//! Kills the operator while it changes a cluster.

use quorate_e2e::kubernetes::OperatorEnv;
use serde_json::Value;

/// Restarts the operator after each step until the cluster `sample` is running, and returns its status.
pub async fn kill_at_each_step(env: &mut OperatorEnv) -> Value {
    // Each step has its own message.
    let mut message = Value::Null;
    loop {
        let mut cluster = env.until("sample", "the next step", |status| status["message"] != message).await.unwrap();
        if cluster["status"]["phase"] == "Running" {
            return cluster["status"].take();
        }
        message = cluster["status"]["message"].take();
        env.kill().await.unwrap();
        env.launch().unwrap();
    }
}
