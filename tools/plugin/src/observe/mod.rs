//! Reads everything that `status` shows: Kubernetes objects in [`found`], metrics of the members in [`gauges`], and the Lease
//! of the [`operator`].

pub mod found;
pub mod gauges;
pub mod operator;

pub use found::Found;
pub use gauges::Gauges;
