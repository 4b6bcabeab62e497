//! Endpoint discovery ([`discover`]), gRPC connections ([`dial`], [`greeting`], [`pauses`]) and plain HTTP
//! ([`mod@fetch`]).

pub(crate) mod dial;
pub(crate) mod discover;
pub(crate) mod fetch;
mod greeting;
pub(crate) mod pauses;
