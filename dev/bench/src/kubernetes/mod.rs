//! Measures members that store the objects of a large Kubernetes cluster, behind a real kube-apiserver.
//!
//! - [`objects`]: objects as nodes and controllers write them.
//! - [`load`]: clients that create all objects, and then write, list and watch like a running cluster.
//! - [`mod@measure`]: runs this load on new members of each server, for each number of nodes.

mod load;
mod measure;
mod objects;

pub use measure::{Arguments, measure};
