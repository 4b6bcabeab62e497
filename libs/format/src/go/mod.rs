//! Text in the formats of Go's libraries, which etcd reads and prints.

pub mod quote;
pub mod size;
pub mod value;
