//! Validates a request for a measurement.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::insight::{Order, TopRequest};
use tonic::Status;

use super::names::MAX_BYTES;

/// A valid [`TopRequest`], with defaults applied.
#[derive(Debug, Clone)]
pub struct Query {
    pub duration: Duration,
    pub(super) limit: usize,
    pub(super) depth: usize,
    pub(super) prefix: Bytes,
    pub(super) user: String,
    pub(super) order: Order,
}

impl TryFrom<TopRequest> for Query {
    type Error = Status;

    fn try_from(request: TopRequest) -> Result<Self, Status> {
        let TopRequest { duration_ms, limit, depth, prefix, user, order } = request;
        let or = |value: u32, default: u32| if value == 0 { default } else { value };
        let invalid = |reason: &str| Status::invalid_argument(format!("etcdserver: {reason}"));
        let duration_ms = or(duration_ms, 2000);
        if !(100..=60_000).contains(&duration_ms) {
            return Err(invalid("a measurement must last between 100ms and 1m"));
        }
        if prefix.len() > MAX_BYTES {
            return Err(invalid(&format!("the prefix of a measurement must have at most {MAX_BYTES} bytes")));
        }
        Ok(Self {
            duration: Duration::from_millis(duration_ms.into()),
            limit: or(limit, 10) as usize,
            depth: or(depth, 2) as usize,
            prefix,
            user,
            order: Order::try_from(order).map_err(|_| invalid("unknown sort order; upgrade the server"))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_out_of_bounds_is_invalid() {
        for request in [
            TopRequest { duration_ms: 99, ..Default::default() },
            TopRequest { duration_ms: 60_001, ..Default::default() },
            TopRequest { prefix: vec![0; MAX_BYTES + 1].into(), ..Default::default() },
            TopRequest { order: 99, ..Default::default() },
        ] {
            assert_eq!(Query::try_from(request).unwrap_err().code(), tonic::Code::InvalidArgument);
        }
    }
}
