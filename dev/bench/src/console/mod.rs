//! Measures `etcdctl console`: page load times, and the CPU cost on the members.

mod measure;
mod program;

pub use measure::{Arguments, measure};
