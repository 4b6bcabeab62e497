//! Timelines: which history in a store continues which. See docs/adr/0026-timelines.md.
//!
//! - [`TimelineId`] names a timeline. [`record`] reads what a cluster or a snapshot says about its own.
//! - [`Origin`] is the object with which a recovered cluster announces itself in the store.
//! - [`Overview`] reads how far each timeline reaches.
//! - [`tree`] decides which timelines have been replaced, and which backup a timeline needs. It is pure.

mod id;
mod origin;
mod overview;
pub mod record;
pub mod tree;

pub use id::TimelineId;
pub use origin::{End, Fork, LastRows, Origin};
pub use overview::Overview;
