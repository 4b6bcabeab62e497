//! Reads everything that `status` shows: Kubernetes objects in [`objects`], metrics of the members in [`gauges`], and the Lease
//! of the [`operator`].

pub mod objects;
pub mod gauges;
pub mod operator;

pub use objects::ClusterObjects;
pub use gauges::Gauges;
