//! Commands that show what fills a cluster and who uses it.

pub mod audit;
pub mod du;
pub mod holders;
pub mod top;
