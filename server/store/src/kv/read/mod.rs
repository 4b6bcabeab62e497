//! Range reads. [`selection`] finds the versions in the index, and [`response`] reads their rows from a [`source`].

mod inline;
mod memory;
pub(super) mod pinned;
mod response;
mod selection;
pub(crate) mod size;
mod snapshot;
mod source;
pub(crate) mod streamed;

pub(crate) use inline::{MAX_INLINE_KEYS, try_range};
pub(crate) use memory::ReadMemory;
pub(crate) use pinned::{KEYS_PER_LOCK, range};
pub(crate) use response::range_response;
pub(crate) use selection::{SelectedVersion, Selection};
pub(crate) use source::{ReadSource, check_revision};
