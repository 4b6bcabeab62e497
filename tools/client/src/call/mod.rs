//! The parts of a call: its path and reply ([`unary`]), its [`metadata`], and its failed attempts ([`failures`]).

pub(crate) mod failures;
pub(crate) mod metadata;
pub(crate) mod unary;
