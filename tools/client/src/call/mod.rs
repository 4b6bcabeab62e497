//! RPC building blocks: method definitions ([`unary`]), request [`metadata`] and retry state ([`failures`]).

pub(crate) mod failures;
pub(crate) mod metadata;
pub(crate) mod unary;
