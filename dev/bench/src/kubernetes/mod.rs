//! Measures members behind a real kube-apiserver, with the [`objects`] and the [`load`] of a large Kubernetes cluster.

mod load;
mod measure;
mod objects;

pub use measure::{Arguments, measure};
