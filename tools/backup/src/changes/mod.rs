//! The change log for point-in-time recovery (PITR). The recorder archives every write in chunks, and a restore replays
//! them on top of a backup.
//!
//! - [`Gatherer`] builds chunks from watch responses.
//! - [`Chunk`] is an object's content before compression and encryption, and [`Name`] is its name.
//! - [`ChunkStore`] reads and writes chunks.
//! - [`Chain`] selects the rows to replay.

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
