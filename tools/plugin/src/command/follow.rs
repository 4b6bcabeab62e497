//! `--wait`: polls until the operator is done, printing its status messages.

use std::time::Duration;

use jiff::SignedDuration;
use quorate_operator::crd::status::Phase;
use quorate_operator::crd::v1alpha1::EtcdCluster;
use tokio::time::Instant;

use super::stdout;
use crate::Error;
use crate::kube_client::KubeClient;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Progress of an operation.
#[derive(Default)]
pub struct Progress {
    /// Last message of the operator. Empty before the first one.
    pub message: String,
    pub is_done: bool,
}

/// Waits until the work is done, and prints each new message. `poll` returns the current state.
pub async fn progress(
    what: &str,
    timeout: SignedDuration,
    poll: impl AsyncFn() -> Result<Progress, Error>,
) -> Result<(), Error> {
    let started = Instant::now();
    let mut last = String::new();
    loop {
        let Progress { message, is_done } = poll().await?;
        if !message.is_empty() && message != last {
            stdout::line(&message)?;
            last = message;
        }
        if is_done {
            return Ok(());
        }
        if started.elapsed().as_secs() >= timeout.as_secs().unsigned_abs() {
            let last = if last.is_empty() { "nothing; is an operator running?".to_owned() } else { last };
            return Err(Error::Timeout { what: what.to_owned(), limit_s: timeout.as_secs(), last });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the operator has observed the latest generation and `is_done` returns true.
pub async fn until(
    access: &KubeClient,
    name: &str,
    what: &str,
    timeout: SignedDuration,
    is_done: impl AsyncFn(&EtcdCluster) -> Result<bool, Error>,
) -> Result<(), Error> {
    let poll = async || {
        let cluster = access.cluster(name).await?;
        let Some(status) = cluster.status.as_ref().filter(|_| is_observed(&cluster)) else {
            return Ok(Progress::default());
        };
        let message = status.message.clone().unwrap_or_default();
        if let Some(Phase::Invalid | Phase::Paused) = status.phase {
            return Err(Error::precondition(format!("{name} can't continue: {message}"), "correct its EtcdCluster"));
        }
        Ok(Progress { is_done: is_done(&cluster).await?, message })
    };
    progress(what, timeout, poll).await
}

fn is_observed(cluster: &EtcdCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| status.observed_generation >= cluster.metadata.generation)
}

/// Returns whether the cluster matches its spec and no step is in progress.
pub fn is_settled(cluster: &EtcdCluster) -> bool {
    let status = cluster.status.as_ref();
    status.is_some_and(|status| status.phase == Some(Phase::Running) && status.step.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn timeout_without_status_hints_at_missing_operator() {
        let result = progress("the backup", SignedDuration::ZERO, async || Ok(Progress::default())).await;
        assert!(result.unwrap_err().to_string().contains("is an operator running?"));
    }
}
