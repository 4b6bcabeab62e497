//! An open-loop load generator: sends requests at a fixed rate even if earlier ones haven't finished, which avoids
//! coordinated omission.

use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_e2e::Error;

use super::ticker::Ticker;

/// Maximum number of concurrent calls. Further calls wait.
const MAX_IN_FLIGHT: usize = 2000;

/// The results of a run.
#[derive(Debug, Default)]
pub struct CallStats {
    /// Latency of each successful call, from the time when it was due. It includes the time that the call waited to be
    /// sent.
    pub millis: Vec<f64>,
    /// Duration of the run.
    pub seconds: f64,
    /// The last error. Failed calls contribute no latency.
    pub failure: Option<Error>,
}

impl CallStats {
    pub fn per_second(&self) -> f64 {
        self.millis.len() as f64 / self.seconds
    }

    /// Returns an error if any call failed, because omitting its latency would flatter the results.
    pub fn complete(mut self) -> Result<CallStats, Error> {
        self.failure.take().map_or(Ok(self), Err)
    }

    fn record(&mut self, call: Result<f64, Error>) {
        match call {
            Ok(millis) => self.millis.push(millis),
            Err(error) => self.failure = Some(error),
        }
    }
}

/// Sends `rate` calls per second until the future `until` completes. Returns its result and the finished calls. `call`
/// gets the number of the call.
pub async fn at_fixed_rate<T, C: Future<Output = Result<(), Error>>>(
    rate: u32,
    until: impl Future<Output = T>,
    mut call: impl FnMut(usize) -> C,
) -> (T, CallStats) {
    let period = Duration::from_secs(1) / rate;
    let mut ticker = match Ticker::start(period).map_err(Error::io("starting a timer")) {
        Ok(ticker) => ticker,
        Err(error) => return (until.await, CallStats { failure: Some(error), ..CallStats::default() }),
    };
    let started = Instant::now();
    let mut calls = CallStats::default();
    let mut in_flight = FuturesUnordered::new();
    let mut number = 0;
    tokio::pin!(until);
    loop {
        tokio::select! {
            result = &mut until => {
                calls.seconds = started.elapsed().as_secs_f64();
                return (result, calls);
            }
            Some(done) = in_flight.next() => calls.record(done),
            tick = ticker.tick(), if in_flight.len() < MAX_IN_FLIGHT => match tick {
                Ok(due) => {
                    in_flight.push(timed(call(number), due));
                    number += 1;
                }
                Err(error) => calls.record(Err(Error::io("reading a timer")(error))),
            },
        }
    }
}

async fn timed(call: impl Future<Output = Result<(), Error>>, due: Instant) -> Result<f64, Error> {
    call.await?;
    Ok(due.elapsed().as_secs_f64() * 1000.0)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn load_runs_until_stopped_and_omits_latency_of_failures() {
        let sent = Cell::new(0);
        let until = async {
            while sent.get() < 10 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            "ended"
        };
        let (result, calls) = at_fixed_rate(1000, until, |number| {
            sent.set(number + 1);
            let refused = || Error::Unexpected { what: "the first call".into(), detail: "refused".into() };
            async move { if number == 0 { Err(refused()) } else { Ok(()) } }
        })
        .await;
        assert_eq!(result, "ended");
        assert!(calls.failure.is_some());
        assert!((1..sent.get()).contains(&calls.millis.len()), "{calls:?}");
    }
}
