//! String formats of Go's libraries, which etcd parses and prints.

pub mod quote;
pub mod size;
pub mod url;
pub mod value;
