//! Compares the failed requests of two runs. Two runs of etcd alone differ too, because chance decides which requests
//! are in flight when a member stops. So those are counted separately, and only they get a margin.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use quorate_e2e::client::load::Request;

/// A serial client can lose one request with its connection, and one that a follower forwards to the old leader.
const MAX_LOST_PER_DISRUPTION: usize = 2;
const MARGIN_STANDARD_DEVIATIONS: usize = 3;

pub struct Failures {
    requests: usize,
    in_flight: Vec<Request>,
    /// For example during an import, beside a shadow, or at the finalization.
    others: Vec<Request>,
}

impl Failures {
    pub fn classify(requests: Vec<Request>, disruptions_us: &[Range<u64>]) -> Self {
        let (count, mut lost) = (requests.len(), BTreeMap::<(usize, usize), usize>::new());
        let (in_flight, others) = requests.into_iter().filter(|request| request.error.is_some()).partition(|request| {
            let overlaps = |time: &Range<u64>| request.sent_us <= time.end && time.start <= request.returned_us;
            disruptions_us.iter().position(overlaps).is_some_and(|disruption| {
                let lost = lost.entry((disruption, request.client)).or_default();
                *lost += 1;
                *lost <= MAX_LOST_PER_DISRUPTION
            })
        });
        Self { requests: count, in_flight, others }
    }

    pub fn exceed(&self, control: &Self) -> bool {
        let (ours, etcd) = (self.in_flight.len(), control.in_flight.len());
        // The variance of the difference between two Poisson counts is their sum.
        let is_beyond_chance = ours.saturating_sub(etcd).pow(2) > MARGIN_STANDARD_DEVIATIONS.pow(2) * (ours + etcd);
        is_beyond_chance || self.others.len() > control.others.len()
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { requests, in_flight, others } = self;
        writeln!(f, "of {requests} requests, {} failed in flight, and {} others", in_flight.len(), others.len())?;
        in_flight.iter().try_for_each(|request| writeln!(f, "  in flight: {request:?}"))?;
        others.iter().try_for_each(|request| writeln!(f, "  other: {request:?}"))
    }
}

#[test]
fn only_few_requests_in_flight_may_fail_beyond_the_control() {
    let disruptions_us: Vec<Range<u64>> = (1..=20).map(|number| number * 100..number * 100 + 10).collect();
    let failures = |times_us: &[u64]| {
        let failed =
            |&sent_us: &u64| Request { client: 0, sent_us, returned_us: sent_us + 2, error: Some("lost".into()) };
        Failures::classify(times_us.iter().map(failed).collect(), &disruptions_us)
    };
    let control = failures(&[100]);
    assert!(!failures(&[99, 105, 200]).exceed(&control));
    assert!(failures(&[150]).exceed(&control), "between disruptions");
    assert!(failures(&[100, 103, 106]).exceed(&control), "repeatedly in one disruption");
    let each: Vec<u64> = disruptions_us.iter().map(|time| time.start).collect();
    assert!(failures(&each).exceed(&control), "in each disruption");
}
