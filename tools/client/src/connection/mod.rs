//! Endpoint discovery ([`discover`]), gRPC connections ([`dial`], [`preface`], [`backoff`]) and plain HTTP
//! ([`mod@fetch`]).

pub(crate) mod backoff;
pub(crate) mod dial;
pub(crate) mod discover;
pub(crate) mod fetch;
mod preface;
