//! The change log for point-in-time recovery (PITR). The recorder archives every write in chunks, and a restore replays
//! them on top of a backup.
//!
//! - [`ChunkBuilder`] builds chunks from watch responses.
//! - [`Chunk`] is an object's content before compression and encryption, and [`ChunkName`] is its name.
//! - [`AccessState`] holds the users, roles and policy after a change, which chunks don't have.
//! - [`ChunkStore`] reads and writes both.
//! - [`ChunkChain`] selects the rows to replay.
//! - [`Rollback`] separates two histories of one cluster.
//! - [`Query`] finds the revisions that changed a prefix.
//! - [`Survey`] tells how far each cluster's change log reaches.

mod access;
mod chain;
mod chunk;
mod chunk_builder;
mod chunk_store;
mod history;
mod name;
mod rollback;
mod survey;

pub use access::{ACCESS_FORMAT, AccessCheck, AccessName, AccessState, AuthRow, fingerprint};
pub use chain::{ChunkChain, ChunkRelevance, Outage, RecoveryPoint, RecoveryTarget};
pub use chunk::{CHUNK_BYTES, Chunk, ChunkError, Lease, Row, RowDigest, Watermark};
pub use chunk_builder::{ChunkBuilder, WatchError, WatchStart};
pub use chunk_store::{ChunkStore, ChunkStoreError, access_names, access_path};
pub use history::{History, Query, RevisionSummary};
pub use name::ChunkName;
pub use rollback::{Period, Rollback};
pub use survey::{Log, StoredChunk, Survey};
