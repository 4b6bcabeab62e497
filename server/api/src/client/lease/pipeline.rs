//! Runs a keepalive stream's renewals concurrently, and keeps their order.
//!
//! A client renews all its leases on one stream. They could expire if each renewal waited for the previous one's
//! confirmation by a quorum. A stream can always run one renewal. Further ones need permits that all streams share.

use std::sync::Arc;

use futures::future::{self, BoxFuture};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use tokio::sync::{Semaphore, oneshot};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::status;

const SHARED_PERMITS: u32 = 1024;
/// Maximum number of one stream's renewals that run, or whose responses wait.
const MAX_PER_STREAM: usize = 256;

pub struct Renewal<T> {
    /// How many renewals of this kind may share the permits.
    pub concurrency: u32,
    pub run: BoxFuture<'static, Result<T, Status>>,
}

#[derive(Clone)]
pub struct Pipeline(Arc<Semaphore>);

impl Default for Pipeline {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(SHARED_PERMITS as usize)))
    }
}

impl Pipeline {
    /// Reads nothing from `renewals` after its first error.
    pub fn run<T: Send + 'static>(
        self,
        renewals: BoxStream<'static, Result<Renewal<T>, Status>>,
    ) -> BoxStream<'static, Result<T, Status>> {
        let started = stream::unfold(Some((self, Arc::new(Semaphore::new(1)), renewals)), |state| async move {
            let (pipeline, own, mut renewals) = state?;
            Some(match renewals.next().await? {
                Ok(renewal) => (pipeline.start(own.clone(), renewal).await, Some((pipeline, own, renewals))),
                Err(status) => (future::err(status).boxed(), None),
            })
        });
        started.buffered(MAX_PER_STREAM).boxed()
    }

    async fn start<T: Send + 'static>(
        &self,
        own: Arc<Semaphore>,
        Renewal { concurrency, run }: Renewal<T>,
    ) -> BoxFuture<'static, Result<T, Status>> {
        if let Ok(permit) = own.clone().try_acquire_owned() {
            return run.inspect(|_| drop(permit)).boxed();
        }
        let shared = self.0.clone().acquire_many_owned(SHARED_PERMITS.div_ceil(concurrency));
        let (started_tx, started) = oneshot::channel::<()>();
        // A task takes and returns its permits even if the client stops reading.
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            let _permits = tokio::select! {
                permit = own.acquire_owned() => permit,
                permits = shared => permits,
            };
            drop(started_tx);
            run.await
        }));
        // With one waiting renewal each, the streams take turns.
        let _ = started.await;
        task.map(|joined| joined.unwrap_or_else(|_| Err(status::stopped()))).boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    fn renewal(id: u64, seconds: u64) -> Result<Renewal<u64>, Status> {
        let run = async move { sleep(Duration::from_secs(seconds)).map(|()| Ok(id)).await };
        Ok(Renewal { concurrency: 2, run: run.boxed() })
    }

    /// Returns each response with the second of its arrival.
    async fn responses(pipeline: Pipeline, latencies: &'static [u64]) -> Vec<(u64, u64)> {
        let renewals = stream::iter((0..).zip(latencies.to_vec())).map(|(id, seconds)| renewal(id, seconds));
        let started = Instant::now();
        pipeline.run(renewals.boxed()).map(|id| (id.unwrap(), started.elapsed().as_secs())).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn responses_keep_their_order_and_concurrency_is_bounded() {
        assert_eq!(responses(Pipeline::default(), &[1, 3, 2, 5]).await, [(0, 1), (1, 3), (2, 3), (3, 6)]);
    }

    #[tokio::test(start_paused = true)]
    async fn stream_never_waits_for_another() {
        let pipeline = Pipeline::default();
        tokio::spawn(responses(pipeline.clone(), &[60; 9]));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(responses(pipeline, &[1, 1]).await, [(0, 1), (1, 2)]);
    }

    #[tokio::test(start_paused = true)]
    async fn stream_whose_client_stops_reading_keeps_no_permit() {
        let pipeline = Pipeline::default();
        let mut stalled = pipeline.clone().run(stream::iter(0..9).map(|id| renewal(id, 1 + id)).boxed());
        stalled.next().await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(pipeline.0.available_permits(), SHARED_PERMITS as usize);
    }

    #[tokio::test(start_paused = true)]
    async fn refusal_follows_earlier_responses_and_ends_reading() {
        let renewals = stream::iter([renewal(0, 1), Err(status::stopped()), renewal(2, 1)]);
        let responses: Vec<_> = Pipeline::default().run(renewals.boxed()).map(Result::ok).collect().await;
        assert_eq!(responses, [Some(0), None]);
    }
}
