//! Changes that were written to a cluster after a backup. The recorder stores them in chunks. Restoring a time or
//! revision applies them to the backup.
//!
//! - [`Gatherer`]: makes chunks from a watch's responses. [`Chunk`]: what an object contains before it is compressed
//!   and encrypted. [`Name`]: the object's name.
//! - [`ChunkStore`]: reads and writes chunks. [`Chain`]: selects the rows that a backup lacks, from chunks in the order of
//!   their names.

mod chain;
mod chunk;
mod chunk_store;
mod gatherer;
mod name;

pub use chain::{Chain, Goal, Reached, Wanted};
pub use chunk::{CHUNK_BYTES, Chunk, Lease, Link, Malformed, Moment, Row};
pub use chunk_store::{ChunkStore, ChunkStoreError};
pub use gatherer::{Gatherer, Start, Trouble};
pub use name::Name;
