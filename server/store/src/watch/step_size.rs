//! How much a stream does in one step. A step has a fixed cost, such as a turn of the runtime and a trip to another
//! thread. So the steps of a stream grow while it lags, and its client reads them quickly.

use std::time::Duration;

use tokio::time::Instant;

use super::Hub;
use super::budget::Reservation;

/// The largest step is this multiple of `batch_bytes`: 4 MiB.
const MAX_FACTOR: usize = 64;
const GROWTH: usize = 4;
/// Steps grow if the client has taken the last one within this time, and shrink if it has needed `SLOW`. So the memory
/// of all large steps is about what the member can send meanwhile.
const QUICK: Duration = Duration::from_millis(100);
const SLOW: Duration = Duration::from_millis(400);

#[derive(Debug)]
pub(super) struct StepSize {
    factor: usize,
    /// When the last step ended, if it has left work behind.
    unfinished_at: Option<Instant>,
    /// Covers a step that has grown, until its responses are sent.
    pub(super) reservation: Option<Reservation>,
}

impl StepSize {
    pub(super) fn new() -> Self {
        Self { factor: 1, unfinished_at: None, reservation: None }
    }

    /// Returns the bytes of events for the next step. The caller needs `copies` times their memory.
    pub(super) fn start(&mut self, hub: &Hub, copies: usize, is_for_history: bool) -> usize {
        self.factor = match self.unfinished_at.take().map(|ended| ended.elapsed()) {
            Some(elapsed) if elapsed < QUICK => MAX_FACTOR.min(GROWTH * self.factor),
            Some(elapsed) if elapsed < SLOW => self.factor,
            _ => self.factor.div_ceil(2),
        };
        let base_bytes = hub.options().batch_bytes;
        while self.factor > 1 {
            // The `prev_kv` values may take as much again.
            self.reservation = hub.budget().try_reserve_spare(2 * copies * self.factor * base_bytes, is_for_history);
            if self.reservation.is_some() {
                break;
            }
            self.factor /= 2;
            if self.factor == 1 && !is_for_history {
                hub.budget().report_starved_stream();
            }
        }
        self.factor * base_bytes
    }

    pub(super) fn finish(&mut self, has_more: bool) {
        self.unfinished_at = has_more.then(Instant::now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::Options;

    async fn steps(size: &mut StepSize, hub: &Hub, has_more: bool, client_time: Duration) -> [usize; 4] {
        let mut kib = [0; 4];
        for step in &mut kib {
            size.finish(has_more);
            tokio::time::advance(client_time).await;
            size.reservation = None;
            *step = size.start(hub, 1, false) >> 10;
        }
        kib
    }

    #[tokio::test(start_paused = true)]
    async fn steps_grow_only_for_a_quick_client_that_lags() {
        let (hub, mut size) = (Hub::new(Options::default(), 1), StepSize::new());
        assert_eq!(steps(&mut size, &hub, false, Duration::ZERO).await, [64; 4]);
        assert_eq!(steps(&mut size, &hub, true, QUICK).await, [64; 4]);
        assert_eq!(steps(&mut size, &hub, true, Duration::ZERO).await, [256, 1024, 4096, 4096]);
        assert_eq!(steps(&mut size, &hub, true, SLOW).await, [2048, 1024, 512, 256]);
    }

    #[tokio::test(start_paused = true)]
    async fn large_steps_leave_half_of_the_budget() {
        let hub = Hub::new(Options { budget_bytes: 4 << 20, ..Options::default() }, 1);
        let [mut first, mut second] = [StepSize::new(), StepSize::new()];
        assert_eq!(steps(&mut first, &hub, true, Duration::ZERO).await, [256, 1024, 1024, 1024]);
        assert_eq!(steps(&mut second, &hub, true, Duration::ZERO).await, [64; 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn streams_that_stall_while_they_catch_up_leave_large_steps_to_a_synced_one() {
        let hub = Hub::new(Options { budget_bytes: 64 << 20, ..Options::default() }, 1);
        let mut stalled = Vec::from_iter((0..100).map(|_| StepSize::new()));
        for size in &mut stalled {
            size.finish(true);
            size.start(&hub, 1, true);
        }
        assert_eq!(steps(&mut StepSize::new(), &hub, true, Duration::ZERO).await, [256, 1024, 4096, 4096]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_synced_stream_that_cannot_grow_reports_a_stall() {
        let hub = Hub::new(Options { budget_bytes: 4 << 20, ..Options::default() }, 1);
        let (mut stalls, mut stalled, mut lagging) = (hub.budget().stalls(), StepSize::new(), StepSize::new());
        steps(&mut stalled, &hub, true, Duration::ZERO).await;
        lagging.finish(true);
        lagging.start(&hub, 1, true);
        assert!(!stalls.has_changed().unwrap());
        for is_reported in [true, false] {
            steps(&mut StepSize::new(), &hub, true, Duration::ZERO).await;
            assert_eq!(stalls.borrow_and_update().has_changed(), is_reported);
        }
    }
}
