//! The size of a quorum.

/// Returns the size of a majority of `voters`.
pub fn quorum_size(voters: usize) -> usize {
    voters / 2 + 1
}
