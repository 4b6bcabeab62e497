//! Pages that show what fills a cluster ([`usage`]), who loads it ([`load`]) and who changed it ([`audit`]).

pub(crate) mod audit;
mod filter;
pub(crate) mod load;
pub(super) mod memory;
pub(crate) mod usage;

pub(crate) use filter::Filter;
