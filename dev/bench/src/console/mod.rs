//! Measures `etcdctl console`: page load times, and the CPU cost on the members.

mod measure;
mod process;

pub use measure::{Arguments, measure};
