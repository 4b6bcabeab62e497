//! Measures members behind a real kube-apiserver, with the [`objects`] and the [`load`] of a large Kubernetes cluster.

pub mod consistent_lists;
mod load;
mod measure;
mod objects;

pub use measure::{Arguments, measure};
