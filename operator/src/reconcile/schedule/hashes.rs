//! Runs the HashKV of restore drills in the background. It can take hours, and the schedule must go on meanwhile.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;

/// How long a reconcile waits for the result. That suffices for a small database.
const WAIT: Duration = Duration::from_secs(1);

/// The running requests, by the UID of the drill's cluster. Dropping one cancels it.
#[derive(Default)]
pub struct DrillHashes(Mutex<HashMap<String, JoinSet<Result<i64, String>>>>);

impl DrillHashes {
    /// Starts `request`, unless one is running for this cluster. Returns `None` until that has finished.
    pub(super) async fn poll(
        &self,
        uid: String,
        request: impl Future<Output = Result<i64, String>> + Send + 'static,
    ) -> Option<Result<i64, String>> {
        let mut task = self.0.lock().remove(&uid).unwrap_or_default();
        if task.is_empty() {
            task.spawn(request);
        }
        if let Ok(finished) = tokio::time::timeout(WAIT, task.join_next()).await {
            return Some(finished?.unwrap_or_else(|error| Err(error.to_string())));
        }
        self.0.lock().insert(uid, task);
        None
    }

    pub fn retain(&self, clusters: &HashSet<String>) {
        self.0.lock().retain(|uid, _| clusters.contains(uid));
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_hash_runs_once_and_blocks_no_reconcile() {
        let (hashes, started) = (DrillHashes::default(), Instant::now());
        let poll = |hash| {
            hashes.poll("uid".to_owned(), async move {
                sleep(Duration::from_secs(100)).await;
                Ok(hash)
            })
        };
        assert_eq!((poll(1).await, poll(2).await, started.elapsed()), (None, None, 2 * WAIT));
        sleep(Duration::from_secs(100)).await;
        assert_eq!((poll(3).await, poll(4).await), (Some(Ok(1)), None));
        // The drill's cluster is deleted.
        hashes.retain(&HashSet::new());
        sleep(Duration::from_secs(100)).await;
        assert_eq!(poll(5).await, None);
    }
}
