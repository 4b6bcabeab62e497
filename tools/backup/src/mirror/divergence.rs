//! Fatal divergence between source and target.

/// Why the target can no longer converge with the source. The mirror stops writing after any of these.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Divergence {
    #[error(
        "the target needs revision {revision}, but the source is compacted at {compacted}: create the target again \
         from a new copy of the source"
    )]
    Compacted { revision: i64, compacted: i64 },
    #[error(
        "the source has compacted the revisions between {before} and {got}, which the target needs: create the target \
         again from a new copy of the source"
    )]
    Skipped { before: i64, got: i64 },
    #[error(
        "the target is at revision {target}, the source only at {source_revision}: another client has written to the \
         target, or the source has gone back to an earlier revision; save what only the target has, and create it \
         again from a new copy of the source"
    )]
    Ahead { target: i64, source_revision: i64 },
    #[error(
        "revision {revision} of the target differs from the source's: another client has written to the target, or the \
         target is a copy of another cluster; save what only the target has, and create it again from a new copy of \
         the source"
    )]
    KeyMismatch { revision: i64 },
    #[error(
        "revision {wanted} of the source became revision {got} of the target: another client writes to the target; \
         stop that client, save what only the target has, and create it again from a new copy of the source"
    )]
    RevisionMismatch { wanted: i64, got: i64 },
    #[error(
        "revision {revision} has {operations} operations, more than the target accepts in a transaction: restart its \
         members with --max-txn-ops={operations} or more, then start the mirror again"
    )]
    TooManyOperations { revision: i64, operations: usize },
    #[error(
        "revision {revision} has {bytes} bytes, more than the target accepts in a request: restart its members with a \
         larger --max-request-bytes, then start the mirror again"
    )]
    TooLarge { revision: i64, bytes: usize },
    #[error(
        "at revision {revision}, the hash of all keys is {source_hash} in the source and {target_hash} in the target, \
         so their data differs: save what only the target has, and create it again from a new copy of the source"
    )]
    HashMismatch { revision: i64, source_hash: u32, target_hash: u32 },
}
