//! Benchmarks of the migration from etcd, and of the way back.

pub mod import;
pub mod large_swap;
pub mod rolling_swap;
