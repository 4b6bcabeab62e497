//! Files that users pass to our binaries or get from them.

pub mod origin;
pub mod private;
pub mod snapshot;
pub mod text;
