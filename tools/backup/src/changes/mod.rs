//! The change log for point-in-time recovery (PITR). The recorder archives every write in chunks, and a restore replays
//! them on top of a backup.
//!
//! - [`ChunkBuilder`] builds chunks from watch responses.
//! - [`Chunk`] is an object's content before compression and encryption, and [`ChunkName`] is its name.
//! - [`ChunkStore`] reads and writes chunks.
//! - [`ChunkChain`] selects the rows to replay.
//! - [`Query`] finds the revisions that changed a prefix.
//! - [`Survey`] tells how far each cluster's change log reaches.

mod chain;
mod chunk;
mod chunk_builder;
mod chunk_store;
mod history;
mod name;
mod survey;

pub use chain::{ChunkChain, ChunkRelevance, RecoveryPoint, RecoveryTarget};
pub use chunk::{CHUNK_BYTES, Chunk, ChunkError, Lease, Row, RowDigest, Watermark};
pub use chunk_builder::{ChunkBuilder, WatchError, WatchStart};
pub use chunk_store::{ChunkStore, ChunkStoreError};
pub use history::{History, Query, RevisionSummary};
pub use name::ChunkName;
pub use survey::{HistoryId, Log, StoredChunk, Survey};
