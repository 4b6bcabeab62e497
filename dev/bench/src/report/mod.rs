//! Turns measurements into tables and plots.

pub(crate) mod median;
pub(crate) mod percentile;
pub(crate) mod plot;
pub(crate) mod publish;
pub(crate) mod rows;
