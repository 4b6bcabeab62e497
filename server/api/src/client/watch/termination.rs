//! Server-side termination of watch streams, on shutdown, leader loss or a full disk.

use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::status::{disk_full, no_leader, stopped};

/// Waits until the stream must close, and returns its final status. `has_leader` is `Some` if the client requires a
/// leader.
pub(super) async fn wait(
    shutdown: CancellationToken,
    mut diverts: watch::Receiver<bool>,
    has_leader: Option<watch::Receiver<bool>>,
    no_leader_timeout: Duration,
) -> Status {
    let lost = async {
        match has_leader {
            Some(has_leader) => leader_lost(has_leader, no_leader_timeout).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        () = shutdown.cancelled() => stopped(),
        () = lost => no_leader(),
        Ok(_) = diverts.wait_for(|diverts| *diverts) => disk_full(),
    }
}

/// Waits until there has been no leader for `timeout` without interruption.
async fn leader_lost(mut has_leader: watch::Receiver<bool>, timeout: Duration) {
    loop {
        if has_leader.wait_for(|has_leader| !has_leader).await.is_err() {
            // The sender was dropped because the member is stopping. `shutdown` ends the stream.
            return std::future::pending().await;
        }
        let regained = async { has_leader.wait_for(|has_leader| *has_leader).await.is_ok() };
        match tokio::time::timeout(timeout, regained).await {
            Err(_elapsed) => return,
            Ok(true) => {}
            Ok(false) => return std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use tokio::time::{Instant, timeout};

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(100);

    #[tokio::test]
    async fn require_leader_stream_closes_after_no_leader_timeout() {
        let (leader, has_leader) = watch::channel(true);
        let mut end = Box::pin(wait(CancellationToken::new(), watch::channel(false).1, Some(has_leader), TIMEOUT));
        assert!(timeout(TIMEOUT * 2, &mut end).await.is_err());
        leader.send_replace(false);
        assert!(poll!(&mut end).is_pending());
        leader.send_replace(true);
        assert!(timeout(TIMEOUT * 2, &mut end).await.is_err());
        leader.send_replace(false);
        let since = Instant::now();
        assert_eq!(end.await.message(), no_leader().message());
        assert!(since.elapsed() >= TIMEOUT);
    }

    #[tokio::test]
    async fn stream_without_require_leader_closes_only_on_shutdown() {
        let shutdown = CancellationToken::new();
        let mut end = Box::pin(wait(shutdown.clone(), watch::channel(false).1, None, TIMEOUT));
        assert!(timeout(TIMEOUT * 2, &mut end).await.is_err());
        shutdown.cancel();
        assert_eq!(end.await.message(), stopped().message());
    }
}
