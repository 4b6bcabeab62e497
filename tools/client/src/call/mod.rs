//! RPC building blocks: method definitions ([`unary`]), request [`metadata`] and retry state ([`retry`]).

pub(crate) mod metadata;
pub(crate) mod retry;
pub(crate) mod unary;
