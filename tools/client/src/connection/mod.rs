//! Finds endpoints ([`discover`]) and connects to them: [`dial`], [`greeting`] and [`pauses`] for gRPC, [`mod@fetch`] for plain HTTP.

pub(crate) mod dial;
pub(crate) mod discover;
pub(crate) mod fetch;
mod greeting;
pub(crate) mod pauses;
