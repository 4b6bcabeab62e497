//! Reads everything that `status` shows: Kubernetes objects in [`objects`], metrics of the members in [`gauges`], and
//! the Lease of the [`operator`].

pub mod gauges;
pub mod objects;
pub mod operator;

pub use gauges::Gauges;
pub use objects::ClusterObjects;
