//! Arithmetic on [`Load`].

use quorate_proto::insight::{Load, Order};
use tonic::Code;

use crate::{Call, Kind};

pub(super) fn of_call(call: &Call) -> Load {
    let latency_us = call.outcome.latency.as_micros() as u64;
    Load {
        requests: 1,
        errors: u64::from(call.outcome.code != Code::Ok),
        received_bytes: call.request_bytes as u64,
        sent_bytes: call.outcome.response_bytes as u64,
        latency_us,
        max_latency_us: latency_us,
        watchers: 0,
        lease_renewals: u64::from(call.kind == Kind::Renewal),
    }
}

pub(super) fn add(a: Load, b: Load) -> Load {
    Load {
        requests: a.requests + b.requests,
        errors: a.errors + b.errors,
        received_bytes: a.received_bytes + b.received_bytes,
        sent_bytes: a.sent_bytes + b.sent_bytes,
        latency_us: a.latency_us + b.latency_us,
        max_latency_us: a.max_latency_us.max(b.max_latency_us),
        watchers: a.watchers + b.watchers,
        lease_renewals: a.lease_renewals + b.lease_renewals,
    }
}

/// Returns the figure by which rows are ranked.
pub(super) fn weight(load: &Load, order: Order) -> u64 {
    match order {
        Order::Requests => load.requests,
        Order::Bytes => load.received_bytes + load.sent_bytes,
        Order::Latency => load.latency_us,
        Order::Watchers => load.watchers,
        Order::LeaseRenewals => load.lease_renewals,
    }
}
