//! Measures `etcdctl console`: how soon its pages are there, and what it costs the members.

mod measure;
mod program;

pub use measure::{Arguments, measure};
