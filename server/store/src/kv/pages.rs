//! Visits a key range in pages, so that memory doesn't grow with the range.

use std::ops::ControlFlow;

use super::index::{Index, KeyRange, Order, Version};

/// A page ends with the key that reaches either limit. The bytes are those of the keys and values.
const PAGE_KEYS: usize = 256;
const PAGE_BYTES: usize = 1 << 20;

/// Calls `each` for the first keys of `range` at revision `at`. Returns the rest of the range, unless it has ended.
pub(crate) fn visit_page(
    index: &Index,
    range: &KeyRange,
    at: Option<i64>,
    mut each: impl FnMut(&[u8], Version),
) -> Option<KeyRange> {
    let (mut keys, mut bytes, mut rest) = (0, 0, None);
    index.visit(range, at, Order::Ascending, |key, version| {
        keys += 1;
        bytes += key.len() + version.value_bytes;
        each(key, version);
        if keys < PAGE_KEYS && bytes < PAGE_BYTES {
            return ControlFlow::Continue(());
        }
        rest = Some(range.after(key));
        ControlFlow::Break(())
    });
    rest
}
