//! Benchmarks return each [`table`] as data. [`markdown`] formats all tables, and [`plot`] draws curves.

pub(crate) mod markdown;
pub(crate) mod plot;
pub(crate) mod publish;
pub(crate) mod statistics;
pub(crate) mod table;
