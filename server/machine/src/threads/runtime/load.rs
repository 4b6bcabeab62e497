//! Decides from the load where the clients' tasks run.

use std::time::Duration;

/// Where the clients' tasks run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Main,
    Workers,
}

impl Place {
    /// Returns how long the load is measured for one decision. A burst gets the workers quickly, and keeps them
    /// through its pauses.
    pub fn window(self) -> Duration {
        match self {
            Self::Main => Duration::from_millis(20),
            Self::Workers => Duration::from_secs(1),
        }
    }
}

/// Loads in cores.
#[derive(Debug, Clone, Copy)]
pub struct Thresholds {
    /// The main thread's load from which the workers take over.
    pub share: f64,
    /// The workers' load below which the main thread takes over.
    pub gather: f64,
}

impl Thresholds {
    /// Development builds move tasks at a tenth of the load, so that most tests move some.
    pub const OF_THIS_BUILD: Self =
        if cfg!(debug_assertions) { Self { share: 0.06, gather: 0.03 } } else { Self::RELEASE };
    const RELEASE: Self = Self { share: 0.6, gather: 0.3 };

    /// Returns the next place. The threads of `place` were `busy` for that long within the time `elapsed`.
    pub fn next(self, place: Place, busy: Duration, elapsed: Duration) -> Place {
        let threshold = match place {
            Place::Main => self.share,
            Place::Workers => self.gather,
        };
        if busy >= elapsed.mul_f64(threshold) { Place::Workers } else { Place::Main }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moderate_load_stays_where_it_is() {
        let next = |place, percent| {
            Thresholds::RELEASE.next(place, Duration::from_millis(percent), Duration::from_millis(100))
        };
        assert_eq!([20, 45, 70].map(|percent| next(Place::Main, percent)), [Place::Main, Place::Main, Place::Workers]);
        let from_workers = [20, 45, 700].map(|percent| next(Place::Workers, percent));
        assert_eq!(from_workers, [Place::Main, Place::Workers, Place::Workers]);
    }
}
