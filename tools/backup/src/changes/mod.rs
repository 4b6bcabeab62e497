//! The change log for point-in-time recovery (PITR). The recorder archives every write in chunks, and a restore replays
//! them on top of a backup.
//!
//! - [`ChunkBuilder`] builds chunks from watch responses.
//! - [`Chunk`] is an object's content before compression and encryption, and [`ChunkName`] is its name.
//! - [`ChunkStore`] reads and writes chunks.
//! - [`ChunkChain`] selects the rows to replay.

mod chain;
mod chunk;
mod chunk_store;
mod chunk_builder;
mod name;

pub use chain::{ChunkChain, RecoveryTarget, RecoveryPoint, ChunkRelevance};
pub use chunk::{CHUNK_BYTES, Chunk, Lease, RowDigest, ChunkError, Watermark, Row};
pub use chunk_store::{ChunkStore, ChunkStoreError};
pub use chunk_builder::{ChunkBuilder, WatchStart, WatchError};
pub use name::ChunkName;
