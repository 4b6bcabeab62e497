//! Turns measurements into tables and plots.

pub(crate) mod plot;
pub(crate) mod publish;
pub(crate) mod rows;
pub(crate) mod statistics;
