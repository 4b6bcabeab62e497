//! How a member that serves reports corruption in its response to the Status RPC. The operator reads this.

/// The end of an entry in `errors`.
pub const CORRUPT_STORE: &str = "has a corrupt store";
/// The end of an entry in `errors`.
pub const CORRUPT_WAL: &str = "has a corrupt WAL";
/// The response header with the Unix time at which this process rebuilt a corrupt store. The member is intact again,
/// and tools take every entry in `errors` for a current fault.
pub const STORE_REBUILT_HEADER: &str = "quorate-store-rebuilt";
