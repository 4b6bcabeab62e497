//! Measures `etcdctl console`: how soon its pages are there, and what it costs the members.
//!
//! - [`program`]: a console, and how a browser uses it.
//! - [`mod@measure`]: the figures, and the table.

mod measure;
mod program;

pub use measure::{Arguments, measure};
