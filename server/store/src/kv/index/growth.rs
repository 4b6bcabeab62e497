//! Controls how the small vectors of the tree's nodes grow.

/// Reserves capacity for `more` items plus 12.5% of the length. `Vec`'s doubling would leave a quarter of the index's
/// memory unused. The vectors are short, so the extra reallocations are cheap.
pub fn reserve<T>(items: &mut Vec<T>, more: usize) {
    if items.capacity() - items.len() < more {
        items.reserve_exact(more + items.len() / 8);
    }
}
