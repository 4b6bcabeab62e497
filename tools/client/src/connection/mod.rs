//! Endpoint discovery ([`discover`]) and connections ([`dial`], [`preface`], [`backoff`]).

pub(crate) mod backoff;
pub(crate) mod dial;
pub(crate) mod discover;
mod preface;
