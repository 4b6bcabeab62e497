//! `pause` and `unpause`: set whether the operator may change the cluster.

use serde_json::json;

use super::stdout;
use crate::Error;
use crate::kube_client::KubeClient;

pub async fn run(access: &KubeClient, name: &str, paused: bool) -> Result<(), Error> {
    let cluster = access.cluster(name).await?;
    let message = match (cluster.spec.paused, paused) {
        (true, true) => format!("{name} is paused already"),
        (false, false) => format!("{name} is not paused"),
        (false, true) => {
            format!(
                "{name} is paused: it continues to serve, but nothing is repaired until `kubectl quorate unpause \
                 {name}`"
            )
        }
        (true, false) => format!("the operator changes and repairs {name} again"),
    };
    if cluster.spec.paused != paused {
        access.patch(name, json!({"spec": {"paused": paused}})).await?;
    }
    stdout::line(&message)
}
